//! A series of incidents. Each alert fires on its cause, and resolves after its runbook's mitigation.

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use swimlet_fake_api::{Answer, Matcher, StatusCode, Verb};
use swimlet_monitoring::all_alerts;
use swimlet_rig::eventually;
use swimlet_transport::Authority;

use crate::NODES as INITIAL_NODES;
use swimlet_fixtures::mesh::{AGGREGATORS, KUBELET_PORT, MONTH, Mesh, address, name};
use swimlet_fixtures::prometheus::Prometheus;

/// Includes the pool that joins in the first incident.
const NODES: usize = INITIAL_NODES + 2;
/// More than half of the nodes. None of them runs an aggregator.
const MAJORITY: std::ops::Range<usize> = 5..NODES;
/// The machine that runs this is shared, and some alerts take a minute and more.
const SOON: Duration = Duration::from_secs(240);
/// Prometheus scrapes every second instead of every 30 s.
const SPEED_UP: u64 = 30;
/// The longest duration in a rule after the speed-up.
const MAX_DURATION_S: u64 = 60;

/// Needs 22.5 minutes of real time, so `just long-night` tests it.
const TOO_SLOW: &str = "SwimletNodesUnreported";
/// Needs an hour of real time, so only the rules' unit tests fire it.
const NEEDS_AN_HOUR: &str = "SwimletPlannedNodeDown";
/// Needs a heartbeat request, so the real cluster tests its metric.
const NEEDS_AGENT_PODS: &str = "SwimletHeartbeatOverdue";

struct Night {
    mesh: Mesh,
    prometheus: Prometheus,
    fired: BTreeSet<&'static str>,
}

/// Divides every duration in `rules` by [`SPEED_UP`].
pub(crate) fn speed_up(rules: &str) -> String {
    let shorten = |word: &str| {
        let (number, unit) = word.split_at_checked(word.len().checked_sub(1)?)?;
        let units = [("s", 1), ("m", 60), ("h", 3_600), ("d", 86_400)];
        let (_, unit_s) = units.into_iter().find(|(name, _)| *name == unit)?;
        let seconds = number.parse::<u64>().ok()? * unit_s / SPEED_UP;
        Some(format!("{}s", seconds.clamp(1, MAX_DURATION_S)))
    };
    let is_separator = |c: char| !c.is_alphanumeric();
    let pieces = rules.split_inclusive(is_separator).map(|piece| {
        let word = piece.trim_end_matches(is_separator);
        shorten(word).unwrap_or_else(|| word.to_owned()) + &piece[word.len()..]
    });
    pieces.collect()
}

/// Runs the incidents in order, and checks that they cover every alert.
pub(crate) async fn run_incidents(mesh: Mesh, prometheus: Prometheus) {
    let mut night = Night {
        mesh,
        prometheus,
        // The fencer and the external mode have tests of their own.
        fired: crate::fencing::ALERTS.into(),
    };
    night.fired.extend(crate::external::ALERTS);
    night.fired.extend(crate::planned::ALERTS);
    night.a_misconfigured_pool_joins().await;
    night.kubernetes_stops_watching_heartbeats().await;
    night.kubelets_lose_their_load_balancer().await;
    night.etcd_is_restored().await;
    night.nodes_are_paused_briefly().await;
    night.single_nodes_fail().await;
    night.most_nodes_die().await;
    night.a_roll_out_goes_wrong().await;
    night.the_api_server_fails().await;
    night.all_members_hang().await;
    night.events_get_stuck().await;

    let written = night.mesh.written();
    assert!(written.contains("node-8"), "{written:?}");
    for index in 0..MAJORITY.start {
        let name = name(index);
        assert!(!written.contains(&name), "{name} was alive, and was marked");
    }
    // The pod network has a test of its own.
    let left_out = [
        TOO_SLOW,
        NEEDS_AN_HOUR,
        NEEDS_AGENT_PODS,
        crate::pod_network::ALERT,
    ];
    let seen: BTreeSet<_> = night.fired.into_iter().chain(left_out).collect();
    let all = all_alerts().unwrap();
    let all: BTreeSet<_> = all.iter().map(|alert| alert.name.as_str()).collect();
    assert_eq!(seen, all, "an alert is neither fired nor excluded");
}

