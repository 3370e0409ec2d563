//! Alerts on leader election and aggregator availability.

use super::{EAST, FOLLOWER, LEADER};
use crate::alert::{Alert, Case, Firing, Severity};

pub(super) const TWO_LEADERS: Alert = Alert {
    name: "SwimletTwoLeaders",
    severity: Severity::Critical,
    holds: "1m",
    expr: &["sum by (cluster) (swimlet_aggregator_leader) > 1"],
    summary: "{{ $value }} aggregators report that they are the leader",
    description: "Only one aggregator should hold the leader election Lease. Look for a second installation, a stuck process, or several clusters scraped without a cluster label.",
    cases: &[
        Case {
            about: "two lead",
            series: &[
                LEADER,
                (
                    r#"swimlet_aggregator_leader{cluster="east",instance="b"}"#,
                    "0x4 1x20",
                ),
            ],
            at: "5m",
            fires: Some(Firing {
                labels: EAST,
                summary: "2 aggregators report that they are the leader",
            }),
        },
        Case {
            about: "a takeover seen in one scrape, and a leader in each cluster",
            series: &[
                (
                    r#"swimlet_aggregator_leader{cluster="east",instance="a"}"#,
                    "1x5 0x20",
                ),
                (
                    r#"swimlet_aggregator_leader{cluster="east",instance="b"}"#,
                    "0x4 1x20",
                ),
                (
                    r#"swimlet_aggregator_leader{cluster="west",instance="c"}"#,
                    "1x24",
                ),
            ],
            at: "5m",
            fires: None,
        },
    ],
};

pub(super) const NO_LEADER: Alert = Alert {
    name: "SwimletNoLeader",
    severity: Severity::Warning,
    // A takeover lasts 14 s at most.
    holds: "2m",
    expr: &[
        "count by (cluster) (swimlet_build_info)",
        "unless on (cluster)",
        "sum by (cluster) (swimlet_aggregator_leader) > 0",
    ],
    summary: "No aggregator is the leader: swimlet cannot mark failed nodes",
    description: "Only Kubernetes detects node failures now. That takes 40 to 60 s by default, or longer if you raised node-monitor-grace-period.",
    cases: &[
        Case {
            about: "agents run, no aggregator leads",
            series: &[
                (
                    r#"swimlet_build_info{cluster="east",instance="n1",role="agent",version="0.1.0"}"#,
                    "1x20",
                ),
                FOLLOWER,
            ],
            at: "5m",
            fires: Some(Firing {
                labels: EAST,
                summary: "No aggregator is the leader: swimlet cannot mark failed nodes",
            }),
        },
        Case {
            about: "a takeover",
            series: &[
                (
                    r#"swimlet_build_info{cluster="east",instance="n1",role="agent",version="0.1.0"}"#,
                    "1x20",
                ),
                (
                    r#"swimlet_aggregator_leader{cluster="east",instance="a"}"#,
                    "1x6 0x20",
                ),
                (
                    r#"swimlet_aggregator_leader{cluster="east",instance="b"}"#,
                    "0x8 1x20",
                ),
            ],
            at: "5m",
            fires: None,
        },
    ],
};

pub(super) const AGGREGATORS_MISSING: Alert = Alert {
    name: "SwimletAggregatorsMissing",
    severity: Severity::Warning,
    holds: "10m",
    expr: &["count by (cluster) (swimlet_aggregator_leader) < 2"],
    summary: "Only one aggregator is running: failover is not possible",
    description: "Prometheus sees one aggregator; the default is three. If it fails, only Kubernetes detects node failures.",
    cases: &[
        Case {
            about: "two of three are gone",
            series: &[LEADER],
            at: "15m",
            fires: Some(Firing {
                labels: EAST,
                summary: "Only one aggregator is running: failover is not possible",
            }),
        },
        Case {
            about: "one of three is gone",
            series: &[LEADER, FOLLOWER],
            at: "15m",
            fires: None,
        },
    ],
};

pub(super) const ABSENT: Alert = Alert {
    name: "SwimletAbsent",
    severity: Severity::Warning,
    holds: "10m",
    expr: &["absent(swimlet_build_info)"],
    summary: "Prometheus has no swimlet metrics",
    description: "swimlet is not running, or Prometheus is not scraping it. No other swimlet alert can fire.",
    cases: &[
        Case {
            about: "nothing is scraped",
            series: &[("up{job=\"other\"}", "1x60")],
            at: "15m",
            fires: Some(Firing {
                labels: &[],
                summary: "Prometheus has no swimlet metrics",
            }),
        },
        Case {
            about: "one agent is scraped",
            series: &[(
                r#"swimlet_build_info{instance="n1",role="agent",version="0.1.0"}"#,
                "1x60",
            )],
            at: "15m",
            fires: None,
        },
    ],
};
