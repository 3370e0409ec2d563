//! The released bytes of every message, their size limits, and damaged input.

use std::fmt::Debug;
use std::iter::repeat_n;

use super::*;

const KEY: MemberKey = MemberKey(0x0807_0605_0403_0201);

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Every truncation of `bytes`, an extension, and every single flipped bit.
pub(crate) fn damaged(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let flipped = (0..bytes.len() * 8).map(|bit| {
        let mut copy = bytes.to_vec();
        copy[bit / 8] ^= 1 << (bit % 8);
        copy
    });
    let truncated = (0..bytes.len()).map(|len| bytes[..len].to_vec());
    truncated.chain([[bytes, &[0]].concat()]).chain(flipped)
}

fn list<T: Clone, const MAX: usize>(item: T, len: usize) -> Bounded<T, MAX> {
    Bounded::fill(&mut repeat_n(item, len))
}

/// One message of each type, with lists of `len` items or as many as fit.
fn messages(address: IpAddr, number: u32, len: usize) -> ([ToLeader; 3], [ToMember; 3]) {
    let anomaly = Anomaly {
        target: KEY,
        address,
        outcome: Outcome::Silent,
        indirect: true,
    };
    let report = Report {
        address,
        relayed: true,
        anomalies: list(anomaly, len),
        digests: [number; BUCKETS],
    };
    let sample = Sample {
        target: KEY,
        sent: 3,
        lost: 1,
        rtt_micros: number,
    };
    let outcomes = [
        Outcome::Full,
        Outcome::SmallOnly,
        Outcome::Lossy,
        Outcome::TcpOnly,
        Outcome::Silent,
        Outcome::Unknown,
    ];
    let outcomes = Bounded::fill(&mut outcomes.into_iter().cycle().take(6 * len));
    let page = Page {
        first: MemberKey(0),
        last: MemberKey(u64::MAX),
        entries: list((KEY, address), len),
    };
    let to_leader = [
        ToLeader::Report(Box::new(report)),
        ToLeader::Samples(list(sample, len)),
        ToLeader::Verified {
            round: number,
            outcomes,
        },
    ];
    let to_member = [
        ToMember::Page(page),
        ToMember::Ack {
            current: true,
            stay: false,
        },
        ToMember::Verify {
            round: number,
            targets: list(address, len),
        },
    ];
    (to_leader, to_member)
}

#[test]
fn released_messages_keep_their_bytes() {
    let address = IpAddr::from([10, 0, 0, 1]);
    let (to_leader, to_member) = messages(address, 7, 1);
    let report =
        "0100000a00000101010102030405060708000a0000010401".to_owned() + &"07".repeat(BUCKETS);
    assert_eq!(
        to_leader.map(|message| hex(&encode(&message))),
        [
            &report,
            "0101010102030405060708030107",
            "01020706000102030405"
        ]
    );
    assert_eq!(
        to_member.map(|message| hex(&encode(&message))),
        [
            "01000000000000000000ffffffffffffffff010102030405060708000a000001",
            "01010100",
            "01020701000a000001"
        ]
    );
    let mut roster = crate::roster::Roster::new();
    roster.set(KEY, Some(address));
    assert_eq!(roster.digests()[4], 1_990_775_103);
}

fn round_trip<T: Encode + Decode<()> + PartialEq + Debug>(message: &T) {
    let bytes = encode(message);
    assert!(bytes.len() <= DATAGRAM_BYTES_MAX);
    assert_eq!(decode(&bytes).as_ref(), Ok(message));
    for other in damaged(&bytes) {
        assert_ne!(decode(&other).as_ref(), Ok(message));
    }
}

#[test]
fn the_largest_messages_fit_and_damaged_ones_do_not_pass_for_them() {
    let (to_leader, to_member) = messages(IpAddr::from([0xfd; 16]), u32::MAX, 1000);
    to_leader.iter().for_each(round_trip);
    to_member.iter().for_each(round_trip);
}
