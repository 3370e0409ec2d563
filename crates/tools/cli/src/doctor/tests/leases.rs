//! The checks `regime`, `kubeadm` and `heartbeats`.

use std::time::Duration;

use serde_json::json;
use swimlet_kube_io::{Controller, FLAGS_ARE_CURRENT, LivenessSource};

use super::super::node_leases::{Kubeadm, LeaseFacts, NodeLease};
use super::*;

const DAY: u64 = 86_400;

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Gives the nodes these Leases, just renewed. The leader has read the grace period.
pub(super) fn configure(facts: &mut Facts, leases: &[Option<u64>], grace: u64) {
    let lease = |seconds| NodeLease {
        duration: secs(seconds),
        renew_time: now(),
        written_at: now(),
    };
    let by_node = (1..).zip(leases);
    let by_node =
        by_node.filter_map(|(index, seconds)| Some((node(index).name, lease((*seconds)?))));
    facts.leases = LeaseFacts {
        read_at: now(),
        by_node: by_node.collect(),
        controller: Some(Controller {
            grace: Some(secs(grace)),
            source: Some(LivenessSource::Kubelet),
        }),
        ..LeaseFacts::default()
    };
    status(facts, 0).regime.grace_s = Some(secs(grace).as_secs_f64());
}

/// Lets a node's last heartbeat of either kind be this many seconds old.
pub(super) fn silence(facts: &mut Facts, index: usize, seconds: u64) {
    let at = now() - secs(seconds);
    facts.nodes.as_mut().unwrap()[index - 1].heartbeat = Some(at);
    if let Some(lease) = facts.leases.by_node.get_mut(&node(index).name) {
        (lease.renew_time, lease.written_at) = (at, at);
    }
}

pub(super) fn check(
    name: &str,
    leases: &[Option<u64>],
    grace: u64,
    change: impl FnOnce(&mut Facts),
) -> Option<Check> {
    let mut facts = healthy();
    facts.nodes.as_mut().unwrap().truncate(leases.len());
    for standing in &mut facts.verdicts.as_mut().unwrap().nodes {
        standing.verdict = "Alive".to_owned();
    }
    configure(&mut facts, leases, grace);
    change(&mut facts);
    checks::all(&facts)
        .into_iter()
        .find(|check| check.name == name)
}

#[track_caller]
pub(super) fn assert_check(check: Option<Check>, health: Health, words: &[&str]) {
    let check = check.unwrap();
    let text = format!("{} {}", check.reason, check.next.unwrap_or_default());
    assert_eq!(check.health, health, "{text}");
    for word in words {
        assert!(text.contains(word), "{word:?} is missing in {text:?}");
    }
}

#[test]
fn each_stage_gets_its_next_step_and_its_rollback() {
    let (flag, lease) = ("--node-monitor-grace-period", "nodeLeaseDurationSeconds:");
    for (leases, grace, stage, forward, back) in [
        (
            [40, 40],
            180,
            "default Leases: ",
            format!("now set {lease} 200"),
            format!("remove {flag}"),
        ),
        (
            [200, 40],
            180,
            "slow Leases: ",
            "200 on 1 node (node-2)".into(),
            format!("first set {lease} 40"),
        ),
        (
            [200, 200],
            180,
            "slow Leases: ",
            "no further step".into(),
            format!("first set {lease} 40"),
        ),
        (
            [200, 200],
            600,
            "slow Leases: ",
            format!("now set {lease} 86400"),
            format!("now set {flag}=3m"),
        ),
        (
            [DAY, 200],
            600,
            "Leases off: ",
            "86400 on 1 node (node-2)".into(),
            "200 on 1 node (node-1)".into(),
        ),
        (
            [DAY, DAY],
            600,
            "Leases off: ",
            String::new(),
            format!("first set {lease} 200"),
        ),
    ] {
        let found = check("regime", &leases.map(Some), grace, |_| ());
        assert_check(found, Health::Ok, &[stage, &forward, &back]);
    }
    let keeps_its_lease = check("regime", &[Some(200), Some(40)], 180, |facts| {
        facts.verdicts.as_mut().unwrap().nodes[1].keep_lease = true;
    });
    assert_check(keeps_its_lease, Health::Ok, &["no further step"]);
    let old_kubelet = check("regime", &[Some(40)], 180, |facts| {
        requests(status(facts, 0)).unsupported = 1;
    });
    assert_check(old_kubelet, Health::Ok, &["before 1.34"]);
    // The leader has not read the new flags yet.
    let leader_lags = check("regime", &[Some(40)], 180, |facts| {
        status(facts, 0).regime.grace_s = Some(50.0);
    });
    assert_check(leader_lags, Health::Ok, &["do not reduce", "proof checks"]);
}

