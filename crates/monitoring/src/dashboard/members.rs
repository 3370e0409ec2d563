//! The mesh and its members.

use super::{Kind, Panel, Row, Unit, by};

pub(super) const MESH: Row = Row {
    title: "Mesh health",
    panels: &[
        Panel {
            title: "Members by state",
            about: "Agents and aggregators as seen by the leader, excluding the leader itself.",
            kind: Kind::Stacked,
            unit: Unit::Count,
            width: 8,
            empty: "no leader",
            queries: &[by(
                r#"sum by (state) (swimlet_mesh_members{cluster=~"$cluster"} and on (cluster, instance) swimlet_aggregator_leader{cluster=~"$cluster"} == 1)"#,
                "{{state}}",
            )],
        },
        Panel {
            title: "Membership disagreement",
            about: "Highest minus lowest count of live members that any member reports. Expect 0, except for a few seconds after a change. A lasting difference indicates a partition or lost updates.",
            kind: Kind::Lines,
            unit: Unit::Count,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"max by (cluster) (swimlet_mesh_members{cluster=~"$cluster",state="alive"}) - min by (cluster) (swimlet_mesh_members{cluster=~"$cluster",state="alive"})"#,
                "difference {{cluster}}",
            )],
        },
        Panel {
            title: "Failed probes",
            about: "The fraction of direct probes that got no response.",
            kind: Kind::Lines,
            unit: Unit::Share,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"sum(rate(swimlet_mesh_probes_total{cluster=~"$cluster",result="missed"}[$__rate_interval])) / sum(rate(swimlet_mesh_probes_total{cluster=~"$cluster"}[$__rate_interval]))"#,
                "missed",
            )],
        },
        Panel {
            title: "Local health score",
            about: "Lifeguard's local health multiplier, from 0 (healthy) to 8. Above 4, swimlet ignores the member's failure reports.",
            kind: Kind::Lines,
            unit: Unit::Count,
            width: 8,
            empty: "not scraped",
            queries: &[
                by(
                    r#"max(swimlet_mesh_local_health{cluster=~"$cluster"})"#,
                    "worst",
                ),
                by(
                    r#"avg(swimlet_mesh_local_health{cluster=~"$cluster"})"#,
                    "mean",
                ),
            ],
        },
        Panel {
            title: "Connections per member",
            about: "Open QUIC connections. Each member probes about ten peers, or all of them in a mesh of up to 11. Aggregators also have connections to agents.",
            kind: Kind::Lines,
            unit: Unit::Count,
            width: 8,
            empty: "not scraped",
            queries: &[
                by(r#"max(swimlet_mesh_links{cluster=~"$cluster"})"#, "max"),
                by(r#"avg(swimlet_mesh_links{cluster=~"$cluster"})"#, "mean"),
                by(r#"min(swimlet_mesh_links{cluster=~"$cluster"})"#, "min"),
            ],
        },
        Panel {
            title: "Handshakes and dials",
            about: "Close to zero in steady state. Failed handshakes indicate rejected certificates, members of another cluster, or clock skew.",
            kind: Kind::Lines,
            unit: Unit::PerSecond,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"sum by (what) (rate(swimlet_transport_total{cluster=~"$cluster",what=~"handshakes_accepted|handshakes_refused|handshakes_stalled|handshakes_failed|dials|dials_failed"}[$__rate_interval]))"#,
                "{{what}}",
            )],
        },
        Panel {
            title: "Mesh messages",
            about: "Frames sent and received by all members.",
            kind: Kind::Lines,
            unit: Unit::PerSecond,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"sum by (what) (rate(swimlet_transport_total{cluster=~"$cluster",what=~"frames_sent|frames_received"}[$__rate_interval]))"#,
                "{{what}}",
            )],
        },
        Panel {
            title: "Transport drops",
            about: "Frames that could not be sent or processed, and UDP packets that are not swimlet traffic.",
            kind: Kind::Stacked,
            unit: Unit::PerSecond,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"sum by (what) (rate(swimlet_transport_total{cluster=~"$cluster",what=~"frames_unsent_no_link|frames_unsent_full|frames_dropped_queue_full|frames_malformed|frames_other_version|udp_garbage|udp_oversized|events_dropped_queue_full"}[$__rate_interval]))"#,
                "{{what}}",
            )],
        },
        Panel {
            title: "Mesh drops",
            about: "Dropped frames, membership updates and failure reports by reason. Harmless duplicates (`stale`) are excluded.",
            kind: Kind::Stacked,
            unit: Unit::PerSecond,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"sum by (reason) (rate(swimlet_mesh_dropped_total{cluster=~"$cluster",reason!="stale"}[$__rate_interval]))"#,
                "{{reason}}",
            )],
        },
        Panel {
            title: "Round-trip time",
            about: "Each member's mean round-trip time to its peers. A healthy member's probe times out after 500 ms.",
            kind: Kind::Lines,
            unit: Unit::Seconds,
            width: 12,
            empty: "not scraped",
            queries: &[
                by(
                    r#"max(swimlet_mesh_round_trip_seconds{cluster=~"$cluster"})"#,
                    "worst",
                ),
                by(
                    r#"avg(swimlet_mesh_round_trip_seconds{cluster=~"$cluster"})"#,
                    "mean",
                ),
            ],
        },
        Panel {
            title: "Timer delay",
            about: "How late members' timers fire. From 20 ms on, a member is short of CPU and slows its work down. A late leader marks nodes later.",
            kind: Kind::Lines,
            unit: Unit::Seconds,
            width: 12,
            empty: "not scraped",
            queries: &[
                by(
                    r#"max(swimlet_mesh_delay_seconds{cluster=~"$cluster"} and on (cluster, instance) swimlet_aggregator_leader{cluster=~"$cluster"} == 1)"#,
                    "leader",
                ),
                by(
                    r#"max(swimlet_mesh_delay_seconds{cluster=~"$cluster"})"#,
                    "worst",
                ),
                by(
                    r#"avg(swimlet_mesh_delay_seconds{cluster=~"$cluster"})"#,
                    "mean",
                ),
            ],
        },
    ],
};

