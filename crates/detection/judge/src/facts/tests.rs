use swimlet_protocol::{MemberKey, NodeName};

use super::*;
use crate::WriteOutcome;
use crate::evidence::api::Api;
use crate::evidence::breakers::Breakers;
use crate::evidence::echo_health::EchoHealth;
use crate::evidence::leadership::Leadership;
use crate::evidence::world::{Census, World};
use crate::rules::{self, Ruling};
use crate::tests::{REFUSAL, SILENCE, TLS, at, each_prevents, node, prompt_echo, queued, with};

/// One node and four healthy peers at 100 s. Other kubelets have echoed all the time.
#[derive(Clone)]
pub(crate) struct Scene {
    pub(crate) node: Node,
    pub(crate) world: World,
    pub(crate) census: Census,
    pub(crate) api: Api,
    pub(crate) echoes: EchoHealth,
    pub(crate) breakers: Breakers,
    pub(crate) own_host: Option<NodeName>,
    pub(crate) leadership: Leadership,
}

impl Scene {
    pub(crate) fn new(history: fn(&mut Node)) -> Self {
        let (mut world, mut echoes) = (World::default(), EchoHealth::default());
        for mut peer in (1..=4).map(node) {
            (0..=100).for_each(|time| peer.contact.hear(at(time)));
            world.nodes.insert(peer);
        }
        (0..=100).for_each(|time| echoes.confirm(prompt_echo(time)));
        let mut node = node(0);
        history(&mut node);
        Self {
            node,
            census: world.census(at(100), 4),
            world,
            api: with(&Api::new(at(0)), |api| api.finish_list(at(0))),
            echoes,
            breakers: Breakers::new(at(0)),
            own_host: None,
            leadership: Leadership::new(MemberKey(99)),
        }
    }

    pub(crate) fn view(&self) -> View<'_> {
        View {
            now: at(100),
            switches: Switches::default(),
            world: &self.world,
            own_host: self.own_host.as_ref(),
            census: &self.census,
            api: &self.api,
            echoes: &self.echoes,
            breakers: &self.breakers,
            leadership: &self.leadership,
            running_since: at(0),
            mode_without_requests: None,
            marks_hung_hosts: true,
        }
    }

    pub(crate) fn facts(&self) -> Facts {
        self.view().facts(&self.node)
    }

    pub(crate) fn peer(&mut self, number: u64) -> &mut Node {
        self.world.nodes.by_key_mut(MemberKey(number)).unwrap()
    }
}

#[test]
fn a_mark_does_not_sustain_itself_while_it_is_queued_or_after_a_heartbeat() {
    let mut scene = Scene::new(|node| node.marks.decide(queued(Verdict::ApiCutOff)));
    assert_eq!(scene.facts().applied_mark, None);
    scene.node.marks.complete(at(99), 1, WriteOutcome::Written);
    assert_eq!(scene.facts().applied_mark, Some(Verdict::ApiCutOff));
    scene.node.echo(100);
    assert_eq!(scene.facts().applied_mark, None);
}

#[test]
fn a_quorum_must_hold_both_now_and_in_a_full_round() {
    each_prevents(
        &Scene::new(|node| node.verify(96, &[SILENCE; 3])),
        |scene| scene.view().limits(&scene.node, at(96)).is_quorum_confirmed,
        &[
            |scene| scene.census = scene.world.census(at(200), 4),
            |scene| scene.peer(1).confirm(99),
        ],
    );
}

#[test]
fn the_host_of_this_aggregator_is_never_silent() {
    let mut scene = Scene::new(|node| node.verify(96, &[SILENCE; 3]));
    let seen = |facts: Facts| {
        (
            facts.peers.reachability,
            facts.missing_proof.unwrap().host_answers,
        )
    };
    scene.own_host = Some(scene.peer(1).name().clone());
    assert_eq!(seen(scene.facts()), (Reachability::Silent, false));
    scene.own_host = Some(scene.node.name().clone());
    assert_eq!(seen(scene.facts()), (Reachability::Unverifiable, true));
}

#[test]
fn the_last_resort_marks_a_stopped_lease_only_while_other_kubelets_send_heartbeats() {
    fn is_marked(scene: &Scene) -> bool {
        let mut view = scene.view();
        view.now = at(1_000);
        rules::judge(&view.facts(&scene.node)).is_some_and(Ruling::is_mark)
    }
    let mut scene = Scene::new(|node| (0..=3).for_each(|count| node.read_lease(10 * count, count)));
    scene.node.read_lease(1_000, 3);
    scene.census.last_heartbeat = Some(at(1_000));
    each_prevents(
        &scene,
        is_marked,
        &[
            |scene| scene.census.last_heartbeat = Some(at(30)),
            |scene| scene.node.seen.agentless = true,
        ],
    );
}

/// A shared cause does not hold the dead kubelet of such a node.
#[test]
fn an_agent_counts_as_stopped_for_50_s_after_it_was_gone_together_with_its_kubelet() {
    let mut scene = Scene::new(|node| node.verify(90, &[REFUSAL; 2]));
    each_prevents(
        &scene,
        |scene| scene.facts().has_recently_lost_agent_and_kubelet,
        &[
            |scene| scene.node.contact.hear(at(96)),
            |scene| scene.node.verify(99, &[TLS]),
        ],
    );
    scene.node.hear(at(100));
    for (lost_at, has_stopped) in [(51, true), (50, false)] {
        scene.node.lost_agent_and_kubelet_at = Some(at(lost_at));
        assert_eq!(
            scene.facts().has_recently_lost_agent_and_kubelet,
            has_stopped
        );
    }
}
