//! The invariants that every run must satisfy, whatever faults it has.
//!
//! Each invariant is a checker over the records and the ground truth. The first three are those of
//! `swimlet-checker`, which lists their exemptions. `Complete` names its own, and the others have none. A mark of pods alone is
//! checked against `NotWrong`, `NotHasty`, `Fresh` and `Obedient`, like the mark of a Node. Each
//! patch of a pod is checked against `NotWrong`, `Obedient` and `Delayed`.
//!
//! - `NotWrong` also demands that no working kubelet's revert of a pod is undone. A pod is restored only under a
//!   Ready Node, and only if the same agent process has run since the mark. The pods of a hung host also
//!   wait for its kubelet.
//! - `NotLater` also covers the Ready pods of a Node that swimlet has marked. With default Leases, they are
//!   marked within 55 s of their kubelet's failure, as by Kubernetes alone.
//!
//! | Invariant | Requirement |
//! | --- | --- |
//! | [`Name::NotLater`] | a node whose kubelet cannot renew a Lease is marked within 85 s, or 120 s if faults overlap, plus its mark delay, plus 60 s if the aggregators lack CPU; proof of power-off ends a delay |
//! | [`Name::NotWrong`] | a node whose kubelet could renew a Lease is not marked |
//! | [`Name::NotHasty`] | a host that still answers is not marked within 50 s of its failure; only its replicas are, once it has hung for 5 s |
//! | [`Name::Capped`] | a hung host is marked early only if all that hang, or were so marked in five minutes, are one node or a tenth of all |
//! | [`Name::Complete`] | where Kubernetes marks no node, swimlet marks each failed one within 18 minutes in which it may, and can ask |
//! | [`Name::Fresh`] | the evidence of every mark began after the kubelet's last status update |
//! | [`Name::Once`] | one piece of evidence leads to one mark, by one aggregator |
//! | [`Name::Obedient`] | a pause, a hold and observe mode stop marks; one beyond a pool's limit waits for a silent kubelet |
//! | [`Name::Delayed`] | a Node is not marked before its delay or the wait for a database has passed, unless it is proven off or has announced its shutdown; until then only replicas are marked |
//! | [`Name::Spared`] | the first step takes no Service's last ready endpoint |
//! | [`Name::PodsFirst`] | a Node is marked after its pods, unless it is proven off or their marks fail |
//! | [`Name::Newest`] | a member table entry does not stay rolled back to an older version |
//! | [`Name::Healed`] | after faults end, every live member sees every other, and traffic returns to its idle rate |
//! | [`Name::Recovered`] | after faults end, an aggregator leads and considers healthy nodes alive |
//! | [`Name::Bounded`] | no member table has more entries than there are member names |

mod hangs;
mod marks;
mod mesh;
mod recovered;
mod restores;
mod rules;
mod services;
mod settings;
mod traffic;

use std::fmt;
use std::time::Duration;

use serde::Serialize;
use swimlet_checker::{Bounds, Tally};
use swimlet_judge::{Rule, Verdict};
use swimlet_protocol::{MemberState, Moment};
use swimlet_scenario::{KubeletState, Ppm, Setting, Topology};

use crate::record::{MemberId, NodeId, PodChange, Reach, Record, Truth};
use crate::settings::Settings;

pub(crate) use mesh::live;
pub(crate) use rules::{COMPLETE_WITHIN, STARVED_EXTRA_TIME};

/// An invariant's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Name {
    /// The evidence of every mark began after the kubelet's last status update.
    Fresh,
    /// The same evidence never marks a node twice, and swimlet never overwrites its own mark.
    Once,
    /// No node is marked during a pause, on hold or in observe mode, or early beyond its pool's limit.
    Obedient,
    /// No member table entry stays rolled back to an older version for [`NEWEST_WITHIN`].
    Newest,
    /// After [`HEALED_WITHIN`] without a disturbance, every live member sees every other. A minute after
    /// the last fault has ended, traffic is below twice its idle rate. An agent that cannot start is a
    /// lasting fault.
    Healed,
    /// After [`RECOVERED_WITHIN`] without a disturbance, an aggregator leads and considers every
    /// healthy node alive.
    Recovered,
    /// No member table has more entries than there are member names.
    Bounded,
    /// Without the node lifecycle controller, every failed node is marked in the end. An operator or a
    /// circuit breaker may prevent that, and so may requests that fail or that no kubelet answers.
    Complete,
    /// [`swimlet_checker::Rule::NotLater`].
    NotLater,
    /// [`swimlet_checker::Rule::NotWrong`].
    NotWrong,
    /// [`swimlet_checker::Rule::NotHasty`].
    NotHasty,
    /// No Node is marked before its failure is as old as its delay, unless it is proven off or has
    /// announced its shutdown. The same holds for every pod that is no replica.
    Delayed,
    /// The first step takes no Service's last ready endpoint.
    Spared,
    /// A Node is marked only after all its pods, so that none stays Ready longer than with Kubernetes alone. The
    /// exceptions are a machine that is proven off, a kubelet's revert, and a pod's mark that fails or hangs.
    PodsFirst,
    /// The hosts that hang, and those that a leader has marked for that in five minutes, are at most one or a tenth
    /// of all whenever it marks another.
    Capped,
}

