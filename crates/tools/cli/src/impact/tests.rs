//! From the API server's objects to the findings. The end-to-end tests compare them with real outages.

mod control_plane;
mod controllers;
mod dns;
mod heartbeat_requests;
mod steps;
mod text;

use serde::Serialize;
use serde_json::{Value, json};
use swimlet_api::v1;

use super::report::Outage::{
    self, DependsOnOperator, DependsOnProxy, NotChecked, Timed, UntilNodeReturns, UntilOperatorActs,
};
use super::report::{Cause, Finding};
use super::*;
use crate::mock_server as server;
use crate::objects::UNREACHABLE;

const NODES: [&str; 6] = ["a1", "a2", "b1", "b2", "c1", "c2"];
const WEB: &str = "Deployment ns/web";
const DB: &str = "StatefulSet ns/db";
const HOOK: &str = "Webhook policy/check";

fn ready() -> Value {
    json!({ "conditions": [{ "type": "Ready", "status": "True" }] })
}

fn object(name: &str, spec: Value) -> Value {
    json!({ "metadata": { "namespace": "ns", "name": name }, "spec": spec })
}

fn pod(kind: &str, app: &str, node: &str) -> Value {
    let owner = if kind == "ReplicaSet" {
        format!("{app}-5d8f")
    } else {
        app.to_owned()
    };
    let (version, kind) = kind.rsplit_once('/').unwrap_or(("apps/v1", kind));
    json!({
        "metadata": { "namespace": "ns", "name": format!("{app}-{node}"),
            "labels": { "app": app, "pod-template-hash": "5d8f" },
            "ownerReferences": [{ "apiVersion": version, "kind": kind, "name": owner, "controller": true }] },
        "spec": { "nodeName": node, "tolerations": [{ "key": UNREACHABLE, "tolerationSeconds": 300 }] },
        "status": ready(),
    })
}

/// The responses of a cluster, by the last segment of their path. A number is an error code.
#[derive(Clone)]
struct MockCluster(Value);

impl MockCluster {
    /// swimlet enforces in three zones, without a node mark delay. `web` and `db` each have one pod, on `a1`.
    fn new() -> Self {
        let node = |name: &str| json!({ "metadata": { "name": name, "labels": { ZONE_LABEL: name[..1] } }, "status": ready() });
        Self(json!({
            "nodes": NODES.map(node),
            "pods": [pod("ReplicaSet", "web", "a1"), pod("StatefulSet", "db", "a1")],
            "namespaces": [{ "metadata": { "name": "ns" } }],
            "aggregators": [object("aggregator", json!({ "nodeName": "c1" }))],
            "token": { "status": { "token": "t", "expirationTimestamp": "2030-01-01T00:00:00Z" } },
            "status": { "leads": true, "mode": "enforce" },
            "verdicts": { "nodes": NODES.map(|name| json!({ "name": name, "verdict": "Alive" })) },
            "workloads": { "missing_rights": [] },
            "kube-proxy": 404,
        }))
    }

    /// Returns a copy with `value` at a path such as `pods.0.spec`. The step `+` appends to a list.
    fn with(&self, path: &str, value: impl Serialize) -> Self {
        let mut mock = self.clone();
        *path
            .split('.')
            .fold(&mut mock.0, |at, step| match step.parse::<usize>() {
                Ok(index) => &mut at[index],
                Err(_) if step == "+" => at.as_array_mut().unwrap().push_mut(Value::Null),
                Err(_) => &mut at[step],
            }) = json!(value);
        mock
    }

    fn fenced(&self) -> Self {
        let redfish =
            json!({ "secretName": "s", "targets": [{ "node": "a1", "url": "https://bmc" }] });
        let policy = json!({
            "metadata": { "name": "all", "generation": 1 },
            "spec": { "nodeSelector": {}, "mode": "Enforce", "fencing": { "mode": "Enforce",
                "methods": [{ "name": "bmc", "type": "Redfish", "redfish": redfish }] } },
            "status": { "fencing": { "observedGeneration": 1, "healthyDevices": 1,
                "lastCheckTime": "2030-01-01T00:00:00Z" } },
        });
        let mut fencer = pod("ReplicaSet", "swimlet-fencer", "c1");
        fencer["metadata"]["namespace"] = json!("swimlet-system");
        self.with("nodelivenesspolicies", [policy])
            .with("status.policies", [json!({})])
            .with("pods.+", fencer)
    }

