//! What the status page and `explain` say about a node.

use super::evaluation::verify_without_quorum;
use super::*;

fn withheld(scene: &Scene) -> Option<Rule> {
    scene.judge.explain(scene.node().name()).unwrap().withheld
}

fn standing(scene: &Scene) -> Standing {
    scene.judge.standing(scene.node().name()).unwrap()
}

#[test]
fn an_unconfirmed_quorum_is_named_only_once_the_mark_is_due() {
    each_prevents(
        &with(&crash(), verify_without_quorum),
        |scene| withheld(scene) == Some(Rule::BrakeMinority),
        &[
            |scene| *scene = crash(),
            |scene| scene.node_mut().profile = Profile::Cautious,
        ],
    );
}

#[test]
fn a_summary_mentions_an_open_suspicion_and_starts_with_a_pod_mark() {
    let mut scene = crash();
    let suspected = "Peers reported a failure, which is not confirmed.";
    assert_eq!(standing(&scene).summary, suspected);
    let marked = standing(&with(&scene, Scene::mark_pods)).summary;
    assert!(
        marked.strip_suffix(suspected).unwrap().contains("replicas"),
        "{marked}"
    );
    scene.node_mut().hear(at(100));
    assert_eq!(standing(&scene).summary, "The agent responds.");
}
