//! The steps from a ruling to a decision, one at a time. The `judge` test target runs them together.

mod api_updates;
mod breakers;
mod evaluation;
mod explanations;
mod inputs;
mod mesh_reports;
mod pod_orders;
mod routes;
mod takeover;
mod tick;
mod verification;

use swimlet_protocol::MemberKey;

use super::gate::Gate;
use super::*;
use crate::evidence::echo::Echo;
use crate::evidence::nodes::Slot;
use crate::evidence::state::Contact;
use crate::evidence::suspicion::Extent;
use crate::facts::{Facts, PodEcho, PodRequest, Reachability};
use crate::rules::{self, Ruling};
use crate::tests::{
    SILENCE, at, each_causes, each_prevents, lasting, node, prompt_echo, queued, secs, with,
};
use crate::{
    ApiHealth, Limit, Mode, Policy, Profile, ReadyStatus, Rule, Step, Verdict, WatchHealth,
    WriteOutcome,
};

/// A leader at 100 s, one node with its facts, and the healthy nodes 1 to 4.
#[derive(Clone)]
struct Scene {
    judge: Judge,
    slot: Slot,
    facts: Facts,
}

/// Nothing stands in the way of its replicas' mark.
fn crash() -> Scene {
    let mut judge = Judge::new(at(0), Config::new(MemberKey(99)));
    judge.leadership.set_leader(at(0), true);
    judge.api.finish_list(at(0));
    judge.api.set_watch(at(0), WatchHealth::Fresh);
    for mut peer in (1..=4).map(node) {
        (0..=100).for_each(|time| drop(peer.hear(at(time))));
        judge.world.nodes.insert(peer);
    }
    let mut crashed = node(0);
    for time in [96, 100] {
        crashed.verify(time, &[SILENCE; 3]);
        crashed.read_lease(time, 1);
    }
    let slot = judge.world.nodes.insert(crashed);
    (judge.now, judge.scheduler) = (at(100), Scheduler::new(at(101)));
    judge.census = judge.world.census(at(100), 5);
    Scene {
        judge,
        slot,
        facts: Facts::crashed(),
    }
}

impl Scene {
    fn node(&self) -> &Node {
        &self.judge.world.nodes[self.slot]
    }

    fn node_mut(&mut self) -> &mut Node {
        &mut self.judge.world.nodes[self.slot]
    }

    fn peer(&mut self, number: u64) -> &mut Node {
        let nodes = &mut self.judge.world.nodes;
        nodes.by_key_mut(MemberKey(number)).unwrap()
    }

    fn ruling(&self) -> Ruling {
        rules::judge(&self.facts).unwrap()
    }

    fn gate(&self) -> Gate {
        self.judge.gate(self.node(), &self.facts, self.ruling())
    }

    fn is_open(&self) -> bool {
        self.gate() == Gate::Open
    }

    fn outputs(&mut self) -> Vec<Output> {
        std::iter::from_fn(|| self.judge.poll()).collect()
    }

    fn decide(&mut self) {
        self.judge.decide(self.slot, &self.facts, self.ruling());
    }

    fn reconsider(&mut self) {
        let ruling = Some(self.ruling());
        self.judge.reconsider(self.slot, &self.facts, ruling);
    }

    fn review_pod_mark(&mut self) {
        let ruling = Some(self.ruling());
        self.judge.review_pod_mark(self.slot, &self.facts, ruling);
    }

    fn order_pods(&mut self) {
        let ruling = Some(self.ruling());
        self.judge.order_pods(self.slot, &self.facts, ruling);
    }

    fn complete(&mut self, verdict: Verdict, outcome: WriteOutcome) {
        self.node_mut().marks.decide(queued(verdict));
        self.node_mut().marks.complete(at(100), 1, outcome);
    }

    fn mark_pods(&mut self) {
        self.complete(Verdict::Unreachable, WriteOutcome::PodsOnly);
    }

    fn step_down(&mut self) {
        self.judge.leadership.set_leader(at(99), false);
    }

