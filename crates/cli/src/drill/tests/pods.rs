//! The drill's pods, in namespaces and on nodes that do not admit every pod.

use super::*;

const LIFETIME: Duration = Duration::from_secs(60);

/// A cluster that creates the pods which `admit` accepts.
fn admitting(admit: impl Fn(Value) -> bool + Send + Sync + 'static) -> Cluster {
    server::cluster(move |request, body| {
        if request.uri.path().ends_with("/pods") && !admit(serde_json::from_slice(body).unwrap()) {
            return refusal(403, "exceeded quota");
        }
        ok(&json!({ "spec": { "clusterIP": "10.96.0.9" } }))
    })
}

#[tokio::test]
async fn a_pod_is_admitted_like_the_agent_and_refuses_sidecars_like_the_network_probe() {
    let (sender, created) = std::sync::mpsc::channel();
    let cluster = admitting(move |pod| sender.send(pod).is_ok());
    workload(&cluster).create(LIFETIME).await.unwrap();
    let pod = created.try_recv().unwrap();
    assert_eq!(
        pod["spec"]["containers"][0]["resources"],
        json!({ "requests": { "cpu": "50m" }, "limits": { "cpu": "1", "memory": "1Gi" } })
    );
    assert_eq!(pod["spec"]["tolerations"], json!([{ "key": "dedicated" }]));
    assert_eq!(pod["spec"]["priorityClassName"], Value::Null);

    let probe = include_str!("../../../../../daemonset/components/pod-network/network-probe.yaml");
    let probe: Value = serde_saphyr::from_str(probe).unwrap();
    for kind in ["labels", "annotations"] {
        let fields = probe["spec"]["template"]["metadata"][kind]
            .as_object()
            .unwrap();
        for (key, value) in fields {
            let is_equal = pod["metadata"][kind][key] == *value;
            assert_eq!(is_equal, !key.starts_with("app.kubernetes.io/"), "{key}");
        }
    }
}