impl Night {
    /// The new kubelets' ports are blocked, and their Leases are too slow for the controller manager.
    async fn a_misconfigured_pool_joins(&mut self) {
        set_controller_manager_flag(&self.mesh, "--node-monitor-grace-period=50s").await;
        for index in 0..AGGREGATORS {
            self.mesh.roll_aggregator(index);
        }
        let pool = INITIAL_NODES..NODES;
        let closed = |index| format!("ip daddr {} tcp dport {KUBELET_PORT} drop", address(index));
        firewall(pool.clone().map(closed));
        for _ in pool {
            self.mesh.join(480).await;
        }
        self.prometheus.scrape(&self.mesh);
        self.wait_fired(&["SwimletUnsafeLeases", "SwimletKubeletsOutOfReach"])
            .await;
        // No member can check the node once its agent has left gracefully.
        self.mesh.end_agent(INITIAL_NODES);
        self.mesh.stop_kubelet(INITIAL_NODES).await;
        self.wait_fired(&["SwimletUnverifiable"]).await;

        firewall([]);
        self.mesh.start_agent(INITIAL_NODES);
        self.mesh.revive(INITIAL_NODES).await;
        set_controller_manager_flag(&self.mesh, "--node-monitor-grace-period=10m").await;
        for index in 0..AGGREGATORS {
            self.mesh.roll_aggregator(index);
        }
        self.wait_no_alert().await;
    }

    /// The agents here run without pods, so the leader cannot send heartbeat requests.
    async fn kubernetes_stops_watching_heartbeats(&mut self) {
        set_controller_manager_flag(&self.mesh, "--node-liveness-source=external").await;
        for index in 0..AGGREGATORS {
            self.mesh.roll_aggregator(index);
        }
        self.wait_fired(&["SwimletHeartbeatRequestsUnavailable"])
            .await;

        set_controller_manager_flag(&self.mesh, "--node-monitor-grace-period=10m").await;
        for index in 0..AGGREGATORS {
            self.mesh.roll_aggregator(index);
        }
        self.wait_no_alert().await;
    }

    /// The kubelets' heartbeats stop while their hosts answer.
    async fn kubelets_lose_their_load_balancer(&mut self) {
        let cut_off = [3, 4, 5];
        self.mesh.balancer().away().await.unwrap();
        for index in cut_off {
            self.mesh.stop_kubelet(index).await;
        }
        self.wait_fired(&["SwimletManyCutOffFromApi"]).await;

        self.mesh.balancer().back().await.unwrap();
        for index in cut_off {
            self.mesh.revive(index).await;
        }
        self.wait_no_alert().await;
    }

    /// One aggregator has seen a higher revision, and one kubelet cannot revert its mark.
    async fn etcd_is_restored(&mut self) {
        let (aggregator, stuck) = (AGGREGATORS - 1, 9);
        let nodes = Matcher::any().resource("nodes");
        let api = Api::<Node>::all(self.mesh.fake_api().client().unwrap());
        let mut ahead = json!(api.list(&ListParams::default()).await.unwrap());
        ahead["metadata"]["resourceVersion"] = json!("900000000");
        let list = nodes.clone().verb(Verb::List).user_agent("swimlet/");
        self.mesh
            .fake_api()
            .answer_all(list, Answer::json(StatusCode::OK, &ahead));
        self.mesh.roll_aggregator(aggregator);
        let watches_ahead = async || {
            let mut requests = self.mesh.fake_api().requests().into_iter();
            Ok(requests.find(|request| request.query.contains("=900000000")))
        };
        eventually(SOON, "a watch from that revision", watches_ahead)
            .await
            .unwrap();
        self.mesh.fake_api().clear_answers();

        self.mesh.kill(stuck).await;
        self.wait_marked(stuck).await;
        let status = nodes.verb(Verb::Patch).name(name(stuck));
        self.mesh
            .fake_api()
            .answer_all(status, Answer::internal_error());
        self.mesh.revive(stuck).await;
        self.wait_fired(&["SwimletEtcdRolledBack", "SwimletMarkNotReverted"])
            .await;

        self.mesh.fake_api().clear_answers();
        self.mesh.roll_aggregator(aggregator);
        self.wait_no_alert().await;
    }