    fn lose_api(&mut self) {
        self.judge.api.set_health(at(98), ApiHealth::Failing);
    }

    fn regain_quorum(&mut self) {
        let (judge, before) = (&mut self.judge, SeenShare { alive: 1, of: 5 });
        judge
            .breakers
            .update(at(99), before, &judge.census, &judge.world.nodes);
    }
}

#[test]
fn a_mark_that_is_due_skips_no_precondition() {
    each_prevents(
        &crash(),
        Scene::is_open,
        &[
            |scene| scene.node_mut().set_status(ReadyStatus::Unknown),
            |scene| scene.node_mut().seen.hold = true,
            |scene| scene.node_mut().restart_rounds(at(100)),
            |scene| scene.node_mut().heartbeats.reset_baseline(),
            |scene| scene.facts.kubelet.echo = PodEcho::NotAwaited,
            |scene| scene.judge.resumed_at = Some(at(98)),
            Scene::decide,
            Scene::mark_pods,
            Scene::step_down,
            Scene::lose_api,
            Scene::regain_quorum,
        ],
    );
}

#[test]
fn a_new_leader_waits_for_the_default_lease_of_a_host_that_has_long_been_silent() {
    let mut scene = crash();
    scene.node_mut().confirm(10);
    scene.judge.leadership.set_leader(at(60), false);
    scene.judge.leadership.set_leader(at(70), true);
    each_prevents(
        &scene,
        |scene| scene.gate() == Gate::AwaitRenewal,
        &[
            |scene| scene.facts.kubelet.missed_renewal = true,
            |scene| scene.node_mut().turn_lease_off(),
        ],
    );
}

#[test]
fn a_short_delay_does_not_mark_the_node_before_its_failure_threshold() {
    let mut scene = crash();
    scene.judge.config.node_mark_delay = secs(1);
    scene.facts.peers.silence = lasting(2);
    let left = (scene.judge).node_mark_in(scene.node(), &scene.facts, scene.ruling());
    assert_eq!(left, Some(secs(2)));
}

#[test]
fn a_refused_write_is_not_repeated_at_once_or_on_an_old_report() {
    let refused_at = |time| {
        let mut scene = crash();
        let marks = &mut scene.node_mut().marks;
        marks.decide(queued(Verdict::Unreachable));
        marks.complete(at(time), 1, WriteOutcome::Conflict);
        scene
    };
    assert!(!refused_at(100).is_open());
    let mut scene = refused_at(99);
    assert!(scene.is_open());
    scene.facts = Facts::cut_off_from_api();
    each_causes(
        &scene,
        Scene::is_open,
        &[
            |scene| scene.node_mut().contact.hear(at(101)),
            // No report will ever come.
            |scene| scene.facts.peers.reachability = Reachability::NoAgent,
            |scene| scene.facts.missing_proof_mut().host_answers = false,
        ],
    );
}

#[test]
fn a_leader_that_outlasts_its_hosts_silence_is_a_live_suspect() {
    let mut scene = with(&crash(), Scene::step_down);
    scene.judge.echoes.lose_api_server(at(110));
    let host = scene.node().name().clone();
    scene
        .judge
        .handle(at(100), crate::Input::LeaderHost(Some(host)));
    scene.judge.now = at(116);
    each_prevents(
        &scene,
        |scene| {
            let judge = with(&scene.judge, Judge::tick);
            judge.echoes.stalled_watches_are_likely(judge.now)
        },
        &[
            |scene| scene.judge.now = at(115),
            |scene| scene.judge.handle(at(100), crate::Input::LeaderHost(None)),
            Scene::lose_api,
            |scene| {
                scene.lose_api();
                scene.judge.api.set_health(at(99), ApiHealth::Working);
            },
        ],
    );
}

