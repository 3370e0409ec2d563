//! Tests an alert that is too slow for the test suite: `just long-night`, about half an hour.
//!
//! Two nodes fail during a pause, one of them on hold, and no controller manager runs. The shipped
//! rules must fire `SwimletNodesUnreported`, and its runbook must resolve it.
//!
//! Needs `prometheus` and `setpriv` (util-linux).

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "what cannot go on ends"
)]

mod product;

use std::collections::BTreeSet;
use std::time::Duration;

use swimlet_rig::eventually;
use tokio::time::Instant;

use swimlet_fixtures::mesh::Mesh;
use swimlet_fixtures::prometheus::{Prometheus, SOON};

const NODES: usize = 6;
const ALERT: &str = "SwimletNodesUnreported";
const RULES: &str = include_str!("../../daemonset/monitoring/alerts.yaml");
/// 22.5 minutes until a node counts as unreported, 5 more until the alert fires, and as much again for a busy
/// machine: time in which a process did not run is not counted, and the 5 minutes restart whenever there is no
/// leader.
const LONG: Duration = Duration::from_secs(55 * 60);
/// The query on which the alert is based.
const UNREPORTED: &str =
    "max(swimlet_nodes_unreported and on (instance) swimlet_aggregator_leader == 1)";

#[tokio::main]
async fn main() {
    let mesh = Mesh::start(NODES, &product::program()).await;
    let prometheus = Prometheus::start(&mesh, RULES);
    prometheus.formed(NODES).await;
    let night = Night {
        prometheus,
        began: Instant::now(),
    };

    let [held, dead] = [4, 5];
    mesh.hold(held, Some("a disk swap")).await;
    mesh.pause(Some("a drill")).await;
    mesh.kill(held).await;
    mesh.kill(dead).await;
    night.tell("two nodes are dead and unmarked");
    night.wait(LONG, |firing| firing.contains(ALERT)).await;
    night.prometheus.until(UNREPORTED, "2").await;
    assert!(mesh.written().is_empty(), "{:?}", mesh.written());

    mesh.pause(None).await;
    night.tell("the pause is removed");
    night.prometheus.until(UNREPORTED, "1").await;
    mesh.hold(held, None).await;
    night.tell("the hold is removed");
    night.wait(SOON, |firing| !firing.contains(ALERT)).await;
    assert_eq!(mesh.written().len(), 2, "{:?}", mesh.written());

    mesh.revive(held).await;
    mesh.revive(dead).await;
    night.prometheus.formed(NODES).await;
    night.wait(SOON, BTreeSet::is_empty).await;
    night.tell("all is well");
}

struct Night {
    prometheus: Prometheus,
    began: Instant,
}

impl Night {
    /// Waits until the set of firing alerts satisfies `wanted`, and prints each change of the set.
    async fn wait(&self, deadline: Duration, wanted: impl Fn(&BTreeSet<String>) -> bool) {
        let mut before = None;
        let seen = eventually(deadline, "the alerts", async || {
            let firing = self.prometheus.firing().await?;
            let done = wanted(&firing);
            let told = format!("firing: {firing:?}");
            if before.as_ref() != Some(&told) {
                self.tell(&told);
                before = Some(told.clone());
            }
            anyhow::ensure!(done, "{told}");
            Ok(Some(()))
        });
        seen.await.unwrap();
    }

    fn tell(&self, what: &str) {
        println!(
            "{:5.1} min: {what}",
            self.began.elapsed().as_secs_f64() / 60.0
        );
    }
}