/// A node's current state that its [`Truth`] does not cover.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeFacts {
    /// Since when the node has had a running agent pod.
    pub pod_since: Option<Moment>,
    /// When its kubelet last echoed a heartbeat request.
    pub echoed: Option<Moment>,
    /// Whether a fault that targets this node, or half of its peers, makes it lose packets.
    pub is_lossy: bool,
    /// Whether its Ready condition is Unknown.
    pub is_unknown: bool,
}

/// The state of a run that checkers can query. [`World`](crate::World) implements it, and tests
/// fake it.
pub trait Facts {
    /// Returns the current simulated time.
    fn now(&self) -> Moment;
    /// Returns the topology that the cluster was built from.
    fn topology(&self) -> &Topology;
    /// Returns the current packet loss rate that applies to every path.
    fn loss(&self) -> Ppm;
    /// Returns the latency that faults currently add to each API request.
    fn api_slow(&self) -> Duration;
    /// Returns the number of nodes, including removed ones.
    fn nodes(&self) -> u32;
    /// Returns the number of members, including stopped ones.
    fn members(&self) -> u32;
    /// Returns each change of a node's ground truth with its time, oldest first.
    fn history(&self, node: NodeId) -> &[(Moment, Truth)];
    /// Returns the node's current ground truth.
    fn truth(&self, node: NodeId) -> Option<Truth> {
        self.history(node).last().map(|(_, truth)| *truth)
    }
    /// Returns when a packet from this node last reached a healthy process on another host.
    fn last_answer(&self, node: NodeId) -> Option<Moment>;
    /// Returns the member's host, or `None` if the member is not running.
    fn runs_on(&self, member: MemberId) -> Option<NodeId>;
    /// Returns the number of other members in this member's table.
    fn knows(&self, member: MemberId) -> usize;
    /// Returns the state of `about` in the member table of `by`.
    fn held(&self, by: MemberId, about: MemberId) -> Option<MemberState>;
    /// Returns the generation and incarnation of `about` in the member table of `by`.
    fn age(&self, by: MemberId, about: MemberId) -> Option<(u64, u16)>;
    /// Returns whether an aggregator acts as the leader.
    fn is_led(&self) -> bool;
    /// Returns the leader's verdict for a node, and the rule that produced it.
    fn stands(&self, node: NodeId) -> Option<(Verdict, Rule)>;
    /// Returns the agent of a node, if it ever had one.
    fn agent_of(&self, node: NodeId) -> Option<MemberId>;
    /// Returns whether a member is an aggregator, and therefore a seed.
    fn is_aggregator(&self, member: MemberId) -> bool;
    /// Returns since when the node has had a running agent pod and a kubelet with a live watch.
    fn echoes_since(&self, _node: NodeId) -> Option<Moment> {
        None
    }
    /// Returns since when the node's kubelet has had a live watch.
    fn watches_since(&self, _node: NodeId) -> Option<Moment> {
        None
    }
    /// Returns whether the node's kubelet has shown that it runs without answering the request in its Node.
    fn has_outlived_node_request(&self, _node: NodeId) -> bool {
        false
    }
    /// Returns whether the node has an agent pod whose status shows that its container does not run.
    fn has_stopped_agent_pod(&self, _node: NodeId) -> bool {
        false
    }
    /// Returns the node's current state that its [`Truth`] does not cover.
    fn node(&self, _node: NodeId) -> NodeFacts {
        NodeFacts::default()
    }
    /// Returns the host of the aggregator that leads, unless its process is frozen.
    fn leader_host(&self) -> Option<NodeId> {
        None
    }
    /// Returns the hosts of the aggregators that run, and are neither frozen nor starved of CPU.
    fn aggregator_hosts(&self) -> Vec<NodeId> {
        self.leader_host().into_iter().collect()
    }
    /// Returns whether the host has another address than its Node lists, so that no peer finds its port.
    fn has_moved(&self, _node: NodeId) -> bool {
        false
    }
    /// Returns when the fencer last found the machine off, among the reports that have arrived.
    fn proven_off_at(&self, _node: NodeId) -> Option<Moment> {
        None
    }
    /// Returns how far the leader's watch is behind the API server, as after packet loss.
    fn leader_watch_lag(&self) -> Duration {
        Duration::ZERO
    }
    /// Returns when the watches deliver the kubelet's latest status report, which faults can delay.
    fn status_delivery(&self, _node: NodeId) -> Option<Moment> {
        None
    }
    /// Returns whether a firewall blocks the node's path to the API server.
    fn is_cut_off_from_api(&self, _node: NodeId) -> bool {
        false
    }
    /// Returns whether a fault makes the node lose packets to the API server.
    fn loses_api_packets(&self, _node: NodeId) -> bool {
        false
    }
    /// Returns whether the Node's Ready condition announces a graceful shutdown.
    fn announces_shutdown(&self, _node: NodeId) -> bool {
        false
    }
    /// Returns every change of a workload pod's readiness, in order.
    fn pod_changes(&self) -> &[PodChange] {
        &[]
    }
    /// Returns how long a webhook holds each patch of the node's pods, and whether it then denies it.
    fn pod_admission(&self, _node: NodeId) -> (Duration, bool) {
        (Duration::ZERO, false)
    }
    /// Returns when a call about the node's pods last failed or took over two seconds.
    fn pods_obstructed_at(&self, _node: NodeId) -> Option<Moment> {
        None
    }
    /// Returns whether the Node has swimlet's mark, and still has a Ready pod.
    fn has_pending_pods(&self, _node: NodeId) -> bool {
        false
    }

