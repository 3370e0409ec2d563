//! A Ready Node and a decision to mark it, for unit tests.

use std::time::Duration;

use swimlet_judge::{
    Agent, Decision, Evidence, Heartbeats, NodeRef, NodeSeen, Port, ReadyCondition, ReadyStatus,
    Rule, Verdict,
};
use swimlet_protocol::{MemberKey, Moment};

pub(crate) fn ready(status: ReadyStatus) -> ReadyCondition {
    ReadyCondition {
        status,
        reason: "KubeletReady".to_owned(),
        heartbeat: Some(1),
        transition: Some(1),
        ours: false,
    }
}

pub(crate) fn fresh() -> NodeSeen {
    NodeSeen {
        node: NodeRef {
            name: "a".parse().unwrap(),
            uid: "u".into(),
        },
        key: MemberKey(1),
        zone: "z".parse().unwrap(),
        addresses: Vec::new(),
        kubelet_port: 10_250,
        ready: Some(ready(ReadyStatus::True)),
        hold: false,
        cordoned: false,
        deleting: false,
        reclaimed: false,
        lifecycle: Vec::new(),
        agentless: false,
    }
}

pub(crate) fn decision() -> Decision {
    Decision {
        node: fresh().node,
        decision_id: 1,
        verdict: Verdict::Unreachable,
        node_mark_in: None,
        policy: None,
        is_overdue: false,
        evidence: Evidence {
            began: Moment::ORIGIN,
            duration: Duration::from_secs(4),
            ready: fresh().ready,
            agent: Agent::Silent,
            port: Port::Silent,
            heartbeats: Heartbeats::Silent,
            heartbeats_silent: Duration::from_secs(4),
            lease: None,
            witnesses: Vec::new(),
            need: 2,
            rounds: 2,
            weakness: None,
            lifecycle: Vec::new(),
        },
        rule: Rule::NoPacketFromHost,
    }
}
