//! Nodes that the mesh does not cover.

use super::{EAST, LEADER};
use crate::alert::{Alert, Case, Firing, Severity};

pub(super) const MEMBERS_MISSING: Alert = Alert {
    name: "SwimletMembersMissing",
    severity: Severity::Warning,
    holds: "10m",
    // Aggregators are members, too: some members less than a tenth may hide behind them.
    expr: &[
        "max by (cluster) (",
        r#"  swimlet_mesh_members{state="alive"}"#,
        "  and on (cluster, instance) swimlet_aggregator_leader == 1",
        ")",
        "< on (cluster) 0.9 * sum by (cluster) (",
        r#"  swimlet_nodes{verdict!="Unmonitored"}"#,
        "  and on (cluster, instance) swimlet_aggregator_leader == 1",
        ")",
    ],
    summary: "The mesh has {{ $value }} live members, more than 10% below the number of monitored nodes",
    description: "Many nodes are down or have lost their agent. Fewer agents can confirm a failure, and nodes without one are monitored only through their kubelet port and heartbeats.",
    cases: &[
        Case {
            about: "80 members, 100 nodes",
            series: &[
                (
                    r#"swimlet_mesh_members{cluster="east",instance="a",state="alive"}"#,
                    "103x4 80x40",
                ),
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="Alive"}"#,
                    "100x4 80x40",
                ),
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="AgentMissing"}"#,
                    "0x4 20x40",
                ),
                LEADER,
            ],
            at: "15m",
            fires: Some(Firing {
                labels: EAST,
                summary: "The mesh has 80 live members, more than 10% below the number of monitored nodes",
            }),
        },
        Case {
            about: "only virtual nodes have no agent",
            series: &[
                (
                    r#"swimlet_mesh_members{cluster="east",instance="a",state="alive"}"#,
                    "103x60",
                ),
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="Alive"}"#,
                    "100x60",
                ),
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="Unmonitored"}"#,
                    "50x60",
                ),
                LEADER,
            ],
            at: "15m",
            fires: None,
        },
    ],
};

pub(super) const AGENT_MISSING: Alert = Alert {
    name: "SwimletAgentMissing",
    severity: Severity::Warning,
    holds: "10m",
    expr: &[
        "sum by (cluster) (",
        r#"  swimlet_nodes{verdict="AgentMissing"}"#,
        "  and on (cluster, instance) swimlet_aggregator_leader == 1",
        ") > 0",
    ],
    summary: "The swimlet agent is not responding on {{ $value }} live node(s)",
    description: "The kubelets respond but the agents do not. The agents may have crashed, be starved of CPU, or be blocked on UDP 10270. swimlet checks the kubelets directly, which is slower.",
    cases: &[
        Case {
            about: "an agent was killed",
            series: &[
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="AgentMissing"}"#,
                    "0x4 1x40",
                ),
                LEADER,
            ],
            at: "15m",
            fires: Some(Firing {
                labels: EAST,
                summary: "The swimlet agent is not responding on 1 live node(s)",
            }),
        },
        Case {
            about: "an agent restarts",
            series: &[
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="AgentMissing"}"#,
                    "0x4 1x4 0x40",
                ),
                LEADER,
            ],
            at: "15m",
            fires: None,
        },
    ],
};

pub(super) const AGENT_LEFT: Alert = Alert {
    name: "SwimletAgentLeft",
    severity: Severity::Warning,
    holds: "15m",
    expr: &[
        "sum by (cluster) (",
        r#"  swimlet_nodes{verdict="Left"}"#,
        "  and on (cluster, instance) swimlet_aggregator_leader == 1",
        ") > 0",
    ],
    summary: "The swimlet agent shut down and has not returned on {{ $value }} node(s)",
    description: "The agents left the mesh gracefully, for example after an eviction or in a stuck rollout. swimlet checks the kubelets directly, which is slower.",
    cases: &[
        Case {
            about: "an agent was evicted and is not started again",
            series: &[
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="Left"}"#,
                    "0x4 1x60",
                ),
                LEADER,
            ],
            at: "20m",
            fires: Some(Firing {
                labels: EAST,
                summary: "The swimlet agent shut down and has not returned on 1 node(s)",
            }),
        },
        Case {
            about: "a rolling update of 10 minutes",
            series: &[
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="Left"}"#,
                    "0x4 5x20 0x40",
                ),
                LEADER,
            ],
            at: "20m",
            fires: None,
        },
    ],
};

