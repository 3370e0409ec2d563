//! `doctor`'s checks of pods and admission: the built binary and a real API server with the shipped
//! manifests. These checks need no aggregator.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod drill;
mod events;
mod helm;
mod kubeconfigs;
mod leftovers;
mod rejected_pods;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, PostParams};
use serde_json::{Value, json};
use swimlet_fixtures::control_plane::{agent_pod, control_plane, make_running};
use swimlet_rig::{User, eventually};

/// Generous: the machine that runs this is shared.
const SOON: Duration = Duration::from_secs(120);
const NAMESPACE: &str = "swimlet-system";
const DRY_RUN: &str = "heartbeat dry run";

/// Waits until each named check has that health, and those words in its reason. Returns the output.
async fn wait_findings(kubeconfig: &Path, expected: &[(&str, &str, &str)]) -> String {
    let found = eventually(SOON, "doctor's findings", async || {
        let mut doctor = Command::new(env!("CARGO_BIN_EXE_swimlet"));
        doctor.env_clear().env("KUBECONFIG", kubeconfig);
        let output = doctor.args(["doctor", "-o", "json"]).output()?;
        let found: Value = serde_json::from_slice(&output.stdout)?;
        for (name, health, words) in expected {
            let mut checks = found["checks"].as_array().unwrap().iter();
            let is_found = checks.any(|check| {
                let reason = check["reason"].as_str().unwrap();
                check["name"] == *name && check["health"] == *health && reason.contains(words)
            });
            anyhow::ensure!(is_found, "{name}: {found:#}");
        }
        Ok(Some(found.to_string()))
    });
    found.await.unwrap()
}

/// Creates a pod that an early mark of its Node would evict.
async fn create_short_lived_pod(pods: &Api<Pod>) {
    let pod = json!({ "metadata": { "name": "osd" }, "spec": {
        "containers": [{ "name": "c", "image": "registry.example/a:1" }],
        "tolerations": [{ "key": "node.kubernetes.io/unreachable", "operator": "Exists",
            "effect": "NoExecute", "tolerationSeconds": 5 }],
    } });
    let pod = serde_json::from_value(pod).unwrap();
    pods.create(&PostParams::default(), &pod).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_accepts_short_tolerations_and_tries_a_heartbeat_request_without_a_change() {
    let cluster = control_plane().await;
    let client = cluster.client(&User::Admin).await.unwrap();
    let agents: Api<Pod> = Api::namespaced(client.clone(), NAMESPACE);
    make_running(&agents, agent_pod("agent", "a")).await;
    create_short_lived_pod(&Api::default_namespaced(client.clone())).await;
    let before = agents.get("agent").await.unwrap();

    let admin = cluster.kubeconfig(&User::Admin).await.unwrap();
    let no_webhook = ("webhooks", "fine", "none matches");
    let admitted = (DRY_RUN, "fine", "swimlet-system/agent is admitted");
    let found = wait_findings(&admin, &[no_webhook, admitted]).await;
    for check in ["admission policy", "brief outages"] {
        assert!(!found.contains(check), "{found}");
    }
    assert_eq!(agents.get("agent").await.unwrap(), before);

    let anna = User::service_account("default", "anna");
    let anna = cluster.kubeconfig(&anna).await.unwrap();
    let unknown = |name| (name, "unknown", "cannot check");
    wait_findings(&anna, &["webhooks", DRY_RUN].map(unknown)).await;
    for binding in [
        "clusterrolebinding anna --clusterrole=swimlet-cli",
        "rolebinding anna --role=swimlet-cli --namespace=swimlet-system",
    ] {
        let command = format!("create {binding} --serviceaccount=default:anna");
        cluster.kubectl(&command).await;
    }
    let not_allowed = (DRY_RUN, "unknown", "not allowed to impersonate");
    wait_findings(&anna, &[no_webhook, not_allowed]).await;

    // Its Service does not exist, and it applies to the aggregator alone.
    let by_aggregator = "request.userInfo.username.endsWith(':swimlet-aggregator')";
    let webhook = json!({ "metadata": { "name": "guard" }, "webhooks": [{
        "name": "pods.example.org", "admissionReviewVersions": ["v1"], "sideEffects": "None",
        "clientConfig": { "service": { "namespace": "default", "name": "missing" } },
        "matchConditions": [{ "name": "by-aggregator", "expression": by_aggregator }],
        "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"],
            "resources": ["pods"] }],
    }] });
    let webhooks: Api<MutatingWebhookConfiguration> = Api::all(client);
    let (params, webhook) = (
        PostParams::default(),
        serde_json::from_value(webhook).unwrap(),
    );
    webhooks.create(&params, &webhook).await.unwrap();
    let listed = ("webhooks", "fine", "guard/pods.example.org");
    wait_findings(&admin, &[listed, (DRY_RUN, "odd", "pods.example.org")]).await;
}
