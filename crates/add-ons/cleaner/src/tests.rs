//! The protocol between a ledger and a cleaner: in virtual time, and over loopback.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Mutex;
use std::time::Duration;

use swimlet_process::Clock;
use swimlet_protocol::{Identity, MemberKey, Moment};
use swimlet_transport::{
    Authority, Config, Credentials, Event, OpaqueEvent, OpaqueReceiver, Transport,
};
use tokio::sync::{mpsc, watch};

use crate::links::Links;
use crate::orders::Orders;
use crate::rules::Instruction;
use crate::wire::{self, Answer, Cursor, Format, Message, Order, Page, Ports, Report, Tally};
use crate::{Failure, Ledger, NodeState, Outage, lock, serve};

mod formats;

const CLEANER: MemberKey = MemberKey(7);
const VALID: Duration = Duration::from_secs(3);

fn at(seconds: u64) -> Moment {
    Moment::ORIGIN + Duration::from_secs(seconds)
}

fn pod(node: u16, index: u16) -> IpAddr {
    Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, node, index).into()
}

fn failure(node: u16, pods: u16) -> Failure {
    Failure {
        id: u64::MAX - u64::from(node),
        node: format!("n{node}").parse().unwrap(),
        state: NodeState::DEAD,
        silent_for: Duration::from_secs(4),
        addresses: (0..pods).map(|index| pod(node, index)).collect(),
    }
}

fn ledger(id: u64) -> Ledger {
    let mut ledger = Ledger::new(u64::MAX - 2 * id);
    ledger.connect(CLEANER, "client".parse().unwrap());
    ledger
}

fn ask(ledger: &mut Ledger, orders: &mut Orders, now: Moment) -> Option<Page<Order>> {
    ask_in(Format::Current, ledger, orders, now)
}

fn ask_in(
    format: Format,
    ledger: &mut Ledger,
    orders: &mut Orders,
    now: Moment,
) -> Option<Page<Order>> {
    let answer = ledger
        .answer(now, CLEANER, format, orders.poll(now))
        .unwrap();
    match (format, wire::decode(&wire::encode(&answer)).unwrap()) {
        (Format::Current, Message::Answer(answer)) => answer.page,
        (Format::V1, Message::AnswerV1(answer)) => {
            answer.filter_map(|order| Some(order.into())).page
        }
        other => panic!("{other:?}"),
    }
}

/// Updates the ledger and polls as a cleaner does. Returns the number of addresses in force.
fn sync(ledger: &mut Ledger, orders: &mut Orders, second: u64, failures: &[Failure]) -> usize {
    let now = at(second);
    ledger.update(now, failures.to_vec(), VALID);
    while ask(ledger, orders, now).is_some_and(|page| orders.apply(now, now, page)) {}
    assert_eq!(ledger.lagging(now), []);
    orders.targets(now).len()
}

fn page_for(address: &str) -> Page<Order> {
    Page {
        after: Cursor::default(),
        next: Cursor {
            ledger: 2,
            revision: 3,
        },
        is_last: true,
        acknowledged: 4,
        orders: vec![Order {
            id: 5,
            instruction: Instruction::Close,
            silent_ms: 4_000,
            expires_in_ms: 60_000,
            addresses: vec![address.parse().unwrap()],
            ports: Ports::All,
        }],
    }
}

#[test]
fn a_lost_zone_arrives_whole_and_a_returning_node_ends_only_its_order() {
    let (mut ledger, mut orders) = (ledger(1), Orders::new(u64::MAX / 2));
    let zone: Vec<_> = (0..200).map(|node| failure(node, 250)).collect();
    assert_eq!(sync(&mut ledger, &mut orders, 1, &zone), 50_000);
    ledger.update(at(2), zone[1..].to_vec(), VALID);
    assert_eq!(ledger.lagging(at(2)), [CLEANER]);
    assert_eq!(sync(&mut ledger, &mut orders, 2, &zone[1..]), 49_750);
    assert!(orders.targets(at(2)).get((pod(0, 0), 80)).is_none());
}