/// How the second node differs from a working one.
#[derive(Clone, Copy, Debug)]
enum State {
    Working,
    Down,
    /// Its kubelet has turned the Lease off, and has not yet replaced the old one.
    LeftItsLeaseBehind,
}

/// The longest time between two heartbeats, from the kubelet's source.
fn gap(lease: Option<u64>) -> u64 {
    lease.map_or(460, |seconds| (seconds * 26).div_ceil(100).min(460))
}

/// Asserts that each value in the advice could be set at once, without a missed heartbeat.
fn assert_safe(check: &Check, leases: &[Option<u64>], grace: u64) {
    let text = format!(
        "{} {}",
        check.reason,
        check.next.as_deref().unwrap_or_default()
    );
    let case = format!("{leases:?} under {grace} s: {text}");
    let longest = leases.iter().copied().map(gap).max().unwrap();
    for rest in text.split("--node-monitor-grace-period").skip(1) {
        let advised = match rest.strip_prefix('=') {
            Some(value) => 60 * value.split('m').next().unwrap().parse::<u64>().unwrap(),
            None => 40,
        };
        assert!(longest < advised, "{case}");
    }
    for rest in text.split("nodeLeaseDurationSeconds: ").skip(1) {
        let advised = rest.split(' ').next().unwrap().parse().unwrap();
        assert!(gap(Some(advised)) < grace, "{case}");
    }
}

#[test]
fn no_mix_of_leases_and_grace_periods_gets_advice_that_a_heartbeat_would_miss() {
    let durations = [20, 40, 120, 200, 240, 480, 560, 700, 2_000, DAY].map(Some);
    let durations = [&durations[..], &[None]].concat();
    let states = [State::Working, State::Down, State::LeftItsLeaseBehind];
    for (first, second) in durations
        .iter()
        .flat_map(|a| durations.iter().map(move |b| (*a, *b)))
    {
        for grace in [40, 50, 65, 90, 179, 180, 300, 574, 575, 600, 3_600] {
            for (state, may_read_pods) in states.into_iter().flat_map(|s| [(s, true), (s, false)]) {
                let mut leases = [first, second, Some(40)];
                let found = check("regime", &leases, grace, |facts| {
                    match state {
                        State::Working => {}
                        State::Down => {
                            silence(facts, 2, 2 * DAY);
                            facts.nodes.as_mut().unwrap()[1].ready = false;
                        }
                        State::LeftItsLeaseBehind => silence(facts, 2, second.unwrap_or(0) + 1),
                    }
                    if !may_read_pods {
                        facts.leases.controller = None;
                        status(facts, 0).regime.because = FLAGS_ARE_CURRENT.to_owned();
                    }
                });
                let found = found.unwrap();
                if matches!(state, State::LeftItsLeaseBehind) {
                    leases[1] = None;
                }
                assert_safe(&found, &leases, grace);
                let flaps = leases
                    .iter()
                    .any(|lease| lease.is_some() && gap(*lease) >= grace);
                assert!(
                    !flaps || found.health != Health::Ok,
                    "{leases:?}, {grace}: {found:?}"
                );
            }
        }
    }
}

/// Scenario 35.
#[test]
fn flaps_outrank_the_flags_and_the_leases_outrank_the_leaders_samples() {
    let reported = |leases: &[Option<u64>], grace, flaps| {
        check("regime", leases, grace, |facts| {
            status(facts, 0).regime.unsafe_flaps = flaps
        })
    };
    assert_check(
        reported(&[Some(200)], 50, None),
        Health::Failed,
        &["node-1", "period=3m"],
    );
    assert_check(
        reported(&[Some(DAY)], 180, None),
        Health::Failed,
        &["period=10m"],
    );
    assert_check(
        reported(&[Some(DAY)], 600, Some(28)),
        Health::Failed,
        &["28 flaps", "period=10m"],
    );
    assert_check(
        reported(&[Some(200)], 180, Some(0)),
        Health::Ok,
        &["slow Leases"],
    );
    assert_check(
        reported(&[Some(40)], 50, Some(28)),
        Health::Ok,
        &["default Leases"],
    );
    let managed = check("regime", &[Some(400)], 50, |facts| {
        facts.leases.controller = Some(Controller::default());
        let regime = &mut status(facts, 0).regime;
        (regime.grace_s, regime.unsafe_flaps) = (None, Some(2));
        regime.mend = vec!["first".to_owned(), "second".to_owned()];
    });
    assert_check(managed, Health::Failed, &["first; then: second", "2 flaps"]);
    assert_only_finding("regime", Health::Warning, &["4 kubelets report"], |facts| {
        status(facts, 0).regime.eager_kubelets = 4;
    });
}