pub(super) const AGENTS: Row = Row {
    title: "Agents",
    panels: &[
        Panel {
            title: "Members by role and version",
            about: "Processes that Prometheus scrapes. Two versions for a long time indicate a stuck rollout.",
            kind: Kind::Stacked,
            unit: Unit::Count,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"count by (role, version) (swimlet_build_info{cluster=~"$cluster"})"#,
                "{{role}} {{version}}",
            )],
        },
        Panel {
            title: "Agent self-checks passing",
            about: "The fraction of agents whose local check passes. A check that is not configured, or a kubelet that does not serve port 10248, counts as failing.",
            kind: Kind::Lines,
            unit: Unit::Share,
            width: 8,
            empty: "no agent is scraped",
            queries: &[by(
                r#"avg by (check) (swimlet_agent_check_passing{cluster=~"$cluster"})"#,
                "{{check}}",
            )],
        },
        Panel {
            title: "Restarts",
            about: "Restarts of agents and aggregators in the last 10 minutes.",
            kind: Kind::Lines,
            unit: Unit::Count,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"sum(changes(swimlet_start_time_seconds{cluster=~"$cluster"}[10m]))"#,
                "restarts",
            )],
        },
        Panel {
            title: "Reachable kubelets per member",
            about: "Kubelet endpoints each member reached in the last 25 minutes. A failed check counts as evidence only for these. If all members are near 0, TCP 10250 is blocked and detection waits for heartbeats to stop.",
            kind: Kind::Lines,
            unit: Unit::Count,
            width: 8,
            empty: "not scraped",
            queries: &[
                by(r#"max(swimlet_baseline_paths{cluster=~"$cluster"})"#, "max"),
                by(
                    r#"avg(swimlet_baseline_paths{cluster=~"$cluster"})"#,
                    "mean",
                ),
                by(r#"min(swimlet_baseline_paths{cluster=~"$cluster"})"#, "min"),
            ],
        },
        Panel {
            title: "Most degraded members",
            about: "The ten worst local health scores. One degraded member points to its host, many to the network.",
            kind: Kind::Ranked,
            unit: Unit::Count,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"topk(10, swimlet_mesh_local_health{cluster=~"$cluster"})"#,
                "{{instance}}",
            )],
        },
        Panel {
            title: "Certificates closest to expiry",
            about: "Time left for the ten certificates that expire first.",
            kind: Kind::Ranked,
            unit: Unit::Seconds,
            width: 8,
            empty: "not scraped",
            queries: &[by(
                r#"bottomk(10, swimlet_certificate_expiry_timestamp_seconds{cluster=~"$cluster"} - time())"#,
                "{{instance}}",
            )],
        },
    ],
};
