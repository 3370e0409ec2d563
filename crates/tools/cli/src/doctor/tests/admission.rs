//! Webhooks and the dry run. The target `doctor` tests both against a real API server.

use axum::http::{Method, Response};
use serde_json::{Value, json};

use super::*;

const DRY_RUN: &str = "heartbeat dry run";

fn keyed(seconds: i64) -> Value {
    json!({ "key": "swimlet.dev/heartbeat", "effect": "NoExecute", "tolerationSeconds": seconds })
}

fn keyless(seconds: i64) -> Value {
    json!({ "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds })
}

fn agent(tolerations: &[Value]) -> Value {
    json!({
        "metadata": { "name": "agent", "generation": 7, "labels": { "app": "swimlet" } },
        "spec": { "nodeName": "n1", "containers": [], "tolerations": tolerations },
        "status": { "phase": "Running" },
    })
}

/// A cluster with this agent pod and these validating webhooks. `admit` gets the patched pod.
fn cluster(
    pod: Value,
    webhooks: Value,
    admit: impl Fn(Value) -> Response<Vec<u8>> + Send + Sync + 'static,
) -> Cluster {
    server::cluster(move |request, body| {
        if request.method == Method::PATCH {
            assert_eq!(request.uri.query(), Some("dryRun=All"));
            let user = "system:serviceaccount:swimlet-system:swimlet-aggregator";
            assert_eq!(request.headers["impersonate-user"], user);
            let (patch, mut pod) = (serde_json::from_slice::<Value>(body).unwrap(), pod.clone());
            *pod.pointer_mut(patch[0]["path"].as_str().unwrap()).unwrap() =
                patch[0]["value"].clone();
            return admit(pod);
        }
        let items = match request.uri.path().rsplit('/').next().unwrap() {
            "swimlet-system" => {
                return server::ok(&json!({ "metadata": { "labels": { "team": "ops" } } }));
            }
            "pods" => json!([pod]),
            "mutatingwebhookconfigurations" => json!([]),
            _ => json!([{ "metadata": { "name": "c" }, "webhooks": webhooks }]),
        };
        server::ok(&json!({ "metadata": {}, "items": items }))
    })
}

async fn run_check(cluster: &Cluster, mode: &str, name: &str) -> Option<Check> {
    let mut facts = healthy();
    status(&mut facts, 0).mode = mode.to_owned();
    facts.admission = Admission::gather(cluster).await.transpose();
    checks::all(&facts)
        .into_iter()
        .find(|check| check.name == name)
}

#[tokio::test]
async fn the_dry_run_raises_the_toleration_that_the_leader_would() {
    const BASE: i64 = 3_000_000_000;
    for (before, after) in [
        (vec![keyless(300), keyed(0)], vec![keyless(300), keyed(8)]),
        (vec![keyless(BASE)], vec![keyless(BASE + 8)]),
        (vec![keyless(BASE), keyed(7)], vec![keyless(BASE), keyed(8)]),
    ] {
        let cluster = cluster(agent(&before), json!([]), move |patched| {
            assert_eq!(patched, agent(&after));
            server::ok(&patched)
        });
        let check = run_check(&cluster, "observe", DRY_RUN).await.unwrap();
        assert_eq!(check.health, Health::Ok, "{check:?}");
    }
}

#[tokio::test]
async fn a_request_that_admission_denies_or_reverts_is_a_warning() {
    type Admit = fn(Value) -> Response<Vec<u8>>;
    let cases: [(Value, Admit, &str); 3] = [
        (
            keyless(300),
            |pod| server::ok(&pod),
            "no heartbeat toleration",
        ),
        (keyed(0), |_| server::ok(&agent(&[keyed(0)])), "reverts"),
        (
            keyed(0),
            |_| server::refusal(403, "denied by x"),
            "denied by x",
        ),
    ];
    for (toleration, admit, words) in cases {
        let cluster = cluster(agent(&[toleration]), json!([]), admit);
        let check = run_check(&cluster, "enforce", DRY_RUN).await.unwrap();
        assert_eq!(check.health, Health::Warning, "{check:?}");
        assert!(check.reason.contains(words), "{check:?}");
        assert!(check.reason.contains("swimlet-system/agent"), "{check:?}");
    }
}

/// Covers users with the role `swimlet-cli`, and `--as`, whose limits must apply to every request.
#[tokio::test]
async fn a_dry_run_that_cannot_impersonate_is_reported_only_in_observe_mode() {
    let denied = |_| server::refusal(403, r#"User "jo" cannot impersonate resource"#);
    let mut cluster = cluster(agent(&[keyed(0)]), json!([]), denied);
    for words in ["cannot check: your account", "without --as"] {
        let check = run_check(&cluster, "observe", DRY_RUN).await.unwrap();
        assert_eq!(check.health, Health::Unknown);
        assert!(check.reason.contains(words), "{check:?}");
        assert_eq!(run_check(&cluster, "enforce", DRY_RUN).await, None);
        cluster.impersonates = true;
    }
}

/// The check for one webhook on pod updates, with one field replaced.
async fn webhook(pointer: &str, value: Value) -> Check {
    let mut webhook = json!({
        "name": "w", "admissionReviewVersions": ["v1"], "sideEffects": "None",
        "clientConfig": { "service": { "namespace": "a", "name": "b" } },
        "namespaceSelector": {}, "objectSelector": {}, "matchConditions": [],
        "rules": [{
            "apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"],
            "resources": ["pods"], "scope": "*",
        }],
    });
    *webhook.pointer_mut(pointer).unwrap() = value;
    let cluster = cluster(agent(&[]), json!([webhook]), |pod| server::ok(&pod));
    run_check(&cluster, "enforce", "webhooks").await.unwrap()
}

#[tokio::test]
async fn webhooks_are_matched_by_their_rules_and_selectors() {
    let labels = |key: &str, value: &str| json!({ "matchLabels": { key: value } });
    for (pointer, value) in [
        ("/rules/0/resources/0", json!("*")),
        ("/rules/0/resources/0", json!("*/*")),
        ("/rules/0/resources/0", json!("pods/status")),
        ("/rules/0/operations/0", json!("*")),
        ("/namespaceSelector", labels("team", "ops")),
        ("/objectSelector", labels("app", "swimlet")),
    ] {
        let check = webhook(pointer, value).await;
        assert_eq!(check.health, Health::Warning, "{pointer}");
        assert!(check.reason.contains("c/w (updates"), "{check:?}");
    }
    for (pointer, value) in [
        ("/rules/0/resources/0", json!("pods/exec")),
        ("/rules/0/resources/0", json!("services")),
        ("/rules/0/operations/0", json!("DELETE")),
        ("/rules/0/apiGroups/0", json!("apps")),
        ("/rules/0/scope", json!("Cluster")),
        ("/namespaceSelector", labels("team", "web")),
        ("/objectSelector", labels("team", "ops")),
    ] {
        let check = webhook(pointer, value).await;
        assert_eq!(check.reason, "none matches agent pods", "{pointer}");
    }
}

#[tokio::test]
async fn a_webhook_that_a_node_failure_need_not_affect_is_only_listed() {
    let condition = json!([{ "name": "a", "expression": "true" }]);
    for (pointer, value, note) in [
        ("/rules/0/operations/0", json!("CREATE"), "new pods only"),
        ("/clientConfig", json!({ "url": "https://a" }), "at a URL"),
        ("/matchConditions", condition, "matchConditions"),
    ] {
        let check = webhook(pointer, value).await;
        assert_eq!(check.health, Health::Ok, "{check:?}");
        assert!(check.reason.contains(note), "{check:?}");
    }
}

#[tokio::test]
async fn a_webhook_on_the_status_of_nodes_is_named_until_it_exempts_swimlet() {
    let exempts = "request.userInfo.username != 'system:serviceaccount:a:swimlet-aggregator'";
    for (resource, condition, is_named) in [
        ("nodes/status", "true", true),
        ("*/*", "true", true),
        ("nodes", "true", false),
        ("nodes/status", exempts, false),
    ] {
        let webhook = json!({
            "name": "w", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "clientConfig": {}, "matchConditions": [{ "name": "a", "expression": condition }],
            "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"],
                "resources": [resource] }],
        });
        let cluster = cluster(agent(&[]), json!([webhook]), |pod| server::ok(&pod));
        let webhooks = node_webhooks::gather(&cluster).await;
        assert_eq!(webhooks == ["c/w"], is_named, "{resource} if {condition}");
    }
    assert_only_finding("node webhooks", Health::Warning, &["c/w"], |facts| {
        facts.node_webhooks = vec!["c/w".to_owned()];
    });
}

