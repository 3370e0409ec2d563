//! What the judge remembers of one Node object.

use std::collections::VecDeque;
use std::time::Duration;

use swimlet_protocol::{MemberKey, Moment};

use crate::config::Profile;
use crate::constants::{
    AGENT_MEMORY, DAMPING_FROM, DAMPING_POWER_MAX, DAMPING_WINDOW, ECHO_WITHIN, HEARD_WITHIN,
    LEASE_READ_INTERVAL, NO_ECHO_LONG, UNDER_WAY_MAX,
};
use crate::echo::EchoTrack;
use crate::heartbeat::HeartbeatTrack;
use crate::node::{NodeSeen, ReadyStatus};
use crate::policy::{Policy, Pool};
use crate::self_checks::{ProofCheck, SelfChecks};
use crate::suspicion::Suspicion;
use crate::verdict::{Rule, Verdict};

/// One Node object. A new UID starts a new one, with nothing of the old.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) seen: NodeSeen,
    /// The node's own policy; `None` if the installation's default applies.
    pub(crate) policy: Option<Box<Policy>>,
    /// The profile of that policy, or the default one.
    pub(crate) profile: Profile,
    /// When this object was first seen: no evidence about it is older.
    pub(crate) first_seen: Moment,
    pub(crate) agent: AgentMemory,
    /// The last packet of any kind from the host.
    pub(crate) packet: Option<Moment>,
    pub(crate) heartbeats: HeartbeatTrack,
    pub(crate) requests: EchoTrack,
    /// Whether an API server may run on it.
    pub(crate) control_plane: bool,
    /// Evidence before this moment does not count: a heartbeat, a voided write.
    pub(crate) floor: Moment,
    pub(crate) suspicion: Option<Suspicion>,
    /// When it was first seen to be silent, confirmed by two hosts (brake 3).
    pub(crate) fell: Option<Moment>,
    pub(crate) checks: SelfChecks,
    pub(crate) proof: ProofCheck,
    /// Whether it lacked proof of life at the last tick.
    pub(crate) in_doubt: bool,
    pub(crate) cut_off: Option<CutOff>,
    /// When its kubelet last took an Unknown of ours back.
    pub(crate) came_back: Option<Moment>,
    pub(crate) writing: Option<Writing>,
    pub(crate) pod_mark: Option<PodMark>,
    /// When past episodes were written, oldest first; at most [`EPISODES_KEPT`].
    pub(crate) episodes: VecDeque<Moment>,
    pub(crate) observers: Vec<MemberKey>,
    /// A member joined since we were told of them: it may be one.
    pub(crate) observers_old: bool,
    pub(crate) last: LastVerdict,
}

/// Past episodes kept for damping: beyond these the multiplier is at its bound.
const EPISODES_KEPT: usize = (DAMPING_FROM + DAMPING_POWER_MAX) as usize;

/// What is known of a node's agent.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AgentMemory {
    /// When anyone is known to have heard it; reaches back before our start.
    pub(crate) known: Option<Moment>,
    /// When it was last heard since our start.
    pub(crate) heard: Option<Moment>,
    /// Since when it has been heard without a break longer than [`HEARD_WITHIN`].
    pub(crate) heard_since: Option<Moment>,
    /// The latest request for verification that it answered: when it was asked.
    pub(crate) answered: Option<Moment>,
    /// When it said goodbye, if it is away since.
    pub(crate) left: Option<Moment>,
}

/// No peer reaches it, its kubelet reaches the API server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CutOff {
    pub(crate) taken_back: bool,
}

/// A decision on its way, or carried out.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Writing {
    pub(crate) episode: u64,
    pub(crate) verdict: Verdict,
    /// When the decision's evidence began.
    pub(crate) began: Moment,
    pub(crate) at: Moment,
    pub(crate) state: WriteState,
}

