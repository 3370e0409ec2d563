//! Shrinks a failing scenario to fewer faults, fewer nodes and default settings, as long as it
//! still violates the same invariant with the same seed.

use crate::invariants::Name;
use crate::scenario::{Event, Scenario, ScenarioFile, parse};
use swimlet_scenario::{Fault, Network, Span, Start, Topology};

/// The result of shrinking a failing scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shrunk {
    /// The smallest scenario found that still violates the invariant.
    pub scenario: Scenario,
    /// The number of candidate scenarios that were run.
    pub tried: u32,
}

/// Shrinks `scenario`, which violates the invariant `name`. `violates` runs a candidate and returns
/// the invariant that it violates. At most `tries` candidates are run.
pub fn shrink(
    scenario: &Scenario,
    name: Name,
    tries: u32,
    mut violates: impl FnMut(&Scenario) -> Option<Name>,
) -> Shrunk {
    let mut best = Shrunk {
        scenario: scenario.clone(),
        tried: 0,
    };
    // One pass's reduction may enable another's, so repeat until nothing changes.
    loop {
        let before = best.scenario.clone();
        for pass in [
            fewer_faults,
            shorter_run,
            fewer_nodes,
            default_settings,
            simpler_faults,
        ] {
            for candidate in Candidates::new(pass) {
                if best.tried >= tries {
                    return best;
                }
                let Some(reduced) = candidate(&best.scenario) else {
                    break;
                };
                if reduced == best.scenario || !is_valid(&reduced) {
                    continue;
                }
                best.tried += 1;
                if violates(&reduced) == Some(name) {
                    best.scenario = reduced;
                }
            }
        }
        if best.scenario == before {
            return best;
        }
    }
}

/// Shrinks a file like [`shrink`], after one more run for each setting to drop those that do not matter.
pub fn shrink_file(
    file: &ScenarioFile,
    name: Name,
    tries: u32,
    mut violates: impl FnMut(&ScenarioFile) -> Option<Name>,
) -> ScenarioFile {
    let mut best = file.clone();
    for index in (0..file.settings.len()).rev() {
        let mut candidate = best.clone();
        candidate.settings.remove(index);
        if violates(&candidate) == Some(name) {
            best = candidate;
        }
    }
    let with_settings = |scenario: &Scenario| {
        let mut file = ScenarioFile::from(scenario.clone());
        file.settings.clone_from(&best.settings);
        file.settings.retain(|setting| setting.at < scenario.lasts);
        for setting in &mut file.settings {
            if let Some(nodes) = &mut setting.nodes {
                nodes.retain(|node| *node < scenario.topology.nodes);
            }
        }
        file
    };
    let shrunk = shrink(&best.scenario, name, tries, |scenario| {
        violates(&with_settings(scenario))
    });
    with_settings(&shrunk.scenario)
}

/// A shrinking strategy. Returns its candidate with the given index, or `None` after the last.
type Pass = fn(&Scenario, usize) -> Option<Scenario>;

struct Candidates {
    pass: Pass,
    next: usize,
}

impl Candidates {
    fn new(pass: Pass) -> Self {
        Self { pass, next: 0 }
    }
}

impl Iterator for Candidates {
    type Item = Box<dyn Fn(&Scenario) -> Option<Scenario>>;

    fn next(&mut self) -> Option<Self::Item> {
        let (pass, index) = (self.pass, self.next);
        self.next += 1;
        Some(Box::new(move |scenario| pass(scenario, index)))
    }
}

/// A fault may name a node that a smaller cluster no longer has.
fn is_valid(scenario: &Scenario) -> bool {
    scenario.to_toml().is_ok_and(|text| parse(&text).is_ok())
}

/// Drops the second half of the faults, then the first half, then each fault from last to first.
fn fewer_faults(scenario: &Scenario, index: usize) -> Option<Scenario> {
    let mut candidate = scenario.clone();
    let count = candidate.faults.len();
    match index {
        0 => candidate.faults.truncate(count / 2),
        1 => drop(candidate.faults.drain(..count / 2)),
        n => {
            let at = count.checked_sub(n - 1)?;
            candidate.faults.remove(at);
        }
    }
    Some(candidate)
}

fn shorter_run(scenario: &Scenario, index: usize) -> Option<Scenario> {
    let percent = [50, 75, 90].get(index)?;
    let seconds = scenario.lasts.as_micros() / 100 * percent / 1_000_000;
    let mut candidate = scenario.clone();
    candidate.lasts = Span::from_secs(seconds.max(1));
    Some(candidate)
}

fn fewer_nodes(scenario: &Scenario, index: usize) -> Option<Scenario> {
    let nodes = scenario.topology.nodes;
    let fewer = [nodes / 2, nodes * 3 / 4, nodes.saturating_sub(1)];
    let mut candidate = scenario.clone();
    candidate.topology.nodes = *fewer.get(index)?;
    Some(candidate)
}

/// Resets one setting to its default or simplest value.
fn default_settings(scenario: &Scenario, index: usize) -> Option<Scenario> {
    let mut candidate = scenario.clone();
    let defaults = Topology::default();
    match index {
        0 => candidate.network = Network::default(),
        1 => candidate.topology.start = Start::Formed,
        2 => candidate.topology.profile = defaults.profile,
        3 => candidate.topology.in_tree_grace = defaults.in_tree_grace,
        4 => candidate.topology.lease = defaults.lease,
        5 => candidate.topology.zones = 1,
        6 => candidate.topology.aggregators = 1,
        7 => candidate.topology.agentless = 0,
        8 => candidate.topology.status_report = defaults.status_report,
        9 => candidate.topology.node_mark_delay = defaults.node_mark_delay,
        _ => return None,
    }
    Some(candidate)
}

/// Rounds a fault's start down to a second, halves its duration, stops it repeating, or simplifies
/// its parameters.
fn simpler_faults(scenario: &Scenario, index: usize) -> Option<Scenario> {
    let mut candidate = scenario.clone();
    let event = candidate.faults.get_mut(index / 4)?;
    match index % 4 {
        0 => event.at = Span::from_secs(event.at.as_micros() / 1_000_000),
        1 => {
            let lasts = event.lasts.map(|lasts| lasts.as_micros() / 2_000_000);
            event.lasts = lasts.map(|seconds| Span::from_secs(seconds.max(1)));
        }
        2 => {
            event.times = 1;
            event.every = Span::ZERO;
        }
        _ => simplify_fault(event),
    }
    Some(candidate)
}

fn simplify_fault(event: &mut Event) {
    match &mut event.what {
        Fault::Crash { returns, .. } => *returns = swimlet_scenario::Return::Same,
        Fault::Sick { held, free, .. } => (*held, *free) = (Span::ZERO, Span::ZERO),
        Fault::Stop { over, .. } | Fault::Join { over, .. } => *over = Span::ZERO,
        _ => {}
    }
}
