//! When a node's Lease is read, and what a verdict that marks nothing changes.

use swimlet_protocol::MemberKey;

use super::*;
use crate::facts::Sight;
use crate::state::CutOff;
use crate::tests::{REFUSAL, at, each_causes, each_prevents, node, queued, secs, with};
use crate::{ApiHealth, Config, Output, ReadyStatus};

/// A leader at 100 s, and one node with its facts.
#[derive(Clone)]
struct Scene {
    judge: Judge,
    slot: Slot,
    facts: Facts,
}

impl Scene {
    fn new(facts: Facts) -> Self {
        let mut judge = Judge::new(at(0), Config::new(MemberKey(99)));
        judge.leadership.set_leader(at(0), true);
        judge.now = at(100);
        let slot = judge.world.nodes.insert(node(0));
        judge.leases.renew_budget(at(100), &judge.world.nodes);
        Self { judge, slot, facts }
    }

    fn node(&mut self) -> &mut Node {
        &mut self.judge.world.nodes[self.slot]
    }

    fn ruling(&self) -> Ruling {
        rules::judge(&self.facts).unwrap()
    }

    fn interval(&self) -> Option<Duration> {
        let node = &self.judge.world.nodes[self.slot];
        self.judge.lease_interval(node, &self.facts, self.ruling())
    }

    fn has_interval(&self) -> bool {
        self.interval().is_some()
    }

    fn watch_lease(&mut self) {
        self.judge
            .watch_lease(self.slot, &self.facts, self.ruling());
    }

    fn reads_lease(&self) -> bool {
        let output = with(self, Self::watch_lease).judge.poll();
        matches!(output, Some(Output::ReadLease(_)))
    }

    fn conclude(&mut self, sight: Sight) {
        self.facts.peers.sight = sight;
        self.judge.conclude(self.slot, &self.facts, self.ruling());
    }
}

#[test]
fn a_lease_is_read_only_after_a_sign_of_failure() {
    each_causes(
        &Scene::new(Facts::healthy()),
        Scene::has_interval,
        &[
            |scene| scene.node().miss(99),
            |scene| scene.node().verify(99, &[REFUSAL]),
            |scene| scene.node().fail_api_check(99),
            |scene| scene.facts.now = at(450),
        ],
    );
}

#[test]
fn heartbeats_do_not_matter_if_the_kubelet_answers_or_the_agent_was_never_heard() {
    let mut scene = Scene::new(Facts::healthy());
    scene.facts.now = at(450);
    each_prevents(
        &scene,
        Scene::has_interval,
        &[|scene| scene.node().set_unheard()],
    );
    scene.node().miss(99);
    each_prevents(
        &scene,
        Scene::has_interval,
        &[|scene| scene.facts.peers.port = Port::AnswersTls],
    );
}

#[test]
fn a_suspects_lease_is_read_repeatedly_only_if_a_renewal_would_matter() {
    for (facts, failed, interval) in [
        (Facts::healthy(), 1, LEASE_READ_INTERVAL),
        (Facts::crashed(), 1, ONCE),
        (Facts::crashed(), 2, secs(2)),
        (Facts::crashed(), LEASE_READS_MAX, secs(2)),
        (Facts::crashed(), LEASE_READS_MAX + 1, ONCE),
    ] {
        let mut scene = Scene::new(facts);
        scene.node().miss(99);
        scene.judge.census.failed_recently = failed;
        assert_eq!(scene.interval(), Some(interval), "{failed} failed");
    }
}

#[test]
fn a_lease_is_read_for_proof_of_life_once_an_echo_is_overdue() {
    let mut scene = Scene::new(Facts::cut_off_from_api());
    assert_eq!(scene.interval(), Some(LEASE_READ_INTERVAL));
    each_prevents(
        &scene,
        Scene::has_interval,
        &[
            |scene| scene.facts.doubt_mut().since = at(99),
            |scene| scene.facts.peers = Facts::crashed().peers,
            |scene| scene.node().set_status(ReadyStatus::Unknown),
        ],
    );
    scene.node().turn_lease_off();
    assert_eq!(scene.interval(), Some(HEARTBEAT_LOOK));
}

#[test]
fn the_fallback_reads_only_leases_that_nothing_else_checks() {
    let mut scene = Scene::new(Facts::healthy());
    (scene.facts.peers.sight, scene.facts.is_only_detector) = (Sight::NoAgent, true);
    each_prevents(
        &scene,
        Scene::reads_lease,
        &[
            |scene| scene.facts.is_only_detector = false,
            |scene| scene.facts.peers.sight = Sight::AgentAnswers,
            // The mark is due, and requests its own read.
            |scene| scene.facts.kubelet.no_heartbeat_since = at(40),
            |scene| {
                scene.judge.leadership.set_leader(at(99), false);
            },
            |scene| {
                scene.judge.api.set_health(at(99), ApiHealth::Failing);
            },
        ],
    );
    for _ in 0..2 {
        scene.watch_lease();
        assert_eq!(scene.judge.rounds.turn(), 1, "one read takes one turn");
    }
}

#[test]
fn a_lack_of_witnesses_does_not_replace_the_verdict_of_a_marked_node() {
    for (sight, is_marked, verdict) in [
        (Sight::Unverifiable, false, Verdict::Unverifiable),
        (Sight::Unverifiable, true, Verdict::Unreachable),
        (Sight::AgentLeft, true, Verdict::Left),
    ] {
        let mut scene = Scene::new(Facts::healthy());
        if is_marked {
            scene.node().marks.decide(queued(Verdict::Unreachable));
        }
        scene.conclude(sight);
        assert_eq!(scene.node().last().verdict, verdict);
    }
}

#[test]
fn a_heartbeat_from_an_unreachable_node_refutes_its_witnesses() {
    for (sight, cut_off) in [
        (Sight::SilentWithHeartbeat, Some(CutOff::Heartbeat)),
        (Sight::Unverifiable, None),
    ] {
        let mut scene = Scene::new(Facts::crashed());
        scene.conclude(sight);
        assert_eq!(scene.node().objections.cut_off(), cut_off);
    }
}