/// A mark of a node's pods while the mark of its Node is delayed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PodMark {
    pub(crate) verdict: Verdict,
    /// When the decision's evidence began.
    pub(crate) began: Moment,
    /// When the decision was made or withdrawn.
    pub(crate) at: Moment,
    /// False if observe mode only reported it.
    pub(crate) is_enforced: bool,
    /// Whether nothing has forbidden the decision since. Only then may further pods be marked.
    pub(crate) is_current: bool,
}

/// How far a decision got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteState {
    /// Handed out; the outcome is awaited.
    Pending,
    /// Written; the watch has not shown it yet.
    Written,
    /// Written and seen.
    Shown,
    /// Observe mode: would have been written.
    WouldWrite,
    /// Refused or failed: decided anew from this moment on, on newer evidence.
    RetryAt(Moment),
}

/// The verdict that was reported last.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastVerdict {
    pub(crate) verdict: Verdict,
    pub(crate) rule: Rule,
    pub(crate) since: Moment,
}

impl Node {
    pub(crate) fn new(now: Moment, seen: NodeSeen, agent: AgentMemory, profile: Profile) -> Self {
        let (verdict, rule) = if agent.heard.is_some() {
            (Verdict::Alive, Rule::AgentAnswers)
        } else {
            (Verdict::Unmonitored, Rule::NoAgentEver)
        };
        Self {
            seen,
            policy: None,
            profile,
            first_seen: now,
            agent,
            packet: None,
            heartbeats: HeartbeatTrack::new(now),
            requests: EchoTrack::default(),
            control_plane: false,
            floor: now,
            suspicion: None,
            fell: None,
            checks: SelfChecks::default(),
            proof: ProofCheck::default(),
            in_doubt: false,
            cut_off: None,
            came_back: None,
            writing: None,
            pod_mark: None,
            episodes: VecDeque::new(),
            observers: Vec::new(),
            observers_old: false,
            last: LastVerdict {
                verdict,
                rule,
                since: now,
            },
        }
    }

    pub(crate) fn pools(&self) -> impl Iterator<Item = &Pool> {
        self.policy.iter().flat_map(|policy| policy.pools())
    }

    /// Whether it counts among the nodes that we watch: it had an agent, and is not
    /// being removed.
    pub(crate) fn is_monitored(&self, now: Moment) -> bool {
        !self.seen.deleting && self.had_agent(now)
    }

    /// Whether it had an agent within the memory, and is not marked as having none.
    pub(crate) fn had_agent(&self, now: Moment) -> bool {
        !self.seen.agentless
            && self
                .agent
                .known
                .is_some_and(|known| now.since(known) <= AGENT_MEMORY)
    }

    /// Its agent was heard at that moment.
    pub(crate) fn hear(&mut self, at: Moment) {
        self.agent.hear(at);
        self.packet = self.packet.max(Some(at));
    }

    /// A verifier that does not reach it now did at that moment, and had no reason to say so then.
    pub(crate) fn was_reached(&mut self, at: Moment) {
        if self.packet.is_some_and(|packet| packet >= at) {
            return;
        }
        self.packet = Some(at);
        if self.agent.heard.is_some() {
            // Else it was cut off before we began, and what others heard of old is no contact.
            self.agent.hear(at);
        }
        if let Some(case) = &mut self.suspicion {
            case.forget_full_rounds();
        }
    }

    /// The latest moment at which its agent is known to have been there, and to have reached us since.
    pub(crate) fn proven(&self) -> Option<Moment> {
        let heard = self.agent.heard.map(|at| at.before(UNDER_WAY_MAX));
        heard.max(self.agent.answered)
    }

    /// Whether its agent was heard lately and nobody misses it.
    pub(crate) fn is_alive(&self, now: Moment) -> bool {
        self.agent.left.is_none()
            && self
                .suspicion
                .as_ref()
                .is_none_or(|case| case.accusers_len() == 0 && !case.host_answered())
            && self.heard_lately(now)
    }

