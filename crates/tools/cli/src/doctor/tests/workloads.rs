//! Pods that are rejected or do not run. The test target `doctor` has the real controllers' messages.

use serde_json::{Value, json};

use super::super::rollouts::BlockedRollout;
use super::super::workloads::Workloads;
use super::*;
use crate::pod_fault::tests::waiting;

/// Agents that have `scheduled` of 6 pods, and two Events about them.
async fn with_agents(scheduled: i32) -> Workloads {
    let cluster = server::cluster(move |request, _| {
        let event = |minute: u8, message: &str| {
            json!({ "metadata": {}, "involvedObject": {}, "message": message,
                "lastTimestamp": format!("2026-01-01T11:{minute}:00Z") })
        };
        let items = match request.uri.path().rsplit('/').next().unwrap() {
            "daemonsets" => json!([{
                "metadata": { "name": "swimlet-agent", "uid": "1" },
                "status": { "currentNumberScheduled": scheduled, "desiredNumberScheduled": 6 },
            }]),
            "events" => json!([event(50, "denied:\n\n  host-ports"), event(20, "older")]),
            _ => json!([]),
        };
        server::ok(&json!({ "metadata": {}, "items": items }))
    });
    Workloads::gather(&cluster).await
}

#[tokio::test]
async fn the_newest_event_is_quoted_only_while_pods_are_missing() {
    let quoted = [
        "DaemonSet swimlet-agent",
        "FailedCreate: denied: host-ports",
    ];
    for (scheduled, health) in [(0, Health::Failed), (5, Health::Warning)] {
        let workloads = with_agents(scheduled).await;
        assert_only_finding("pod creation", health, &quoted, |facts| {
            facts.workloads = workloads
        });
    }
    assert!(with_agents(6).await.rejections.is_empty());
}

#[tokio::test]
async fn installing_is_advised_only_without_a_deployment_and_scaling_only_without_a_rejection() {
    let advice = async |cluster: Cluster, pods: usize| {
        let mut facts = healthy();
        facts.discovery.aggregators.truncate(pods);
        facts.workloads = Workloads::gather(&cluster).await;
        let mut checks = checks::all(&facts).into_iter();
        let check = checks.find(|check| check.name == "aggregators").unwrap();
        check.next.unwrap_or(check.reason)
    };
    let deployment = |conditions: Value| {
        let metadata = json!({ "name": "swimlet-aggregator" });
        server::listing(vec![
            json!({ "metadata": metadata, "status": { "conditions": conditions } }),
        ])
    };
    let failure = json!([{ "type": "ReplicaFailure", "status": "True", "reason": "FailedCreate",
        "message": "denied" }]);
    let forbidden = server::cluster(|_, _| server::refusal(403, "cannot list"));
    for (cluster, pods, expected) in [
        (server::listing(Vec::new()), 0, "kubectl apply"),
        (forbidden, 0, "describe deployment"),
        (deployment(json!([])), 0, "describe deployment"),
        (deployment(json!([])), 2, "scale deployment"),
        (deployment(failure.clone()), 0, "see `pod creation`"),
        (deployment(failure), 2, "see `pod creation`"),
    ] {
        let advice = advice(cluster, pods).await;
        assert!(advice.contains(expected), "{expected}: {advice}");
    }
}

#[test]
fn a_cluster_without_swimlet_gets_one_failure() {
    let mut found = findings(|facts| {
        facts.discovery = Default::default();
        facts.workloads.lacks_aggregators = true;
    });
    found.retain(|(name, ..)| *name != "the rest");
    let [("aggregators", Health::Failed, reason)] = found.as_slice() else {
        panic!("{found:?}");
    };
    assert!(reason.ends_with("not installed there"), "{reason}");
}

#[tokio::test]
async fn agents_that_wait_for_the_ca_do_not_hide_an_aggregators_warning() {
    let event = |pod: &str, reason: &str, message: &str| json!({ "metadata": {}, "involvedObject": { "name": pod }, "reason": reason, "message": message });
    let no_ca = "MountVolume.SetUp failed for volume \"identity\" : configmap references \
                 non-existent config key: ca.crt";
    let cluster = server::listing(vec![
        event("agent", "FailedMount", no_ca),
        event("aggregator", "Failed", "ErrImagePull"),
    ]);
    let warnings = events::warnings(&cluster, None).await;
    assert_eq!(warnings, ["aggregator: Failed: ErrImagePull"]);
}

/// A cluster in which the agent of node-4 waits for `reason`, and `updated` of 6 agents are current.
async fn with_waiting_agent(reason: &'static str, updated: i32) -> Facts {
    let cluster = server::cluster(move |request, _| {
        let labels =
            json!({ "app.kubernetes.io/name": "swimlet", "app.kubernetes.io/component": "agent" });
        let items = match request.uri.path().rsplit('/').next().unwrap() {
            "daemonsets" => json!([{
                "metadata": { "name": "swimlet-agent" },
                "status": { "currentNumberScheduled": 6, "desiredNumberScheduled": 6,
                    "numberReady": 5, "updatedNumberScheduled": updated },
            }]),
            "pods" => json!([{
                "metadata": { "name": "agent-x", "labels": labels },
                "spec": { "nodeName": "node-4" },
                "status": waiting(reason),
            }]),
            _ => json!([]),
        };
        server::ok(&json!({ "metadata": {}, "items": items }))
    });
    let mut facts = healthy();
    facts.workloads = Workloads::gather(&cluster).await;
    facts.agents = Some((6, 5));
    status(&mut facts, 0).nodes.without_agent = 1;
    status(&mut facts, 0).nodes.without_agent_names = vec!["node-4".to_owned()];
    facts
}

