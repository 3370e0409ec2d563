//! `swimlet impact` against a real API server and Kubernetes' own controllers. The test stands in for
//! the scheduler and the kubelets.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod stage;

use k8s_openapi::api::batch::v1::JobStatus;
use serde_json::{Value, json};
use swimlet_rig::repository;

use stage::{Stage, VICTIM};

const STUCK: &str = "until-operator-acts";

/// One cluster serves all cases, because its start takes most of the time.
#[tokio::test(flavor = "multi_thread")]
async fn impact_agrees_with_kubernetes() {
    let stage = Stage::start().await;
    the_printed_command_shortens_kube_proxys_pings(&stage).await;
    pods_of_operators_get_no_estimate(&stage).await;
    forty_webhooks_are_one_entry(&stage).await;
    only_a_scheduled_pod_is_replaced_elsewhere(&stage).await;

    stage.apply_file("jobs.yaml").await;
    for (job, pods) in [
        ("plain", 1),
        ("strict", 1),
        ("eight", 8),
        ("eight-tolerant", 8),
    ] {
        stage.run_job(job, &vec![VICTIM; pods]).await;
    }
    stage.run_job("gang", &[VICTIM, "n5"]).await;
    block_deletions_by_webhook(&stage).await;
    let report = stage.report(&[VICTIM]).await;
    for (workload, reason, words) in [
        ("Job default/plain", "NeedsFence", "finishes only after"),
        ("Job default/strict", "NeedsFence", "only after a fence"),
        ("Job default/gang", "NeedsFence", "only after a fence"),
        ("Job default/eight", "JobFails", "for good"),
        ("Job default/eight-tolerant", "NeedsFence", "600 s"),
        ("ReplicaSet default/guarded", "BlockedByWebhook", "eviction"),
    ] {
        let found = finding(&report, workload).unwrap();
        assert_eq!(found["reason"], reason, "{found:#}");
        assert_eq!(found["kubernetes"]["kind"], STUCK, "{found:#}");
        assert_eq!(found["partial"], false, "{found:#}");
        assert!(
            found["cause"].as_str().unwrap().contains(words),
            "{found:#}"
        );
    }
    the_controllers_behave_as_predicted(&stage).await;
}

fn finding<'a>(report: &'a Value, workload: &str) -> Option<&'a Value> {
    let mut findings = report["findings"].as_array().unwrap().iter();
    findings.find(|finding| finding["workload"] == workload)
}

async fn the_printed_command_shortens_kube_proxys_pings(stage: &Stage) {
    let absent = stage.report(&["n1"]).await;
    assert_eq!(absent["new_requests"][0]["enforced"]["kind"], "not-checked");
    stage.apply_file("kube-proxy.yaml").await;
    let before = stage.report(&["n1"]).await;
    assert_eq!(before["new_requests"][0]["enforced"]["seconds"], 46);
    let command = &finding(&before, "kube-proxy").unwrap()["command"];
    let command = command.as_str().unwrap();
    let guide = std::fs::read_to_string(repository().join("docs/operate/shorten-outage.md"));
    assert!(guide.unwrap().contains(command), "{command}");
    assert!(stage.impact(&[]).await.contains(command));

    stage.shell(command).await;
    let variables =
        "-o=jsonpath={range .spec.template.spec.containers[0].env[*]}{.name}={.value} {end}";
    let get = [
        "-n",
        "kube-system",
        "get",
        "daemonset/kube-proxy",
        variables,
    ];
    assert_eq!(
        stage.cluster.kubectl(&get).await,
        "NODE_NAME= HTTP2_READ_IDLE_TIMEOUT_SECONDS=2 HTTP2_PING_TIMEOUT_SECONDS=3 "
    );
    let after = stage.report(&["n1"]).await;
    assert_eq!(finding(&after, "kube-proxy"), None);
    assert_eq!(after["new_requests"][0]["enforced"]["seconds"], 6);
}

async fn pods_of_operators_get_no_estimate(stage: &Stage) {
    stage
        .cluster
        .kubectl("create namespace longhorn-system")
        .await;
    stage.apply_file("operator-pods.yaml").await;
    stage.make_scheduled_pods_ready().await;
    let report = stage.report(&[VICTIM]).await;
    for (workload, kind, reason) in [
        ("VirtualMachineInstance default/erp", STUCK, "NeedsFence"),
        ("StrimziPodSet default/events-kafka", STUCK, "NeedsFence"),
        (
            "ShareManager longhorn-system/media",
            "not-checked",
            "Operator",
        ),
    ] {
        let found = finding(&report, workload).unwrap();
        assert_eq!(found["enforced"]["kind"], kind, "{found:#}");
        assert_eq!(found["reason"], reason, "{found:#}");
    }
    assert!(!report.to_string().contains("instance-manager"));
}

fn replica_set(name: &str, node_name: Option<&str>) -> Value {
    let labels = json!({ "app": name });
    let pod = json!({ "nodeName": node_name, "containers": [{ "name": "c", "image": "app" }] });
    json!({ "apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": { "name": name },
        "spec": { "selector": { "matchLabels": labels },
            "template": { "metadata": { "labels": labels }, "spec": pod } } })
}

