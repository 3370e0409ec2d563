//! Publishing the aggregators' addresses, with the shipped Role.

use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use serde_json::{Value, json};
use swimlet_fixtures::control_plane::{clients, control_plane, make_running};
use swimlet_fixtures::kube_client::until;
use swimlet_kube_io::{SEEDS_KEY, publish_seeds};
use swimlet_rig::User;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::merged;

const NAMESPACE: &str = "swimlet-system";
const NAME: &str = "swimlet-ca";

/// Each step has less time than the periodic check takes, so the watches must report it.
#[tokio::test]
async fn the_seeds_follow_the_aggregators_pods_and_are_restored() {
    let cluster = control_plane().await;
    let admin = cluster.client(&User::Admin).await.unwrap();
    let pods: Api<Pod> = Api::namespaced(admin.clone(), NAMESPACE);
    let maps: Api<ConfigMap> = Api::namespaced(admin, NAMESPACE);
    let (client, (found, listed)) = (clients(&cluster).await.main, watch::channel(Vec::new()));
    let publish = publish_seeds(client, NAMESPACE.into(), NAME.into(), found, 0);
    let mut tasks = JoinSet::new();
    tasks.spawn(publish);
    let published = async |expected: &str| {
        let wait = until(expected, async || {
            let data = maps.get(NAME).await.unwrap().data.unwrap_or_default();
            data.get(SEEDS_KEY).is_some_and(|seeds| seeds == expected)
        });
        timeout(Duration::from_mins(1), wait).await.expect(expected);
    };

    let get = "get deploy/swimlet-aggregator -n swimlet-system -o=jsonpath={.spec.template}";
    let template = cluster.kubectl(get).await;
    let template: Value = serde_json::from_str(&template).unwrap();
    let params = PatchParams::default();
    for (name, phase, ips) in [
        ("evicted", "Failed", json!([{"ip": "10.0.0.9"}])),
        ("a", "Running", json!([{"ip": "10.0.0.2"}])),
        (
            "b",
            "Running",
            json!([{"ip": "10.0.0.1"}, {"ip": "fd00::1"}]),
        ),
    ] {
        let place = json!({"metadata": {"name": name}, "spec": {"nodeName": name}});
        make_running(&pods, merged(template.clone(), &place)).await;
        let status = json!({"status": {"phase": phase, "podIP": ips[0]["ip"], "podIPs": ips}});
        let status = Patch::Merge(status);
        pods.patch_status(name, &params, &status).await.unwrap();
    }
    published("10.0.0.1:10271\n10.0.0.2:10271\n[fd00::1]:10271\n").await;
    assert_eq!(listed.borrow().len(), 3);

    pods.delete("b", &DeleteParams::default()).await.unwrap();
    published("10.0.0.2:10271\n").await;
    let emptied = Patch::Merge(json!({"data": null}));
    maps.patch(NAME, &params, &emptied).await.unwrap();
    published("10.0.0.2:10271\n").await;
}
