//! Tests of the checks against constructed facts.

use jiff::{SignedDuration, Timestamp};
use swimlet_kube_io::Hold;

use super::super::aggregators::{AggregatorPod, ErrorKind, LeaseInfo};
use super::admission::{Admission, DryRun};
use super::brief_outages::BriefOutages;
use super::nodes::NodeFacts;
use super::*;
use crate::down::Down;
use crate::history::tests::{incident, record};
use crate::mock_server as server;
use swimlet_api::v1;

mod accounts;
mod admission;
mod backstop;
mod brief_outages;
mod cleaners;
mod cpu;
mod endpoints;
mod fencing;
mod helm;
mod history;
mod kueue;
mod lease_requirements;
mod leases;
mod network;
mod pod_network;
mod proof;
mod reverts;
mod rollouts;
mod settings;
mod spot;
mod workloads;

fn now() -> Timestamp {
    "2026-01-01T12:00:00Z".parse().unwrap()
}

fn node(index: usize) -> NodeFacts {
    NodeFacts {
        name: format!("node-{index}"),
        uid: format!("uid-{index}"),
        zone: format!("zone-{}", index % 3),
        ready: true,
        heartbeat: Some(now() - SignedDuration::from_secs(60)),
        ..NodeFacts::default()
    }
}

fn aggregator(index: usize) -> AggregatorPod {
    let status = v1::Status {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        name: format!("node-{index}"),
        leads: index == 1,
        mode: "enforce".to_owned(),
        profile: "default".to_owned(),
        edge: v1::EdgeStatus {
            api_answers: true,
            nodes_fresh: true,
            missing_rights: Some(Vec::new()),
        },
        nodes: v1::Nodes {
            seen_alive: 6,
            seen_of: 6,
            monitored: 6,
            ..v1::Nodes::default()
        },
        mesh: v1::Mesh {
            kubelets: v1::Kubelets {
                nodes: 6,
                reached: 6,
                ..v1::Kubelets::default()
            },
            receive_buffer_bytes: 4 << 20,
            ..v1::Mesh::default()
        },
        heartbeat_requests: v1::HeartbeatRequests {
            enabled: true,
            askable: 6,
            ..v1::HeartbeatRequests::default()
        },
        settings: serde_json::json!({ "node-requests": { "value": "true" } }),
        certificate_expires: u64::try_from(now().as_second()).unwrap() + 90 * 24 * 3_600,
        certificate_lifetime_s: 100 * 24 * 3_600,
        ..v1::Status::default()
    };
    AggregatorPod {
        pod: format!("aggregator-{index}"),
        node: format!("node-{index}"),
        ready: true,
        state: "Running".to_owned(),
        status: Some(status),
        ..AggregatorPod::default()
    }
}

fn healthy() -> Facts {
    let mut facts = Facts {
        namespace: "swimlet-system".to_owned(),
        lease_name: "swimlet-aggregator".to_owned(),
        server_version: "v1.37.2".to_owned(),
        now: now(),
        ahead_s: Some(0),
        renewed: Some(true),
        nodes: Some((1..=6).map(node).collect()),
        down: Some(Down::default()),
        history: record(7, &[incident(1, "failure", 300)]),
        ..Facts::default()
    };
    facts.discovery.lease = Some(LeaseInfo {
        holder: "node-1_0123456789abcdef".to_owned(),
        renewed_s_ago: Some(1),
        duration_s: 10,
        ..LeaseInfo::default()
    });
    facts.discovery.aggregators = (1..=3).map(aggregator).collect();
    facts.verdicts = Some(v1::Verdicts {
        nodes: (1..=6)
            .map(|index| v1::Standing {
                uid: format!("uid-{index}"),
                ..v1::Standing::default()
            })
            .collect(),
        ..v1::Verdicts::default()
    });
    leases::configure(&mut facts, &[Some(40); 6], 50);
    facts
}

/// Applies `change` to a healthy cluster, and returns the checks that do not pass. Asserts that every
/// suggested command follows `-n`.
fn findings(change: impl FnOnce(&mut Facts)) -> Vec<(&'static str, Health, String)> {
    let mut facts = healthy();
    facts.namespace = "elsewhere".to_owned();
    change(&mut facts);
    let checks = checks::all(&facts);
    for next in checks.iter().filter_map(|check| check.next.as_ref()) {
        let needs_namespace = next.starts_with("swimlet ") || next.contains(" -n ");
        assert_eq!(next.contains(" -n elsewhere"), needs_namespace, "{next}");
    }
    let not_ok = checks
        .into_iter()
        .filter(|check| check.health != Health::Ok);
    not_ok
        .map(|check| (check.name, check.health, check.reason))
        .collect()
}