    fn with_cleaner(&self, mode: &str) -> Self {
        let cleaner =
            |node| json!({ "node": node, "enforces": mode == "enforce", "sees_pods": true });
        self.with("status.settings.connection-cleaner.value", "true")
            .with("connections.cleaners", NODES.map(cleaner))
    }

    fn with_volume(&self, mut spec: Value) -> Self {
        spec["claimRef"] = json!({ "namespace": "ns", "name": "data" });
        let claim = json!({ "persistentVolumeClaim": { "claimName": "data" } });
        self.with("persistentvolumes", [object("pv", spec)])
            .with("pods.0.spec.volumes", [claim])
    }

    /// Adds a fail-closed webhook for `web`'s pods. Its only backend is on `a1` too.
    fn with_webhook(&self, operation: &str, resource: &str) -> Self {
        let webhook = json!({ "name": "check", "objectSelector": { "matchLabels": { "app": "web" } },
            "clientConfig": { "service": { "namespace": "ns", "name": "hook" } },
            "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "operations": [operation],
                "resources": [resource] }] });
        let configuration = json!({ "metadata": { "name": "policy" }, "webhooks": [webhook] });
        let service = object("hook", json!({ "selector": { "app": "hook" } }));
        self.with("mutatingwebhookconfigurations", [configuration])
            .with("services", [service])
            .with("pods.+", pod("ReplicaSet", "hook", "a1"))
    }

    fn cluster(&self) -> Cluster {
        let mock = self.0.clone();
        server::cluster(move |request, _| {
            let key = match request.uri.path() {
                "/api/v1/namespaces/swimlet-system/pods" => "aggregators",
                "/api/v1/namespaces/kube-system/pods" => "managers",
                "/api/v1/namespaces/kube-system/configmaps/kube-proxy" => "kube-proxy-config",
                path => path.rsplit('/').next().unwrap(),
            };
            let stores_nothing = matches!(key, "token" | "selfsubjectaccessreviews");
            assert!(request.method == "GET" || stores_nothing, "{request:?}");
            let mut response = match &mock[key] {
                Value::Number(code) => server::refusal(code.as_u64().unwrap() as u16, "no"),
                object @ Value::Object(_) => server::ok(object),
                list => server::page(request, list.as_array().map_or(0, Vec::len), |index| {
                    list[index].to_string()
                }),
            };
            response.headers_mut().insert(v1::VERSION_HEADER, 1.into());
            response
        })
    }

    async fn report(&self, scope: Scope) -> Result<Report> {
        gather(&self.cluster(), &scope).await
    }

    async fn find(&self, scope: Scope, workload: &str) -> Option<Finding> {
        let findings = self.report(scope).await.unwrap().findings;
        findings
            .into_iter()
            .find(|finding| finding.workload == workload)
    }

    /// The workload's outages if `a1` fails.
    async fn outages(&self, workload: &str) -> Option<[Outage; 2]> {
        let found = self.find(Scope::Node("a1".into()), workload).await?;
        Some([found.outages.kubernetes, found.outages.swimlet])
    }

    async fn new_requests(&self, node: &str) -> [Outage; 2] {
        let report = self.report(Scope::Node(node.into())).await.unwrap();
        let outages = report.new_requests[0].steps.outages;
        [outages.kubernetes, outages.swimlet]
    }

    /// The ranking's text, without line breaks.
    async fn text(&self) -> String {
        let report = self.report(Scope::AnyNode).await.unwrap();
        let text = page::of(&report, &Scope::AnyNode).plain();
        Vec::from_iter(text.split_whitespace()).join(" ")
    }

    async fn swimlet(&self, workload: &str) -> Outage {
        self.outages(workload).await.unwrap()[1]
    }
}