#[test]
fn longer_leases_are_advised_by_the_leaders_grace_period_only_if_it_has_just_read_the_flags() {
    for (controller, because, advice) in [
        (None, FLAGS_ARE_CURRENT, "Seconds: 86400"),
        // It observed the grace period, or read the flags long ago.
        (None, "", "do not reduce"),
        (Some(Controller::default()), "", "do not reduce"),
    ] {
        let found = check("regime", &[Some(200)], 600, |facts| {
            facts.leases.controller = controller;
            let regime = &mut status(facts, 0).regime;
            (regime.because, regime.next) = (because.to_owned(), "done".to_owned());
        });
        assert_check(found, Health::Ok, &["according to the leader", advice]);
    }
}

#[test]
fn longer_leases_are_not_advised_while_a_request_or_a_mark_fails() {
    let request_fails = check("regime", &[Some(40); 3], 180, |facts| {
        let request = v1::HeartbeatRequest {
            state: "failed".to_owned(),
            asked_ms_ago: Some(1_000),
            ..v1::HeartbeatRequest::default()
        };
        facts.verdicts.as_mut().unwrap().nodes[1].heartbeat_request = Some(request);
    });
    assert_check(
        request_fails,
        Health::Ok,
        &["do not reduce", "requests do not work"],
    );
    let mark_fails = check("regime", &[Some(40); 3], 180, |facts| {
        let failed = serde_json::from_value(json!({ "node": "node-2", "error": "denied" }));
        facts.down.as_mut().unwrap().failed_mark = Some(failed.unwrap());
    });
    assert_check(mark_fails, Health::Ok, &["do not reduce", "fails to mark"]);
}

#[tokio::test]
async fn a_forbidden_read_makes_the_check_unknown() {
    let forbidden = LeaseFacts::gather(&server::cluster(|_, _| server::refusal(403, "no"))).await;
    let found = findings(|facts| {
        facts.leases = forbidden;
        status(facts, 0).regime.grace_s = Some(180.0);
    });
    let found = Vec::from_iter(found.iter().map(|(name, health, _)| (*name, *health)));
    assert_eq!(
        found,
        [("regime", Health::Unknown), ("kubeadm", Health::Unknown)]
    );
}

#[test]
fn an_upgrade_that_would_undo_a_setting_is_reported_beforehand() {
    let stored = |(lease, grace): (u64, u64), (stored_lease, stored_grace): (u64, u64)| {
        check("kubeadm", &[Some(lease), Some(40)], grace, |facts| {
            let (grace, lease) = (secs(stored_grace), secs(stored_lease));
            facts.leases.kubeadm = Some(Ok(Kubeadm {
                grace,
                lease,
                ..Kubeadm::default()
            }));
        })
    };
    assert_eq!(stored((40, 50), (40, 50)), None);
    assert_eq!(check("kubeadm", &[Some(200)], 180, |_| ()), None);
    assert_check(
        stored((200, 180), (200, 180)),
        Health::Ok,
        &["node-2, unless you pass --patches"],
    );
    for pair in [(200, 180), (DAY, 600), (40, 180)] {
        assert_check(stored(pair, pair), Health::Ok, &["an upgrade keeps"]);
    }
    for (live, maps, words, flaps) in [
        (
            (DAY, 600),
            (DAY, 50),
            "from 600 s to 50 s, as the ConfigMap kubeadm-config",
            true,
        ),
        ((200, 180), (40, 50), "from 200 s to 40 s", true),
        (
            (200, 180),
            (40, 180),
            "from 200 s to 40 s, as the ConfigMap kubelet-config",
            false,
        ),
        ((200, 180), (DAY, 180), "from 200 s to 86400 s", true),
        ((40, 50), (200, 50), "from 40 s to 200 s", true),
        ((200, 180), (200, 600), "from 180 s to 600 s", false),
    ] {
        let found = stored(live, maps);
        assert_eq!(
            found.as_ref().unwrap().reason.contains("would flap"),
            flaps,
            "{found:?}"
        );
        assert_check(found, Health::Warning, &["an upgrade would", words]);
    }
}

