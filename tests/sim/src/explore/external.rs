//! Turns some schedules into ones for the external mode of KEP-6371, in which Kubernetes marks no node.

use super::generate::Rng;
use crate::invariants::COMPLETE_WITHIN;
use crate::scenario::{Event, Feature, ScenarioFile, Setting};
use swimlet_scenario::{Block, Fault, KubeletState, Part, Port, Return, Span, Target};

/// Separates these random numbers from those of the faults, the settings and the world.
const STREAM: u64 = u64::from_be_bytes(*b"external");
/// Such a run is five times as long as others, so only few and small clusters get one.
const ONE_IN: u64 = 10;
const NODES_MAX: u32 = 12;

/// Adds a failure that never ends, and runs until it must have been marked.
pub(super) fn sometimes_make_external(file: &mut ScenarioFile, seed: u64) {
    let mut rng = Rng::new(seed ^ STREAM);
    let scenario = &mut file.scenario;
    let topology = &mut scenario.topology;
    if topology.nodes > NODES_MAX || !rng.one_in(ONE_IN) {
        return;
    }
    topology.in_tree_grace = Span::ZERO;
    // With default Leases and no declaration, nothing tells swimlet that it is the only detector.
    topology.lease = Span::from_secs(rng.pick(&[0, 0, 40]));
    if topology.lease == Span::ZERO && rng.one_in(2) {
        file.settings.push(Setting::new(Feature::DeclaredExternal));
    }
    let victim = rng.pick(&Vec::from_iter(0..topology.nodes));
    let target = Target::Nodes(vec![victim]);
    let at = rng.up_to(scenario.lasts.duration().as_secs());
    let mut for_ever = |at, what| {
        scenario.faults.push(Event {
            name: None,
            at: Span::from_secs(at),
            lasts: None,
            every: Span::ZERO,
            times: 1,
            what,
        });
    };
    if !rng.one_in(3) {
        let mut pull = Setting::new(Feature::FailingPull {
            hangs: rng.one_in(2),
        });
        pull.nodes = Some(vec![victim]);
        file.settings.push(pull);
        let stop = Fault::Stop {
            target: target.clone(),
            part: Part::Agent,
            goodbye: rng.one_in(2),
            over: Span::ZERO,
        };
        for_ever(rng.up_to(at), stop);
    }
    for_ever(at, failure(&mut rng, target));
    scenario.faults.sort_by_key(|event| event.at);
    let lasts = scenario.lasts.duration() + COMPLETE_WITHIN;
    scenario.lasts = Span::from_secs(lasts.as_secs() + 10);
}

fn failure(rng: &mut Rng, target: Target) -> Fault {
    match rng.up_to(3) {
        0 => Fault::Crash {
            target,
            returns: Return::Same,
        },
        1 => Fault::Kubelet {
            target,
            state: rng.pick(&[KubeletState::Dead, KubeletState::Hung]),
            drops_healthz: false,
        },
        _ => Fault::Cut {
            from: target,
            to: Target::All,
            ports: vec![Port::Api],
            both: false,
            block: Block::Drop,
        },
    }
}
