use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use jiff::SignedDuration;
use serde_json::json;
use swimlet_podnet::Kind;
use swimlet_process::{OwnMetrics, catalogue::pod_network};
use swimlet_protocol::{Moment, Role, Zone};
use swimlet_transport::LinkStats;

use super::*;

fn node(name: &str) -> NodeName {
    name.parse().unwrap()
}

fn zone(name: &str) -> Zone {
    name.parse().unwrap()
}

fn measured(sent: u64, lost: u64, rtt_ms: u64) -> Quality {
    let rtt = Some(Duration::from_millis(rtt_ms));
    Quality { sent, lost, rtt }
}

/// A broken pair since a minute before the epoch, and a broken node since a minute after it.
fn snapshot() -> Arc<Snapshot> {
    let finding = |kind, scope, minutes| {
        let since = Moment::ORIGIN;
        let began = Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minutes);
        (Finding { kind, scope, since }, began)
    };
    Arc::new(Snapshot {
        findings: vec![
            finding(Kind::NoDirectPath, Scope::Pair(node("a"), node("b")), -1),
            finding(Kind::Unreachable, Scope::Node(node("c")), 1),
        ],
        summary: Summary {
            pods: 6,
            reporting: 5,
            silent: vec![node("d")],
            relayed: vec![node("c")],
            table: Table {
                zones: vec![
                    (zone("east"), zone("west"), measured(4, 1, 1)),
                    (zone("west"), zone("east"), measured(4, 3, 5)),
                ],
                worst_nodes: vec![(node("c"), measured(4, 3, 5))],
                worst_pairs: Vec::new(),
            },
        },
    })
}

#[test]
fn only_the_leader_reports_the_pod_network() {
    let networks = Networks {
        pod: watch::channel(Some(snapshot())).1,
        host: watch::channel(Table::default()).1,
    };
    let report = |leads| networks.report("a".to_owned(), leads, Timestamp::UNIX_EPOCH);
    assert_eq!(report(false).pod_network, None);

    let pods = serde_json::to_value(report(true).pod_network).unwrap();
    let fields = ["kind", "scope", "nodes", "since_ms"];
    let findings = pods["findings"].as_array().unwrap().iter();
    let findings = findings.map(|found| json!(fields.map(|field| &found[field])));
    let expected = [
        json!(["Unreachable", "node", ["c"], 0]),
        json!(["NoDirectPath", "pair", ["a", "b"], 60_000]),
    ];
    assert_eq!(findings.collect::<Vec<_>>(), expected);
    assert_eq!([&pods["silent"][0], &pods["relayed"][0]], ["d", "c"]);
    assert_eq!(
        pods["paths"]["zones"][0],
        json!({ "from": "east", "to": "west", "quality": { "sent": 4, "lost": 1, "rtt_ms": 1.0 } })
    );
}

/// A former leader must not keep the alert firing, and with monitoring off there are no series.
#[tokio::test]
async fn metrics_appear_with_the_first_snapshot_and_reset_with_the_leadership() {
    let metrics = OwnMetrics::new(Role::Aggregator).unwrap();
    let (publisher, snapshots) = watch::channel(None);
    let mut task = pin!(metrics.clone().within(gauges::follow(snapshots)));
    let mut series = async |snapshot| {
        publisher.send_replace(snapshot);
        assert!(futures::poll!(task.as_mut()).is_pending());
        let text = metrics.render();
        let lines = text.lines();
        let pod_network_lines = lines.filter_map(|line| line.strip_prefix("swimlet_pod_network_"));
        pod_network_lines.map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(series(None).await, [""; 0]);

    let leading = series(Some(snapshot())).await;
    assert_eq!(leading.len(), 18, "{leading:#?}");
    for line in [
        r#"findings{kind="Unreachable",scope="node"} 1"#,
        r#"findings{kind="NoDirectPath",scope="pair"} 1"#,
        r#"findings{kind="Unreachable",scope="cluster"} 0"#,
        r#"pods{state="reporting"} 5"#,
        r#"pods{state="not_reporting"} 1"#,
        "relayed_pods 1",
        r#"loss_ratio{paths="between_zones"} 0.5"#,
        r#"loss_ratio{paths="within_zones"} NaN"#,
        r#"loss_ratio{paths="worst_node"} 0.75"#,
        r#"round_trip_seconds{paths="between_zones"} 0.002"#,
    ] {
        assert!(
            leading.iter().any(|row| row == line),
            "{line}: {leading:#?}"
        );
    }

    for line in series(None).await {
        assert!(line.ends_with(" 0") || line.ends_with(" NaN"), "{line}");
    }
    drop(publisher);
    assert!(futures::poll!(task).is_pending(), "the process would exit");
}

#[test]
fn the_metrics_catalogue_lists_every_kind_of_finding() {
    assert_eq!(pod_network::KINDS, Kind::ALL.map(Kind::as_str));
}

fn link(peer: &str, connection: u64, [sent, lost, received]: [u64; 3]) -> LinkStats {
    LinkStats {
        peer: format!("spiffe://test/{peer}").parse().unwrap(),
        connection,
        sent,
        lost,
        received,
        rtt: Duration::from_millis(2),
    }
}

fn zones() -> BTreeMap<NodeName, Zone> {
    [(node("a"), zone("east")), (node("b"), zone("west"))].into()
}

#[test]
fn each_packet_of_a_link_is_sampled_once_and_only_after_an_answer() {
    let mut sampler = Sampler::new(node("a"));
    sampler.sample(Moment::ORIGIN, &[link("node/b", 1, [0; 3])], &zones());
    let mut total = |connection, counters| {
        let links = [link("node/b", connection, counters)];
        sampler.sample(Moment::ORIGIN, &links, &zones()).worst_pairs[0].2
    };
    assert_eq!(total(1, [10, 1, 5]), measured(10, 1, 2));
    assert_eq!(total(1, [14, 1, 8]), measured(14, 1, 2));
    assert_eq!(total(1, [30, 1, 8]), measured(14, 1, 2), "an outage");
    assert_eq!(total(1, [31, 17, 9]), measured(31, 17, 2), "its end");
    assert_eq!(total(2, [4, 0, 3]), measured(31, 17, 2), "a new link");
    assert_eq!(total(2, [44, 0, 12]), measured(71, 17, 2), "its traffic");
}

/// After a roll-out every link is new.
#[test]
fn packets_that_a_restarting_agent_missed_are_not_loss() {
    let mut sampler = Sampler::new(node("a"));
    let mut sample = |connection, counters| {
        let links = [link("node/b", connection, counters)];
        sampler.sample(Moment::ORIGIN, &links, &zones()).worst_pairs
    };
    sample(1, [9, 2, 5]);
    sample(1, [19, 2, 15]);
    // The old process no longer answers, and the new one misses the first handshake packets.
    sample(1, [25, 2, 15]);
    sample(2, [12, 3, 6]);
    assert_eq!(sample(2, [22, 3, 16])[0].2, measured(20, 0, 2));
}

#[test]
fn the_host_table_has_only_the_agents_of_other_nodes() {
    let peers = ["node/a", "node/b", "aggregator/b", "node/deleted"];
    let mut sampler = Sampler::new(node("a"));
    let [_, table] = [[0; 3], [4, 0, 4]].map(|counters| {
        let links = (0..).zip(peers).map(|(id, peer)| link(peer, id, counters));
        sampler.sample(Moment::ORIGIN, &links.collect::<Vec<_>>(), &zones())
    });
    assert_eq!(
        table.zones,
        [(zone("east"), zone("west"), measured(4, 0, 2))]
    );
}
