//! Fixtures of the unit tests. Times are in seconds.

use std::time::Duration;

use swimlet_protocol::{AgentAnswer, MemberKey, Moment, PortAnswer};

use crate::evidence::echo::Echo;
use crate::evidence::state::{Contact, Node, Write, WriteState};
use crate::evidence::suspicion::{Check, Extent, Round};
use crate::facts::silence::Silence;
use crate::facts::{
    Facts, HangMark, Kubelet, MissingProof, Peers, PodEcho, PodRequest, Reachability, Unanswered,
};
use crate::interface::switches::Switches;
use crate::interface::table::{Agent, Heartbeats, Port};
use crate::interface::wait::Wait;
use crate::rules::waits::Silent;
use crate::{
    AgentPod, AnswerSeen, LeaseRead, NodeRef, NodeRoute, NodeSeen, Profile, ReadyCondition,
    ReadyStatus, Verdict,
};

pub(crate) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(crate) fn at(seconds: u64) -> Moment {
    Moment::ORIGIN + secs(seconds)
}

/// A silence from `seconds` until 100 s.
pub(crate) fn since(seconds: u64) -> Silence {
    Silence::between(at(seconds), at(100))
}

/// A silence that has lasted `seconds` at 100 s.
pub(crate) fn lasting(seconds: u64) -> Silence {
    since(100 - seconds)
}

/// Returns a changed copy of `base`.
pub(crate) fn with<T: Clone>(base: &T, change: fn(&mut T)) -> T {
    let mut copy = base.clone();
    change(&mut copy);
    copy
}

/// Asserts that `holds` is true of `base`, and that each of the changes alone makes it false.
#[track_caller]
pub(crate) fn each_prevents<T: Clone>(base: &T, holds: fn(&T) -> bool, changes: &[fn(&mut T)]) {
    assert!(holds(base), "false without a change");
    for (row, change) in changes.iter().enumerate() {
        assert!(!holds(&with(base, *change)), "true after change {row}");
    }
}

/// Asserts that `holds` is false of `base`, and that each of the changes alone makes it true.
#[track_caller]
pub(crate) fn each_causes<T: Clone>(base: &T, holds: fn(&T) -> bool, changes: &[fn(&mut T)]) {
    assert!(!holds(base), "true without a change");
    for (row, change) in changes.iter().enumerate() {
        assert!(holds(&with(base, *change)), "false after change {row}");
    }
}

impl Facts {
    /// A healthy node at 100 s.
    pub(crate) fn healthy() -> Self {
        Self {
            switches: Switches::default(),
            peers: Peers {
                reachability: Reachability::AgentAnswers,
                silence: since(100),
                agent: Agent::Answers,
                port: Port::NeverReachable,
                heartbeats: Heartbeats::Silent,
                rounds: 0,
                witnesses: [].into(),
                witnesses_needed: 3,
                is_witnessed: false,
                both_paths_failed: false,
                hung_port: None,
                hung_host: None,
                has_lost_agent_and_kubelet: false,
                suspected: None,
                is_verification_new: false,
            },
            kubelet: Kubelet {
                unanswered: Unanswered::default(),
                request: PodRequest::Sent,
                has_open_request: false,
                echo: PodEcho::NotAwaited,
                is_pod_sample_unanswered: false,
                can_be_asked_now: true,
                latest_try: lasting(0),
                first_try: lasting(0),
                could_be_asked: lasting(100),
                echo_due_after: crate::constants::ECHO_FLOOR,
                node_try: None,
                may_answer_through_node: false,
                no_heartbeat: lasting(0),
                heartbeats_expire_after: Some(secs(60)),
                missed_renewal: false,
                found_dead: None,
                api_check_fails: false,
                has_host_lost_api: false,
            },
            missing_proof: None,
            expiry: None,
            threshold: secs(1),
            status: Some(ReadyStatus::True),
            marked_as: None,
            applied_mark: None,
            hang_mark: HangMark::Possible,
            has_just_reverted: false,
            has_recently_lost_agent_and_kubelet: false,
            is_shutting_down: false,
            extent: Extent::One,
            others_live: false,
            stalled_watches_are_likely: false,
            node_controls_fail: false,
            is_only_detector: false,
            is_observed_without_requests: false,
        }
    }