#[tokio::test]
async fn only_a_ready_replica_elsewhere_keeps_a_deployment_up() {
    let spread = MockCluster::new().with("pods.+", pod("ReplicaSet", "web", "a2"));
    assert_eq!(spread.outages(WEB).await, None);
    let zone = spread.find(Scope::Zone("a".into()), WEB).await.unwrap();
    assert_eq!(
        [zone.outages.kubernetes, zone.outages.swimlet],
        [Timed(366), Timed(326)]
    );
    for (path, value) in [
        ("pods.2.status.conditions.0.status", "False"),
        ("pods.2.metadata.deletionTimestamp", "2030-01-01T00:00:00Z"),
        ("pods.2.spec.nodeName", "a1"),
    ] {
        assert_eq!(
            spread.with(path, value).outages(WEB).await,
            Some([Timed(356), Timed(311)])
        );
    }
}

#[tokio::test]
async fn the_estimate_follows_the_settings_and_the_pod() {
    let toleration = "pods.0.spec.tolerations.0.tolerationSeconds";
    for (path, value, expected) in [
        ("aggregators", json!([]), Timed(356)),
        ("aggregators.0.spec.nodeName", json!("a1"), Timed(356)),
        ("status.mode", json!("observe"), Timed(356)),
        ("status.paused", json!("upgrade"), Timed(356)),
        ("verdicts.nodes.0.verdict", json!("Unmonitored"), Timed(356)),
        (
            "nodes.0.metadata.annotations",
            json!({ "swimlet.dev/hold": "" }),
            Timed(356),
        ),
        ("verdicts.nodes.0.heard_ms_ago", json!(12_000), Timed(311)),
        ("verdicts.nodes.0.heard_ms_ago", json!(60_000), Timed(356)),
        ("status.profile", json!("cautious"), Timed(322)),
        (
            "status.settings.node-mark-delay.value",
            json!("40s"),
            Timed(346),
        ),
        (
            "status.settings.node-mark-delay.value",
            json!("2m"),
            Timed(356),
        ),
        (toleration, json!(-1), Timed(11)),
        (toleration, Value::Null, UntilOperatorActs),
        (
            "pods.0.spec.nodeSelector.gpu",
            json!("yes"),
            UntilNodeReturns,
        ),
        (
            "nodes.0.metadata.labels",
            json!({ "node-role.kubernetes.io/control-plane": "" }),
            UntilNodeReturns,
        ),
    ] {
        assert_eq!(
            MockCluster::new().with(path, value).swimlet(WEB).await,
            expected,
            "{path}"
        );
    }
}

#[tokio::test]
async fn a_split_control_plane_needs_most_etcd_members_and_one_api_server() {
    // The first node fails.
    for (roles, survives) in [
        ("etcd control-plane control-plane control-plane", false),
        ("etcd etcd etcd control-plane", true),
        ("control-plane etcd etcd etcd", false),
        ("control-plane control-plane etcd", true),
        ("master control-plane control-plane", true),
    ] {
        let mut mock = MockCluster::new();
        for (index, role) in roles.split(' ').enumerate() {
            let labels = json!({ format!("node-role.kubernetes.io/{role}"): "true" });
            mock = mock.with(&format!("nodes.{index}.metadata.labels"), labels);
        }
        assert_eq!(
            mock.outages("Control plane").await.is_none(),
            survives,
            "{roles}"
        );
    }
}