/// What `doctor` reads from ConfigMaps with slow Leases and these additions.
async fn stored(control_plane: &str, flag: &str, kubelet: &str) -> Option<Result<Kubeadm, String>> {
    let flags = format!("{{node-monitor-grace-period: 3m, {flag}}}");
    let data = json!({ "data": {
        "ClusterConfiguration": format!("controllerManager: {{extraArgs: {flags}}}\n{control_plane}"),
        "kubelet": format!("nodeLeaseDurationSeconds: 200\n{kubelet}"),
    } });
    let cluster = server::cluster(move |_, _| server::ok(&data));
    LeaseFacts::gather(&cluster).await.kubeadm
}

#[tokio::test]
async fn nothing_is_promised_where_another_tool_owns_the_settings() {
    let machine = json!({ "name": "node-1", "annotations": { "cluster.x-k8s.io/machine": "m" } });
    let machines = server::listing(vec![json!({ "metadata": machine })]);
    let machines = nodes::list(&machines).await.unwrap();
    for (directory, is_of_cluster_api, health, place) in [
        ("pki", false, Health::Ok, "/var/lib/kubelet/config.yaml"),
        (
            "ssl",
            false,
            Health::Unknown,
            "/etc/kubernetes/kubelet-config.yaml",
        ),
        (
            "pki",
            machines[0].is_of_cluster_api,
            Health::Unknown,
            "Cluster API's machines",
        ),
    ] {
        let kubeadm = stored(
            &format!("certificatesDir: /etc/kubernetes/{directory}"),
            "",
            "",
        )
        .await;
        let found = |name| {
            check(name, &[Some(200)], 180, |facts| {
                facts.leases.kubeadm.clone_from(&kubeadm);
                facts.nodes.as_mut().unwrap()[0].is_of_cluster_api = is_of_cluster_api;
                status(facts, 0).regime.eager_kubelets = 1;
            })
        };
        let upgrade = found("kubeadm").unwrap();
        assert_eq!(upgrade.health, health, "{upgrade:?}");
        assert_eq!(
            upgrade.reason.contains("upgrade keeps"),
            health == Health::Ok
        );
        assert_check(found("regime"), Health::Warning, &[place]);
    }
}

#[tokio::test]
async fn an_upgrade_that_would_change_a_setting_of_the_kep_is_reported() {
    let (external, off) = ("node-liveness-source: external", "enableNodeLease: false");
    for (source, flag, kubelet, expected) in [
        (LivenessSource::External, external, off, None),
        (
            LivenessSource::External,
            "",
            off,
            Some("remove --node-liveness-source"),
        ),
        (
            LivenessSource::Kubelet,
            external,
            "",
            Some("set --node-liveness-source"),
        ),
        (
            LivenessSource::Kubelet,
            "",
            off,
            Some("set enableNodeLease: false"),
        ),
    ] {
        let kubeadm = stored("", flag, kubelet).await;
        let found = check("kubeadm", &[Some(200)], 180, |facts| {
            facts.leases.kubeadm = kubeadm;
            facts.leases.controller.as_mut().unwrap().source = Some(source);
        });
        match expected {
            Some(words) => assert_check(found, Health::Warning, &[words]),
            None => assert_eq!(found, None),
        }
    }
}

#[tokio::test]
async fn both_formats_of_kubeadms_configuration_are_read() {
    let read = async |manager: &str, kubelet: &str| {
        let control_plane = format!("kind: ClusterConfiguration\ncontrollerManager: {manager}");
        let data = json!({ "data": { "ClusterConfiguration": control_plane, "kubelet": kubelet } });
        let cluster = server::cluster(move |_, _| server::ok(&data));
        let stored = LeaseFacts::gather(&cluster).await.kubeadm.unwrap();
        stored.map(|stored| (stored.lease.as_secs(), stored.grace.as_secs()))
    };
    let slow = "nodeLeaseDurationSeconds: 200";
    let list = "{extraArgs: [{name: v, value: '2'}, {name: node-monitor-grace-period, value: 3m}]}";
    let map = "{extraArgs: {node-monitor-grace-period: 10m0s}}";
    assert_eq!(read(list, slow).await, Ok((200, 180)));
    assert_eq!(
        read(map, "nodeLeaseDurationSeconds: 0").await,
        Ok((40, 600))
    );
    assert_eq!(read("{}", "kind: KubeletConfiguration").await, Ok((40, 50)));
    for (manager, kubelet, name) in [
        (
            "{extraArgs: {node-monitor-grace-period: 180}}",
            slow,
            "kubeadm-config",
        ),
        ("[", slow, "kubeadm-config"),
        (list, "nodeLeaseDurationSeconds: soon", "kubelet-config"),
    ] {
        assert!(read(manager, kubelet).await.unwrap_err().contains(name));
    }
    let absent = server::cluster(|_, _| server::refusal(404, "no"));
    assert_eq!(LeaseFacts::gather(&absent).await.kubeadm, None);
}