    /// A host whose silence has just reached the Node's failure threshold, which is the longer one.
    pub(crate) fn crashed() -> Self {
        let mut facts = Self::healthy();
        facts.peers = Peers {
            reachability: Reachability::Silent,
            silence: since(96),
            agent: Agent::Silent,
            port: Port::Silent,
            rounds: 2,
            is_witnessed: true,
            both_paths_failed: true,
            suspected: Some(since(97)),
            ..facts.peers
        };
        facts.kubelet.has_open_request = true;
        facts.kubelet.echo = PodEcho::Overdue;
        facts
    }

    /// A live host with a silent kubelet, whose grace period has just ended.
    pub(crate) fn cut_off_from_api() -> Self {
        let mut facts = Self::healthy();
        facts.missing_proof = Some(MissingProof {
            silence: since(50),
            failed_at: Some(at(50)),
            failure: since(50),
            host_answers: true,
        });
        facts.kubelet.set_silent(Silent::ByHeartbeats);
        facts.kubelet.has_open_request = true;
        facts.kubelet.no_heartbeat = lasting(11);
        facts
    }

    /// Lets the time pass from the failure at 50 s until `now`.
    pub(crate) fn fail_until(&mut self, now: u64) {
        let (missing_proof, silence) =
            (self.missing_proof_mut(), Silence::between(at(50), at(now)));
        (missing_proof.silence, missing_proof.failure) = (silence, silence);
    }

    pub(crate) fn missing_proof_mut(&mut self) -> &mut MissingProof {
        self.missing_proof.as_mut().unwrap()
    }

    pub(crate) fn turn_off(&mut self, rule: crate::Off) {
        self.switches = self.switches.without(rule);
    }
}

/// A Ready node whose agent was heard at 0 s.
pub(crate) fn node(number: u64) -> Node {
    let seen = NodeSeen {
        node: NodeRef {
            name: format!("n{number}").parse().unwrap(),
            uid: "uid".into(),
        },
        key: MemberKey(number),
        zone: "a".parse().unwrap(),
        addresses: Vec::new(),
        kubelet_port: 0,
        ready: None,
        hold: false,
        cordoned: false,
        deleting: false,
        reclaimed: false,
        lifecycle: Vec::new(),
        agentless: false,
    };
    let mut contact = Contact::default();
    contact.hear(at(0));
    let mut node = Node::new(at(0), seen, contact, Profile::Default);
    node.set_status(ReadyStatus::True);
    node
}

pub(crate) fn agent_pod(generation: u64, observed: u64) -> Option<AgentPod> {
    Some(AgentPod {
        uid: "pod".into(),
        generation,
        requested: generation,
        observed: Some(observed),
    })
}

pub(crate) fn prompt_echo(time: u64) -> Echo {
    Echo {
        asked_at: at(time),
        seen_at: at(time),
    }
}

/// Decision 1, made at 100 s about a failure at 96 s.
pub(crate) fn queued(verdict: Verdict) -> Write {
    Write {
        decision_id: 1,
        verdict,
        is_for_hang: false,
        lease: None,
        began: at(96),
        at: at(100),
        state: WriteState::Pending,
    }
}

/// A verifier has lost both paths.
pub(crate) const SILENCE: AnswerSeen = AnswerSeen {
    subject: MemberKey(0),
    index: 0,
    agent: AgentAnswer::Silent,
    agent_reached: Some(Duration::from_secs(5)),
    port: PortAnswer::Silent,
    port_baseline: true,
};
pub(crate) const ONLY_AGENT: AnswerSeen = AnswerSeen {
    port_baseline: false,
    ..SILENCE
};
pub(crate) const ONLY_PORT: AnswerSeen = AnswerSeen {
    agent_reached: None,
    ..SILENCE
};
pub(crate) const NO_PATH: AnswerSeen = AnswerSeen {
    agent_reached: None,
    ..ONLY_AGENT
};
pub(crate) const REFUSAL: AnswerSeen = AnswerSeen {
    port: PortAnswer::Refuses,
    ..SILENCE
};
pub(crate) const HANG: AnswerSeen = AnswerSeen {
    port: PortAnswer::Accepts,
    ..SILENCE
};
pub(crate) const TLS: AnswerSeen = AnswerSeen {
    port: PortAnswer::Tls { names_node: false },
    ..SILENCE
};

