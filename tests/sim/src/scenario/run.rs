//! Runs a scenario with one seed.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_checker::Bounds;
use swimlet_judge::{ReadyStatus, Verdict};
use swimlet_protocol::{MemberState, Moment};

use super::log::{Hit, Log};
use super::outcome::{Failure, Outcome};
use super::replicas::since;
use super::{Expect, Of, Scenario, ScenarioFile, verify};
use crate::invariants::{Facts, INNOCENT_FOR, Invariants, is_host_healthy};
use crate::record::{FaultId, MemberId, NodeId, Reach, Record, What};

use crate::truth::held_throughout;
use crate::world::World;
use swimlet_scenario::{Span, TopologyError};

/// The interval between checks of the world's state.
const STEP: Duration = Duration::from_secs(1);

/// A running scenario.
struct Run<'a> {
    scenario: &'a Scenario,
    world: World,
    /// The index in the scenario's faults of each scheduled occurrence.
    faults: BTreeMap<FaultId, usize>,
    invariants: Invariants,
    log: Log,
    records_processed: usize,
    /// When a member's process last started or stopped.
    changed: BTreeMap<MemberId, Moment>,
}

/// Runs a scenario with a seed, and checks its expectations and the invariants.
///
/// # Errors
/// If the topology is invalid.
pub fn run(scenario: &Scenario, seed: u64) -> Result<Outcome, TopologyError> {
    run_with(scenario, seed, |_| {})
}

/// Runs a scenario like `run`, and passes each record to `show` as it happens.
///
/// # Errors
/// If the topology is invalid.
pub fn run_with(
    scenario: &Scenario,
    seed: u64,
    show: impl FnMut(&Record),
) -> Result<Outcome, TopologyError> {
    run_with_bounds(scenario, seed, show).map(|(outcome, _)| outcome)
}

/// Runs a scenario like `run_with`, and also returns how many failures were held to each time bound.
///
/// # Errors
/// If the topology is invalid.
fn run_with_bounds(
    scenario: &Scenario,
    seed: u64,
    show: impl FnMut(&Record),
) -> Result<(Outcome, Bounds), TopologyError> {
    run_file(&scenario.clone().into(), seed, show)
}

/// Runs a scenario like `run_with_bounds`, with the settings of its file.
///
/// # Errors
/// If the topology is invalid.
pub fn run_file(
    file: &ScenarioFile,
    seed: u64,
    mut show: impl FnMut(&Record),
) -> Result<(Outcome, Bounds), TopologyError> {
    let mut run = Run::new(file, seed)?;
    run.process_records(&mut show);
    let end = run.world.began() + file.scenario.lasts.duration();
    let mut snapshots = run.snapshots();
    while run.world.now() < end {
        run.advance((run.world.now() + STEP).min(end), &mut show);
        run.invariants.look(&run.world);
        let now = run.world.now();
        while let Some((_, index)) = snapshots.pop_if(|(at, _)| *at <= now) {
            run.check_snapshot(index);
        }
    }
    // Expectations that are due after the end of the run are checked at its end.
    snapshots
        .into_iter()
        .for_each(|(_, index)| run.check_snapshot(index));
    let bounds = run.invariants.bounds();
    Ok((run.outcome(), bounds))
}

impl<'a> Run<'a> {
    fn new(file: &'a ScenarioFile, seed: u64) -> Result<Self, TopologyError> {
        let scenario = &file.scenario;
        let mut world = World::new(&scenario.topology, &scenario.network, seed)?;
        world.set_settings(&file.settings);
        let invariants = Invariants::with_settings(world.began(), &file.settings);
        let mut faults = BTreeMap::new();
        for (index, event) in scenario.faults.iter().enumerate() {
            for time in 0..u64::from(event.times) {
                let at = event.at.as_micros() + event.every.as_micros() * time;
                let at = Span::from_micros(at);
                let id = world.schedule(at, event.lasts, event.what.clone());
                faults.insert(id, index);
            }
        }
        Ok(Self {
            scenario,
            world,
            faults,
            invariants,
            log: Log::default(),
            records_processed: 0,
            changed: BTreeMap::new(),
        })
    }