#[test]
fn a_change_of_mode_reaches_an_order_that_is_in_force() {
    let (mut ledger, mut orders, mut dead) = (ledger(1), Orders::new(0), [failure(1, 1)]);
    for (second, is_enforced) in [(1, true), (2, false), (3, true)] {
        dead[0].state.is_enforced = is_enforced;
        sync(&mut ledger, &mut orders, second, &dead);
        let (now, targets) = (at(second), orders.targets(at(second)));
        let target = targets.get((pod(1, 0), 80)).unwrap();
        let closes = target.node(now, now).instruction == Instruction::Close;
        assert_eq!(closes, is_enforced);
    }
}

#[test]
fn a_hold_suspends_an_order_and_an_expired_one_restarts_only_after_a_withdrawal() {
    let (mut ledger, mut orders) = (ledger(1), Orders::new(0));
    let (dead, mut held) = ([failure(1, 2)], [failure(1, 2)]);
    held[0].state.is_suppressed = true;
    let steps = [
        (1, &held),
        (10, &dead),
        (11, &held),
        (129, &dead),
        (130, &dead),
        (500, &dead),
    ];
    let in_force = steps.map(|(second, outages)| sync(&mut ledger, &mut orders, second, outages));
    assert_eq!(in_force, [0, 2, 0, 2, 0, 0]);
    assert!(!orders.is_busy());
    sync(&mut ledger, &mut orders, 500, &held);
    assert_eq!(sync(&mut ledger, &mut orders, 501, &dead), 2);
    let mut old = failure(2, 2);
    old.silent_for = Duration::from_mins(20);
    assert_eq!(sync(&mut ledger, &mut orders, 501, &[old]), 0);
}

#[test]
fn an_order_needs_a_mark_and_an_unreachable_host_and_nothing_that_suppresses_it() {
    let is_ordered = |change: fn(&mut Outage)| {
        let (mut outage, mut ledger) = (Outage::from(failure(1, 1)), ledger(1));
        change(&mut outage);
        ledger.update_outages(at(1), vec![outage], VALID);
        !ledger.view(at(1)).orders.is_empty()
    };
    assert!(is_ordered(|_| {}));
    assert!(is_ordered(|outage| (
        outage.failure.state.is_unknown,
        outage.is_pods_only
    ) = (false, true)));
    assert!(!is_ordered(|outage| outage.failure.state.is_unknown = false));
    assert!(!is_ordered(
        |outage| outage.failure.state.is_unreachable = false
    ));
    assert!(!is_ordered(
        |outage| outage.failure.state.is_suppressed = true
    ));
}

#[test]
fn a_returning_node_gets_no_order_about_itself_or_the_nodes_that_return_with_it() {
    let (mut ledger, mut orders) = (ledger(1), Orders::new(0));
    let mut zone = [failure(1, 2), failure(2, 3)];
    zone[0].node = "client".parse().unwrap();
    assert_eq!(sync(&mut ledger, &mut orders, 1, &zone), 0);
    assert_eq!(sync(&mut ledger, &mut orders, 15, &zone[1..]), 0);
    assert_eq!(sync(&mut ledger, &mut orders, 16, &zone[1..]), 3);
}

#[test]
fn an_address_in_two_orders_belongs_to_the_node_that_died_last() {
    let (mut first, mut last, mut orders) = (failure(1, 1), failure(2, 0), Orders::new(0));
    (first.silent_for, last.addresses) = (Duration::from_secs(60), first.addresses.clone());
    sync(&mut ledger(1), &mut orders, 1, &[first, last.clone()]);
    assert_eq!(
        orders.targets(at(1)).get((pod(1, 0), 80)).unwrap().id,
        last.id
    );
}