    pub(crate) fn heard_lately(&self, now: Moment) -> bool {
        self.agent
            .heard
            .is_some_and(|heard| now.since(heard) <= HEARD_WITHIN)
    }

    /// Whether swimlet has marked it, or is about to.
    pub(crate) fn is_marked(&self) -> bool {
        let shown = self
            .seen
            .ready
            .as_ref()
            .is_some_and(|ready| ready.status == ReadyStatus::Unknown && ready.ours);
        let on_its_way = self.writing.is_some_and(|writing| {
            matches!(
                writing.state,
                WriteState::Pending
                    | WriteState::Written
                    | WriteState::Shown
                    | WriteState::WouldWrite
            )
        });
        shown || on_its_way
    }

    /// Whether swimlet has marked it or only its pods, or is about to.
    pub(crate) fn has_any_mark(&self) -> bool {
        self.is_marked() || self.pod_mark.is_some()
    }

    /// Whether its pods are marked on a decision that still holds.
    pub(crate) fn has_current_pod_mark(&self) -> bool {
        self.pod_mark.is_some_and(|mark| mark.is_current)
    }

    /// Whether it has a Ready condition that a write would change. Without one it is left to the
    /// startup grace.
    pub(crate) fn can_become_unknown(&self) -> bool {
        let ready = self.seen.ready.as_ref();
        ready.is_some_and(|ready| ready.status != ReadyStatus::Unknown)
    }

    pub(crate) fn is_ready(&self) -> bool {
        let ready = self.seen.ready.as_ref();
        ready.is_some_and(|ready| ready.status == ReadyStatus::True)
    }

    pub(crate) fn is_unknown(&self) -> bool {
        let ready = self.seen.ready.as_ref();
        ready.is_some_and(|ready| ready.status == ReadyStatus::Unknown)
    }

    pub(crate) fn is_marked_as(&self, verdict: Verdict) -> bool {
        self.is_marked() && self.writing.is_some_and(|it| it.verdict == verdict)
    }

    /// Whether it was marked with this verdict and has sent no heartbeat since. The verdict then
    /// stays, because a marked node's Lease is not read and its silence is not measured.
    pub(crate) fn keeps_mark(&self, verdict: Verdict) -> bool {
        let is_unrefuted = |it: Writing| self.heartbeats.moved() <= Some(it.at);
        self.is_marked_as(verdict)
            && !self.decision_waits()
            && self.writing.is_some_and(is_unrefuted)
    }

    /// Whether a decision about it waits at the writer, as far as we know.
    pub(crate) fn decision_waits(&self) -> bool {
        self.writing
            .is_some_and(|writing| writing.state == WriteState::Pending)
    }

    /// Whether somebody misses it, and its host has not answered otherwise.
    pub(crate) fn is_missed(&self) -> bool {
        self.suspicion
            .as_ref()
            .is_some_and(|case| case.accusers_len() > 0 && !case.host_answered())
    }

    /// Whether it fell within that time, or is missed since then: the first of many must
    /// not be decided before the others are confirmed.
    pub(crate) fn is_falling(&self, now: Moment, within: Duration) -> bool {
        let young = |at: Moment| now.since(at) <= within;
        let opened = self.suspicion.as_ref().map(|case| case.opened);
        self.fell.is_some_and(young) || (self.is_missed() && opened.is_some_and(young))
    }

    /// Whether it fell within that time and its kubelet has renewed its Lease or echoed since.
    pub(crate) fn is_cut_off_from_peers(&self, now: Moment, within: Duration) -> bool {
        self.suspicion.as_ref().is_some_and(|case| {
            let renewed = self.heartbeats.renewed().is_some_and(|at| at > case.opened);
            (renewed || self.requests.echoed_since(case.opened))
                && self.fell.is_some()
                && now.since(case.opened) <= within
        })
    }

    /// Whether anything about it must be looked at.
    pub(crate) fn is_open(&self) -> bool {
        self.suspicion.is_some()
            || self.checks.is_failing()
            || self.pod_mark.is_some()
            || self
                .writing
                .is_some_and(|writing| writing.state != WriteState::Shown)
    }