    async fn nodes_are_paused_briefly(&mut self) {
        let paused = [5, 6, 7];
        for index in paused {
            self.mesh.kill(index).await;
        }
        for index in paused {
            self.wait_marked(index).await;
        }
        for index in paused {
            self.mesh.revive(index).await;
        }
        self.wait_fired(&["SwimletRepeatedBriefMarks"]).await;
        self.wait_no_alert().await;
    }

    async fn single_nodes_fail(&mut self) {
        let [
            restarted,
            newer,
            expiring,
            dead,
            cut_off,
            foreign,
            silent,
            lossy,
        ] = [3, 4, 5, 6, 7, 8, 9, 10];
        // The host crashes, and returns behind a broken switch. It reaches only the API server.
        self.mesh.kill(cut_off).await;
        self.wait_marked(cut_off).await;
        let [lost, far] = [lossy, cut_off].map(address);
        firewall([
            // A member's local health score stays above 4 only if it loses over 80% of its packets.
            format!("ip daddr {lost} udp dport 10270 numgen random mod 10 < 9 drop"),
            format!("ip daddr {far} drop; ip saddr {far} drop"),
        ]);
        self.mesh.revive(cut_off).await;

        self.mesh.stop_agent(silent);
        self.mesh.pause(Some("a drill")).await;
        self.mesh.kill(dead).await;
        self.mesh.certify("node", expiring, Duration::from_secs(60));
        let next = next_release(self.mesh.folder());
        self.mesh.upgrade_to(&next);
        self.mesh.roll_agent(newer);
        self.mesh
            .upgrade_to(Path::new(env!("CARGO_BIN_EXE_swimlet")));
        let theirs = Authority::new(&"test".parse().unwrap()).unwrap();
        let ours = self.mesh.sign_by(theirs);
        self.mesh.roll_agent(foreign);
        self.mesh.sign_by(ours);
        self.restart_until_it_fires(restarted).await;
        self.wait_fired(&[
            "SwimletUnknownTakenBack",
            "SwimletMeshCutOff",
            "SwimletWritesWithheld",
            "SwimletNodeDown",
            "SwimletPaused",
            "SwimletPausedWithoutFallback",
            "SwimletAgentMissing",
            "SwimletAgentLeft",
            "SwimletMembersMissing",
            "SwimletMembersStarved",
            "SwimletViewsDiffer",
            "SwimletVersionSkew",
            "SwimletCertificateExpiresSoon",
            "SwimletCertificateExpired",
        ])
        .await;

        firewall([]);
        self.mesh.continue_agent(silent);
        self.mesh.pause(None).await;
        self.mesh.revive(dead).await;
        self.mesh.certify("node", expiring, MONTH);
        self.mesh.roll_agent(newer);
        self.mesh.roll_agent(foreign);
        self.wait_no_alert().await;
    }

    /// Two aggregators fail at the same time.
    async fn most_nodes_die(&mut self) {
        for index in MAJORITY {
            self.mesh.kill(index).await;
        }
        for index in 1..AGGREGATORS {
            self.mesh.stop_aggregator(index);
        }
        self.wait_fired(&[
            "SwimletBrakeOn",
            "SwimletManyNodesFell",
            "SwimletAggregatorsMissing",
        ])
        .await;
        for index in MAJORITY {
            self.mesh.revive(index).await;
        }
        self.mesh.continue_aggregators();
        self.wait_no_alert().await;
    }