/// Asserts that `name` is the only check that does not pass, and that its reason contains `words`.
fn assert_only_finding(
    name: &str,
    health: Health,
    words: &[&str],
    change: impl FnOnce(&mut Facts),
) {
    let found = findings(change);
    let [(found_name, found_health, reason)] = found.as_slice() else {
        panic!("{name} alone was expected: {found:#?}");
    };
    assert_eq!((*found_name, *found_health), (name, health), "{reason}");
    for word in words {
        assert!(reason.contains(word), "{word:?} is missing in {reason:?}");
    }
}

fn status(facts: &mut Facts, index: usize) -> &mut v1::Status {
    facts.discovery.aggregators[index].status.as_mut().unwrap()
}

#[test]
fn a_healthy_cluster_has_no_finding() {
    assert_eq!(findings(|_| {}), []);
}

#[test]
fn pending_pods_are_found() {
    assert_only_finding(
        "pods",
        Health::Warning,
        &["pods pending", "node-2"],
        |facts| {
            facts.pods_pending = Some(Ok(vec!["node-2".to_owned()]));
        },
    );
    assert_only_finding("pods", Health::Unknown, &["forbidden"], |facts| {
        let message = "cannot list pods".to_owned();
        facts.pods_pending = Some(Err(swimlet_kube_io::Fault::Forbidden { message }));
    });
}

#[test]
fn unresponsive_missing_or_single_zone_aggregators_are_reported() {
    assert_only_finding(
        "aggregators",
        Health::Warning,
        &["2 of 3", "took too long"],
        |facts| {
            facts.discovery.aggregators[2].status = None;
            facts.discovery.aggregators[2].error = Some(ErrorKind::Failed.because("took too long"));
        },
    );
    assert_only_finding("aggregators", Health::Warning, &["2 of 3"], |facts| {
        facts.discovery.aggregators.pop();
    });
    assert_only_finding("aggregators", Health::Warning, &["1 zone"], |facts| {
        for (index, pod) in facts.discovery.aggregators.iter_mut().enumerate() {
            pod.node = format!("node-{}", 3 * (index % 2 + 1));
        }
    });
}

#[test]
fn the_lease_pods_and_events_are_reported_when_no_aggregator_responds() {
    let found = findings(|facts| {
        for pod in &mut facts.discovery.aggregators {
            pod.status = None;
            pod.error = Some(ErrorKind::Failed.because("no route to host"));
        }
        facts.renewed = Some(false);
        facts.discovery.lease.as_mut().unwrap().renewed_s_ago = Some(40);
        facts.agents = Some((6, 4));
        facts.warnings = vec!["aggregator-1: FailedMount".to_owned()];
    });
    let of = |name: &str| {
        let found = found.iter().find(|(found, ..)| *found == name);
        found.unwrap_or_else(|| panic!("{name}: {found:#?}"))
    };
    assert_eq!(of("aggregators").1, Health::Failed);
    assert!(of("aggregators").2.contains("FailedMount"));
    assert_eq!(of("leader").1, Health::Failed);
    assert!(of("leader").2.contains("has expired") && of("leader").2.contains("40 s"));
    assert!(of("agents").2.contains("4 of 6"));
    assert_eq!(of("the rest").1, Health::Unknown);
}

#[tokio::test]
async fn without_a_query_the_leader_check_uses_the_lease() {
    for (is_lease_unknown, renewed, expected) in [
        (true, None, Health::Unknown),
        (false, None, Health::Unknown),
        (false, Some(true), Health::Ok),
        (false, Some(false), Health::Failed),
    ] {
        let mut facts = healthy();
        let lease = facts.discovery.lease.take();
        facts.discovery = crate::aggregators::tests::without_token().await;
        facts.discovery.lease = lease.filter(|_| !is_lease_unknown);
        facts.discovery.is_lease_unknown = is_lease_unknown;
        facts.renewed = renewed;
        let checks = checks::all(&facts);
        let health = |name| {
            checks
                .iter()
                .find(|check| check.name == name)
                .unwrap()
                .health
        };
        assert_eq!(health("aggregators"), Health::Unknown);
        assert_eq!(health("leader"), expected, "{renewed:?}");
    }
}