#[tokio::test]
async fn a_stateful_pod_and_a_published_endpoint_need_a_fence_that_works() {
    let service = json!({ "selector": { "app": "db" }, "publishNotReadyAddresses": true });
    let mock = MockCluster::new()
        .fenced()
        .with("services", [object("db", service)]);
    assert_eq!(mock.outages(DB).await, Some([UntilOperatorActs, Timed(9)]));
    assert_eq!(mock.swimlet("Service ns/db").await, Timed(6));
    let problem = json!([{ "node": "a1", "method": "bmc", "reason": "Suspended", "message": "" }]);
    for (path, value) in [
        ("nodelivenesspolicies.0.spec.fencing.mode", json!("Observe")),
        (
            "nodelivenesspolicies.0.spec.fencing.methods.0.redfish.targets.0.node",
            json!("a2"),
        ),
        ("nodelivenesspolicies.0.metadata.generation", json!(2)),
        (
            "nodelivenesspolicies.0.status.fencing.problems",
            problem.clone(),
        ),
        ("nodelivenesspolicies.0.status.fencing.warnings", problem),
        ("pods.1.spec.tolerations.+", json!({ "operator": "Exists" })),
        ("pods.2.spec.nodeName", json!("a1")),
    ] {
        for workload in [DB, "Service ns/db"] {
            assert_eq!(
                mock.with(path, &value).swimlet(workload).await,
                UntilOperatorActs,
                "{path}"
            );
        }
    }
    let zone = mock.find(Scope::Zone("a".into()), DB).await.unwrap();
    assert!(zone.detail.ends_with("maxFenced"), "{zone:?}");
}

#[tokio::test]
async fn an_attached_or_local_volume_delays_its_pods_replacement() {
    let mock = MockCluster::new().with(
        "csidrivers",
        [object("nfs", json!({ "attachRequired": false }))],
    );
    let in_zone = json!({ "key": ZONE_LABEL, "operator": "In", "values": ["a"] });
    for (mode, driver, expected) in [
        ("ReadWriteOnce", "disk", UntilOperatorActs),
        ("ReadWriteMany", "disk", Timed(311)),
        ("ReadWriteOnce", "nfs", Timed(311)),
        ("ReadWriteOncePod", "nfs", UntilOperatorActs),
    ] {
        let mock = mock.with_volume(json!({ "accessModes": [mode], "csi": { "driver": driver },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [{ "matchExpressions": [in_zone] }] } } }));
        assert_eq!(mock.swimlet(WEB).await, expected, "{mode} {driver}");
        let zone = mock.find(Scope::Zone("a".into()), WEB).await.unwrap();
        assert_eq!(
            (zone.cause, zone.outages.swimlet),
            (Cause::LocalVolume, UntilNodeReturns)
        );
        let spread = mock.with("pods.+", pod("ReplicaSet", "web", "b1"));
        let one = spread.find(Scope::Zone("a".into()), WEB).await.unwrap();
        assert_eq!((one.cause, one.partial), (Cause::LocalVolume, true));
    }
}

#[tokio::test]
async fn a_fail_closed_webhook_blocks_replacements_and_taints() {
    let field = |name| format!("mutatingwebhookconfigurations.0.webhooks.0.{name}");
    let mock = MockCluster::new()
        .with_webhook("CREATE", "pods")
        .with("pods.0.spec.tolerations.0.tolerationSeconds", 60);
    assert_eq!(mock.swimlet(HOOK).await, Timed(311));
    assert_eq!(mock.swimlet(WEB).await, Timed(71 + 327));
    for harmless in [
        mock.with(&field("failurePolicy"), "Ignore"),
        mock.with(&field("namespaceSelector.matchLabels.checked"), "yes"),
        mock.with("pods.+", pod("ReplicaSet", "hook", "b1")),
    ] {
        assert_eq!(harmless.swimlet(WEB).await, Timed(71));
    }
    for resource in ["pods", "nodes"] {
        let mock = mock.fenced().with(&field("objectSelector"), json!({}));
        let mock = mock.with(&field("rules.0.resources"), [resource]);
        let mock = mock.with(&field("rules.0.operations"), ["*"]);
        for workload in [HOOK, WEB, DB] {
            assert_eq!(
                mock.swimlet(workload).await,
                UntilOperatorActs,
                "{resource}"
            );
        }
    }
}