    /// Agents stop and do not return, and one aggregator uses another leader Lease.
    async fn a_roll_out_goes_wrong(&mut self) {
        for index in MAJORITY {
            self.mesh.end_agent(index);
        }
        self.mesh.estrange_aggregator(AGGREGATORS - 1);
        self.wait_fired(&["SwimletCoveredByNone", "SwimletTwoLeaders"])
            .await;
        for index in MAJORITY {
            self.mesh.start_agent(index);
        }
        self.mesh.roll_aggregator(AGGREGATORS - 1);
        self.wait_no_alert().await;
    }

    /// The API server first rejects swimlet's Node patches, and then all of its requests.
    async fn the_api_server_fails(&mut self) {
        let ours = Matcher::any().user_agent("swimlet/");
        let status = ours.clone().verb(Verb::Patch).resource("nodes");
        let fake_api = self.mesh.fake_api();
        fake_api.answer_all(status, Answer::internal_error());
        let dead = [5, 6];
        for index in dead {
            self.mesh.kill(index).await;
        }
        self.wait_fired(&["SwimletWriterStalled", "SwimletWritesFailing"])
            .await;
        let fake_api = self.mesh.fake_api();
        fake_api.answer_all(ours, Answer::too_many_requests(1));
        self.wait_fired(&["SwimletApiErrors", "SwimletNoLeader"])
            .await;
        self.mesh.fake_api().clear_answers();
        for index in dead {
            self.mesh.revive(index).await;
        }
        self.wait_no_alert().await;
    }

    /// The aggregators first get too little CPU time, and then no member gets any.
    async fn all_members_hang(&mut self) {
        self.throttle_until_it_fires().await;
        self.mesh.stop_aggregators();
        for index in 0..NODES {
            self.mesh.stop_agent(index);
        }
        self.wait_fired(&["SwimletAbsent"]).await;
        for index in 0..NODES {
            self.mesh.continue_agent(index);
        }
        self.mesh.continue_aggregators();
        self.wait_no_alert().await;
    }

    /// The API server's separate store for Events hangs, and a host crashes with more pods than the Event queue
    /// has room for. Then pod patches become slow too, and another host crashes.
    async fn events_get_stuck(&mut self) {
        let [crowded, next] = [5, 6];
        self.add_pods(crowded, 4_200).await;
        self.add_pods(next, 100).await;
        let events = Matcher::any().verb(Verb::Create).resource("events");
        let fake_api = self.mesh.fake_api();
        fake_api.delay_all(events, Duration::from_secs(3_600));
        self.mesh.kill(crowded).await;
        let full = r#"swimlet_queue_dropped_total{queue="events"} > 0"#;
        self.prometheus.until_any(full).await;
        let pods = Matcher::any().verb(Verb::Patch).resource("pods");
        let pods = pods.user_agent("swimlet/");
        let fake_api = self.mesh.fake_api();
        fake_api.delay_all(pods, Duration::from_secs(1));
        self.mesh.kill(next).await;
        self.wait_fired(&["SwimletQueueOverflow", "SwimletPodsPending"])
            .await;

        self.mesh.fake_api().clear_answers();
        self.mesh.revive(crowded).await;
        self.mesh.revive(next).await;
        self.wait_no_alert().await;
    }

    /// Adds this many Ready pods to the node.
    async fn add_pods(&self, index: usize, pods: usize) {
        let client = self.mesh.fake_api().client().unwrap();
        let api = Api::<Pod>::namespaced(client, "default");
        let node = name(index);
        let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        let (ready, params) = (Patch::Strategic(ready), PatchParams::default());
        for pod in 0..pods {
            let name = format!("{node}-{pod}");
            let pod = json!({
                "metadata": {"name": name},
                "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}]},
            });
            let pod = serde_json::from_value(pod).unwrap();
            api.create(&PostParams::default(), &pod).await.unwrap();
            api.patch_status(&name, &params, &ready).await.unwrap();
        }
    }

    async fn throttle_until_it_fires(&mut self) {
        let alert = "SwimletLeaderOverloaded";
        let fired = eventually(SOON, alert, async || {
            self.mesh.stop_aggregators();
            // Shorter than the timeout of a scrape.
            tokio::time::sleep(Duration::from_millis(500)).await;
            self.mesh.continue_aggregators();
            Ok(self
                .prometheus
                .firing()
                .await?
                .contains(alert)
                .then_some(()))
        });
        fired.await.unwrap();
        self.fired.insert(alert);
    }

