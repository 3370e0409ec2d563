//! A week of routine work, with enforce mode, fencing, the connection cleaner and Prometheus. No step
//! may cause a power command, close a connection to a live pod, or fire a critical alert.

use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use k8s_openapi::api::apps::v1::DaemonSet;
use kube::api::{Api, ListParams};
use serde_json::{Value, json};
use swimlet_e2e::fencing::{self, Bmcs, Kind, PASSWORD, Workload};
use swimlet_e2e::{MarkCounter, NAMESPACE, Release, SOON, World};
use swimlet_protocol::Role;
use swimlet_rig::{Node, NodeSpec, eventually};
use tokio::time::{Instant, sleep};

use crate::prometheus::Prometheus;
use crate::{echo, plugin};

/// The last one joins during the week.
const NODES: [&str; 6] = ["node-1", "node-2", "node-3", "node-4", "node-5", "node-6"];
/// Longer than the power-off delay for a crash (60 s), and than any critical alert waits (2 min).
const SLOW_BOOT: Duration = Duration::from_secs(150);
/// Leaves the fencer and the cleaners time to act on the mark.
const QUICK_BOOT: Duration = Duration::from_secs(5);
const NEW_IMAGE: &str = "example.test/next/swimlet:2";

struct Week {
    world: World,
    bmcs: Bmcs,
    prometheus: Prometheus,
    database: Workload,
}

pub(crate) async fn maintenance_then_crash(world: World) -> World {
    let mut week = Week::begin(world).await;
    let nodes = week.world.nodes.clone();
    for (node, boot) in nodes.iter().zip([QUICK_BOOT, SLOW_BOOT]) {
        week.step("reboot", Some(node), async |week| {
            week.reboot(node, boot).await
        })
        .await;
    }
    let (removed, down) = (&nodes[4], &nodes[3]);
    week.step("scale down", Some(removed), async |week| {
        week.scale_down(removed).await
    })
    .await;
    week.step("scale up", None, Week::scale_up).await;
    week.step("restart services", None, async |week| {
        week.restart_services().await
    })
    .await;
    week.step("upgrade", Some(down), async |week| {
        week.upgrade_without(down).await
    })
    .await;
    week.check_monitoring();
    week.crash().await;
    week.world
}

impl Week {
    async fn begin(world: World) -> Self {
        let prometheus = Prometheus::start(&world).await;
        let database = Workload::create(&world, Kind::StatefulSet, "db", &NODES).await;
        echo::install(&world).await;
        world.install_fencer().await;
        let host = world.control_plane.add_host("bmc").unwrap();
        let bmcs = Bmcs::start(&host, 8443, NODES.map(String::from).into()).await;
        bmcs.store_secrets(&world.client, "", PASSWORD).await;
        // The default delays and limits, and the setting that sends the most commands.
        let mut policy = fencing::policy(&NODES, bmcs.redfish_method(0), "Enforce", "Always");
        let settings = policy["spec"]["fencing"].as_object_mut().unwrap();
        settings.retain(|key, _| ["mode", "methods", "powerOn"].contains(&key.as_str()));
        let check = world.set_policy(&policy).await;
        assert_eq!(json!(check.healthy_devices), world.nodes.len(), "{check:?}");
        let mut week = Self {
            world,
            bmcs,
            prometheus,
            database,
        };
        week.wait_stable().await;
        // The fencer has no emptyDir, but its fence agents need temporary files.
        let python = "/usr/bin/python3 -c __import__('tempfile').mkdtemp()";
        week.world
            .kubectl(&format!(
                "-n {NAMESPACE} exec deployment/swimlet-fencer -- {python}"
            ))
            .await;
        week
    }

    /// Does `work`, which takes at most the node `down` away, and checks that it did no harm.
    async fn step(&mut self, name: &str, down: Option<&Node>, work: impl AsyncFnOnce(&mut Self)) {
        let (began, down) = (Instant::now(), down.map(|node| node.name()));
        let name = format!("{name} {}", down.unwrap_or_default());
        let marks = MarkCounter::start(&self.world);
        let connections = self.connect_all_but(down).await;
        work(self).await;
        self.wait_stable().await;
        marks.assert_at_most(&self.world, down.map(|name| (name, 1)).as_slice());
        for node in NODES {
            assert_eq!(
                self.bmcs.take_command(node),
                None,
                "{name}: a power command for {node}"
            );
        }
        for connection in connections {
            let echoed = echo::ping(&connection);
            assert!(echoed.is_ok(), "{name}: {connection:?}: {echoed:?}");
        }
        assert_eq!(self.prometheus.fired("critical"), "", "{name}");
        eprintln!("{:>4} s  {name}", began.elapsed().as_secs());
    }

    /// Connects each node that stays up to the pod on each of them.
    async fn connect_all_but(&self, down: Option<&str>) -> Vec<TcpStream> {
        let up = || {
            self.world
                .nodes
                .iter()
                .filter(|node| Some(node.name()) != down)
        };
        let mut connections = Vec::new();
        for server in up() {
            let server = echo::address(&self.world, server).await;
            connections.extend(up().map(|client| echo::connect(client, server).unwrap()));
        }
        connections
    }

    /// Waits until each DaemonSet's current pod is Ready on all nodes but `missing` of them.
    async fn wait_daemon_sets(&self, missing: usize) {
        let sets = Api::<DaemonSet>::namespaced(self.world.client.clone(), NAMESPACE);
        let nodes = i32::try_from(self.world.nodes.len() - missing).unwrap();
        let rolled_out = eventually(4 * SOON, "the DaemonSets", async || {
            for set in sets.list(&ListParams::default()).await? {
                let status = set.status.unwrap_or_default();
                let is_updated = status.updated_number_scheduled >= Some(nodes);
                ensure!(
                    is_updated && status.number_ready == nodes,
                    "{:?}: {status:?}",
                    set.metadata.name
                );
            }
            Ok(Some(()))
        });
        rolled_out.await.unwrap();
    }

