//! Alerts on the fencer. None of them fires unless the fencer is enabled.
//!
//! The gauges are read from the leader, because a fencer that has lost the API server keeps its
//! last values.

use super::EAST;
use crate::alert::{Alert, Case, Firing, Severity};

const FIRST: &str = r#"swimlet_fencer_leader{cluster="east",instance="f"}"#;
const SECOND: &str = r#"swimlet_fencer_leader{cluster="east",instance="g"}"#;
const LEADER: (&str, &str) = (FIRST, "1x120");
const FIRST_UP: &str = r#"up{cluster="east",instance="f"}"#;
const SECOND_UP: &str = r#"up{cluster="east",instance="g"}"#;
const STALLED: &str = r#"swimlet_fences_stalled{cluster="east",instance="f"}"#;
const PENDING: &str = r#"swimlet_fences{cluster="east",instance="f",phase="Pending"}"#;
const RELEASING: &str = r#"swimlet_fences{cluster="east",instance="f",phase="Releasing"}"#;
const RELEASED: &str = r#"swimlet_fences{cluster="east",instance="f",phase="Released"}"#;
const BLOCKED: &str = r#"swimlet_fence_repairs_blocked{cluster="east",instance="f"}"#;
const FAILING: &str = r#"swimlet_fence_devices{cluster="east",instance="f",state="failing"}"#;
const UNTAINT: &str = r#"swimlet_fencer_actions_total{cluster="east",instance="f",action="untaint",outcome="failed"}"#;
const REPLICAS: &str =
    r#"kube_deployment_spec_replicas{cluster="east",deployment="swimlet-fencer"}"#;
const ON_THE_LEADER: &str = "  and on (cluster, instance) swimlet_fencer_leader == 1";

const fn fires(summary: &'static str) -> Option<Firing> {
    Some(Firing {
        labels: EAST,
        summary,
    })
}

pub(super) const FENCE_STALLED: Alert = Alert {
    name: "SwimletFenceStalled",
    severity: Severity::Critical,
    holds: "2m",
    expr: &[
        "max by (cluster) (",
        // A release whose writes keep failing counts as stalled only after two minutes.
        r#"  (swimlet_fences_stalled or min_over_time(swimlet_fences{phase="Releasing"}[2m]))"#,
        ON_THE_LEADER,
        ") > 0",
    ],
    summary: "{{ $value }} fence(s) cannot continue without an operator",
    description: "A failed node's StatefulSet pods and volumes may stay on it until you act. Usually its fence device does not answer, rejects the request or does not cut the power. Run `kubectl get nodefences -o wide`.",
    cases: &[
        Case {
            about: "a BMC does not answer",
            series: &[LEADER, (STALLED, "0x4 1x20"), (RELEASING, "0x24")],
            at: "5m",
            fires: fires("1 fence(s) cannot continue without an operator"),
        },
        Case {
            about: "a webhook rejects every pod deletion",
            series: &[LEADER, (STALLED, "0x24"), (RELEASING, "0x4 1x20")],
            at: "7m",
            fires: fires("1 fence(s) cannot continue without an operator"),
        },
        Case {
            about: "the first method times out, and the second cuts the power",
            series: &[LEADER, (STALLED, "0x4 1 1 0x20"), (RELEASING, "0x6 1 0x20")],
            at: "5m",
            fires: None,
        },
        Case {
            about: "a standby has an old value",
            series: &[(FIRST, "0x24"), (STALLED, "1x24"), (SECOND, "1x24")],
            at: "5m",
            fires: None,
        },
    ],
};

