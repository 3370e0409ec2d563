//! Kueue's timer for nodes that are not Ready.

use serde_json::{Value, json};

use super::*;

/// The check in observe mode, with Kueue's controller from `image` and a topology-aware pod on
/// `job_node`. With `has_policy`, the node `slow` has the delay.
async fn run_check(image: &str, job_node: Option<&str>, has_policy: bool) -> Check {
    let labels =
        json!({ "app.kubernetes.io/name": "kueue", "control-plane": "controller-manager" });
    let containers = json!([{ "name": "proxy", "image": "proxy:v0.13.1" }, { "name": "manager", "image": image }]);
    let controller = json!({
        "metadata": { "namespace": "kueue-system", "name": "kueue-1", "labels": labels },
        "spec": { "nodeName": "fast", "containers": containers, "tolerations": [{ "operator": "Exists" }] },
    });
    let job = job_node.map(|node| {
        json!({
            "metadata": { "annotations": { "kueue.x-k8s.io/podset-required-topology": "rack" } },
            "spec": { "nodeName": node, "tolerations": [{ "operator": "Exists" }] },
        })
    });
    let pods: Value = [controller.clone()].into_iter().chain(job).collect();
    let cluster = server::cluster(move |request, _| {
        let items = match request.uri.path() {
            "/api/v1/pods" => pods.clone(),
            "/api/v1/namespaces/kueue-system/pods" => json!([controller]),
            "/api/v1/nodes" => {
                json!([{ "metadata": { "name": "slow", "labels": { "pool": "gpu" } } }])
            }
            _ => json!([{ "metadata": { "name": "gpu" }, "spec": { "mode": "Observe",
                "nodeSelector": { "matchLabels": { "pool": "gpu" } }, "nodeMarkDelaySeconds": 40 } }]),
        };
        server::ok(&json!({ "metadata": {}, "items": items }))
    });
    let mut facts = healthy();
    status(&mut facts, 0).mode = "observe".to_owned();
    status(&mut facts, 0)
        .policies
        .extend(has_policy.then(v1::Policy::default));
    facts.brief_outages = BriefOutages::gather(&cluster, &facts.discovery).await;
    let mut checks = checks::all(&facts).into_iter();
    checks.find(|check| check.name == "brief outages").unwrap()
}

#[tokio::test]
async fn kueue_is_named_from_0_12_to_0_18_or_if_its_version_is_unknown() {
    for (image, version) in [
        ("registry.k8s.io/kueue/kueue:v0.11.9", None),
        ("registry.k8s.io/kueue/kueue:v0.12.0", Some("0.12")),
        ("mirror:5000/kueue:v0.18.6@sha256:0a", Some("0.18")),
        ("registry.k8s.io/kueue/kueue:v0.19.0", None),
        ("registry.k8s.io/kueue/kueue:v1.15.0", None),
        ("mirror:5000/kueue@sha256:0a", Some("version unknown")),
    ] {
        let check = run_check(image, None, false).await;
        assert_eq!(
            check.health == Health::Warning,
            version.is_some(),
            "{image}"
        );
        if let Some(version) = version {
            let named = format!("kueue-system/kueue-1 ({version})");
            assert!(check.reason.contains(&named), "{check:?}");
            assert!(check.next.unwrap().ends_with("nodeMarkDelay=40s"));
        }
    }
}

#[tokio::test]
async fn the_delay_counts_on_the_nodes_of_the_workloads_not_of_the_controller() {
    for (node, health) in [
        (Some("slow"), Health::Ok),
        (None, Health::Ok),
        (Some("fast"), Health::Warning),
    ] {
        assert_eq!(
            run_check("kueue:v0.17.2", node, true).await.health,
            health,
            "{node:?}"
        );
    }
}