    /// The time and index of each expectation that checks the state at a fixed time, latest first.
    fn snapshots(&self) -> Vec<(Moment, usize)> {
        let mut snapshots = Vec::new();
        for (index, expect) in self.scenario.expects.iter().enumerate() {
            let due = match expect {
                Expect::ReadyBy { of, within } | Expect::OneMesh { of, within } => {
                    self.start_of(of) + within.duration()
                }
                Expect::EndsAs { .. } | Expect::MembersAtMost { .. } => {
                    self.world.began() + self.scenario.lasts.duration()
                }
                _ => continue,
            };
            snapshots.push((due, index));
        }
        snapshots.sort_unstable_by(|a, b| b.cmp(a));
        snapshots
    }

    /// The scheduled start of the earliest selected fault, from which an expectation's times are
    /// measured.
    fn start_of(&self, of: &Of) -> Moment {
        let events = self.scenario.faults.iter();
        let at = match of {
            Of::Fault(name) => events
                .filter(|event| event.name.as_ref() == Some(name))
                .map(|event| event.at)
                .min(),
            Of::Every => events.map(|event| event.at).min(),
            Of::Nodes(_) => None,
        };
        self.world.began() + at.unwrap_or_default().duration()
    }

    /// Runs until a time. It pauses at each mark, so that the invariants see the state at that
    /// moment.
    fn advance(&mut self, until: Moment, show: &mut impl FnMut(&Record)) {
        while self.world.now() < until {
            let seen = Cell::new(self.records_processed);
            self.world
                .run_until(until.since(self.world.now()), |world| {
                    let records = world.records();
                    let first = seen.replace(records.len());
                    let is_mark = |record: &Record| record.what.marked_node().is_some();
                    records[first..].iter().any(is_mark)
                });
            self.process_records(show);
        }
    }

    fn process_records(&mut self, show: &mut impl FnMut(&Record)) {
        let mut records = self.world.records()[self.records_processed..].to_vec();
        self.records_processed += records.len();
        self.invariants.records(&self.world, &records);
        records.extend((self.log.absences).update(self.world.began(), self.world.pod_changes()));
        records.sort_by_key(|record| record.at);
        for record in &records {
            show(record);
            self.log_record(record);
        }
    }

    fn log_record(&mut self, record: &Record) {
        let at = record.at;
        match &record.what {
            What::FaultBegan { id, nodes, .. } => {
                if let Some(index) = self.faults.get(id) {
                    let hits = self.log.hits.entry(*index).or_default();
                    let (ended_at, nodes) = (None, nodes.clone());
                    hits.push(Hit {
                        at,
                        ended_at,
                        nodes,
                    });
                }
            }
            What::FaultEnded { id } => {
                // An occurrence ends before the next one begins.
                let hits = self.faults.get(id).and_then(|it| self.log.hits.get_mut(it));
                if let Some(hit) = hits.into_iter().flatten().find(|it| it.ended_at.is_none()) {
                    hit.ended_at = Some(at);
                }
            }
            What::Written {
                node, verdict, by, ..
            } => self.log.marks.push((at, *node, *verdict, *by)),
            What::PodsMarked {
                node,
                is_node_due: false,
                ..
            } => self.log.pod_marks.push((at, *node)),
            What::InTree { node } => self.log.in_tree.push((at, *node)),
            What::TakenBack { ours: true, .. } => self.log.reverted += 1,
            What::Noticed { notice, .. } => self.log.notices.push((at, notice.clone())),
            What::Decided { node, decision, .. } => {
                self.log.decisions.push((at, *node, decision.verdict));
            }
            What::Leads { .. } if at > self.world.began() => self.log.leaders += 1,
            What::Suspended { member, .. } => {
                if let Some(view) = self.world.member_view(*member) {
                    self.log.suspended.push(view.host);
                }
            }
            What::Started { member } | What::Stopped { member, .. } => {
                self.changed.insert(*member, at);
            }
            What::Held {
                by,
                about,
                to: MemberState::Down,
                ..
            } => {
                let healthy = |member| self.is_healthy(member, at);
                self.log.false_downs += u64::from(healthy(*by) && healthy(*about));
            }
            _ => {}
        }
    }