#[test]
fn an_unrenewed_lease_or_two_leaders_are_reported() {
    assert_only_finding("leader", Health::Warning, &["was not renewed"], |facts| {
        facts.renewed = Some(false);
    });
    assert_only_finding("leader", Health::Warning, &["node-1 and node-2"], |facts| {
        status(facts, 1).leads = true;
    });
}

#[test]
fn without_a_leader_the_regime_says_what_detects_failures() {
    for (regime, words) in [
        ("relaxed", "whose grace period is 50 s"),
        ("external", "own detection is off"),
    ] {
        let found = findings(|facts| {
            facts.discovery.aggregators.truncate(1);
            (status(facts, 0).leads, facts.renewed) = (false, Some(false));
            status(facts, 0).regime.regime = Some(regime.to_owned());
        });
        let (.., reason) = found.iter().find(|(name, ..)| *name == "leader").unwrap();
        assert!(reason.contains(words), "{reason}");
    }
}

#[test]
fn clock_skew_is_reported() {
    assert_only_finding(
        "clocks",
        Health::Warning,
        &["node-4 by 3 h ahead"],
        |facts| {
            let nodes = facts.nodes.as_mut().unwrap();
            nodes[3].heartbeat = Some(now() + SignedDuration::from_hours(3));
        },
    );
    assert_only_finding(
        "clocks",
        Health::Warning,
        &["node-2 by 2 h behind"],
        |facts| {
            let nodes = facts.nodes.as_mut().unwrap();
            nodes[1].heartbeat = Some(now() - SignedDuration::from_hours(2));
            // A null time is ignored.
            nodes[4].heartbeat = None;
        },
    );
    // A failed node's heartbeat is old without any clock skew.
    assert_only_finding("nodes", Health::Warning, &["not Ready: node-3"], |facts| {
        let node = &mut facts.nodes.as_mut().unwrap()[2];
        (node.heartbeat, node.ready) = (Some(now() - SignedDuration::from_hours(2)), false);
    });
    assert_only_finding(
        "clocks",
        Health::Warning,
        &["this machine", "2 h behind"],
        |facts| {
            facts.ahead_s = Some(-7_200);
        },
    );
}

#[test]
fn each_missing_permission_is_named() {
    assert_only_finding("RBAC", Health::Failed, &["patch nodes/status"], |facts| {
        status(facts, 0).edge.missing_rights = Some(vec!["patch nodes/status".to_owned()]);
    });
    let rights = ["get pods/proxy", "create serviceaccounts/token"];
    assert_only_finding("your rights", Health::Unknown, &rights, |facts| {
        facts.discovery.missing_permissions = rights.map(str::to_owned).to_vec();
    });
}

#[test]
fn mismatches_between_the_mesh_and_the_nodes_are_reported() {
    assert_only_finding(
        "same nodes",
        Health::Failed,
        &["another cluster"],
        |facts| {
            for node in facts.nodes.as_mut().unwrap() {
                node.uid.insert(0, 'x');
            }
        },
    );
    assert_only_finding("same nodes", Health::Warning, &["ghost"], |facts| {
        status(facts, 0).mesh.without_node = vec!["ghost".to_owned()];
    });
    assert_only_finding(
        "agents",
        Health::Warning,
        &["node-5", "UDP 10270 and 10271"],
        |facts| {
            status(facts, 0).nodes.without_agent = 1;
            status(facts, 0).nodes.without_agent_names = vec!["node-5".to_owned()];
        },
    );
}

#[test]
fn expiring_certificates_unreached_ports_and_version_problems_are_reported() {
    assert_only_finding(
        "API server",
        Health::Warning,
        &["older than 1.30"],
        |facts| {
            facts.server_version = "v1.29.9".to_owned();
        },
    );
    let own_build = |facts: &mut Facts| facts.server_version = "v0.0.0-master".to_owned();
    assert_eq!(findings(own_build), []);
    let oldest = |facts: &mut Facts| facts.server_version = "v1.30.3".to_owned();
    assert_eq!(findings(oldest), []);
    let expiry_in = |seconds: i64| u64::try_from(now().as_second() + seconds).unwrap();
    assert_only_finding(
        "certificates",
        Health::Warning,
        &["2 h", "node-3"],
        |facts| {
            status(facts, 2).certificate_expires = expiry_in(7_200);
        },
    );
    // SPIRE issues such short-lived certificates.
    let short = |facts: &mut Facts| {
        status(facts, 2).certificate_expires = expiry_in(2_400);
        status(facts, 2).certificate_lifetime_s = 3_600;
    };
    assert_eq!(findings(short), []);
    assert_only_finding("certificates", Health::Failed, &["has expired"], |facts| {
        status(facts, 2).certificate_expires = expiry_in(-1);
    });
    assert_only_finding("kubelet ports", Health::Warning, &["2 of 6"], |facts| {
        status(facts, 0).mesh.kubelets.reached = 2;
    });
    assert_only_finding("versions", Health::Warning, &["0.0.9"], |facts| {
        status(facts, 1).version = "0.0.9".to_owned();
    });
}