#[test]
fn only_a_current_leader_keeps_an_order_in_force() {
    let (mut ledger, mut orders) = (ledger(1), Orders::new(0));
    assert_eq!(ask(&mut ledger, &mut orders, at(0)), None);
    assert_eq!(sync(&mut ledger, &mut orders, 1, &[failure(1, 2)]), 2);
    assert_eq!(ask(&mut ledger, &mut orders, at(4)), None);
    assert_eq!(
        [5, 6].map(|second| orders.targets(at(second)).len()),
        [2, 0]
    );
}

#[test]
fn a_new_leader_continues_an_order_whose_pods_were_deleted() {
    let (mut next, mut orders) = (ledger(2), Orders::new(0));
    sync(
        &mut ledger(1),
        &mut orders,
        1,
        &[failure(1, 2), failure(2, 5)],
    );
    assert_eq!(sync(&mut next, &mut orders, 2, &[]), 0);
    assert_eq!(sync(&mut next, &mut orders, 30, &[failure(1, 0)]), 2);
    let targets = orders.targets(at(30));
    let node = targets.get((pod(1, 0), 80)).unwrap().node(at(30), at(30));
    assert_eq!(node.silent_for, Duration::from_secs(33));
}

#[test]
fn a_repeated_answer_does_not_undo_a_withdrawal() {
    let (mut ledger, mut orders) = (ledger(1), Orders::new(0));
    ledger.update(at(1), vec![failure(1, 2)], VALID);
    let first = ask(&mut ledger, &mut orders, at(1)).unwrap();
    sync(&mut ledger, &mut orders, 1, &[]);
    orders.apply(at(1), at(1), first);
    assert_eq!(orders.targets(at(1)).len(), 0);
}

#[test]
fn late_and_invalid_orders_are_dropped() {
    let is_taken = |sent, page| {
        let mut orders = Orders::new(0);
        orders.apply(at(10), at(sent), page);
        orders.targets(at(10)).len() > 0
    };
    let taken = [8, 9, 11].map(|sent| is_taken(sent, page_for("10.0.0.1")));
    assert_eq!(taken, [false, true, false]);
    for address in ["127.0.0.1", "::1", "0.0.0.0", "169.254.1.1", "ff02::1"] {
        assert!(!is_taken(10, page_for(address)), "{address}");
    }
    let mut page = page_for("10.0.0.1");
    page.orders[0].silent_ms = 0;
    assert!(!is_taken(10, page));
}

#[test]
fn reports_count_once_although_answers_are_lost() {
    let (mut ledger, mut orders) = (ledger(1), Orders::new(u64::MAX / 2));
    let zone: Vec<_> = (0..60).map(|node| failure(node, 1)).collect();
    sync(&mut ledger, &mut orders, 1, &zone);
    orders.status.problem = Some("x".repeat(wire::PROBLEM_BYTES_MAX));
    let (closed, observed) = (100_000, 200_000);
    for failure in &zone {
        orders.record(failure.id, Tally { closed, observed });
    }
    let largest = Message::Poll(orders.poll(at(1)));
    assert_eq!(wire::decode(&wire::encode(&largest)), Some(largest));
    for second in 2..6 {
        let _lost = ask(&mut ledger, &mut orders, at(second));
        sync(&mut ledger, &mut orders, second, &zone);
    }
    let view = ledger.view(at(6));
    let counts: Vec<_> = view
        .orders
        .iter()
        .map(|order| (order.closed, order.would_close))
        .collect();
    assert_eq!(counts, [(100_000, 200_000); 60]);
    assert_eq!(view.cleaners[0].problem, orders.status.problem);
}

