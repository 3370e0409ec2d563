//! Alerts on member health, certificates and versions.

use super::EAST;
use crate::alert::{Alert, Case, Firing, Severity};

pub(super) const VIEWS_DIFFER: Alert = Alert {
    name: "SwimletViewsDiffer",
    severity: Severity::Warning,
    holds: "10m",
    // A join or a death takes seconds to spread; a member that joins has few for a moment.
    expr: &[
        r#"max by (cluster) (swimlet_mesh_members{state="alive"})"#,
        r#"- min by (cluster) (swimlet_mesh_members{state="alive"})"#,
        r#"> clamp_min(0.02 * max by (cluster) (swimlet_mesh_members{state="alive"}), 2)"#,
    ],
    summary: "Mesh members disagree on the number of live members by {{ $value }}",
    description: "The mesh is partitioned, or some members are not receiving membership updates.",
    cases: &[
        Case {
            about: "the mesh is split in two",
            series: &[
                (
                    r#"swimlet_mesh_members{cluster="east",instance="n1",state="alive"}"#,
                    "100x4 60x40",
                ),
                (
                    r#"swimlet_mesh_members{cluster="east",instance="n2",state="alive"}"#,
                    "100x4 40x40",
                ),
            ],
            at: "15m",
            fires: Some(Firing {
                labels: EAST,
                summary: "Mesh members disagree on the number of live members by 20",
            }),
        },
        Case {
            about: "updates are still spreading; clusters differ in size",
            series: &[
                (
                    r#"swimlet_mesh_members{cluster="east",instance="n1",state="alive"}"#,
                    "100x44",
                ),
                (
                    r#"swimlet_mesh_members{cluster="east",instance="n2",state="alive"}"#,
                    "98x44",
                ),
                (
                    r#"swimlet_mesh_members{cluster="west",instance="n3",state="alive"}"#,
                    "5x44",
                ),
            ],
            at: "15m",
            fires: None,
        },
    ],
};

pub(super) const MEMBERS_STARVED: Alert = Alert {
    name: "SwimletMembersStarved",
    severity: Severity::Warning,
    holds: "10m",
    // Above 4 the judge does not count a member's word (verdict::constants::HEALTH_COUNTED_MAX).
    expr: &["count by (cluster) (swimlet_mesh_local_health > 4)"],
    summary: "{{ $value }} swimlet pod(s) degraded by CPU starvation or packet loss",
    description: "They often get no answer from peers that others reach. swimlet ignores their \
        failure reports, so fewer peers can confirm a node failure. Check their nodes for CPU \
        throttling and packet loss.",
    cases: &[
        Case {
            about: "an agent gets no CPU",
            series: &[
                (
                    r#"swimlet_mesh_local_health{cluster="east",instance="n1"}"#,
                    "0x4 8x40",
                ),
                (
                    r#"swimlet_mesh_local_health{cluster="east",instance="n2"}"#,
                    "0x44",
                ),
            ],
            at: "15m",
            fires: Some(Firing {
                labels: EAST,
                summary: "1 swimlet pod(s) degraded by CPU starvation or packet loss",
            }),
        },
        Case {
            about: "slow, but counted",
            series: &[(
                r#"swimlet_mesh_local_health{cluster="east",instance="n1"}"#,
                "4x44",
            )],
            at: "15m",
            fires: None,
        },
    ],
};

pub(super) const CERTIFICATE_EXPIRED: Alert = Alert {
    name: "SwimletCertificateExpired",
    severity: Severity::Critical,
    holds: "",
    expr: &["count by (cluster) (swimlet_certificate_expiry_timestamp_seconds - time() <= 0)"],
    summary: "The certificate of {{ $value }} swimlet pod(s) has expired",
    description: "Other swimlet pods reject new connections from these pods; existing connections \
        keep working. Check their logs for why renewal fails, and avoid restarts until it works.",
    cases: &[
        Case {
            about: "one of two has expired",
            series: &[
                (
                    r#"swimlet_certificate_expiry_timestamp_seconds{cluster="east",instance="a"}"#,
                    "60x20",
                ),
                (
                    r#"swimlet_certificate_expiry_timestamp_seconds{cluster="east",instance="b"}"#,
                    "259200x20",
                ),
            ],
            at: "5m",
            fires: Some(Firing {
                labels: EAST,
                summary: "The certificate of 1 swimlet pod(s) has expired",
            }),
        },
        Case {
            about: "it has not expired yet",
            series: &[(
                r#"swimlet_certificate_expiry_timestamp_seconds{cluster="east",instance="a"}"#,
                "600x20",
            )],
            at: "5m",
            fires: None,
        },
    ],
};

const EXPIRY: &str =
    r#"swimlet_certificate_expiry_timestamp_seconds{cluster="east",instance="n1"}"#;
const LIFETIME: &str = r#"swimlet_certificate_lifetime_seconds{cluster="east",instance="n1"}"#;

