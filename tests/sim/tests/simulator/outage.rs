//! Runs the outages of one node, and reads what became of its pods. Times are seconds from the start of the run.

use std::time::Duration;

use swimlet_sim::{
    Facts, Invariants, NodeId, PodChange, PodWrite, ScenarioFile, Span, What, World,
};

pub(crate) const NODE: NodeId = NodeId(7);
pub(crate) const REPLICAS: usize = 3;
pub(crate) const PODS: usize = 4;

pub(crate) const FREEZE: &str = "{ freeze = { target = { nodes = [7] } } }";
pub(crate) const UNPLUG: &str =
    r#"{ partition = { target = { nodes = [7] }, ports = ["mesh", "kubelet", "api"] } }"#;
pub(crate) const CRASH: &str = "{ crash = { target = { nodes = [7] } } }";
pub(crate) const CUT_API: &str = r#"{ cut = { from = { nodes = [7] }, ports = ["api"] } }"#;
pub(crate) const KILL_KUBELET: &str =
    r#"{ kubelet = { target = { nodes = [7] }, state = "dead" } }"#;
pub(crate) const PAUSE: &str = "'pause'";

pub(crate) const DEFAULT_LEASES: &str = "in_tree_grace = '50s'\n";
pub(crate) const LEASES_OFF: &str = "lease = '86400s'\nin_tree_grace = '600s'\n";
pub(crate) const NO_DELAY: &str = "node_mark_delay = '0s'\n";
/// The kubelet does not revert its Node's mark during the run.
pub(crate) const SLOW_NODE_LOOP: &str =
    "[[setting]]\nnodes = [7]\nwhat.status_loop = { period = '10m' }\n";
/// No kubelet reverts a pod's mark during the run.
pub(crate) const SLOW_POD_LOOP: &str = "[[setting]]\nwhat.pod_loop = { period = '10m' }\n";

/// A scenario of 12 nodes. `more` continues its topology. Each fault has its start and its length in
/// seconds, and lasts for ever with 0.
pub(crate) fn scenario(more: &str, faults: &[(f64, u64, &str)]) -> String {
    let mut text =
        format!("name = 'a'\nshows = 'b'\nlasts = '150s'\n[topology]\nnodes = 12\n{more}\n");
    for (at, lasts, what) in faults {
        text += &format!("[[fault]]\nat = '{at}s'\nwhat = {what}\n");
        if *lasts > 0 {
            text += &format!("for = '{lasts}s'\n");
        }
    }
    text
}

/// Runs a scenario's faults under the invariants.
pub(crate) fn run(text: &str, seed: u64) -> World {
    run_with_leaders(text, seed).0
}

/// Like [`run`], and also returns when each leader was elected.
pub(crate) fn run_with_leaders(text: &str, seed: u64) -> (World, Vec<f64>) {
    let ScenarioFile {
        scenario, settings, ..
    } = ScenarioFile::parse(text).unwrap();
    let mut world = World::new(&scenario.topology, &scenario.network, seed).unwrap();
    world.set_settings(&settings);
    for event in &scenario.faults {
        for time in 0..u64::from(event.times) {
            let at = Span::from_micros(event.at.as_micros() + event.every.as_micros() * time);
            world.schedule(at, event.lasts, event.what.clone());
        }
    }
    let mut invariants = Invariants::with_settings(world.began(), &settings);
    let mut leaders = Vec::new();
    while world.now().since(world.began()) < scenario.lasts.duration() {
        world.run_until(Duration::from_secs(1), |world| !world.records().is_empty());
        let records = world.take_records();
        let elections = records
            .iter()
            .filter(|it| matches!(it.what, What::Leads { .. }));
        leaders.extend(elections.map(|it| it.at.since(world.began()).as_secs_f64()));
        invariants.records(&world, &records);
        invariants.look(&world);
    }
    assert_eq!(invariants.violations(), [], "seed {seed}\n{text}");
    (world, leaders)
}

/// The changes of a node's pods, with their times.
pub(crate) fn changes(world: &World, node: NodeId) -> impl Iterator<Item = (f64, &PodChange)> {
    let changes = world.pod_changes().iter().filter(move |it| it.node == node);
    changes.map(|it| (it.at.since(world.began()).as_secs_f64(), it))
}

/// When each round of these writes to a node's replicas ended.
pub(crate) fn rounds(world: &World, node: NodeId, write: PodWrite) -> Vec<f64> {
    let writes = changes(world, node).filter(|(_, it)| it.is_replica && it.write == write);
    let times = Vec::from_iter(writes.map(|(at, _)| at));
    assert!(times.len().is_multiple_of(REPLICAS), "{times:?}");
    times.chunks(REPLICAS).map(|it| it[REPLICAS - 1]).collect()
}

/// The number of a node's pods that were Ready at a time.
pub(crate) fn ready_pods(world: &World, node: NodeId, at: f64) -> usize {
    let mut is_ready = [true; PODS];
    for (_, change) in changes(world, node).take_while(|(changed, _)| *changed <= at) {
        is_ready[change.pod] = change.write.makes_ready();
    }
    is_ready.into_iter().filter(|it| *it).count()
}