fn down_account() -> v1::account::Account {
    v1::account::Account {
        health: v1::account::Health::Down,
        ..Default::default()
    }
}

#[test]
fn dead_nodes_are_a_warning_that_does_not_delay_enforce_mode() {
    let mut facts = healthy();
    status(&mut facts, 0).mode = "observe".to_owned();
    let nodes = &mut facts.verdicts.as_mut().unwrap().nodes;
    for (index, verdict) in [(1, "Unreachable"), (2, "Withheld"), (3, "Left")] {
        nodes[index].name = format!("node-{index}");
        nodes[index].verdict = verdict.to_owned();
        nodes[index].account = (verdict != "Left").then(down_account);
    }
    let checks = checks::all(&facts);
    let found = checks.iter().find(|check| check.name == "nodes").unwrap();
    assert_eq!(found.reason, "2 nodes down: node-1, node-2");
    assert_eq!(
        found.next.as_deref(),
        Some("swimlet explain node-1 -n swimlet-system")
    );
    assert_eq!(
        (found.health, worst(&checks)),
        (Health::Warning, Health::Warning)
    );
    let mode = &checks.last().unwrap().reason;
    assert!(mode.ends_with("you can switch to enforce"), "{mode}");
}

#[test]
fn an_unmarked_down_node_is_reported_unless_that_is_intended() {
    let down = ("nodes", Health::Warning, "1 node down: node-4".to_owned());
    let reason = "1 node down, but not marked: node-4".to_owned();
    let both = [down, ("writes", Health::Warning, reason)];
    for (verdict, mode, delay, expected) in [
        ("Left", "enforce", None, 2),
        ("Alive", "observe", None, 2),
        ("Withheld", "enforce", None, 2),
        ("Unreachable", "enforce", None, 2),
        ("Unreachable", "observe", None, 1),
        ("Unreachable", "enforce", Some(3_000), 1),
    ] {
        let found = findings(|facts| {
            status(facts, 0).mode = mode.to_owned();
            let node = &mut facts.verdicts.as_mut().unwrap().nodes[3];
            node.name = "node-4".to_owned();
            node.verdict = verdict.to_owned();
            node.node_mark_in_ms = delay;
            facts.down = Some(Down {
                refused_pod: None,
                all: [node.name.clone()].into(),
                unmarked: [node.name.clone()].into(),
                failed_mark: None,
            });
        });
        assert_eq!(found, both[..expected], "{verdict} in {mode}");
    }
    let unread = findings(|facts| facts.down = None);
    let unread = Vec::from_iter(unread.iter().map(|(name, health, _)| (*name, *health)));
    assert_eq!(
        unread,
        ["nodes", "writes"].map(|name| (name, Health::Unknown))
    );
}

/// Covers a node that does not return from a cluster restart while heartbeat requests are off.
#[test]
fn a_node_is_down_if_kubernetes_marked_it() {
    let mut facts = healthy();
    let nodes = &mut facts.verdicts.as_mut().unwrap().nodes;
    for (index, verdict) in ["Unmonitored", "Unmonitored", "Alive", "Unverifiable"]
        .into_iter()
        .enumerate()
    {
        nodes[index].name = format!("node-{}", index + 1);
        nodes[index].verdict = verdict.to_owned();
        facts.nodes.as_mut().unwrap()[index].unknown = index > 0;
    }
    let checks = checks::all(&facts);
    let found = checks.iter().find(|check| check.name == "nodes").unwrap();
    assert_eq!(found.reason, "3 nodes down: node-2, node-3, node-4");
    let unread = findings(|facts| facts.nodes = None);
    let is_unknown = |(name, health, _): &(_, _, _)| (*name, *health) == ("nodes", Health::Unknown);
    assert!(unread.iter().any(is_unknown), "{unread:?}");
}