    /// Whether a look at it would neither change nor say anything: its agent answers, nobody
    /// says otherwise, its heartbeats come, and all that was said.
    pub(crate) fn is_at_rest(&self, now: Moment) -> bool {
        self.last.verdict == Verdict::Alive
            && !self.is_open()
            && self.writing.is_none()
            && self.agent.heard.is_some()
            && self.had_agent(now)
            && !self.heartbeats.in_flight()
            && !self.heartbeats.doubtful(now)
    }

    /// Moves the start of evidence behind the Node's creation and its kubelet's last heartbeat.
    pub(crate) fn evidence_floor(&self, since: Moment) -> Moment {
        let moved = self.heartbeats.moved().unwrap_or(Moment::ORIGIN);
        since.max(self.first_seen).max(self.floor).max(moved)
    }

    /// No evidence of silence is older than this.
    pub(crate) fn silence_floor(&self) -> Moment {
        let packet = self.packet.unwrap_or(Moment::ORIGIN);
        self.first_seen.max(self.floor).max(packet)
    }

    /// The failure threshold. Flap damping doubles it for each episode from the third in its window,
    /// but never beyond the time in which a node without witnesses is marked.
    pub(crate) fn threshold(&self, now: Moment) -> Duration {
        (self.profile.persistence() * self.damping(now)).min(NO_ECHO_LONG)
    }

    fn damping(&self, now: Moment) -> u32 {
        let recent = self
            .episodes
            .iter()
            .filter(|at| now.since(**at) <= DAMPING_WINDOW)
            .count();
        let this = u32::try_from(recent).unwrap_or(u32::MAX).saturating_add(1);
        match this.checked_sub(DAMPING_FROM) {
            None => 1,
            Some(beyond) => 1 << (beyond + 1).min(DAMPING_POWER_MAX),
        }
    }

    /// Since when a request has been unanswered. `None` if the kubelet has sent another heartbeat
    /// since, because it then runs and merely does not echo.
    pub(crate) fn unanswered_since(&self) -> Option<Moment> {
        let made = self.requests.open?;
        let moved = self.heartbeats.moved().unwrap_or(made);
        // A renewal may be older than the read that shows it, by up to the interval between reads.
        let polled = self.heartbeats.renewed() == Some(moved);
        let lag = ECHO_WITHIN + LEASE_READ_INTERVAL * u32::from(polled);
        // A request from before peers lost the node is no evidence for that loss. The case's own age
        // would not do: a new leader may open it later than its predecessor did.
        let case = self.suspicion.as_ref();
        let reached = case.and_then(|case| self.agent.heard.max(case.tls));
        (moved <= made + lag).then(|| made.max(moved).max(reached.unwrap_or(made)))
    }

    /// Returns the node's case, which is opened if there is none.
    pub(crate) fn open_case(&mut self, now: Moment) -> &mut Suspicion {
        if self.suspicion.is_none() {
            self.heartbeats.begin();
        }
        self.suspicion.get_or_insert_with(|| Suspicion::new(now))
    }

    pub(crate) fn note_episode(&mut self, now: Moment) {
        if self.episodes.len() >= EPISODES_KEPT {
            self.episodes.pop_front();
        }
        self.episodes.push_back(now);
    }
}

impl AgentMemory {
    /// Somebody heard it at `at`.
    pub(crate) fn hear(&mut self, at: Moment) {
        if self
            .heard
            .is_none_or(|heard| at.since(heard) > HEARD_WITHIN)
        {
            self.heard_since = Some(at);
        }
        self.heard = self.heard.max(Some(at));
        self.known = self.known.max(Some(at));
    }
}

impl WriteState {
    /// Whether no other decision may be taken meanwhile.
    pub(crate) const fn blocks(self) -> bool {
        !matches!(self, Self::RetryAt(_))
    }
}
