//! Stopped cloud instances are released together, whether swimlet or Kubernetes marked them.

use serde_json::json;
use swimlet_e2e::fencing::wait_fence;
use swimlet_fixtures::control_plane::make_pod;
use swimlet_policy::Phase::{Pending, Released};

use crate::lab::Lab;
use crate::machine::Script;

const SHUTDOWN: &str = "node.cloudprovider.kubernetes.io/shutdown:NoSchedule";
/// Two instances that stop together. Kubernetes has marked the second.
const STOPPED: [&str; 2] = ["first", "second"];
/// An instance that runs, and gets the taint from a stale cache.
const AZURE: &str = "azure";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes over a minute; .ci/full runs it"]
async fn instances_that_stop_together_are_released_whoever_marked_them() {
    let names = STOPPED.into_iter().chain([AZURE]);
    let lab = Lab::start(
        names
            .clone()
            .map(|name| (name.to_owned(), Script::new()))
            .collect(),
    )
    .await;
    let client = &lab.client;
    make_pod(client, "first", "stays", Some("False")).await;
    let tolerate = |pod, toleration| {
        let add = json!([{"op": "add", "path": "/spec/tolerations/-", "value": toleration}]);
        format!("patch pod {pod} --type=json -p {add}")
    };
    let ready =
        json!({"status": {"conditions": [{"type": "Ready", "reason": "NodeStatusUnknown"}]}});
    let provider = json!({"spec": {"providerID": "azure:///subscriptions/1"}});
    for command in [
        tolerate(
            "first",
            json!({"operator": "Exists", "effect": "PreferNoSchedule"}),
        ),
        tolerate("stays", json!({"operator": "Exists"})),
        format!("patch node second --subresource=status -p {ready}"),
        format!("patch node {AZURE} -p {provider}"),
    ] {
        lab.cluster.kubectl(&command).await;
    }
    let cloud = json!([{"name": "cloud", "type": "CloudShutdownTaint"}]);
    lab.set_policy_with_cooldown(cloud, "Never", 3600).await;
    STOPPED
        .iter()
        .for_each(|name| lab.bmcs.request_power_off(name));

    lab.run(async {
        for name in names {
            wait_fence(client, name, Pending, "NoProof").await;
        }
        let taint = format!("taint node {AZURE} first second {SHUTDOWN}");
        lab.cluster.kubectl(&taint).await;
        let status = wait_fence(client, "first", Released, "stay: default/stays").await;
        assert_eq!(status.remaining_pods, ["default/stays"]);
        wait_fence(client, "second", Released, "").await;
        for name in STOPPED {
            assert!(!lab.machines[name].lock().await.has_pod().await, "{name}");
        }
        wait_fence(client, AZURE, Pending, "acceptRisks lists StaleCache").await;
        assert_eq!(lab.warnings().await, ["cloud StaleCache"]);
    })
    .await;
}
