//! What a member does with the datagrams of other members.

use foca::{Header, Message, State};
use swimlet_protocol::Bounded;

use super::packet::{Id, Packet};
use super::*;
use crate::wire::tests::{damaged, hex};
use crate::wire::{Page, VERSION};

const ME: MemberKey = MemberKey(1);
const PEER: MemberKey = MemberKey(2);
const THIRD: MemberKey = MemberKey(3);
const UNKNOWN: MemberKey = MemberKey(4);

fn member() -> Member {
    let address = |key: MemberKey| IpAddr::from([10, 0, 0, key.0 as u8]);
    let config = Config {
        key: ME,
        address: address(ME),
        generation: 1000,
        seed: 0,
    };
    let mut member = Member::new(config, Moment::ORIGIN);
    let page = ToMember::Page(Page {
        first: ME,
        last: UNKNOWN,
        entries: Bounded::fill(&mut [ME, PEER, THIRD].into_iter().map(|key| (key, address(key)))),
    });
    member.handle(Moment::ORIGIN, Input::LeaderDatagram(wire::encode(&page)));
    member
}

fn packet(src: MemberKey, message: Message<Id>, updates: &[(MemberKey, State)]) -> Vec<u8> {
    let header = Header {
        src: Id::initial(src),
        src_incarnation: 5,
        dst: Id::initial(ME),
        message,
    };
    let updates = updates
        .iter()
        .map(|&(key, state)| foca::Member::new(Id::initial(key), 6, state));
    let packet = Packet {
        header,
        updates: updates.collect(),
    };
    let bytes = [vec![VERSION], packet.body().unwrap()].concat();
    assert_eq!(Packet::decode(&bytes), Ok(packet));
    bytes
}

/// Delivers a datagram, and returns the headers of the answers.
fn receive(member: &mut Member, from: MemberKey, bytes: Vec<u8>) -> Vec<Header<Id>> {
    let bytes = bytes.into();
    member.handle(Moment::ORIGIN, Input::Datagram { from, bytes });
    let answers = std::iter::from_fn(|| member.poll()).filter_map(|output| match output {
        Output::Send { bytes, .. } => Some(Packet::decode(&bytes).unwrap().header),
        _ => None,
    });
    answers.collect()
}

#[test]
fn released_packets_keep_their_bytes() {
    let id = |key: u8| format!("{key:016x}0000000000000000");
    let (other, probe_number) = (Id::initial(THIRD), 9);
    let messages = [
        (Message::Ping(9), "0009".to_owned()),
        (Message::Ack(9), "0109".to_owned()),
        (Message::Gossip, "0200".to_owned()),
        (Message::TurnUndead, "0300".to_owned()),
        (
            Message::PingReq {
                target: other,
                probe_number,
            },
            format!("0409{}", id(3)),
        ),
        (
            Message::IndirectPing {
                origin: other,
                probe_number,
            },
            format!("0509{}", id(3)),
        ),
        (
            Message::IndirectAck {
                target: other,
                probe_number,
            },
            format!("0609{}", id(3)),
        ),
        (
            Message::ForwardedAck {
                origin: other,
                probe_number,
            },
            format!("0709{}", id(3)),
        ),
    ];
    let updates = [State::Alive, State::Suspect, State::Down].map(|state| (THIRD, state));
    for (message, bytes) in messages {
        let wanted = format!(
            "01{}0005{}{bytes}0003{2}000600{2}000601{2}000602",
            id(2),
            id(1),
            id(3)
        );
        assert_eq!(hex(&packet(PEER, message, &updates)), wanted);
    }
}

#[test]
fn a_packet_in_the_name_of_another_member_is_counted_and_ignored() {
    let mut member = member();
    let forged = packet(THIRD, Message::Ping(1), &[(ME, State::Down)]);
    assert_eq!(receive(&mut member, PEER, forged), []);
    assert_eq!((member.stats().malformed, member.stats().renewals), (1, 0));
}

#[test]
fn only_the_roster_adds_members() {
    let mut member = member();
    let ping = packet(UNKNOWN, Message::Ping(1), &[(PEER, State::Down)]);
    assert_eq!(
        receive(&mut member, UNKNOWN, ping)[0].message,
        Message::Ack(1)
    );
    receive(
        &mut member,
        PEER,
        packet(PEER, Message::Gossip, &[(UNKNOWN, State::Alive)]),
    );
    assert_eq!(member.stats().members, 2);
}

#[test]
fn a_member_that_is_declared_down_rejoins_and_answers_pings_for_its_old_identity() {
    let mut member = member();
    receive(
        &mut member,
        PEER,
        packet(PEER, Message::Gossip, &[(ME, State::Down)]),
    );
    let ack = receive(&mut member, PEER, packet(PEER, Message::Ping(1), &[])).remove(0);
    assert_eq!((ack.message, ack.src.generation), (Message::Ack(1), 1000));
    assert_eq!(member.stats().renewals, 1);
}

#[test]
fn damaged_packets_add_no_members() {
    let request = Message::PingReq {
        target: Id::initial(THIRD),
        probe_number: 1,
    };
    let mut malformed = 0;
    for bytes in damaged(&packet(
        PEER,
        request,
        &[(THIRD, State::Suspect), (ME, State::Alive)],
    )) {
        let mut member = member();
        receive(&mut member, PEER, bytes);
        assert!(member.stats().members <= 2);
        malformed += member.stats().malformed;
    }
    assert!(malformed > 200);
}

#[test]
fn a_flood_of_links_and_datagrams_is_dropped_and_counted() {
    let mut member = member();
    let ping = packet(PEER, Message::Ping(1), &[]);
    let answers = (0..1000).map(|_| receive(&mut member, PEER, ping.clone()).len());
    assert_eq!(answers.sum::<usize>(), 100);
    for key in 10..110 {
        member.handle(
            Moment::ORIGIN,
            Input::LinkUp {
                peer: MemberKey(key),
            },
        );
    }
    assert_eq!(std::iter::from_fn(|| member.poll()).count(), 37);
    assert_eq!(member.stats().dropped, 900 + 37);
}