pub(crate) fn check(answer: &AnswerSeen) -> Check<'_> {
    Check {
        answer,
        health: 0,
        is_own_address: true,
        switches: Switches::default(),
    }
}

impl Node {
    pub(crate) fn set_status(&mut self, status: ReadyStatus) {
        self.seen.ready = Some(ReadyCondition {
            status,
            reason: String::new(),
            heartbeat: None,
            transition: None,
            ours: false,
        });
    }

    /// Makes its agent one that only the mesh's member table knows.
    pub(crate) fn set_unheard(&mut self) {
        self.contact = Contact::default();
        self.contact.remember(Some(at(0)));
    }

    pub(crate) fn add_pod(&mut self) {
        self.requests.update(at(0), agent_pod(1, 1));
    }

    /// The pod watch shows a request.
    pub(crate) fn ask(&mut self, time: u64) {
        if !self.requests.is_askable() {
            self.add_pod();
        }
        self.requests.update(at(time), agent_pod(time + 2, 1));
    }

    /// The kubelet echoes a request at once.
    pub(crate) fn echo(&mut self, time: u64) {
        self.ask(time);
        let pod = agent_pod(time + 2, time + 2);
        let echo = self.requests.update(at(time), pod).unwrap();
        self.heartbeats.record_echo(echo);
    }

    /// The Node watch shows a request.
    pub(crate) fn ask_through_node(&mut self, time: u64) {
        self.node_requests.update(at(time), NodeRoute::Requested);
    }

    /// A read finds no Lease, and requests through the Node are on.
    pub(crate) fn turn_lease_off(&mut self) {
        self.heartbeats.start_read(at(0));
        self.heartbeats.complete_read(at(0), LeaseRead::None);
        self.node_requests.update(at(0), NodeRoute::Idle);
    }

    pub(crate) fn read_lease(&mut self, time: u64, fingerprint: u64) {
        let read = LeaseRead::Renewed {
            fingerprint,
            duration: None,
            may_have_ended: false,
        };
        self.heartbeats.start_read(at(time));
        self.heartbeats.complete_read(at(time), read);
    }

    pub(crate) fn renew_lease(&mut self, time: u64) {
        self.read_lease(time, 0);
        self.read_lease(time, 1);
    }

    /// The agent reports that it cannot reach the API server.
    pub(crate) fn fail_api_check(&mut self, time: u64) {
        use swimlet_protocol::{Check::Failing, Check::Passing};
        self.checks.record(at(time), Passing, Passing, Failing);
    }

    /// One observer misses the agent.
    pub(crate) fn miss(&mut self, time: u64) {
        self.open_suspicion(at(time))
            .record_report(MemberKey(1), at(time));
    }

    pub(crate) fn confirm(&mut self, time: u64) {
        self.open_suspicion(at(time)).confirm(at(time));
    }

    /// Adds a round with the answers of the members 1, 2 and so on.
    pub(crate) fn verify(&mut self, time: u64, answers: &[AnswerSeen]) {
        let (id, now) = (u32::try_from(time).unwrap(), at(time));
        let round = Round::new(id, now, 1, true);
        self.open_suspicion(now).open_round(round, true, secs(1));
        for (verifier, answer) in (1..).map(MemberKey).zip(answers) {
            let suspicion = self.open_suspicion(now);
            let found = suspicion.findings(id, verifier).unwrap();
            if let Some(port) = found.add(check(answer)) {
                suspicion.record_packet(now, now, port);
                self.contact.record_packet(now);
            } else if found.is_silence() {
                suspicion.accuse(verifier, now);
            }
        }
    }
}

impl Kubelet {
    /// Gives it the unanswered requests that just make it this silent.
    pub(crate) fn set_silent(&mut self, silent: Silent) {
        let trusted = match silent {
            Silent::ByWitnessWait => Wait::Witness.duration(),
            Silent::ByBreakerWait => Wait::Breaker.duration(),
            Silent::ByNoWitnessWait => Wait::NoWitness.duration(),
            _ => Duration::ZERO,
        };
        self.unanswered = Unanswered {
            trusted,
            trusted_with_sample: trusted,
            has_heard_node_or_majority: true,
            missed_two_periods: silent == Silent::ByHeartbeats,
            through_pod: Wait::Full.duration() * u32::from(silent == Silent::ByRequest),
            ..Unanswered::default()
        };
    }
}
