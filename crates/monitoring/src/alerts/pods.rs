//! The alert for failed nodes whose pods are still Ready.

use super::EAST;
use crate::alert::{Alert, Case, Firing, Severity};

const PENDING: &str = r#"swimlet_pods_pending_nodes{cluster="east",instance="a"}"#;

pub(super) const PODS_PENDING: Alert = Alert {
    name: "SwimletPodsPending",
    severity: Severity::Critical,
    // The pods of a third of 5,000 nodes take 45 s.
    holds: "2m",
    // Standby aggregators report 0.
    expr: &["max by (cluster) (swimlet_pods_pending_nodes) > 0"],
    summary: "{{ $value }} failed node(s) are Ready=Unknown, but their pods are still Ready",
    description: "The pods still receive traffic from their Services, and Kubernetes may never mark them. A pause, a hold, observe mode or API errors keep swimlet from doing so. Run `kubectl swimlet mark-pods`.",
    cases: &[
        Case {
            about: "a pause came between two Nodes and their pods",
            series: &[(PENDING, "0x4 2x20")],
            at: "6m",
            fires: Some(Firing {
                labels: EAST,
                summary: "2 failed node(s) are Ready=Unknown, but their pods are still Ready",
            }),
        },
        Case {
            about: "the pods of a failed zone are being marked",
            series: &[(PENDING, "0x4 1667 900 200 0x20")],
            at: "3m30s",
            fires: None,
        },
    ],
};