#[test]
fn a_mass_failure_does_not_wait_for_a_witness_from_a_dead_zone() {
    let mut scene = crash();
    (scene.facts.extent, scene.judge.census.several_zones) = (Extent::Many, true);
    scene.node_mut().observers.members = vec![MemberKey(4)];
    scene.peer(4).seen.zone = "b".parse().unwrap();
    scene.peer(4).contact = node(4).contact;
    scene.peer(4).verify(96, &[SILENCE; 3]);
    scene.peer(4).confirm(96);
    assert_eq!(scene.gate(), Gate::Suppress(Rule::BrakeGraded));
    each_causes(
        &scene,
        Scene::is_open,
        &[
            |scene| scene.peer(4).contact.leave(at(96)),
            |scene| scene.peer(4).marks.decide(queued(Verdict::Unreachable)),
            |scene| scene.peer(4).verify(97, &[SILENCE; 3]),
        ],
    );
}

#[test]
fn whatever_forbids_a_decision_withdraws_it_from_the_writer() {
    let mut scene = with(&crash(), Scene::decide);
    scene.outputs();
    let withdraws = |scene: &Scene| {
        let outputs = with(scene, Scene::reconsider).outputs();
        matches!(&outputs[..], [Output::Decide(new)] if new.verdict == Verdict::Withheld)
    };
    each_causes(
        &scene,
        withdraws,
        &[
            |scene| scene.facts.peers.is_witnessed = false,
            |scene| scene.facts = Facts::cut_off_from_api(),
            |scene| scene.facts.kubelet.echo = PodEcho::NotAwaited,
            |scene| scene.node_mut().seen.ready = None,
            Scene::lose_api,
        ],
    );
    // Only a leader replaces the decision by publishing the new verdict.
    scene.facts = Facts::healthy();
    each_causes(&scene, withdraws, &[Scene::step_down]);
}

#[test]
fn a_decision_that_the_outbox_dropped_is_made_again() {
    let mut scene = crash();
    while scene.judge.outbox.push(Output::RequestProof(MemberKey(1))) {}
    scene.decide();
    assert!(scene.is_open());
}

#[test]
fn only_a_repeat_after_the_grace_period_tolerates_a_slow_api_server() {
    let decide = |scene: &mut Scene| {
        scene.node_mut().marks.abandon(at(100));
        scene.decide();
        match scene.judge.poll() {
            Some(Output::Decide(decision)) => decision,
            other => panic!("{other:?}"),
        }
    };
    for (facts, had_grace) in [(Facts::crashed(), false), (Facts::cut_off_from_api(), true)] {
        let mut scene = Scene { facts, ..crash() };
        let first = decide(&mut scene);
        assert!(!first.is_overdue);
        let second = decide(&mut scene);
        assert_eq!(second.is_overdue, had_grace);
    }
}

#[test]
fn operators_hear_of_each_change_once() {
    let publish = |scene: &mut Scene, new| {
        let ruling = scene.ruling();
        scene.judge.publish(scene.slot, new, &scene.facts, ruling);
        scene.outputs().len()
    };
    let mut scene = crash();
    // One output is a decision, and the second a notice.
    for (verdict, rule, outputs) in [
        (Verdict::Unmonitored, Rule::NoAgentEver, 1),
        (Verdict::Alive, Rule::AgentAnswers, 0),
        (Verdict::Unmonitored, Rule::NoAgentEver, 1),
        (Verdict::AgentMissing, Rule::PortAnswers, 2),
        (Verdict::AgentMissing, Rule::HeartbeatAfterEvidence, 0),
        (Verdict::Withheld, Rule::Hold, 2),
        (Verdict::Withheld, Rule::Hold, 0),
        (Verdict::Withheld, Rule::Paused, 2),
        (Verdict::Alive, Rule::AgentAnswers, 1),
    ] {
        assert_eq!(publish(&mut scene, (verdict, rule)), outputs, "{rule}");
    }
    scene.step_down();
    assert_eq!(publish(&mut scene, (Verdict::Left, Rule::SaidGoodbye)), 0);
}

#[test]
fn no_further_pod_is_marked_on_a_forbidden_decision() {
    let confirms = |scene: &Scene| {
        let mut scene = scene.clone();
        scene.order_pods();
        scene.node().pod_order.marks()
    };
    each_causes(&crash(), confirms, &[Scene::mark_pods]);
    assert!(
        !confirms(&with(&crash(), Scene::decide)),
        "the writer checks it first"
    );
    let mut scene = with(&crash(), Scene::mark_pods);
    scene.node_mut().seen.hold = true;
    scene.review_pod_mark();
    assert!(!confirms(&scene));
}