/// Both pods have the same spec, and differ only in their managed fields.
async fn only_a_scheduled_pod_is_replaced_elsewhere(stage: &Stage) {
    let sets = [replica_set("pinned", Some("n5")), replica_set("free", None)];
    stage.apply(&sets).await;
    stage.pods("app=pinned", 1).await;
    stage.schedule("app=free", &["n5"]).await;
    let report = stage.report(&["n5"]).await;
    for (name, kind) in [("pinned", "until-node-returns"), ("free", "timed")] {
        let found = finding(&report, &format!("ReplicaSet default/{name}")).unwrap();
        assert_eq!(found["enforced"]["kind"], kind, "{found:#}");
    }
}

fn webhook(name: &str, service: &str, rule: Value) -> Value {
    json!({ "name": name, "sideEffects": "None", "admissionReviewVersions": ["v1"], "rules": [rule],
        "clientConfig": { "service": { "namespace": "default", "name": service } } })
}

/// Starts one pod on the victim, which serves these webhooks.
async fn start_webhook_pod(stage: &Stage, name: &str, webhooks: Vec<Value>) {
    let metadata = json!({ "name": name, "labels": { "app": name } });
    let objects = [
        json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata,
            "spec": { "nodeName": VICTIM, "containers": [{ "name": "c", "image": "hooks" }] } }),
        json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata,
            "spec": { "selector": { "app": name }, "ports": [{ "port": 443 }] } }),
        json!({ "apiVersion": "admissionregistration.k8s.io/v1", "metadata": metadata,
            "kind": "ValidatingWebhookConfiguration", "webhooks": webhooks }),
    ];
    stage.apply(&objects).await;
    stage.make_scheduled_pods_ready().await;
}

async fn forty_webhooks_are_one_entry(stage: &Stage) {
    let webhooks = (1..=40).map(|index| {
        let rule = json!({ "apiGroups": ["example.com"], "apiVersions": ["v1"],
            "operations": ["CREATE"], "resources": [format!("kind{index}s")] });
        webhook(&format!("w{index}.example.com"), "hooks", rule)
    });
    start_webhook_pod(stage, "hooks", webhooks.collect()).await;
    let text = stage.impact(&[]).await;
    assert_eq!(text.matches("default/hooks").count(), 1, "{text}");
    for words in ["40 fail-closed webhooks", "default/erp", "events-kafka"] {
        assert!(text.contains(words), "{text}");
    }
    assert!(!text.contains("example.com"), "{text}");
    let report = stage.report(&[]).await;
    let findings = report["findings"].as_array().unwrap().iter();
    let group = findings.filter(|finding| finding["group"] == "Pod default/hooks");
    assert_eq!(group.count(), 41);
}

/// Starts a pod whose deletion needs a webhook on the same node. Its Service has no port 444, so the API
/// server fails each call without dialling.
async fn block_deletions_by_webhook(stage: &Stage) {
    let labels = json!({ "app": "guarded" });
    stage.apply(&[replica_set("guarded", None)]).await;
    stage.schedule("app=guarded", &[VICTIM]).await;
    let rule = json!({ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["DELETE"],
        "resources": ["pods"] });
    let mut guard = webhook("guard.example.org", "guard", rule);
    guard["objectSelector"] = json!({ "matchLabels": labels });
    guard["clientConfig"]["service"]["port"] = json!(444);
    start_webhook_pod(stage, "guard", vec![guard]).await;
    stage.until_deletion_is_refused("app=guarded").await;
}

/// Evicts the victim's pods, and then ends them as the fencer does.
async fn the_controllers_behave_as_predicted(stage: &Stage) {
    let is_failing = |status: &JobStatus| {
        let mut conditions = status.conditions.iter().flatten();
        conditions.any(|condition| condition.reason.as_deref() == Some("BackoffLimitExceeded"))
    };
    let counts = |active: i32, terminating: i32| {
        move |status: &JobStatus| {
            status.active.unwrap_or(0) == active && status.terminating == Some(terminating)
        }
    };
    let not_ready = json!({ "conditions": [{ "type": "Ready", "status": "False",
        "lastTransitionTime": k8s_openapi::jiff::Timestamp::now() }] });
    stage.set_status_on_victim(&not_ready).await;
    let taint = format!("taint node {VICTIM} example.org/lost:NoExecute");
    stage.cluster.kubectl(&taint).await;
    stage.until_job("eight", is_failing).await;
    for (job, active, terminating) in [("strict", 0, 1), ("gang", 1, 1), ("eight-tolerant", 0, 8)] {
        stage.until_job(job, counts(active, terminating)).await;
    }

    // Kubernetes does not try again, although the webhook is gone while the Jobs wait out their back-off.
    stage.until_eviction_was_tried("app=guarded", 5).await;
    let unguard = "delete validatingwebhookconfiguration guard";
    stage.cluster.kubectl(unguard).await;
    stage.until_job("plain", counts(1, 1)).await;
    stage.finish_pending_pods("plain").await;
    let is_held_up = |status: &JobStatus| {
        let mut conditions = status.conditions.iter().flatten();
        conditions.any(|condition| condition.type_ == "SuccessCriteriaMet")
            && status.succeeded == Some(1)
            && status.completion_time.is_none()
    };
    stage.until_job("plain", is_held_up).await;
    stage.fail_job_pods_on_victim().await;
    for (job, active) in [("strict", 1), ("gang", 2), ("eight-tolerant", 0)] {
        stage.until_job(job, counts(active, 0)).await;
    }
    let is_complete = |status: &JobStatus| status.completion_time.is_some();
    stage.until_job("plain", is_complete).await;
    let guarded = stage.pods("app=guarded", 1).await.remove(0);
    assert_eq!(guarded.metadata.deletion_timestamp, None);
}
