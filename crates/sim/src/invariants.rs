//! What must hold in every run, whatever goes wrong in it.
//!
//! Each invariant is a checker over the records and the ground truth. The first three are those of
//! `swimlet-checker`, which lists their exemptions. The others have none. A mark of pods alone is held
//! to `NotWrong`, `NotHasty`, `Fresh` and `Obedient`, like the mark of a Node.
//!
//! | invariant | says |
//! | --- | --- |
//! | [`Name::NotLater`] | a node whose kubelet cannot renew a Lease is marked within 85 s |
//! | [`Name::NotWrong`] | a node whose kubelet could renew a Lease is not marked |
//! | [`Name::NotHasty`] | a host that still answers is not marked within 50 s of its failure |
//! | [`Name::Fresh`] | the evidence of every mark began after the kubelet's last status update |
//! | [`Name::Once`] | one piece of evidence leads to one mark, by one aggregator |
//! | [`Name::Obedient`] | a pause and a hold stop marks |
//! | [`Name::Delayed`] | a Node is not marked before the node mark delay has passed |
//! | [`Name::Newest`] | a member's entry for another does not stay older than it once was |
//! | [`Name::Healed`] | every live member of a quiet network is seen by all |
//! | [`Name::Recovered`] | in a quiet network an aggregator leads, and finds healthy nodes alive |
//! | [`Name::Bounded`] | no member knows more members than there are names |

mod mesh;
mod recovered;
mod rules;
mod writes;

#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use serde::Serialize;
use swimlet_checker::Tally;
use swimlet_protocol::{MemberState, Moment};
use swimlet_verdict::{Rule, Verdict};

use crate::fault::KubeletState;
use crate::record::{MemberId, NodeId, Reach, Record, Truth};
use crate::topology::Topology;
use crate::units::Ppm;

pub(crate) use mesh::live;

/// An invariant's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Name {
    /// No longer produced: see [`Name::NotWrong`].
    Answering,
    /// No longer produced: see [`Name::NotWrong`].
    Innocent,
    /// No longer produced: see [`Name::NotHasty`].
    Patience,
    /// Every write's evidence began after the last observed write of the kubelet.
    Fresh,
    /// At most one writer's decision per evidence, and none over another of ours.
    Once,
    /// No write under a pause, or about a node on hold.
    Obedient,
    /// No word about a member is lost to an older one for longer than [`NEWEST_WITHIN`].
    Newest,
    /// Every live member of a healed network is seen by all within [`HEALED_WITHIN`].
    Healed,
    /// In a network that has been quiet for [`RECOVERED_WITHIN`] an aggregator leads, and
    /// holds every node with which nothing is wrong alive.
    Recovered,
    /// Memory is bounded by names.
    Bounded,
    /// No longer produced: see [`Name::NotLater`].
    Complete,
    /// No longer produced: see [`Name::NotWrong`].
    Living,
    /// [`swimlet_checker::Rule::NotLater`].
    NotLater,
    /// [`swimlet_checker::Rule::NotWrong`].
    NotWrong,
    /// [`swimlet_checker::Rule::NotHasty`].
    NotHasty,
    /// No Node is marked before its failure is as old as the node mark delay.
    Delayed,
}

/// What is true of a node now, besides its [`Truth`].
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeFacts {
    /// Since when it has had a running agent pod.
    pub pod_since: Option<Moment>,
    /// When its kubelet last echoed a heartbeat request.
    pub echoed: Option<Moment>,
    /// Whether a fault of its own makes it lose packets.
    pub is_lossy: bool,
    /// Whether its Ready condition is Unknown.
    pub is_unknown: bool,
}