#[test]
fn pauses_breakers_and_holds_without_expiry_are_reported() {
    assert_only_finding("writes", Health::Warning, &["Anna looks at it"], |facts| {
        facts.discovery.lease.as_mut().unwrap().paused = Some("Anna looks at it".to_owned());
    });
    assert_only_finding("writes", Health::Warning, &["share"], |facts| {
        status(facts, 0).brakes = vec!["share".to_owned()];
    });
    let held = |facts: &mut Facts, index: usize, text: &str| {
        facts.nodes.as_mut().unwrap()[index].hold = Hold::parse(text);
    };
    let later = now() + SignedDuration::from_hours(2);
    assert_only_finding(
        "holds",
        Health::Warning,
        &["2 Nodes", "no expiry is set on: node-6"],
        |facts| {
            held(facts, 5, "Anna looks at it");
            held(facts, 4, &format!("until {later}"));
        },
    );
    let passing_reason = |text: &str| {
        let mut facts = healthy();
        held(&mut facts, 4, text);
        let mut checks = checks::all(&facts).into_iter();
        let check = checks.find(|check| check.name == "holds").unwrap();
        assert_eq!(check.health, Health::Ok, "{}", check.reason);
        check.reason
    };
    let reason = passing_reason(&format!("until {later} new disk"));
    assert!(reason.contains(&later.to_string()), "{reason}");
    assert_eq!(
        passing_reason("2020-01-01T00:00:00Z forgotten"),
        "no Node is on hold"
    );
}

#[test]
fn an_old_api_server_is_a_warning() {
    assert_only_finding(
        "API server",
        Health::Warning,
        &["older than 1.30"],
        |facts| {
            facts.server_version = "v1.28.0-gke.1".to_owned();
        },
    );
}

fn requests(status: &mut v1::Status) -> &mut v1::HeartbeatRequests {
    &mut status.heartbeat_requests
}

/// A change to the leader's status.
type Change = fn(&mut v1::Status);

/// Each fault of heartbeat requests, a part of its message, and its severity with slow Leases.
const REQUEST_FAULTS: [(Change, &str, Health); 5] = [
    (
        |status| requests(status).enabled = false,
        "off, so",
        Health::Failed,
    ),
    (
        |status| requests(status).failing = true,
        "failed",
        Health::Failed,
    ),
    (
        |status| {
            requests(status).unsupported = 2;
            status.settings["node-requests"]["value"] = "false".into();
        },
        "2 nodes with a kubelet before 1.34",
        Health::Warning,
    ),
    (
        |status| requests(status).no_pod = 1,
        "6 of 7 nodes",
        Health::Warning,
    ),
    (
        |status| requests(status).unanswered = 2,
        "did not answer",
        Health::Warning,
    ),
];

/// Returns one check's result for a Lease duration and a grace period.
fn check_in(name: &str, (lease, grace): (u64, u64), change: Change) -> Check {
    let mut facts = healthy();
    leases::configure(&mut facts, &[Some(lease); 6], grace);
    change(status(&mut facts, 0));
    let mut checks = checks::all(&facts).into_iter();
    checks.find(|check| check.name == name).unwrap()
}

#[test]
fn broken_heartbeat_requests_are_reported_and_no_data_does_not_pass() {
    let name = "heartbeat requests";
    for (change, words, _) in REQUEST_FAULTS {
        assert_only_finding(name, Health::Warning, &[words], |facts| {
            change(status(facts, 0))
        });
    }
    assert_only_finding(name, Health::Unknown, &["no node has an agent"], |facts| {
        requests(status(facts, 0)).askable = 0;
    });
}

#[test]
fn the_longer_detection_time_is_stated_only_where_a_kubelet_cannot_be_asked() {
    for (change, words, _) in REQUEST_FAULTS {
        let reason = check_in("heartbeat requests", (40, 50), change).reason;
        let stated = ["15 s", "60 s", "50 s"].map(|time| reason.contains(time));
        assert_eq!(stated, [words != "did not answer"; 3], "{reason}");
    }
}

#[test]
fn fewer_leases_are_advised_only_if_every_kubelet_can_be_asked() {
    let unready: [Change; 2] = [
        |status| status.mode = "observe".to_owned(),
        |status| requests(status).askable = 0,
    ];
    for (regime, step) in [
        ((40, 180), "Seconds: 200"),
        ((48, 90), "grace-period=3m"),
        ((200, 600), "Seconds: 86400"),
    ] {
        let next = |change| check_in("regime", regime, change).next.unwrap();
        assert!(next(|_| ()).contains(step), "{regime:?}");
        for change in REQUEST_FAULTS
            .map(|fault| fault.0)
            .into_iter()
            .chain(unready)
        {
            assert!(next(change).starts_with("do not reduce"), "{regime:?}");
        }
    }
}

