//! The alert for faults of the pod network.

use crate::alert::{Alert, Case, Firing, Severity};

const ON_A: &str =
    r#"swimlet_pod_network_findings{cluster="east",instance="a",kind="Unreachable",scope="node"}"#;
const ON_B: &str =
    r#"swimlet_pod_network_findings{cluster="east",instance="b",kind="Unreachable",scope="node"}"#;
const ONE_NODE: Option<Firing> = Some(Firing {
    labels: &[
        ("cluster", "east"),
        ("kind", "Unreachable"),
        ("scope", "node"),
    ],
    summary: "The pod network has 1 Unreachable finding(s) with scope node",
});

pub(super) const UNHEALTHY: Alert = Alert {
    name: "SwimletPodNetworkUnhealthy",
    severity: Severity::Warning,
    // Findings are already confirmed. This skips those that a restart of the CNI causes.
    holds: "2m",
    // Former leaders report 0.
    expr: &["max by (cluster, kind, scope) (swimlet_pod_network_findings) > 0"],
    summary: "The pod network has {{ $value }} {{ $labels.kind }} finding(s) with scope {{ $labels.scope }}",
    description: "Traffic between pods fails although the hosts answer. The nodes stay Ready and their pods stay in their Services. Run `kubectl swimlet network` to see which nodes are affected.",
    cases: &[
        Case {
            about: "a node stops forwarding pod traffic",
            series: &[(ON_A, "0x4 1x20")],
            at: "6m",
            fires: ONE_NODE,
        },
        Case {
            about: "a new leader inherits the finding",
            series: &[(ON_A, "0x4 1x3 0x20"), (ON_B, "_x8 1x20")],
            at: "5m",
            fires: ONE_NODE,
        },
        Case {
            about: "the CNI restarts on one node",
            series: &[(ON_A, "0x4 1x2 0x20")],
            at: "3m30s",
            fires: None,
        },
    ],
};