#[test]
fn a_pod_mark_ends_only_with_the_nodes_mark_or_a_sign_of_life() {
    let ends = |scene: &Scene| !with(scene, Scene::review_pod_mark).node().has_any_mark();
    let mut scene = with(&crash(), Scene::mark_pods);
    each_causes(
        &scene,
        ends,
        &[
            |scene| scene.node_mut().set_status(ReadyStatus::Unknown),
            |scene| scene.node_mut().echo(99),
            |scene| scene.node_mut().contact.record_packet(at(101)),
            |scene| scene.facts = Facts::healthy(),
        ],
    );
    scene.facts.peers.reachability = Reachability::AgentMissing;
    assert!(!ends(&scene), "that verdict is not due");
    scene.complete(Verdict::KubeletDown, WriteOutcome::PodsOnly);
    scene.node_mut().contact.record_packet(at(101));
    assert!(!ends(&scene), "a dead kubelet's host sends packets");
}

#[test]
fn proof_of_power_off_counts_only_within_a_silence_that_would_be_marked() {
    fn accepts(scene: &Scene, read_at: u64) -> bool {
        let (mut judge, node) = (scene.judge.clone(), &scene.node().seen.node);
        let (proven, age) = (node.clone(), at(100).since(at(read_at)));
        judge.handle(at(100), crate::Input::ProvenOff { node: proven, age });
        judge.is_proven_off(node)
    }
    assert!(!accepts(&crash(), 95));
    each_prevents(
        &crash(),
        |scene| accepts(scene, 99),
        &[
            Scene::step_down,
            |scene| scene.node_mut().contact.record_packet(at(97)),
            |scene| scene.node_mut().echo(97),
        ],
    );
}

/// The nodes 1 to 3 have lost the API server, which is just enough for a shared cause.
fn api_outage() -> Scene {
    let mut scene = crash();
    (1..=3).for_each(|number| scene.peer(number).fail_api_check(20));
    scene
}

fn shares_cause(scene: &Scene) -> bool {
    let judge = with(&scene.judge, Judge::update_proofs);
    judge.shared_cause().is_some()
}

#[test]
fn marked_nodes_keep_their_shared_cause_for_as_long_as_kubernetes_would_have_left_them() {
    let mut scene = api_outage();
    scene.judge.on_leases_suffice(false);
    scene.judge.update_proofs();
    (1..=3).for_each(|number| {
        scene
            .peer(number)
            .marks
            .decide(queued(Verdict::KubeletDown))
    });
    fn run_until_620_s(scene: &mut Scene) {
        scene.judge.now = at(620);
        (1..=3).for_each(|number| scene.peer(number).contact.record_packet(at(620)));
        scene.node_mut().seen.hold = true;
        scene.peer(4).seen.hold = true;
    }
    each_prevents(
        &scene,
        shares_cause,
        &[
            |scene| scene.judge.on_leases_suffice(true),
            |scene| (0..=3).for_each(|number| scene.peer(number).has_shared_a_cause = false),
            run_until_620_s,
            |scene| {
                scene
                    .judge
                    .handle(at(100), crate::Input::InTreeGrace(Some(secs(60))))
            },
        ],
    );
    let restarted = with(&scene, |scene| {
        for number in 1..=3 {
            let node = scene.peer(number);
            node.has_shared_a_cause = false;
            node.marks.forget();
            node.marks
                .show(at(0), Verdict::KubeletDown.reason().unwrap());
        }
    });
    assert!(shares_cause(&restarted), "older marks count");
    run_until_620_s(&mut scene);
    scene.judge.api.set_regime(crate::RegimeSeen {
        regime: Some(crate::Regime::External),
        ..Default::default()
    });
    assert!(shares_cause(&scene));
}