    async fn restart_until_it_fires(&mut self, index: usize) {
        let alert = "SwimletRestartLoop";
        while !self.prometheus.firing().await.unwrap().contains(alert) {
            self.mesh.roll_agent(index);
            // Long enough for Prometheus to scrape each new process.
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
        self.fired.insert(alert);
    }

    /// Waits until the Node is `Ready=Unknown`.
    async fn wait_marked(&self, index: usize) {
        let nodes = Api::<Node>::all(self.mesh.fake_api().client().unwrap());
        let written = eventually(SOON, "the node to be marked", async || {
            let node: Value = serde_json::to_value(nodes.get(&name(index)).await?)?;
            let conditions = node["status"]["conditions"].as_array();
            let mut conditions = conditions.into_iter().flatten();
            let is_unknown = |condition: &Value| {
                condition["type"] == "Ready" && condition["status"] == "Unknown"
            };
            Ok(conditions.any(is_unknown).then_some(()))
        });
        written.await.unwrap();
    }

    /// Waits until each of these alerts has fired.
    async fn wait_fired(&mut self, wanted: &[&'static str]) {
        let mut missing: BTreeSet<_> = wanted.iter().copied().collect();
        let seen = eventually(SOON, "alerts", async || {
            let firing = self.prometheus.firing().await?;
            missing.retain(|alert| !firing.contains(*alert));
            anyhow::ensure!(
                missing.is_empty(),
                "{missing:?} do not fire, but {firing:?}"
            );
            Ok(Some(()))
        });
        seen.await.unwrap();
        self.fired.extend(wanted);
    }

    /// Waits until no alert fires, and the mesh is whole.
    async fn wait_no_alert(&self) {
        self.prometheus.formed(NODES).await;
        let seen = eventually(SOON, "no alert", async || {
            let firing = self.prometheus.firing().await?;
            anyhow::ensure!(firing.is_empty(), "{firing:?} fire");
            Ok(Some(()))
        });
        seen.await.unwrap();
    }
}

/// Replaces the controller manager's pod by one like kubeadm's, with this flag.
pub(crate) async fn set_controller_manager_flag(mesh: &Mesh, flag: &str) {
    let client = mesh.fake_api().client().unwrap();
    let pods = Api::<Pod>::namespaced(client, "kube-system");
    let name = "kube-controller-manager-node-1";
    // The first call has no pod to delete.
    let _ = pods.delete(name, &DeleteParams::default()).await;
    let pod = json!({
        "metadata": {"name": name, "labels": {"component": "kube-controller-manager"}},
        "spec": {"containers": [{"name": "c", "command": ["kube-controller-manager", flag]}]},
    });
    let pod = serde_json::from_value(pod).unwrap();
    pods.create(&PostParams::default(), &pod).await.unwrap();
}

/// Replaces the firewall's rules for the packets that the hosts receive.
pub(crate) fn firewall(rules: impl IntoIterator<Item = String>) {
    let rules: String = rules.into_iter().map(|rule| rule + ";").collect();
    let hook = "type filter hook input priority 0;";
    let script = format!("flush ruleset; table ip hosts {{ chain input {{ {hook} {rules} }}; }}");
    let status = Command::new("nft").arg(&script).status();
    assert!(status.expect("there is no nft").success(), "{script}");
}

/// Copies the binary, with another version number in it.
fn next_release(folder: &Path) -> PathBuf {
    let version = env!("CARGO_PKG_VERSION").replace('.', r"\.");
    let next = "9.9.9";
    let program = Command::new("sed")
        .env("LC_ALL", "C")
        .args([
            &format!("s/{version}/{next}/g"),
            env!("CARGO_BIN_EXE_swimlet"),
        ])
        .output()
        .unwrap();
    let path = folder.join("next-release");
    std::fs::write(&path, program.stdout).unwrap();
    std::fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
    path
}
