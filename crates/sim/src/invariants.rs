//! What must hold in every run, whatever goes wrong in it.
//!
//! Each invariant is a checker over the records and the truth, and each is shown to be
//! able to fail by a forged run (`invariants/tests.rs`).
//!
//! | invariant | says |
//! | --- | --- |
//! | [`Name::Answering`] | a node that answered anyone healthy within the persistence time is not written as unreachable |
//! | [`Name::Innocent`] | a node with which nothing was wrong in the last 10 s is not written |
//! | [`Name::Patience`] | where the data plane lives we are not faster than in-tree |
//! | [`Name::Fresh`] | the evidence of every write began after the kubelet's last write |
//! | [`Name::Once`] | one piece of evidence leads to one write, by one writer |
//! | [`Name::Obedient`] | a pause and a hold stop writes |
//! | [`Name::Newest`] | what a member holds of another does not stay older than what it held |
//! | [`Name::Healed`] | every live member of a quiet network is seen by all |
//! | [`Name::Recovered`] | in a quiet network somebody leads, and holds whoever is well alive |
//! | [`Name::Bounded`] | nobody knows more members than there are names |
//! | [`Name::Complete`] | a real crash is written, or a reason is given why not; with an agent pod, within 50 s |
//! | [`Name::Living`] | a node whose kubelet is healthy and has a live watch is not marked |
//!
//! # Exemptions
//!
//! `answering` exempts nodes that were degraded or cut off from half of their peers, and allows 2 s
//! for an answer to reach the leader. Neither it nor `innocent` applies to a kubelet whose watch
//! has been deaf for more than 45 s while the leader is in a minority partition, because the leader
//! cannot tell that node from a dead one. `living` needs a running agent pod. It does not apply
//! within 10 s of an API server fault, `requests_denied`, `weather` or a fault on the leader's
//! host, or after the leader's rate limit has postponed a request.
//!
//! `complete` allows 60 s and two heartbeat periods after the last fault. They are suspended by a
//! circuit breaker, hold, pause or lack of verifiers. Its 50 s for a node with an agent pod have
//! these exemptions:
//!
//! | Condition | The 50 s |
//! | --- | --- |
//! | A new leader is elected | Restart |
//! | A pause, a frozen aggregator, or a `liar`, who claims to have reached the node | Start when it ends |
//! | The node is on hold or has no verdict at the leader | Start when it ends |
//! | The node has no running agent pod, its kubelet is older than 1.34, or its watch is deaf | Start when it ends |
//! | The node was marked twice before, so flap damping may apply | Do not apply |
//! | The leader's rate limit has postponed a request | Start again |
//! | The kubelet's watch was deaf, or its host `sick`, in the 10 s before the power loss | Do not apply |
//! | `api_down`, `api_slow`, `watch_lag`, `requests_denied` or `deaf_watch` | Start 50 s after it ends |
//! | A node with an API server crashes | Start 50 s later |
//! | No aggregator leads, or the leader's host is degraded or cannot reach the API server | Start 50 s after it ends |
//! | Any node that has power is degraded or has a kubelet that does not work | Start 50 s after it ends |
//! | No healthy kubelet is left to echo a control request | Start 50 s after it ends |
//! | Some peers could not reach the node before its crash, and within 120 s the leader reached at most half of the nodes | Grow by 10 s |
//! | A `cut` rejects packets, so the host seems alive | Grow by 15 s |

mod echoes;
mod mesh;
mod recovered;
mod writes;

#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use serde::Serialize;
use swimlet_protocol::{MemberState, Moment};
use swimlet_verdict::constants::STATUS_REPORT_PERIOD;
use swimlet_verdict::{Rule, Verdict};

use crate::fault::KubeletState;
use crate::record::{MemberId, NodeId, Reach, Record, Truth};
use crate::topology::{Profile, Topology};
use crate::units::{Ppm, Span};

pub(crate) use mesh::live;

/// An invariant's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Name {
    /// No `NodeUnreachableFromPeers` about a node that answered anyone healthy within the
    /// persistence time, the last [`ANSWER_ARRIVES_WITHIN`] not counted.
    Answering,
    /// No write about a node with which nothing was wrong in the last [`INNOCENT_FOR`].
    Innocent,
    /// No write about a failing kubelet or a lost way to the API server before
    /// [`PATIENCE`].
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
    /// A crashed node is marked in time, within [`MARKED_WITHIN`] if it has an agent pod.
    /// The module's documentation lists the exemptions.
    Complete,
    /// A node is not marked if its kubelet was healthy and had a live watch for [`INNOCENT_FOR`],
    /// whatever its peers can reach.
    Living,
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
    /// Returns when the kubelet's watch was last deaf, if that lasted for more than 45 s.
    fn watch_broken_at(&self, _node: NodeId) -> Option<Moment> {
        None
    }
    /// Returns how often the leader's rate limit has postponed heartbeat requests.
    fn requests_postponed(&self) -> u64 {
        0
    }
}

/// A member with which nothing was wrong for so long is innocent. The anomaly grid's
/// measure of a false write: about a member not sick then or in the last 10 s.
pub const INNOCENT_FOR: Duration = Duration::from_secs(10);
/// In-tree's 50 s of silence, counted from the last heartbeat, which may lie 10 s before
/// the failure.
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
/// An answer is on its way to whoever writes for so long: a round of verification a second,
/// its time limit, and the write itself. Who came back to life within that time may be
/// written on what was true before.
pub const ANSWER_ARRIVES_WITHIN: Duration = Duration::from_secs(2);
/// A real crash is written within this time of the last disturbance, and two periods of
/// heartbeats: takeover of the Lease 14 s, a new leader's own interval, 15 s of silence in
/// `cautious`, rounds; the rest is room.
pub const WRITTEN_WITHIN: Duration = Duration::from_secs(60);
/// The time within which a node with an agent pod is marked after it lost power.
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
                Box::new(writes::Answering),
                Box::new(writes::Innocent),
                Box::new(writes::Patience),
                Box::new(writes::Fresh),
                Box::new(writes::Once::default()),
                Box::new(writes::Obedient::default()),
                Box::new(writes::Complete::default()),
                Box::new(echoes::Prompt::default()),
                Box::new(echoes::Living::default()),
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
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// How long a node is silent before it is written.
pub(crate) const fn persistence(profile: Profile) -> Duration {
    match profile {
        Profile::Default => Duration::from_secs(4),
        Profile::Fast => Duration::from_secs(1),
        Profile::Cautious => Duration::from_secs(15),
    }
}

/// The longest time between two heartbeats of a live kubelet, as a judge takes it: that of its
/// Lease, and without one the usual period of status reports.
pub(crate) fn heartbeat_period(topology: &Topology) -> Duration {
    if topology.lease == Span::ZERO {
        STATUS_REPORT_PERIOD
    } else {
        topology.lease.duration() / 4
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