pub(super) const REPAIRS_BLOCKED: Alert = Alert {
    name: "SwimletRepairsBlocked",
    severity: Severity::Warning,
    holds: "1m",
    expr: &[
        "max by (cluster) (",
        "  swimlet_fence_repairs_blocked",
        ON_THE_LEADER,
        ") > 0",
    ],
    summary: "{{ $value }} unhealthy node(s) are not repaired, because others in their pool are unhealthy too",
    description: "The fencer cuts no power, because the nodes may share a cause that a reboot does not fix. Check recent changes to the container runtime, the kubelet and the network plugin.",
    cases: &[
        Case {
            about: "a new container runtime hangs on three nodes",
            series: &[LEADER, (BLOCKED, "0x4 3x20")],
            at: "5m",
            fires: fires(
                "3 unhealthy node(s) are not repaired, because others in their pool are unhealthy too",
            ),
        },
        Case {
            about: "two nodes are briefly not Ready",
            series: &[LEADER, (BLOCKED, "0x9 2 0x10")],
            at: "5m",
            fires: None,
        },
        Case {
            about: "a standby has an old value",
            series: &[(FIRST, "0x24"), (BLOCKED, "2x24"), (SECOND, "1x24")],
            at: "5m",
            fires: None,
        },
    ],
};

pub(super) const FENCE_OVERDUE: Alert = Alert {
    name: "SwimletFenceOverdue",
    severity: Severity::Warning,
    // Far above the default powerOffDelaySeconds, which an operator may raise to the boot time.
    holds: "30m",
    expr: &[
        "sum by (cluster) (",
        r#"  swimlet_fences{phase=~"Pending|Admitted|PoweringOff"}"#,
        ON_THE_LEADER,
        ") > 0",
    ],
    summary: "{{ $value }} fence(s) have not released their node's pods",
    description: "A node has been unreachable or unhealthy for 30 minutes and still has its pods. The fencer may be unable to reach the leading aggregator, or a pause, a hold or observe mode may block it.",
    cases: &[
        Case {
            about: "the fencer cannot reach the leading aggregator",
            series: &[LEADER, (PENDING, "0x4 1x80")],
            at: "35m",
            fires: fires("1 fence(s) have not released their node's pods"),
        },
        Case {
            about: "a fence waits ten minutes for a reboot",
            series: &[LEADER, (PENDING, "1x20 0x60"), (RELEASED, "0x20 1x60")],
            at: "35m",
            fires: None,
        },
    ],
};

pub(super) const ACTIONS_FAILING: Alert = Alert {
    name: "SwimletFenceActionsFailing",
    severity: Severity::Warning,
    // Longer than the range, so that the failures must span five minutes.
    holds: "15m",
    expr: &[
        r#"sum by (cluster, action) (increase(swimlet_fencer_actions_total{outcome="failed"}[10m])) > 0"#,
    ],
    summary: "The fencer's action {{ $labels.action }} keeps failing",
    description: "A fence device or the API server rejects the fencer's requests. A fence cannot finish, or a node that has returned keeps the out-of-service taint.",
    cases: &[
        Case {
            about: "a webhook rejects the removal of the taint",
            series: &[(UNTAINT, "0x4 30+30x40")],
            at: "20m",
            fires: Some(Firing {
                labels: &[("cluster", "east"), ("action", "untaint")],
                summary: "The fencer's action untaint keeps failing",
            }),
        },
        Case {
            about: "the API server fails for a minute",
            series: &[(UNTAINT, "0x4 30 60x40")],
            at: "20m",
            fires: None,
        },
    ],
};

pub(super) const DEVICE_FAILING: Alert = Alert {
    name: "SwimletFenceDeviceFailing",
    severity: Severity::Warning,
    // The devices are checked every five minutes.
    holds: "15m",
    expr: &[
        "max by (cluster) (",
        r#"  swimlet_fence_devices{state="failing"}"#,
        ON_THE_LEADER,
        ") > 0",
    ],
    summary: "{{ $value }} fence device(s) fail their health check",
    description: "The fencer cannot use these devices, so their nodes may not be fenced when they fail. Run `kubectl swimlet doctor`.",
    cases: &[
        Case {
            about: "the BMCs have a new password",
            series: &[LEADER, (FAILING, "0x4 12x40")],
            at: "20m",
            fires: fires("12 fence device(s) fail their health check"),
        },
        Case {
            about: "a BMC misses one check",
            series: &[LEADER, (FAILING, "0x30 1x10")],
            at: "20m",
            fires: None,
        },
    ],
};