#[test]
fn a_follower_remembers_the_dead_kubelets_that_were_marked_together() {
    let mut scene = api_outage();
    scene.judge.on_leases_suffice(false);
    scene.node_mut().seen.hold = true;
    scene.step_down();
    (1..=3).for_each(|number| {
        scene
            .peer(number)
            .marks
            .decide(queued(Verdict::KubeletDown))
    });
    each_prevents(
        &scene,
        |scene| {
            let judge = with(&scene.judge, Judge::update_proofs);
            judge
                .world
                .nodes
                .values()
                .any(|node| node.has_shared_a_cause)
        },
        &[
            |scene| scene.judge.now = at(150),
            |scene| {
                scene.peer(1).marks.forget();
                scene.peer(1).marks.decide(queued(Verdict::Unreachable));
            },
        ],
    );
}

#[test]
fn a_silent_host_shares_a_cause_only_if_nothing_can_check_it() {
    let mut scene = api_outage();
    scene.peer(3).seen.hold = true;
    scene.judge.on_leases_suffice(false);
    scene.judge.echoes.confirm(prompt_echo(100));
    each_prevents(
        &scene,
        shares_cause,
        &[
            |scene| scene.judge.on_leases_suffice(true),
            |scene| scene.node_mut().add_pod(),
        ],
    );
    scene.node_mut().add_pod();
    scene.peer(4).add_pod();
    assert!(shares_cause(&scene), "a live host that can be asked counts");
}

#[test]
fn a_few_failures_among_many_agents_are_no_shared_cause() {
    fn add_nodes(scene: &mut Scene, history: fn(&mut Node)) {
        for mut node in (5..30).map(node) {
            node.contact = Contact::default();
            history(&mut node);
            scene.judge.world.nodes.insert(node);
        }
    }
    each_prevents(
        &api_outage(),
        shares_cause,
        &[
            |scene| add_nodes(scene, Node::add_pod),
            |scene| add_nodes(scene, |node| node.contact.hear(at(100))),
        ],
    );
}

#[test]
fn two_decisions_in_one_tick_cannot_exceed_a_pools_limit() {
    let mut scene = crash();
    let policy = Policy::new(Mode::Enforce, Profile::Default).in_pool(
        "pool",
        Limit::Count(1),
        Mode::Enforce,
    );
    scene.judge.breakers.pools.register(&policy.pools[0]);
    scene.node_mut().policy = Some(policy.clone().into());
    scene.peer(1).policy = Some(policy.into());
    let other = scene.peer(1).clone();
    assert!(!scene.judge.breakers.pools.would_exceed_limit(&other));
    scene.decide();
    assert!(scene.judge.breakers.pools.would_exceed_limit(&other));
}

/// In a large zone, each node gets its own request sooner or later. Its mark would otherwise be decided twice.
#[test]
fn a_later_request_withdraws_no_decision_while_the_sample_is_unanswered() {
    let mut scene = crash();
    for mut sampled in (10..30).map(node) {
        sampled.miss(96);
        sampled.ask(97);
        scene.judge.world.nodes.insert(sampled);
    }
    scene.decide();
    scene.judge.now = at(101);
    scene.node_mut().ask(101);
    let kubelet = &mut scene.facts.kubelet;
    (kubelet.request, kubelet.echo) = (PodRequest::Pending, PodEcho::InTransit);
    each_prevents(
        &scene,
        |scene| {
            let mut scene = scene.clone();
            (scene.judge.echoes).take_samples(at(101), &scene.judge.world.nodes);
            scene.reconsider();
            scene.node().marks.pending().is_some()
        },
        &[
            |scene| scene.peer(10).echo(100),
            |scene| {
                let (asked_at, seen_at) = (at(98), at(101));
                scene.judge.echoes.confirm(Echo { asked_at, seen_at });
            },
            |scene| {
                scene.node_mut().requests = Default::default();
                scene.node_mut().add_pod();
            },
            |scene| {
                let kubelet = &mut scene.facts.kubelet;
                (kubelet.request, kubelet.echo) = (PodRequest::Failed, PodEcho::NotAwaited);
            },
        ],
    );
}