#[test]
fn old_kubelets_may_turn_leases_off_if_their_nodes_can_be_asked() {
    let mut facts = healthy();
    let leader = status(&mut facts, 0);
    (requests(leader).askable, requests(leader).unsupported) = (0, 6);
    leases::configure(&mut facts, &[Some(200); 6], 600);
    let checks = checks::all(&facts);
    let regime = checks.iter().find(|check| check.name == "regime").unwrap();
    let next = regime.next.as_ref().unwrap();
    assert!(next.contains("86400"), "{next}");
}

/// The rollback changes the kubelets first, and then the controller managers.
#[test]
fn slow_leases_without_working_requests_get_rollback_advice() {
    let check = |change| check_in("heartbeat requests", (200, 180), change);
    assert_eq!(check(|_| ()).health, Health::Ok);
    let observes: Change = |status| status.mode = "observe".to_owned();
    let observes = (observes, "observe", Health::Failed);
    for (change, words, health) in REQUEST_FAULTS.into_iter().chain([observes]) {
        let found = check(change);
        assert_eq!(found.health, health, "{found:?}");
        assert!(found.reason.contains(words), "{found:?}");
        let place = |setting| found.reason.find(setting).unwrap();
        assert!(place("nodeLeaseDurationSeconds: 40") < place("--node-monitor-grace-period"));
    }
}

#[test]
fn a_cluster_that_only_policies_enforce_counts_as_enforced() {
    let by_policy: Change = |status| {
        status.mode = "observe".to_owned();
        status.nodes.by_verdict = [("Alive".to_owned(), 6)].into();
        status.policies = vec![v1::Policy {
            mode: "enforce".to_owned(),
            nodes: 6,
            ..v1::Policy::default()
        }];
    };
    let check = |name| check_in(name, (200, 600), by_policy);
    assert_eq!(check("heartbeat requests").health, Health::Ok);
    assert!(check("regime").next.unwrap().contains("86400"));
    assert!(check("mode").reason.starts_with("enforce by policy"));
    assert_only_finding(
        "heartbeat requests",
        Health::Warning,
        &["off, so"],
        |facts| {
            by_policy(status(facts, 0));
            requests(status(facts, 0)).enabled = false;
        },
    );
}

#[test]
fn the_overall_health_is_that_of_the_worst_check() {
    let ok = Check::ok("a", "");
    let warning = Check::warning("b", "");
    let failed = Check::failed("c", "");
    assert_eq!(worst(std::slice::from_ref(&ok)), Health::Ok);
    assert_eq!(worst(&[ok, warning.clone()]), Health::Warning);
    assert_eq!(worst(&[failed, warning]), Health::Failed);
    assert_eq!(worst(&[]), Health::Unknown);
}

#[test]
fn every_check_passes_on_a_new_installation() {
    let mut facts = healthy();
    facts.server = "https://10.0.0.1:6443/".to_owned();
    facts.history = record(1, &[]);
    facts.history.days[0].covered_ms = 5 * 60 * 1_000;
    facts.brief_outages.insert(BriefOutages::default()).pods = 42;
    facts.admission = Some(Ok(Admission {
        pod: "swimlet-system/swimlet-agent-x7k2p".to_owned(),
        webhooks: Ok(Vec::new()),
        dry_run: DryRun::Admitted,
    }));
    for pod in &mut facts.discovery.aggregators {
        let status = pod.status.as_mut().unwrap();
        status.mode = "observe".to_owned();
        requests(status).enabled = false;
        status.certificate_expires = u64::try_from(now().as_second()).unwrap() + 71 * 3_600;
        status.mesh.receive_buffer_bytes = 208 * 1_024;
        status.regime = v1::RegimeStatus {
            regime: Some("standard".to_owned()),
            because: "kube-controller-manager is configured to wait 50 s for a heartbeat."
                .to_owned(),
            holds: Some(true),
            next: "raise-grace".to_owned(),
            ..v1::RegimeStatus::default()
        };
    }
    let checks = checks::all(&facts);
    let findings = Findings {
        unmet_lease_requirements: Vec::new(),
        health: worst(&checks),
        checks,
    };
    let page = page(&findings).plain();
    assert_eq!(findings.health, Health::Ok, "{page}");
    assert!(
        page.contains("mode: observe: in 5 min, 0 failures"),
        "{page}"
    );
}
