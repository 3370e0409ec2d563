//! A rolling upgrade of fifty members, each a process of its own, over QUIC on loopback.
//!
//! `SWIMLET_FORMER` names the binary that they begin with; `tests/run --upgrade` builds
//! one. Needs `setpriv` (util-linux).

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot go on fails"
)]

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::events::v1::Event;
use kube::api::{Api, ListParams};
use swimlet_rig::{eventually, http_get, metric};

use swimlet_fixtures::mesh::{AGGREGATORS, Mesh, name};

const MEMBERS: usize = 50;
const NODES: usize = MEMBERS - AGGREGATORS;
/// Agents that are rolled at once, as `maxUnavailable: 10%` does.
const AT_ONCE: usize = 5;
/// Generous: the machine that runs this is shared.
const SOON: Duration = Duration::from_secs(180);

/// Members of both releases monitor each other during the rollout. A crash afterwards is marked.
#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_upgrade_of_fifty_members_marks_no_live_node() {
    let new = Path::new(env!("CARGO_BIN_EXE_swimlet"));
    let former = std::env::var_os("SWIMLET_FORMER");
    let former = former.expect("SWIMLET_FORMER must name a binary: run `tests/run --upgrade`");
    let mut mesh = Mesh::start(NODES, Path::new(&former)).await;
    wait_healthy(&mesh).await;
    mesh.upgrade_to(new);
    for first in (0..NODES).step_by(AT_ONCE) {
        for index in first..NODES.min(first + AT_ONCE) {
            mesh.roll_agent(index);
        }
        wait_healthy(&mesh).await;
    }
    for index in 0..AGGREGATORS {
        mesh.roll_aggregator(index);
        wait_healthy(&mesh).await;
    }
    assert_eq!(mesh.writes(), 0, "a live node was marked");
    assert_eq!(first_steps(&mesh).await, 0, "a live node lost its replicas");

    mesh.kill(NODES - 1).await;
    eventually(SOON, "the dead node to be marked", async || {
        Ok(mesh.written().contains(&name(NODES - 1)).then_some(()))
    })
    .await
    .unwrap();
    assert_ne!(first_steps(&mesh).await, 0, "the first step has an Event");
}

/// Counts the first steps by their Events, because these nodes have no pods.
async fn first_steps(mesh: &Mesh) -> usize {
    let events = Api::<Event>::all(mesh.fake_api().client().unwrap());
    let events = events.list(&ListParams::default()).await.unwrap();
    let reasons = events.iter().filter_map(|event| event.reason.as_deref());
    reasons.filter(|it| *it == "NodeMarkDelayed").count()
}

/// Waits until every member sees all others alive, and one aggregator leads.
async fn wait_healthy(mesh: &Mesh) {
    let others = (MEMBERS - 1) as f64;
    eventually(SOON, "the mesh to be whole", async || {
        let mut leaders = 0.0;
        for member in mesh.targets() {
            let page = http_get(member, "/metrics").await?;
            let alive = metric(&page, "swimlet_mesh_members{state=\"alive\"}")?;
            anyhow::ensure!(alive == others, "{member} sees {alive}");
            leaders += metric(&page, "swimlet_aggregator_leader").unwrap_or(0.0);
        }
        anyhow::ensure!(leaders == 1.0, "{leaders} lead");
        Ok(Some(()))
    })
    .await
    .unwrap();
}