pub(super) const CERTIFICATE_EXPIRES_SOON: Alert = Alert {
    name: "SwimletCertificateExpiresSoon",
    severity: Severity::Warning,
    holds: "10m",
    // Renewal is due after a third of a certificate's life; a day is time to mend it by hand. Those that others
    // issue for two days or less are always that near to their end.
    expr: &[
        "count by (cluster) (",
        "  swimlet_certificate_expiry_timestamp_seconds - time() < 24 * 3600",
        "  and swimlet_certificate_lifetime_seconds > 48 * 3600",
        ")",
    ],
    summary: "The certificate of {{ $value }} swimlet pod(s) expires within 24 hours",
    description: "Renewal is overdue. Check these pods' logs for the cause. Renewed certificate \
        files are loaded without a restart.",
    cases: &[
        Case {
            about: "two hours are left",
            series: &[(EXPIRY, "7200x60"), (LIFETIME, "259200x60")],
            at: "15m",
            fires: Some(Firing {
                labels: EAST,
                summary: "The certificate of 1 swimlet pod(s) expires within 24 hours",
            }),
        },
        Case {
            about: "renewed in time",
            series: &[(EXPIRY, "7200x10 259200x50"), (LIFETIME, "259200x60")],
            at: "15m",
            fires: None,
        },
        Case {
            about: "it never lives longer than an hour",
            series: &[(EXPIRY, "2400x60"), (LIFETIME, "3600x60")],
            at: "15m",
            fires: None,
        },
    ],
};

pub(super) const RESTART_LOOP: Alert = Alert {
    name: "SwimletRestartLoop",
    severity: Severity::Warning,
    holds: "",
    expr: &["count by (cluster) (changes(swimlet_start_time_seconds[30m]) >= 3)"],
    summary: "{{ $value }} swimlet pod(s) restarting repeatedly",
    description: "Each of these agents or aggregators restarted at least three times in 30 minutes.",
    cases: &[
        Case {
            about: "an agent is OOM-killed every few minutes",
            series: &[
                (
                    r#"swimlet_start_time_seconds{cluster="east",instance="n1"}"#,
                    "0x8 240x8 480x8 720x30",
                ),
                (
                    r#"swimlet_start_time_seconds{cluster="east",instance="n2"}"#,
                    "0x60",
                ),
            ],
            at: "20m",
            fires: Some(Firing {
                labels: EAST,
                summary: "1 swimlet pod(s) restarting repeatedly",
            }),
        },
        Case {
            about: "a roll-out",
            series: &[(
                r#"swimlet_start_time_seconds{cluster="east",instance="n1"}"#,
                "0x20 600x40",
            )],
            at: "20m",
            fires: None,
        },
    ],
};

pub(super) const QUEUE_OVERFLOW: Alert = Alert {
    name: "SwimletQueueOverflow",
    severity: Severity::Info,
    holds: "15m",
    expr: &["sum by (cluster, queue) (increase(swimlet_queue_dropped_total[10m])) > 0"],
    summary: "The {{ $labels.queue }} queue keeps overflowing",
    description: "A bounded internal queue has been dropping items for 15 minutes. The process is overloaded or the API server is slow.",
    cases: &[
        Case {
            about: "one drop a scrape",
            series: &[(
                r#"swimlet_queue_dropped_total{cluster="east",instance="a",queue="events"}"#,
                "0+1x80",
            )],
            at: "30m",
            fires: Some(Firing {
                labels: &[("cluster", "east"), ("queue", "events")],
                summary: "The events queue keeps overflowing",
            }),
        },
        Case {
            about: "a burst after a mass failure",
            series: &[(
                r#"swimlet_queue_dropped_total{cluster="east",instance="a",queue="events"}"#,
                "0x10 500x70",
            )],
            at: "30m",
            fires: None,
        },
    ],
};

pub(super) const VERSION_SKEW: Alert = Alert {
    name: "SwimletVersionSkew",
    severity: Severity::Info,
    // Longer than a roll-out of 5 % of the nodes at a time.
    holds: "6h",
    expr: &["count by (cluster) (count by (cluster, version) (swimlet_build_info)) > 1"],
    summary: "{{ $value }} versions of swimlet have been running for over 6 hours",
    description: "A rollout is probably stuck. Adjacent releases are compatible, but finish the rollout or roll it back.",
    cases: &[
        Case {
            about: "a roll-out is stuck",
            series: &[
                (
                    r#"swimlet_build_info{cluster="east",instance="n1",role="agent",version="0.1.0"}"#,
                    "1x1000",
                ),
                (
                    r#"swimlet_build_info{cluster="east",instance="n2",role="agent",version="0.2.0"}"#,
                    "1x1000",
                ),
            ],
            at: "7h",
            fires: Some(Firing {
                labels: EAST,
                summary: "2 versions of swimlet have been running for over 6 hours",
            }),
        },
        Case {
            about: "a roll-out of two hours",
            series: &[
                (
                    r#"swimlet_build_info{cluster="east",instance="n1",role="agent",version="0.1.0"}"#,
                    "1x240 _x760",
                ),
                (
                    r#"swimlet_build_info{cluster="east",instance="n2",role="agent",version="0.2.0"}"#,
                    "1x1000",
                ),
            ],
            at: "7h",
            fires: None,
        },
    ],
};