/// Returns the check `pod admission` of a cluster with these lists, by their resource. A number is an error code.
async fn pod_admission(lists: Value) -> Option<Check> {
    let cluster = server::cluster(move |request, _| {
        match &lists[request.uri.path().rsplit('/').next().unwrap()] {
            Value::Number(code) => server::refusal(code.as_u64().unwrap() as u16, "no"),
            Value::Null => server::ok(&json!({ "metadata": {}, "items": [] })),
            item => server::ok(&json!({ "metadata": {}, "items": [item] })),
        }
    });
    let mut facts = healthy();
    facts.pod_admission = pod_admission::PodAdmission::gather(&cluster).await;
    let mut checks = checks::all(&facts).into_iter();
    checks.find(|check| check.name == "pod admission")
}

fn updates_of(resource: &str) -> Value {
    json!([{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": [resource] }])
}

#[tokio::test]
async fn a_webhook_on_the_status_of_pods_is_named_even_if_it_fails_open() {
    let check = async |resource| {
        let webhook =
            json!({ "name": "w", "failurePolicy": "Ignore", "rules": updates_of(resource) });
        let configuration = json!({ "metadata": { "name": "c" }, "webhooks": [webhook] });
        pod_admission(json!({ "validatingwebhookconfigurations": configuration })).await
    };
    assert_eq!(check("pods").await, None);
    let found = check("pods/status").await.unwrap();
    assert_eq!(found.health, Health::Warning);
    assert!(found.reason.contains("the webhook c/w"), "{found:?}");
}

#[tokio::test]
async fn a_foreign_policy_is_named_if_it_can_deny_the_mark_of_a_pod() {
    let lists = |name: &str| {
        json!({
            "validatingadmissionpolicies": { "metadata": { "name": name }, "spec": { "matchConditions": [],
                "matchConstraints": { "resourceRules": updates_of("*/*"), "excludeResourceRules": [] } } },
            "validatingadmissionpolicybindings": { "metadata": {},
                "spec": { "policyName": name, "validationActions": ["Deny"] } },
        })
    };
    let found = pod_admission(lists("guard")).await.unwrap();
    assert_eq!(found.health, Health::Warning);
    assert!(found.reason.contains("the policy guard"), "{found:?}");
    assert_eq!(pod_admission(lists("swimlet-fencer-pods")).await, None);

    let exempts = json!([{ "name": "a", "expression": found.next.unwrap() }]);
    for (pointer, value) in [
        ("policybindings/spec/validationActions", json!(["Audit"])),
        ("policybindings/spec/policyName", json!("other")),
        ("policies/spec/matchConditions", exempts),
        (
            "policies/spec/matchConstraints/resourceRules",
            updates_of("pods"),
        ),
        (
            "policies/spec/matchConstraints/excludeResourceRules",
            updates_of("pods/status"),
        ),
    ] {
        let (mut lists, pointer) = (lists("guard"), format!("/validatingadmission{pointer}"));
        *lists.pointer_mut(&pointer).unwrap() = value;
        assert_eq!(pod_admission(lists).await, None, "{pointer}");
    }
    let unread = pod_admission(json!({ "validatingadmissionpolicies": 403 })).await;
    assert_eq!(unread.unwrap().health, Health::Unknown);
}

#[test]
fn a_failed_mark_is_quoted_with_its_fix() {
    for (error, fix) in [
        ("ValidatingAdmissionPolicy 'swimlet-nodes'", "not-swimlet"),
        ("failed calling webhook", "not-swimlet"),
        ("ValidatingAdmissionPolicy 'other'", "from that policy"),
        ("is forbidden: User", "kubectl apply"),
        ("no response within 3s", "swimlet explain n1"),
    ] {
        let mut facts = healthy();
        let failed = serde_json::from_value(json!({ "node": "n1", "error": error }));
        facts.down.as_mut().unwrap().failed_mark = Some(failed.unwrap());
        let checks = checks::all(&facts);
        let check = checks.iter().find(|check| check.name == "writes").unwrap();
        assert_eq!(check.health, Health::Failed);
        assert_eq!(check.reason, format!("swimlet cannot mark n1: {error}"));
        assert!(check.next.as_ref().unwrap().contains(fix), "{check:?}");
    }
}