#[tokio::test]
async fn a_refused_eviction_is_never_repeated_but_a_fence_is() {
    for (operation, resource, fenced) in [("DELETE", "pods", 9), ("UPDATE", "pods/status", 12)] {
        let mock = MockCluster::new().with_webhook(operation, resource);
        let toleration = "pods.0.spec.tolerations.0.tolerationSeconds";
        let early = mock.with(toleration, 60);
        assert_eq!(early.outages(WEB).await, Some([UntilOperatorActs; 2]));
        let found = early.find(Scope::AnyNode, WEB).await.unwrap();
        assert_eq!(found.group, "Deployment ns/hook");
        assert!(found.detail.ends_with("only five times"), "{found:?}");
        assert_eq!(early.fenced().swimlet(WEB).await, Timed(fenced));
        assert_eq!(mock.with(toleration, 400).swimlet(WEB).await, Timed(411));
    }
}

#[tokio::test]
async fn a_node_in_a_cloud_has_a_second_outcome() {
    let deleted = async |mock: MockCluster, provider: &str, workload: &str| {
        let mock = mock.with("nodes.0.spec.providerID", provider);
        let found = mock.find(Scope::AnyNode, workload).await.unwrap();
        assert_eq!(found.outages.kubernetes, UntilOperatorActs);
        let outages = found.node_deleted?;
        Some([outages.kubernetes, outages.swimlet])
    };
    let aws = "aws:///eu-west-1a/i-0abc";
    let both = deleted(MockCluster::new(), aws, DB).await;
    assert_eq!(both, Some([Timed(138), Timed(93)]));
    for provider in ["", "k3s://a1", "kind://docker/kind/a1"] {
        assert_eq!(deleted(MockCluster::new(), provider, DB).await, None);
    }
    let disk = json!({ "accessModes": ["ReadWriteOnce"], "csi": { "driver": "disk" } });
    let attached = deleted(MockCluster::new().with_volume(disk), aws, WEB).await;
    assert_eq!(attached, Some([Timed(506), Timed(461)]));
    let text = MockCluster::new().with("nodes.0.spec.providerID", aws);
    let text = text.text().await;
    let rows = "with swimlet: until an operator acts Or if the cloud deletes the Node. Kubernetes \
                alone: 138 s; with swimlet: 93 s";
    assert!(text.contains(rows), "{text}");
}

#[tokio::test]
async fn enforce_mode_is_estimated_until_swimlet_enforces() {
    let enforced = async |mock: &MockCluster| {
        let found = mock.find(Scope::AnyNode, WEB).await.unwrap();
        found.outages.enforced
    };
    assert_eq!(enforced(&MockCluster::new()).await, None);
    let absent = MockCluster::new().with("aggregators", json!([]));
    let observing = MockCluster::new().with("status.mode", "observe");
    for (mock, seconds) in [(&absent, 346), (&observing, 311)] {
        assert_eq!(enforced(mock).await, Some(Timed(seconds)));
        let row = format!("Kubernetes alone: 356 s; with swimlet in enforce mode: {seconds} s");
        assert!(mock.text().await.contains(&row));
    }
    assert!(absent.text().await.contains("swimlet is not installed"));
    let windows = json!({ "kubernetes.io/os": "windows" });
    let windows = absent.with("nodes.0.metadata.labels", windows);
    assert_eq!(enforced(&windows).await, Some(Timed(356)));
}