#[tokio::test]
async fn a_lease_is_dated_by_the_api_servers_clock() {
    let at = |ago: u64| Timestamp::now() - secs(ago);
    let lease = |name: &str, manager: &str, kubelet_wrote: u64| {
        let managers = json!([
            { "manager": manager, "fieldsV1": { "f:spec": { "f:renewTime": {} } }, "time": format!("{:.0}", at(kubelet_wrote)) },
            { "manager": "kubectl", "time": format!("{:.0}", at(0)) },
        ]);
        let spec = json!({ "leaseDurationSeconds": 40, "renewTime": format!("{:.6}", at(900)) });
        json!({ "metadata": { "name": name, "managedFields": managers }, "spec": spec })
    };
    let cluster = server::listing(vec![
        lease("clock-behind", "kubelet", 0),
        lease("embedded", "k3s", 0),
        lease("stopped", "kubelet", 900),
    ]);
    let facts = LeaseFacts::gather(&cluster).await;
    assert!(facts.is_default("embedded"));
    assert!(facts.is_default("clock-behind") && !facts.is_default("stopped"));
}

#[test]
fn an_overdue_heartbeat_is_named_with_the_time_until_kubernetes_marks_the_node() {
    let overdue = |(lease, grace), silent_s, asked_s: Option<u64>, change: fn(&mut Facts)| {
        check("heartbeats", &[Some(lease); 3], grace, |facts| {
            silence(facts, 2, silent_s);
            let request = asked_s.map(|seconds| v1::HeartbeatRequest {
                state: "unanswered".to_owned(),
                asked_ms_ago: Some(seconds * 1_000),
                ..v1::HeartbeatRequest::default()
            });
            facts.verdicts.as_mut().unwrap().nodes[1].heartbeat_request = request;
            change(facts);
        })
    };
    let (slow, off) = ((200, 180), (DAY, 600));
    for (stage, silent_s, asked_s, mark) in [
        (slow, 120, None, "marks it in about 70 s"),
        (off, 500, None, "marks it in about 110 s"),
        (off, 250, Some(120), "marks it in about 6 min"),
        (slow, 300, None, "check the controller manager"),
    ] {
        let found = overdue(stage, silent_s, asked_s, |_| ());
        assert_check(found, Health::Warning, &["1 Ready node", "node-2", mark]);
    }
    // One missed renewal, the longest regular gap, a recent request, and a heartbeat after it.
    for (stage, silent_s, asked_s) in [
        (slow, 104, None),
        (off, 460, None),
        (off, 250, Some(30)),
        (slow, 40, Some(120)),
    ] {
        assert_eq!(overdue(stage, silent_s, asked_s, |_| ()), None);
    }
    let others: [fn(&mut Facts); 3] = [
        |facts| facts.nodes.as_mut().unwrap()[1].ready = false,
        |facts| facts.verdicts.as_mut().unwrap().nodes[1].account = Some(down_account()),
        // Only its clock is behind.
        |facts| facts.nodes.as_mut().unwrap()[1].reported_at = Some(now()),
    ];
    for change in others {
        assert_eq!(overdue(off, 500, None, change), None);
    }
}

/// Its Node stays Ready for 40 s, and its Lease is overdue by then.
#[test]
fn a_crashed_node_does_not_change_the_advice_on_leases() {
    let crashed = check("regime", &[Some(40), Some(40)], 50, |facts| {
        silence(facts, 2, 30);
        facts.down.as_mut().unwrap().all.insert(node(2).name);
    });
    assert_eq!(crashed, check("regime", &[Some(40), Some(40)], 50, |_| ()));
}

#[test]
fn a_node_that_reports_not_ready_is_no_all_clear() {
    let found = check("nodes", &[Some(40), Some(40)], 50, |facts| {
        facts.nodes.as_mut().unwrap()[1].ready = false
    });
    assert_check(
        found,
        Health::Warning,
        &["1 node not Ready: node-2", "explain node-2"],
    );
}