pub(super) const NODE_FENCED: Alert = Alert {
    name: "SwimletNodeFenced",
    severity: Severity::Warning,
    holds: "15m",
    expr: &[
        "sum by (cluster) (",
        r#"  swimlet_fences{phase=~"Released|Returning"}"#,
        ON_THE_LEADER,
        ") > 0",
    ],
    summary: "{{ $value }} fenced node(s) have not returned",
    description: "Their pods were released. Each node counts towards maxFenced until it returns or is deleted, so the next failure in its pool may not be fenced.",
    cases: &[
        Case {
            about: "a machine stays off",
            series: &[LEADER, (RELEASED, "0x4 1x40")],
            at: "20m",
            fires: fires("1 fenced node(s) have not returned"),
        },
        Case {
            about: "a machine boots within ten minutes",
            series: &[LEADER, (RELEASED, "0x4 1x20 0x20")],
            at: "20m",
            fires: None,
        },
    ],
};

pub(super) const NO_FENCER_LEADER: Alert = Alert {
    name: "SwimletNoFencerLeader",
    severity: Severity::Warning,
    holds: "5m",
    // A fencer that is down is still a scrape target. One that was uninstalled is not. A pod that
    // never got an address is known only to kube-state-metrics.
    expr: &[
        "count by (cluster) (",
        "  (up and on (cluster, instance) last_over_time(swimlet_fencer_leader[6h]))",
        r#"  or up{pod=~"swimlet-fencer-.+"}"#,
        r#"  or kube_deployment_spec_replicas{deployment="swimlet-fencer"} > 0"#,
        ")",
        "unless on (cluster)",
        "sum by (cluster) (swimlet_fencer_leader) > 0",
    ],
    summary: "No fencer is the leader: swimlet cannot fence failed nodes",
    description: "Failed nodes keep their StatefulSet pods and volumes, and nodes that return keep the out-of-service taint.",
    cases: &[
        Case {
            about: "no fencer gets the Lease",
            series: &[(FIRST_UP, "1x24"), (FIRST, "0x24")],
            at: "10m",
            fires: fires("No fencer is the leader: swimlet cannot fence failed nodes"),
        },
        Case {
            about: "the fencers crash",
            series: &[(FIRST_UP, "1x4 0x20"), (FIRST, "1x4 stale")],
            at: "10m",
            fires: fires("No fencer is the leader: swimlet cannot fence failed nodes"),
        },
        Case {
            about: "the fencer's image cannot be pulled",
            series: &[(
                r#"up{cluster="east",instance="f",pod="swimlet-fencer-1-a"}"#,
                "0x24",
            )],
            at: "10m",
            fires: fires("No fencer is the leader: swimlet cannot fence failed nodes"),
        },
        Case {
            about: "no fencer pod can be scheduled",
            series: &[(REPLICAS, "2x24")],
            at: "10m",
            fires: fires("No fencer is the leader: swimlet cannot fence failed nodes"),
        },
        Case {
            about: "the fencer starts after two minutes",
            series: &[(REPLICAS, "2x24"), (FIRST, "_x4 1x20")],
            at: "10m",
            fires: None,
        },
        Case {
            about: "a standby takes over",
            series: &[
                (FIRST_UP, "1x4 0x20"),
                (FIRST, "1x4 stale"),
                (SECOND_UP, "1x24"),
                (SECOND, "0x5 1x20"),
            ],
            at: "10m",
            fires: None,
        },
        Case {
            about: "the fencer is uninstalled, and an aggregator runs",
            series: &[
                (FIRST_UP, "1x4 stale"),
                (FIRST, "1x4 stale"),
                (r#"up{cluster="east",instance="a"}"#, "1x24"),
                super::LEADER,
            ],
            at: "10m",
            fires: None,
        },
    ],
};