#[tokio::test]
async fn a_database_pod_delays_its_node_unless_there_is_proof() {
    let role = json!({ "cnpg.io/podRole": "instance" });
    let service = object("db", json!({ "selector": role }));
    let released = MockCluster::new().with("pods.1.metadata.labels", role);
    let released = released.with("services", [service]);
    let setting = "status.settings.wait-for-node-selectors.value";
    let mock = released.with(setting, "cnpg.io/podRole=instance");
    assert_eq!(mock.swimlet(WEB).await, Timed(346));
    assert_eq!(mock.new_requests("a1").await[1], Timed(40));
    assert!(mock.text().await.contains("On 1 node, a database's pod"));
    let absent = released.with("aggregators", json!([]));
    let found = absent.find(Scope::AnyNode, WEB).await.unwrap();
    assert_eq!(found.outages.enforced, Some(Timed(346)));

    let exempt = json!({ "swimlet.dev/wait-for-node": "false" });
    let exempt = mock.with("pods.1.metadata.annotations", exempt);
    for (prompt, seconds) in [(&released, 5), (&exempt, 3), (&mock.fenced(), 5)] {
        assert_eq!(prompt.new_requests("a1").await[1], Timed(seconds));
    }
    let delay = "status.settings.node-mark-delay.value";
    let delayed = exempt.with(delay, "40s");
    assert_eq!(delayed.new_requests("a1").await[1], Timed(3));
    assert!(!mock.with(delay, "40s").text().await.contains("a database"));
}

#[tokio::test]
async fn a_lease_lasts_its_duration_after_a_candidate_runs() {
    let now = format!("{:.6}", jiff::Timestamp::now());
    let spec =
        json!({ "holderIdentity": "web-a1_0b-7c", "leaseDurationSeconds": 60, "renewTime": now });
    let mock = MockCluster::new().with("leases", [object("web", spec)]);
    assert_eq!(mock.swimlet("Lease ns/web").await, Timed(371));
    let standby = mock.with("pods.+", pod("ReplicaSet", "web", "b1"));
    assert_eq!(standby.swimlet("Lease ns/web").await, Timed(60));
    let short = standby.with("leases.0.spec.leaseDurationSeconds", 15);
    let short = short.find(Scope::AnyNode, "Lease ns/web").await.unwrap();
    assert_eq!((short.partial, short.change), (true, None));
    let abandoned = mock.with("leases.0.spec.renewTime", "2020-01-01T00:00:00.000000Z");
    assert_eq!(abandoned.outages("Lease ns/web").await, None);

    let manager = json!({ "namespace": "kube-system", "name": "kube-controller-manager" });
    let mock = mock
        .with("leases.0.metadata", manager)
        .with("leases.0.spec.holderIdentity", "a1_0b-7c");
    assert_eq!(mock.outages(WEB).await, Some([Timed(416), Timed(366)]));
}

#[tokio::test]
async fn open_connections_end_only_if_both_swimlet_and_its_cleaner_enforce() {
    assert_eq!(
        MockCluster::new().swimlet("Open connections").await,
        Timed(1_020)
    );
    for (swimlet, cleaner, seconds) in [
        ("enforce", "enforce", 7),
        ("enforce", "observe", 1_020),
        ("observe", "enforce", 1_020),
    ] {
        let mock = MockCluster::new()
            .with_cleaner(cleaner)
            .with("status.mode", swimlet);
        assert_eq!(mock.swimlet("Open connections").await, Timed(seconds));
        let role = json!({ "node-role.kubernetes.io/control-plane": "" });
        let mock = mock.with("nodes.4.metadata.labels", role);
        let worst = mock.find(Scope::AnyNode, "Open connections").await.unwrap();
        assert_eq!(worst.outages.swimlet, Timed(seconds));
    }
}

#[tokio::test]
async fn no_time_is_promised_where_the_cleaner_cannot_work() {
    let mock = MockCluster::new().with_cleaner("enforce");
    let outside = json!(v1::connections::SERVICES_OUTSIDE_CONNTRACK);
    for (field, value, words) in [
        (
            "problem",
            outside,
            "are not closed Change set timeouts in clients: ",
        ),
        ("problem", json!("no SOCK_DESTROY"), "some nodes have no"),
        ("enforces", json!(false), "some nodes have no"),
        ("node", json!("gone"), "some nodes have no"),
    ] {
        let mock = mock.with(&format!("connections.cleaners.3.{field}"), value);
        assert_eq!(mock.swimlet("Open connections").await, Timed(1_020));
        let text = mock.text().await;
        assert!(text.contains(words), "{text}");
    }
}