/// What a checker may ask about a run. A [`World`](crate::World) knows it all; tests forge it.
pub trait Facts {
    /// Returns the current simulated time.
    fn now(&self) -> Moment;
    /// Returns the topology that the cluster was built from.
    fn topology(&self) -> &Topology;
    /// Returns the current packet loss rate that applies to every path.
    fn loss(&self) -> Ppm;
    /// By how much a fault slows each request to the API server down now.
    fn api_slow(&self) -> Duration;
    /// Returns the number of nodes, including removed ones.
    fn nodes(&self) -> u32;
    /// Returns the number of members, including stopped ones.
    fn members(&self) -> u32;
    /// What was true of a node from which moment on, oldest first.
    fn history(&self, node: NodeId) -> &[(Moment, Truth)];
    /// Returns the node's current ground truth.
    fn truth(&self, node: NodeId) -> Option<Truth> {
        self.history(node).last().map(|(_, truth)| *truth)
    }
    /// When a packet of that host last reached a healthy process elsewhere.
    fn last_answer(&self, node: NodeId) -> Option<Moment>;
    /// The host of a member that runs; `None` if it does not run.
    fn runs_on(&self, member: MemberId) -> Option<NodeId>;
    /// How many others a member knows.
    fn knows(&self, member: MemberId) -> usize;
    /// Returns the state of `about` in the member table of `by`.
    fn held(&self, by: MemberId, about: MemberId) -> Option<MemberState>;
    /// How new a member's word about another is: generation, then incarnation.
    fn age(&self, by: MemberId, about: MemberId) -> Option<(u64, u16)>;
    /// Whether an aggregator acts as the leader.
    fn is_led(&self) -> bool;
    /// What the leader holds a node to be, and by which rule.
    fn stands(&self, node: NodeId) -> Option<(Verdict, Rule)>;
    /// The agent of a node, if it ever had one.
    fn agent_of(&self, node: NodeId) -> Option<MemberId>;
    /// Whether a member is an aggregator: where others join.
    fn is_aggregator(&self, member: MemberId) -> bool;
    /// Returns since when the node has had a running agent pod and a kubelet with a live watch.
    fn echoes_since(&self, _node: NodeId) -> Option<Moment> {
        None
    }
    /// No longer used.
    fn watch_broken_at(&self, _node: NodeId) -> Option<Moment> {
        None
    }
    /// No longer used.
    fn requests_postponed(&self) -> u64 {
        0
    }
    /// Returns what is true of a node now, besides its [`Truth`].
    fn node(&self, _node: NodeId) -> NodeFacts {
        NodeFacts::default()
    }
    /// Returns the host of the aggregator that leads, unless its process is frozen.
    fn leader_host(&self) -> Option<NodeId> {
        None
    }
}

/// A member with which nothing was wrong for so long is innocent. The anomaly grid's
/// measure of a false write: about a member not sick then or in the last 10 s.
pub const INNOCENT_FOR: Duration = Duration::from_secs(10);
/// No longer used.
pub const PATIENCE: Duration = Duration::from_secs(40);
/// Every live member of a network that has been quiet for so long is seen by all. A
/// member that was held dead is dialled again within 60 s, and anti-entropy meets everyone in
/// another minute.
pub const HEALED_WITHIN: Duration = Duration::from_secs(120);
/// In a network that has been quiet for so long an aggregator leads, and holds whoever is well
/// alive: a takeover of the Lease takes 14 s, standing aside for another 15 s, and an agent
/// that nobody held a link to is dialled within 60 s.
pub const RECOVERED_WITHIN: Duration = Duration::from_secs(120);
/// An aggregator's word may replace what nobody confirmed, whichever start it is of, so
/// that a clock that lied does not stay for ever; the member's own word ends that with the
/// next link to it or the next anti-entropy, as in [`HEALED_WITHIN`].
pub const NEWEST_WITHIN: Duration = Duration::from_secs(120);
/// No longer used.
pub const ANSWER_ARRIVES_WITHIN: Duration = Duration::from_secs(2);
/// No longer used.
pub const WRITTEN_WITHIN: Duration = Duration::from_secs(60);
/// No longer used: see [`swimlet_checker::MARKED_WITHIN`].
pub const MARKED_WITHIN: Duration = Duration::from_secs(50);
/// The time within which a pause takes effect; it is read at the next renewal of the leader Lease.
pub const PAUSE_SEEN_WITHIN: Duration = Duration::from_secs(10);
/// The time within which a hold takes effect; it arrives through the Node watch.
pub const HOLD_SEEN_WITHIN: Duration = Duration::from_secs(5);
/// The maximum number of violations recorded per run; further ones add no information.
pub const VIOLATIONS_MAX: usize = 32;

/// An invariant that did not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// When it was seen, on the world's clock.
    pub at: Moment,
    /// The invariant that was violated.
    pub name: Name,
    /// A description of the violation.
    pub text: String,
}

/// The invariant checkers for one run, and the violations they found.
pub struct Invariants {
    checkers: Vec<Box<dyn Checker>>,
    violations: Vec<Violation>,
}

