//! The messages that operators see for a decision.

use swimlet_judge::{Profile, Rule};

use super::fake_cluster::{AgentState, FakeCluster, Kubelet, node_name, secs};

/// Applies a fault to `n5`, and returns the rule and the text of the last decision about it. The
/// node's standing must begin with the same sentence.
fn last_decision(fault: impl FnOnce(&mut FakeCluster)) -> (Rule, String) {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    fault(&mut cluster);
    cluster.run(secs(120));
    let name = node_name("n5");
    let mut decisions = cluster.decisions.iter().map(|(_, decision)| decision);
    let decision = decisions.rfind(|it| it.node.name == name).unwrap();
    let standing = cluster.judge.explain(&name).unwrap().standing.summary;
    assert!(standing.starts_with(decision.rule.sentence()), "{standing}");
    (decision.rule, decision.summary())
}

#[test]
fn a_graceful_leave_is_not_described_as_a_kubelet_failure() {
    let (rule, text) = last_decision(|cluster| cluster.leave("n5"));
    assert_eq!(rule, Rule::SaidGoodbye);
    assert_eq!(
        text,
        "The agent left gracefully; swimlet checks the kubelet directly."
    );
}

#[test]
fn the_summary_distinguishes_a_dead_kubelet_from_a_lost_api_server() {
    let (rule, text) = last_decision(|cluster| cluster.host("n5").kubelet = Kubelet::Killed);
    assert_eq!(rule, Rule::AgentSaysKubeletFails);
    assert!(text.starts_with("The kubelet is down"), "{text}");
    assert!(!text.contains("API server"), "{text}");

    let (rule, text) = last_decision(|cluster| {
        let host = cluster.host("n5");
        (host.agent, host.kubelet) = (AgentState::Killed, Kubelet::Killed);
    });
    assert_eq!(rule, Rule::PortDeadAndHeartbeatsSilent);
    assert!(text.starts_with("The kubelet is down"), "{text}");

    let (rule, text) = last_decision(|cluster| cluster.host("n5").reaches_api = false);
    assert_eq!(rule, Rule::AgentSaysApiFails);
    let cut_off = "The kubelet cannot reach the API server";
    assert!(
        text.starts_with(cut_off) && !text.contains("down"),
        "{text}"
    );
}