    async fn wait_stable(&mut self) {
        self.wait_daemon_sets(0).await;
        self.world
            .kubectl(&format!("-n {NAMESPACE} rollout status deployment"))
            .await;
        // Drains move the aggregators, and `World` expects them on its first nodes.
        let pods = self.world.pods(Role::Aggregator).await.unwrap();
        let places = Vec::from_iter(pods.into_iter().filter_map(|pod| pod.spec?.node_name));
        self.world
            .nodes
            .sort_by_key(|node| !places.iter().any(|host| host == node.name()));
        self.world.wait_healthy().await;
        self.database.wait_ready(None).await;
    }

    async fn drain_and_shut_down(&self, node: &Node) {
        self.world
            .kubectl(&format!("drain {} --ignore-daemonsets", node.name()))
            .await;
        node.shut_down().await.unwrap();
        self.world.wait_ready(node.name(), "Unknown", None).await;
    }

    async fn boot_and_uncordon(&self, node: &Node) {
        self.bmcs.report(node.name(), true);
        node.power_on().unwrap();
        self.world.wait_ready(node.name(), "True", None).await;
        self.world
            .kubectl(&format!("uncordon {}", node.name()))
            .await;
        self.world.wait_untainted(node).await;
    }

    /// The BMC reports the machine as on throughout.
    async fn reboot(&self, node: &Node, boot: Duration) {
        self.drain_and_shut_down(node).await;
        sleep(boot).await;
        self.boot_and_uncordon(node).await;
    }

    /// As the cluster autoscaler does it. The Node outlasts its machine for a while.
    async fn scale_down(&mut self, node: &Node) {
        let (name, taint) = (node.name(), "ToBeDeletedByClusterAutoscaler=1:NoSchedule");
        self.world
            .kubectl(&format!("taint node {name} {taint}"))
            .await;
        self.drain_and_shut_down(node).await;
        self.bmcs.report(name, false);
        sleep(Duration::from_secs(20)).await;
        self.world.kubectl(&format!("delete node {name}")).await;
        self.world.nodes.retain(|node| node.name() != name);
    }

    async fn scale_up(&mut self) {
        let spec = NodeSpec::new(NODES[5]).zone("zone-b");
        let node = self.world.control_plane.add_node(&spec).await.unwrap();
        self.world.nodes.push(node);
    }

    /// As a package upgrade does it, without a drain.
    async fn restart_services(&self) {
        for node in &self.world.nodes {
            node.restart_containerd().unwrap();
            sleep(Duration::from_secs(5)).await;
            node.restart_kubelet().unwrap();
        }
        self.world
            .assert_no_writes_for(Duration::from_secs(15))
            .await;
    }

    /// Replaces every pod of swimlet while `down` is switched off for repair.
    async fn upgrade_without(&self, down: &Node) {
        let mut tag = Command::new("ctr");
        tag.args([
            "--namespace=k8s.io",
            "images",
            "tag",
            &Release::current().image,
            NEW_IMAGE,
        ]);
        for node in &self.world.nodes {
            node.run(&tag).unwrap();
        }
        self.drain_and_shut_down(down).await;
        self.bmcs.report(down.name(), false);
        self.world
            .helm_upgrade(&[&format!("--set=image={NEW_IMAGE}")])
            .await;
        self.world
            .kubectl(&format!("-n {NAMESPACE} rollout status deployment"))
            .await;

        for finding in self.blocked_rollouts().await {
            assert!(
                finding["reason"].to_string().contains(down.name()),
                "{finding}"
            );
            let command = finding["next"].as_str().unwrap();
            let (_, value) = command.split_once(" --reuse-values --set ").unwrap();
            self.world.helm_upgrade(&["--set", value]).await;
        }
        self.wait_daemon_sets(1).await;
        assert_eq!(self.blocked_rollouts().await, Vec::<Value>::new());
        self.boot_and_uncordon(down).await;
    }

    async fn blocked_rollouts(&self) -> Vec<Value> {
        let findings = plugin::admin_output(&self.world, &["doctor", "-o", "json"]).await;
        let findings: Value = serde_json::from_str(&findings).unwrap();
        let checks = findings["checks"].as_array().unwrap().iter();
        checks
            .filter(|check| check["name"] == "rollout")
            .cloned()
            .collect()
    }

    /// Fails if no alert could have fired, because Prometheus did not scrape a component.
    fn check_monitoring(&self) {
        eprintln!("warnings of the week: {}", self.prometheus.fired("warning"));
        for series in [
            "swimlet_agent_check_passing",
            "swimlet_aggregator_leader",
            "swimlet_fencer_leader",
            "swimlet_cleaner_sweeps_total",
        ] {
            assert_ne!(self.prometheus.query(series), "", "{series}");
        }
    }

    /// The week has used up no budget: the database moves, and a waiting client is released.
    async fn crash(&self) {
        let (_, name) = self.database.wait_ready(None).await;
        let (dead, others): (Vec<_>, Vec<_>) = self
            .world
            .nodes
            .iter()
            .partition(|node| node.name() == name);
        let server = echo::address(&self.world, dead[0]).await;
        let mut connection = echo::connect(others[0], server).unwrap();
        let began = Instant::now();
        self.bmcs.switch(dead[0], false);
        self.database.wait_ready(Some(dead[0])).await;
        eprintln!(
            "after the week, a crash failed over in {:.1?}",
            began.elapsed()
        );
        self.database.handover().unwrap();
        connection.set_read_timeout(Some(SOON)).unwrap();
        let error = connection.read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionAborted);
    }
}