    /// Returns the datagrams that all members have sent.
    fn datagrams_sent(&self) -> u64 {
        0
    }
    /// Returns whether a firewall may answer a check of the node's kubelet port in its place.
    fn rejects_checks_of(&self, _node: NodeId) -> bool {
        false
    }
}

/// A member counts as healthy after this long without a fault. Benchmarks count a mark of a healthy
/// node as a false positive.
pub(crate) const INNOCENT_FOR: Duration = Duration::from_secs(10);
/// The time without a disturbance after which every live member must see every other. A member that
/// was declared down is dialled again within 60 s, and anti-entropy reaches all members in another
/// minute.
pub(crate) const HEALED_WITHIN: Duration = Duration::from_secs(120);
/// The time without a disturbance after which an aggregator must lead and consider healthy nodes
/// alive. A Lease takeover takes 14 s, yielding to another aggregator takes 15 s, and an agent
/// without links is dialled within 60 s.
pub(crate) const RECOVERED_WITHIN: Duration = Duration::from_secs(120);
/// How long a member table entry may stay rolled back. An aggregator's record may replace an
/// unconfirmed one of any generation, so that a generation from a wrong clock does not last
/// forever. The member itself corrects that with the next link or anti-entropy round, as in
/// [`HEALED_WITHIN`].
pub(crate) const NEWEST_WITHIN: Duration = Duration::from_secs(120);
/// The time within which a pause takes effect; it is read at the next renewal of the leader Lease.
pub(crate) const PAUSE_SEEN_WITHIN: Duration = Duration::from_secs(10);
/// The time within which a hold takes effect; it arrives through the Node watch.
pub(crate) const HOLD_SEEN_WITHIN: Duration = Duration::from_secs(5);
/// The time within which a setting takes effect; a write that has begun makes three calls of up to 3 s.
const SETTING_SEEN_WITHIN: Duration = Duration::from_secs(10);
/// The maximum number of violations recorded per run; further ones add no information.
pub const VIOLATIONS_MAX: usize = 32;

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// When the violation was detected, on the world's clock.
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

/// Checks one or more invariants.
trait Checker {
    /// Checks a record right after its event happened.
    fn record(&mut self, facts: &dyn Facts, record: &Record, reporter: &mut Reporter<'_>) {
        let _ = (facts, record, reporter);
    }

    /// Checks the current state. Called about once per simulated second.
    fn check_state(&mut self, facts: &dyn Facts, reporter: &mut Reporter<'_>) {
        let _ = (facts, reporter);
    }

    /// Returns the failed nodes whose deadline has not passed, if this checker has the three rules.
    fn awaited_marks(&self) -> Vec<usize> {
        Vec::new()
    }

    /// Returns the counts of the three rules, if this checker has them.
    fn tally(&self) -> Option<&Tally> {
        None
    }