/// One of them.
trait Checker {
    /// Takes a record, right after it happened.
    fn record(&mut self, facts: &dyn Facts, record: &Record, found: &mut Found<'_>) {
        let _ = (facts, record, found);
    }

    /// Looks around. Called about once a second of the world.
    fn look(&mut self, facts: &dyn Facts, found: &mut Found<'_>) {
        let _ = (facts, found);
    }

    /// Returns the counts of the three rules, if this checker has them.
    fn tally(&self) -> Option<&Tally> {
        None
    }
}

/// Where violations go; what is beyond [`VIOLATIONS_MAX`] is not kept, since the run has
/// failed long before.
struct Found<'a> {
    at: Moment,
    violations: &'a mut Vec<Violation>,
}

impl Found<'_> {
    fn add(&mut self, name: Name, text: String) {
        if self.violations.len() < VIOLATIONS_MAX {
            let at = self.at;
            self.violations.push(Violation { at, name, text });
        }
    }
}

impl Default for Invariants {
    fn default() -> Self {
        Self::all()
    }
}

impl fmt::Debug for Invariants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Invariants")
            .field("violations", &self.violations)
            .finish_non_exhaustive()
    }
}

impl Invariants {
    /// Creates a checker for every invariant.
    #[must_use]
    pub fn all() -> Self {
        Self {
            checkers: vec![
                Box::new(rules::Rules::default()),
                Box::new(writes::Fresh),
                Box::new(writes::Once::default()),
                Box::new(writes::Obedient::default()),
                Box::new(writes::Delayed),
                Box::new(mesh::Newest::default()),
                Box::new(mesh::Healed::default()),
                Box::new(recovered::Recovered::default()),
                Box::new(mesh::Bounded),
            ],
            violations: Vec::new(),
        }
    }

    /// Takes what happened since the last call, right after it happened.
    pub fn records(&mut self, facts: &dyn Facts, records: &[Record]) {
        for record in records {
            for checker in &mut self.checkers {
                let mut found = Found {
                    at: record.at,
                    violations: &mut self.violations,
                };
                checker.record(facts, record, &mut found);
            }
        }
    }

    /// Checks the invariants against the current state. Call it about once per simulated second.
    pub fn look(&mut self, facts: &dyn Facts) {
        for checker in &mut self.checkers {
            let mut found = Found {
                at: facts.now(),
                violations: &mut self.violations,
            };
            checker.look(facts, &mut found);
        }
    }

    /// Returns how many failures and marks were held to the three rules, and how many were exempt.
    #[must_use]
    pub fn tally(&self) -> Tally {
        let tally = self.checkers.iter().find_map(|checker| checker.tally());
        tally.cloned().unwrap_or_default()
    }

    /// Returns the violations found so far.
    #[must_use]
    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }
}

impl Name {
    /// Returns the name used in scenario files and reports.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Answering => "answering",
            Self::Innocent => "innocent",
            Self::Patience => "patience",
            Self::Fresh => "fresh",
            Self::Once => "once",
            Self::Obedient => "obedient",
            Self::Newest => "newest",
            Self::Healed => "healed",
            Self::Recovered => "recovered",
            Self::Bounded => "bounded",
            Self::Complete => "complete",
            Self::Living => "living",
            Self::NotLater => "not_later",
            Self::NotWrong => "not_wrong",
            Self::NotHasty => "not_hasty",
            Self::Delayed => "delayed",
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Whether a host does its work and its packets flow as the network's do.
pub(crate) const fn is_well(truth: &Truth) -> bool {
    truth.exists && truth.power && !truth.frozen && !truth.sick && !truth.impaired
}

/// Whether nothing is wrong with a node that a write could be about. Its agent may be dead,
/// or its kubelet's port closed, but not both: then nothing of it answers. Nor is one that
/// only the small side of a partition reaches: whoever judges on the large side cannot know.
pub(crate) fn is_innocent(truth: &Truth) -> bool {
    let agent_answers = truth.agent && !truth.agent_frozen && truth.mesh >= Reach::Most;
    let answers = agent_answers || truth.kubelet_port >= Reach::Most;
    is_well(truth) && does_kubelet_work(truth) && answers
}

/// Whether a kubelet works and reaches the API server.
pub(crate) fn does_kubelet_work(truth: &Truth) -> bool {
    truth.kubelet == KubeletState::Running && !truth.kubelet_frozen && truth.api
}
