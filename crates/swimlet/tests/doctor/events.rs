//! Which Events a user with the roles `swimlet-cli` can read.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_nodes_events_need_the_users_own_permission() {
    let cluster = control_plane().await;
    let objects = json!({ "apiVersion": "v1", "kind": "List", "items": [
        { "apiVersion": "v1", "kind": "Node", "metadata": { "name": "a" } },
        { "apiVersion": "v1", "kind": "Event", "metadata": { "name": "a.1", "namespace": "default" },
          "involvedObject": { "kind": "Node", "name": "a" }, "reason": "Rebooted" },
    ] });
    let file = cluster.folder().join("events.json");
    std::fs::write(&file, objects.to_string()).unwrap();
    (cluster.kubectl(&["create", "-f", file.to_str().unwrap()])).await;
    let bind = async |binding: &str, namespace: &str| {
        let command = format!("create {binding} -n {namespace} --serviceaccount=default:anna");
        cluster.kubectl(&command).await;
    };
    let can_i = async |request: &str| {
        let command = format!("auth can-i {request} --as=system:serviceaccount:default:anna");
        cluster.try_kubectl(&command).await
    };
    let wait_allowed = async |request: &str| {
        let allowed = eventually(SOON, request, async || can_i(request).await.map(Some));
        allowed.await.unwrap();
    };
    let anna = User::service_account("default", "anna");
    let anna = cluster.kubeconfig(&anna).await.unwrap();
    let explain = || {
        let mut explain = Command::new(env!("CARGO_BIN_EXE_swimlet"));
        explain.env_clear().env("KUBECONFIG", &anna);
        let text = explain
            .args(["explain", "a", "--verbose"])
            .output()
            .unwrap()
            .stdout;
        Vec::from_iter(String::from_utf8_lossy(&text).split_whitespace()).join(" ")
    };

    bind(
        "clusterrolebinding anna --clusterrole=swimlet-cli",
        NAMESPACE,
    )
    .await;
    bind("rolebinding anna --role=swimlet-cli", NAMESPACE).await;
    wait_allowed("list nodes").await;
    wait_allowed("list events -n swimlet-system").await;
    for scope in ["-A", "-n default", "-n kube-system"] {
        for events in ["events", "events.events.k8s.io"] {
            let request = format!("list {events} {scope}");
            assert!(can_i(&request).await.is_err(), "{request}");
        }
    }
    let text = explain();
    assert!(text.contains("Events are not shown"), "{text}");
    assert!(!text.contains("not allowed to"), "{text}");

    let role = "create role events -n default --verb=list --resource=events";
    cluster.kubectl(role).await;
    bind("rolebinding events --role=events", "default").await;
    wait_allowed("list events -n default").await;
    let text = explain();
    assert!(
        text.contains("Rebooted") && !text.contains("not shown"),
        "{text}"
    );
}