pub(super) const MESH_CUT_OFF: Alert = Alert {
    name: "SwimletMeshCutOff",
    severity: Severity::Warning,
    holds: "5m",
    expr: &[
        "sum by (cluster) (",
        r#"  swimlet_nodes{verdict="MeshCutOff"}"#,
        "  and on (cluster, instance) swimlet_aggregator_leader == 1",
        ") > 0",
    ],
    summary: "Peers cannot reach {{ $value }} node(s) that can still reach the API server",
    description: "The kubelets send heartbeats, so the nodes stay Ready and their pods stay in Services. Other nodes probably cannot reach those pods.",
    cases: &[
        Case {
            about: "a node is cut off from its peers",
            series: &[
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="MeshCutOff"}"#,
                    "0x4 1x40",
                ),
                LEADER,
            ],
            at: "9m",
            fires: Some(Firing {
                labels: EAST,
                summary: "Peers cannot reach 1 node(s) that can still reach the API server",
            }),
        },
        Case {
            about: "for a minute",
            series: &[
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="MeshCutOff"}"#,
                    "0x4 1x2 0x40",
                ),
                LEADER,
            ],
            at: "9m",
            fires: None,
        },
    ],
};

pub(super) const UNVERIFIABLE: Alert = Alert {
    name: "SwimletUnverifiable",
    severity: Severity::Warning,
    holds: "5m",
    expr: &[
        "sum by (cluster) (",
        r#"  swimlet_nodes{verdict="Unverifiable"}"#,
        "  and on (cluster, instance) swimlet_aggregator_leader == 1",
        ") > 0",
    ],
    summary: "swimlet cannot verify the failure of {{ $value }} unresponsive node(s)",
    description: "Too few peers had a working path to these nodes to confirm a failure. swimlet \
        waits instead for their kubelets to stop answering through the API server, which is \
        slower. Check these nodes, and the ports between the nodes.",
    cases: &[
        Case {
            about: "a silent node with no path to it",
            series: &[
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="Unverifiable"}"#,
                    "0x4 1x40",
                ),
                LEADER,
            ],
            at: "9m",
            fires: Some(Firing {
                labels: EAST,
                summary: "swimlet cannot verify the failure of 1 unresponsive node(s)",
            }),
        },
        Case {
            about: "an unreachable node that is marked",
            series: &[
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="Unverifiable"}"#,
                    "0x44",
                ),
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="Unreachable"}"#,
                    "0x4 1x40",
                ),
                LEADER,
            ],
            at: "9m",
            fires: None,
        },
    ],
};

pub(super) const KUBELETS_OUT_OF_REACH: Alert = Alert {
    name: "SwimletKubeletsOutOfReach",
    severity: Severity::Warning,
    holds: "10m",
    // A new leader has tried every port long before that, and a port that closes drops out when
    // its last answer is older than the baseline window.
    expr: &[
        "max by (cluster) (",
        "  swimlet_baseline_paths",
        "  and on (cluster, instance) swimlet_aggregator_leader == 1",
        ")",
        "< on (cluster) 0.9 * sum by (cluster) (",
        r#"  swimlet_nodes{verdict="Alive"}"#,
        "  and on (cluster, instance) swimlet_aggregator_leader == 1",
        ")",
    ],
    summary: "The leader reaches only {{ $value }} kubelets, fewer than 90% of the live nodes",
    description: "Failures of the other nodes may be detected late. Allow TCP 10250 from the nodes \
        that run a swimlet aggregator to all nodes.",
    cases: &[
        Case {
            about: "a new policy closes 10250 while the agents answer",
            series: &[
                (
                    r#"swimlet_baseline_paths{cluster="east",instance="a"}"#,
                    "100x4 40x40",
                ),
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="Alive"}"#,
                    "100x44",
                ),
                LEADER,
            ],
            at: "15m",
            fires: Some(Firing {
                labels: EAST,
                summary: "The leader reaches only 40 kubelets, fewer than 90% of the live nodes",
            }),
        },
        Case {
            about: "agents do not reach each other's kubelets, which many firewalls forbid",
            series: &[
                (
                    r#"swimlet_baseline_paths{cluster="east",instance="a"}"#,
                    "100x44",
                ),
                (
                    r#"swimlet_baseline_paths{cluster="east",instance="n1"}"#,
                    "0x44",
                ),
                (
                    r#"swimlet_nodes{cluster="east",instance="a",verdict="Alive"}"#,
                    "100x44",
                ),
                LEADER,
            ],
            at: "15m",
            fires: None,
        },
    ],
};
