//! Orders with a host's ports, and peers of the release that does not know them.

use super::*;
use crate::orders::Targets;

/// The largest host part, and two pods.
fn outage(node: u16) -> Outage {
    let mut outage = Outage::from(failure(node, 2));
    outage.host_addresses = (1_000..1_005).map(|index| pod(node, index)).collect();
    outage.host_ports = (6_443..7_000).collect();
    outage
}

fn fetch(format: Format, ledger: &mut Ledger, orders: &mut Orders) -> Targets {
    while ask_in(format, ledger, orders, at(1)).is_some_and(|page| orders.apply(at(1), at(1), page))
    {
    }
    assert_eq!(ledger.lagging(at(1)), []);
    orders.targets(at(1))
}

#[test]
fn a_host_is_a_target_only_on_its_listed_ports_and_until_the_withdrawal() {
    let (mut ledger, mut orders) = (ledger(1), Orders::new(0));
    ledger.update_outages(at(1), (1..=3).map(outage).collect(), VALID);
    let targets = fetch(Format::Current, &mut ledger, &mut orders);
    assert_eq!(targets.len(), 3 * (2 + 4 * 256));
    let has = |port| targets.get((pod(1, 1_000), port)).is_some();
    assert_eq!([6_443, 6_442, 10_250].map(has), [true, false, false]);
    ledger.update_outages(at(1), Vec::new(), VALID);
    assert_eq!(fetch(Format::Current, &mut ledger, &mut orders).len(), 0);
}

#[test]
fn the_first_format_has_only_the_pods_of_unknown_nodes_and_a_change_of_format_loses_nothing() {
    let (mut ledger, mut orders) = (ledger(1), Orders::new(0));
    let mut outages: Vec<_> = (0..100).map(outage).collect();
    (outages[0].failure.state.is_unknown, outages[0].is_pods_only) = (false, true);
    ledger.update_outages(at(1), outages, VALID);
    assert_eq!(fetch(Format::V1, &mut ledger, &mut orders).len(), 99 * 2);
    let targets = fetch(Format::Current, &mut ledger, &mut orders);
    assert_eq!(targets.len(), 100 * (2 + 4 * 256));
    // Withdrawals are the smallest orders, so they fill a datagram most tightly.
    ledger.update_outages(at(1), Vec::new(), VALID);
    assert_eq!(fetch(Format::V1, &mut ledger, &mut orders).len(), 0);
}

#[tokio::test]
async fn a_cleaner_takes_orders_from_a_leader_that_knows_only_the_first_format() {
    let (ca, clock) = (
        Authority::new(&"test".parse().unwrap()).unwrap(),
        Clock::start(),
    );
    let (leader, mut leader_events) = endpoint(&ca, "aggregator/a").await;
    let (cleaner, cleaner_events) = endpoint(&ca, "node/client").await;
    let (mut ledger, links) = (ledger(1), Links::new(cleaner, clock));
    ledger.update(clock.now(), vec![failure(1, 500)], Duration::from_hours(1));
    let released_leader = async {
        while let Some(event) = leader_events.recv().await {
            if let OpaqueEvent::Datagram { from, bytes } = event
                && let Some(Message::PollV1(poll)) = wire::decode(&bytes)
            {
                let answer = ledger.answer(clock.now(), CLEANER, Format::V1, poll);
                let _ = leader.send_opaque(from, wire::encode(&answer.unwrap()));
            }
        }
    };
    let (address, (hosts, found)) = (leader.local_addresses()[0], mpsc::channel(1));
    hosts.send(vec![address]).await.unwrap();
    let has_all = async {
        while lock(&links.orders).targets(clock.now()).len() != 500 {
            links.confirmed.notified().await;
        }
    };
    tokio::select! {
        result = tokio::time::timeout(Duration::from_secs(60), has_all) => result.unwrap(),
        () = released_leader => panic!("the leader stopped"),
        () = links.follow(cleaner_events, || {}) => panic!("the cleaner stopped"),
        never = links.dial(address.port(), found, watch::Sender::new(true)) => match never {},
    }
}