    /// Whether a member, its host and its connectivity were healthy throughout [`INNOCENT_FOR`].
    fn is_healthy(&self, member: MemberId, at: Moment) -> bool {
        let from = at.before(INNOCENT_FOR);
        let changed = self.changed.get(&member).is_some_and(|when| *when > from);
        let Some(view) = self.world.member_view(member) else {
            return false;
        };
        !changed
            && view.running
            && held_throughout(self.world.history(view.host), from, at, |truth| {
                is_host_healthy(truth) && truth.mesh == Reach::All && !truth.agent_frozen
            })
    }

    fn check_snapshot(&mut self, index: usize) {
        let failures = match &self.scenario.expects[index] {
            Expect::ReadyBy { of, .. } => self.not_ready(of),
            Expect::OneMesh { .. } => self.not_converged(),
            Expect::EndsAs { of, verdict, .. } => self.unexpected_verdicts(of, verdict.verdict()),
            Expect::MembersAtMost { members } => self.oversized_tables(*members),
            _ => Vec::new(),
        };
        self.log.snapshot_failures.insert(index, failures);
    }

    fn nodes(&self, of: &Of) -> Vec<NodeId> {
        self.log.nodes(self.scenario, of)
    }

    fn not_ready(&self, of: &Of) -> Vec<String> {
        let status = |node: &NodeId| self.world.ready(*node).map(|ready| ready.status);
        let nodes = self.nodes(of).into_iter();
        nodes
            .filter(|node| status(node) != Some(ReadyStatus::True))
            .map(|node| format!("node {} is {:?}", node.0, status(&node)))
            .collect()
    }

    fn not_converged(&self) -> Vec<String> {
        let live = crate::invariants::live(&self.world);
        let mut failures = Vec::new();
        for by in &live {
            for about in live.iter().filter(|about| *about != by) {
                let state = self.world.held(*by, *about);
                if state != Some(MemberState::Alive) {
                    failures.push(format!(
                        "member {} is {state:?} in the table of member {}",
                        about.0, by.0
                    ));
                }
            }
        }
        if live.len() < 2 {
            failures.push(format!(
                "only {} members are live and fully connected",
                live.len()
            ));
        }
        failures
    }

    fn unexpected_verdicts(&self, of: &Of, verdict: Verdict) -> Vec<String> {
        let Some(leader) = self.world.leader() else {
            return vec!["no aggregator leads".to_owned()];
        };
        let mut failures = Vec::new();
        for node in self.nodes(of) {
            match self.world.standing(leader, node) {
                Some(standing) if standing.verdict == verdict => {}
                Some(standing) => failures.push(format!(
                    "node {} is {} by rule {}: {}",
                    node.0, standing.verdict, standing.rule, standing.summary
                )),
                None => failures.push(format!("node {} is unknown to the leader", node.0)),
            }
        }
        failures
    }

    fn oversized_tables(&self, members_max: usize) -> Vec<String> {
        (0..self.world.members())
            .filter_map(|member| self.world.member_view(MemberId(member)))
            .filter(|view| view.members > members_max)
            .map(|view| format!("{} knows {} others", view.name, view.members))
            .collect()
    }

    /// A run that ends before a failed node's deadline would pass even if that node were never marked.
    fn early_end(&self) -> Option<Failure> {
        let awaited = self.invariants.awaited_marks();
        let first = awaited.first().filter(|_| !self.scenario.open)?;
        Some(Failure {
            at: self.scenario.lasts,
            invariant: None,
            text: format!(
                "the run ends before the deadline of {} failed and unmarked nodes, such as node \
                 {first}; raise `lasts`",
                awaited.len()
            ),
        })
    }

    fn outcome(self) -> Outcome {
        let began = self.world.began();
        let mut failures: Vec<Failure> = self
            .invariants
            .violations()
            .iter()
            .map(|violation| Failure {
                at: since(began, violation.at),
                invariant: Some(violation.name),
                text: violation.text.clone(),
            })
            .collect();
        failures.extend(verify::verify(self.scenario, &self.world, &self.log));
        failures.extend(self.early_end());
        Outcome {
            scenario: self.scenario.name.clone(),
            seed: self.world.seed(),
            trace_hash: format!("{:016x}", self.world.trace_hash()),
            failures,
            summary: self.log.summary(&self.world, self.invariants.tally()),
        }
    }
}