/// Consecutive releases must agree on these bytes.
#[test]
fn messages_keep_their_bytes_and_damaged_ones_are_refused() {
    let mut poll = Orders::new(0).poll(Moment::from_micros(9));
    (poll.status.enforces, poll.status.problem) = (true, Some("x".to_owned()));
    poll.report = Report {
        number: 4,
        tallies: vec![(
            5,
            Tally {
                closed: 6,
                observed: 7,
            },
        )],
    };
    let answer = |instruction, ports| {
        let mut page = page_for("10.0.0.1");
        (page.orders[0].instruction, page.orders[0].ports) = (instruction, ports);
        Answer {
            sent_us: 9,
            page: Some(page),
        }
    };
    let golden = [
        (
            Message::PollV1(poll.clone()),
            "010009000001000101780401050607",
        ),
        (
            Message::AnswerV1(answer(Instruction::Close, Ports::All).filter_map(Order::into_v1)),
            "01010901000002030104010501010001fba00ffb60ea01000a000001",
        ),
        (Message::Wake, "0102"),
        (Message::Poll(poll), "010309000001000101780401050607"),
        (
            Message::Answer(answer(Instruction::Count, Ports::All)),
            "01040901000002030104010501fba00ffb60ea01000a00000100",
        ),
        (
            Message::Answer(answer(Instruction::Close, Ports::Only(vec![80, 6443]))),
            "01040901000002030104010502fba00ffb60ea01000a000001010250fb2b19",
        ),
    ];
    for (message, hex) in golden {
        let bytes = wire::encode(&message);
        assert_eq!(format!("{bytes:x}"), hex);
        assert!((0..bytes.len()).all(|end| wire::decode(&bytes[..end]).is_none()));
        assert_eq!(wire::decode(&[&bytes[..], &[0]].concat()), None);
        assert_eq!(wire::decode(&[&[2], &bytes[1..]].concat()), None);
    }
}

async fn endpoint(ca: &Authority, path: &str) -> (Transport, OpaqueReceiver) {
    let who: Identity = format!("spiffe://test/{path}").parse().unwrap();
    let issued = ca.issue(&who, Duration::from_hours(1)).unwrap();
    let credentials = Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, &ca.pem());
    let config = Config::new(who, vec!["127.0.0.1:0".parse().unwrap()], [0; 32]);
    Transport::start_opaque(config, credentials).await.unwrap()
}

#[tokio::test]
async fn a_cleaner_takes_orders_from_an_aggregator_and_not_from_another_cleaner() {
    let (ca, clock) = (
        Authority::new(&"test".parse().unwrap()).unwrap(),
        Clock::start(),
    );
    let (leader, leader_events) = endpoint(&ca, "aggregator/a").await;
    let (cleaner, cleaner_events) = endpoint(&ca, "node/client").await;
    let (other, mut other_events) = endpoint(&ca, "node/n2").await;
    let (ledger, links) = (
        Mutex::new(Ledger::new(1)),
        Links::new(cleaner.clone(), clock),
    );
    let (address, (hosts, found)) = (leader.local_addresses()[0], mpsc::channel(1));
    let in_force = || lock(&links.orders).targets(clock.now()).len();
    let test = async {
        let key = cleaner.identity().key();
        if other
            .connect(key, cleaner.local_addresses()[0])
            .await
            .is_ok()
        {
            let (sent_us, page) = (clock.now().as_micros(), Some(page_for("10.0.0.1")));
            let _ = other.send_opaque(
                key,
                wire::encode(&Message::Answer(Answer { sent_us, page })),
            );
            while let Some(OpaqueEvent::Link(Event::LinkUp { .. })) = other_events.recv().await {}
        }
        assert_eq!((other.links(), in_force()), (0, 0));

        hosts.send(vec![address]).await.unwrap();
        for (failures, addresses) in [(vec![failure(1, 500)], 500), (Vec::new(), 0)] {
            lock(&ledger).update(clock.now(), failures, Duration::from_hours(1));
            while in_force() != addresses {
                links.confirmed.notified().await;
            }
        }
    };
    tokio::select! {
        result = tokio::time::timeout(Duration::from_secs(60), test) => result.unwrap(),
        () = serve(&leader, leader_events, &ledger, clock) => panic!("the leader stopped"),
        () = links.follow(cleaner_events, || {}) => panic!("the cleaner stopped"),
        never = links.dial(address.port(), found, watch::Sender::new(true)) => match never {},
    }
}