#[tokio::test]
async fn what_cannot_be_read_is_not_checked() {
    let mock = MockCluster::new().fenced().with_volume(json!({}));
    let mock = mock.with_cleaner("enforce");
    assert_eq!(
        mock.report(Scope::AnyNode).await.unwrap().not_checked,
        [""; 0]
    );
    let lists = "nodes pods services leases namespaces csidrivers daemonsets \
                 validatingwebhookconfigurations";
    let inputs = "persistentvolumes aggregators token verdicts connections nodelivenesspolicies";
    for key in lists.split(' ').chain(inputs.split(' ')) {
        let report = mock.with(key, 403).report(Scope::AnyNode).await.unwrap();
        assert_eq!(report.not_checked.len(), 1, "{key}");
        assert!(
            page::of(&report, &Scope::AnyNode)
                .plain()
                .contains("Not checked")
        );
    }
    for key in inputs.split(' ') {
        assert_eq!(mock.with(key, 403).swimlet(WEB).await, NotChecked, "{key}");
    }
    let mut pods = vec![pod("ReplicaSet", "web", "a1"); 500];
    pods.push(json!("the second page is invalid"));
    assert_eq!(mock.with("pods", pods).outages(WEB).await, None);
}

#[tokio::test]
async fn the_ranking_names_each_workload_once_with_whole_outages_first() {
    let mock = MockCluster::new()
        .with("pods.+", pod("StatefulSet", "db", "b1"))
        .with("pods.+", pod("DaemonSet", "gpu", "b2"));
    let report = mock.report(Scope::AnyNode).await.unwrap();
    let names = Vec::from_iter(report.findings.iter().map(|finding| &finding.workload));
    assert_eq!(names, [WEB, DB, "Open connections", "DaemonSet ns/gpu"]);
    let text = page::of(&report, &Scope::AnyNode).plain();
    let lines = "ns/web, if a1 fails\nDown         Kubernetes alone: 356 s; with swimlet: 311 s\n";
    assert!(
        text.contains(lines) && text.contains("kubectl -n ns patch deployment/web"),
        "{text}"
    );
}

#[tokio::test]
async fn no_command_loses_a_toleration_or_contains_shell_syntax() {
    for (path, value) in [
        ("pods.0.spec.tolerations.+", json!({ "key": "gpu" })),
        ("pods.0.metadata.ownerReferences.0.name", json!("a;b-5d8f")),
        (
            "pods.0.metadata.labels",
            json!({ "pod-template-hash": "5d8f", "app.kubernetes.io/managed-by": "an-operator" }),
        ),
        (
            "pods.0.metadata.labels",
            json!({ "pod-template-hash": "5d8f", "app.kubernetes.io/managed-by": "Helm" }),
        ),
    ] {
        let report = MockCluster::new()
            .with(path, value)
            .report(Scope::AnyNode)
            .await
            .unwrap();
        let found = report
            .findings
            .iter()
            .find(|finding| finding.cause == Cause::Toleration);
        assert_eq!(found.unwrap().command, None);
    }
}

#[tokio::test]
async fn an_unknown_node_or_zone_is_an_error() {
    for (scope, words) in [
        (Scope::Node("a".into()), "no Node \"a\""),
        (Scope::Zone("a1".into()), "no zone \"a1\""),
    ] {
        let error = MockCluster::new().report(scope).await.unwrap_err();
        assert!(error.to_string().contains(words), "{error}");
    }
}

#[tokio::test]
async fn without_kubernetes_detection_only_swimlet_ends_an_outage() {
    let usual = MockCluster::new();
    let external = usual.with("status.regime.regime", "external");
    let [_, with_swimlet] = usual.outages(WEB).await.unwrap();
    assert!(matches!(with_swimlet, Timed(_)));
    assert_eq!(
        external.outages(WEB).await,
        Some([UntilOperatorActs, with_swimlet])
    );
    let observing = external.with("status.mode", "observe");
    assert_eq!(observing.new_requests("a1").await, [UntilOperatorActs; 2]);
    assert!(observing.text().await.contains("own detection is off"));
}