#[tokio::test]
async fn a_rollout_of_failing_pods_is_to_be_rolled_back_and_not_sped_up() {
    for (reason, updated, startup, is_sped_up) in [
        ("ImagePullBackOff", 1, Some("helm rollback"), false),
        ("CrashLoopBackOff", 1, Some("helm rollback"), false),
        ("CrashLoopBackOff", 6, Some("describe pod agent-x"), true),
        ("ContainerCreating", 1, None, true),
    ] {
        let mut facts = with_waiting_agent(reason, updated).await;
        facts.blocked_rollouts.push(BlockedRollout {
            daemon_set: "swimlet-agent".to_owned(),
            nodes: vec!["node-6".to_owned()],
            waiting: 4,
            limit: "1".to_owned(),
            needed: 2,
        });
        let checks = checks::all(&facts);
        let named = |name| checks.iter().find(|check| check.name == name);
        assert_eq!(named("rollout").is_some(), is_sped_up, "{reason}");
        assert_eq!(named("pod startup").is_some(), startup.is_some());
        if let Some((check, step)) = named("pod startup").zip(startup) {
            let quoted = format!("cannot run: node-4. agent-x has {reason}: ");
            assert!(check.reason.contains(&quoted), "{check:?}");
            assert!(check.next.as_ref().unwrap().contains(step), "{check:?}");
        }
    }
}

#[tokio::test]
async fn the_firewall_is_blamed_only_for_an_agent_without_a_known_cause() {
    for has_aggregators in [true, false] {
        let mut facts = with_waiting_agent("ImagePullBackOff", 1).await;
        let reason = |facts: &Facts| {
            let mut checks = checks::all(facts).into_iter();
            checks.find(|check| check.name == "agents").unwrap().reason
        };
        facts.agents = Some((6, 4));
        let nodes = &mut status(&mut facts, 0).nodes;
        nodes.without_agent_names.push("node-5".to_owned());
        if !has_aggregators {
            facts.discovery.aggregators.clear();
        }
        assert!(reason(&facts).contains("UDP 10270"), "{}", reason(&facts));
        facts.nodes.as_mut().unwrap()[4].unknown = true;
        let reason = reason(&facts);
        let causes = "node-4 (ImagePullBackOff), node-5 (down)";
        assert!(
            reason.contains(causes) && !reason.contains("UDP"),
            "{reason}"
        );
    }
}

/// As when a firewall rule keeps the kubelet's probes and the agent's checks from their own node.
#[tokio::test]
async fn the_agents_own_error_and_its_kubelets_event_are_quoted_with_their_times() {
    let cluster = server::cluster(|request, _| {
        let line = |level: &str, message: &str| {
            json!({ "timestamp": "2026-01-01T11:58:07.123456Z", "level": level,
                "message": message, "error": "connection timed out" })
        };
        if request.uri.path().ends_with("/pods/agent-x/log") {
            let lines = [
                ("WARN", "older"),
                ("WARN", "proof check fails"),
                ("INFO", "later"),
            ];
            let lines = lines.map(|(level, message)| format!("{}\n", line(level, message)));
            return axum::http::Response::new(lines.concat().into_bytes());
        }
        assert!(request.uri.query().unwrap().contains("agent-x"));
        let seen = Timestamp::now() - SignedDuration::from_secs(200);
        let event = json!({ "metadata": {}, "involvedObject": { "name": "agent-x" },
            "reason": "Unhealthy", "message": "Liveness probe failed", "lastTimestamp": format!("{seen:.0}") });
        server::ok(&json!({ "metadata": {}, "items": [event] }))
    });
    let mut facts = with_waiting_agent("CrashLoopBackOff", 6).await;
    let report = json!({ "standing": { "name": "node-4" }, "proof": { "state": "failing" } });
    facts.node_reports = vec![serde_json::from_value(report).unwrap()];
    status(&mut facts, 0).proof = serde_json::from_value(json!({ "failing": 1 })).unwrap();
    facts.gather_causes(&cluster).await;
    let checks = checks::all(&facts);
    for name in ["agents", "proof of life"] {
        let check = checks.iter().find(|check| check.name == name).unwrap();
        for quote in [
            "node-4 logged at 2026-01-01T11:58:07Z: proof check fails (connection timed out)",
            "Liveness probe failed (3 min ago)",
        ] {
            assert!(check.reason.contains(quote), "{check:?}");
        }
    }
}

#[tokio::test]
async fn renamed_objects_are_the_only_finding() {
    let manifest = include_str!("../../../../../../daemonset/base/aggregator.yaml");
    let mut deployment: Value = serde_saphyr::from_str(manifest).unwrap();
    let gather = async |deployment: &Value| {
        let items = json!({ "metadata": {}, "items": [deployment] });
        let cluster = server::cluster(move |request, _| {
            if request.uri.path().ends_with("/deployments") {
                server::ok(&items)
            } else {
                server::refusal(404, "not found")
            }
        });
        Workloads::gather(&cluster).await
    };
    let shipped = gather(&deployment).await;
    assert_eq!(findings(|facts| facts.workloads = shipped), []);
    deployment["metadata"]["name"] = json!("prod-swimlet-aggregator");
    let renamed = gather(&deployment).await;
    let words = ["named prod-swimlet-aggregator", "namePrefix"];
    assert_only_finding("names", Health::Failed, &words, |facts| {
        facts.workloads = renamed;
        facts.discovery.lease = None;
    });
}