    /// Returns how many failures were held to each time bound, if this checker has the three rules.
    fn bounds(&self) -> Option<Bounds> {
        None
    }
}

/// Collects violations with the current time, and drops those beyond [`VIOLATIONS_MAX`].
struct Reporter<'a> {
    at: Moment,
    violations: &'a mut Vec<Violation>,
}

impl Reporter<'_> {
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
        Self::with_settings(Moment::ORIGIN, &[])
    }

    /// Creates a checker for every invariant, for a run with settings whose times count from `began`.
    #[must_use]
    pub fn with_settings(began: Moment, settings: &[Setting]) -> Self {
        let settings = Settings::new(began, settings.to_vec());
        Self {
            checkers: vec![
                Box::new(rules::Rules::new(settings.clone())),
                Box::new(marks::Fresh),
                Box::new(restores::Restores::default()),
                Box::new(hangs::Hangs::default()),
                Box::new(marks::Once::default()),
                Box::new(marks::Obedient::default()),
                Box::new(marks::Delayed::new(settings.clone())),
                Box::new(services::Services::new(settings.clone())),
                Box::new(settings::Pools::new(settings.clone())),
                Box::new(traffic::IdleTraffic::new(settings.clone())),
                Box::new(settings::ProofEndsDelay::new(settings)),
                Box::new(mesh::Newest::default()),
                Box::new(mesh::Healed::default()),
                Box::new(recovered::Recovered::default()),
                Box::new(mesh::Bounded),
            ],
            violations: Vec::new(),
        }
    }

    /// Returns the failed nodes that must still be marked, and whose deadline has not passed.
    pub(crate) fn awaited_marks(&self) -> Vec<usize> {
        let checkers = self.checkers.iter();
        checkers
            .flat_map(|checker| checker.awaited_marks())
            .collect()
    }

    /// Checks the records since the last call. Call it right after their events happened.
    pub fn records(&mut self, facts: &dyn Facts, records: &[Record]) {
        for record in records {
            for checker in &mut self.checkers {
                let mut reporter = Reporter {
                    at: record.at,
                    violations: &mut self.violations,
                };
                checker.record(facts, record, &mut reporter);
            }
        }
    }

    /// Checks the invariants against the current state. Call it about once per simulated second.
    pub fn look(&mut self, facts: &dyn Facts) {
        for checker in &mut self.checkers {
            let mut reporter = Reporter {
                at: facts.now(),
                violations: &mut self.violations,
            };
            checker.check_state(facts, &mut reporter);
        }
    }

    /// Returns how many failures and marks were checked against the three rules, and how many were
    /// exempt.
    #[must_use]
    pub fn tally(&self) -> Tally {
        let tally = self.checkers.iter().find_map(|checker| checker.tally());
        tally.cloned().unwrap_or_default()
    }

    pub(crate) fn bounds(&self) -> Bounds {
        let bounds = self.checkers.iter().find_map(|checker| checker.bounds());
        bounds.unwrap_or_default()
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
            Self::Fresh => "fresh",
            Self::Once => "once",
            Self::Obedient => "obedient",
            Self::Newest => "newest",
            Self::Healed => "healed",
            Self::Recovered => "recovered",
            Self::Bounded => "bounded",
            Self::Complete => "complete",
            Self::NotLater => "not_later",
            Self::NotWrong => "not_wrong",
            Self::NotHasty => "not_hasty",
            Self::Delayed => "delayed",
            Self::Spared => "spared",
            Self::PodsFirst => "pods_first",
            Self::Capped => "capped",
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Whether a host is running and has no stall, CPU starvation or packet loss of its own.
pub(crate) const fn is_host_healthy(truth: &Truth) -> bool {
    truth.exists && truth.power && !truth.frozen && !truth.sick && !truth.impaired
}

/// Whether a node has no failure that could justify a mark.
///
/// Its agent may be dead or its kubelet port closed, but not both, because then nothing on it
/// answers. A node on the minority side of a partition is not healthy either, because a leader on
/// the majority side cannot tell it from a failed one.
pub(crate) fn is_node_healthy(truth: &Truth) -> bool {
    let agent_answers = truth.agent && !truth.agent_frozen && truth.mesh >= Reach::Most;
    let answers = agent_answers || truth.kubelet_port >= Reach::Most;
    is_host_healthy(truth) && does_kubelet_work(truth) && answers
}

/// Whether a kubelet works and reaches the API server.
pub(crate) fn does_kubelet_work(truth: &Truth) -> bool {
    truth.kubelet == KubeletState::Running && !truth.kubelet_frozen && truth.api
}
