use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::bounded::Bounded;
use crate::enrol::{CHAIN_BYTES_MAX, CSR_BYTES_MAX, TOKEN_BYTES_MAX};
use crate::frame::{News, ProbeOutcome, ProbeReport, SUBJECTS_MAX, Update, Verify, VerifySubject};
use crate::identity::Role;
use crate::member::{ADDRESSES_MAX, Generation, Incarnation, MemberRecord, MemberState};
use crate::revocation::{
    HourDigest, REVOKED_HOURS_MAX, REVOKED_PER_HOUR_MAX, RevokedHour, UidHash,
};
use crate::stream::{SYNC_MEMBERS_MAX, SyncMember, SyncPart};

fn list<T, const MAX: usize>(items: Vec<T>) -> Bounded<T, MAX> {
    Bounded::fill(&mut items.into_iter())
}

fn largest_record() -> MemberRecord {
    let address = SocketAddr::new(IpAddr::V6(Ipv6Addr::from([0xfd; 16])), 10_270);
    MemberRecord {
        role: Role::Agent,
        name: "n".repeat(NODE_NAME_BYTES_MAX).parse().unwrap(),
        generation: Generation(u64::MAX),
        zone: "z".repeat(63).parse().unwrap(),
        addresses: list(vec![address; ADDRESSES_MAX]),
        kubelet_port: 10_250,
    }
}

/// Each kind of datagram.
fn every_frame() -> Vec<Frame> {
    let named = golden::frames().into_iter();
    named.map(|(_, frame)| frame).collect()
}

/// Guards a cluster that lost all of its Nodes within an hour.
#[test]
fn the_largest_revocations_fit_their_message() {
    let digest = HourDigest {
        hour: u32::MAX,
        digest: u64::MAX,
    };
    let request = StreamMessage::RevokedRequest(list(vec![digest; REVOKED_HOURS_MAX]));
    let hour = StreamMessage::Revoked(Some(RevokedHour {
        hour: u32::MAX,
        uids: list(vec![UidHash::of("uid"); REVOKED_PER_HOUR_MAX]),
    }));
    for message in [request, hour, StreamMessage::Revoked(None)] {
        let bytes = encode_stream(&message).unwrap();
        assert_eq!(decode_stream(&bytes), Ok(message));
    }
}

/// Guards the largest token that an agent may show, and what a stranger may send in its place.
#[test]
fn enrolments_round_trip_and_are_bounded() {
    let largest = EnrolMessage::Request {
        token: Bounded::try_from(vec![b'x'; TOKEN_BYTES_MAX]).unwrap(),
        csr: Bounded::try_from(vec![0xff; CSR_BYTES_MAX]).unwrap(),
    };
    let signed = EnrolMessage::Signed {
        chain: Bounded::try_from(vec![b'-'; CHAIN_BYTES_MAX]).unwrap(),
    };
    for message in [largest, signed] {
        let mut bytes = encode_enrol(&message).unwrap();
        assert_eq!(decode_enrol(&bytes).unwrap(), message);
        bytes.push(0);
        assert_eq!(
            decode_enrol(&bytes),
            Err(DecodeError::Trailing { extra: 1 })
        );
    }
    assert!(Bounded::<u8, TOKEN_BYTES_MAX>::try_from(vec![0; TOKEN_BYTES_MAX + 1]).is_err());
}

#[test]
fn the_largest_batches_fit_their_message() {
    let subject = VerifySubject {
        subject: MemberKey(u64::MAX),
        kubelet: SocketAddr::new(IpAddr::V6(Ipv6Addr::from([0xfd; 16])), u16::MAX),
    };
    let verify = Frame::Verify(Verify {
        round: u32::MAX,
        subjects: list(vec![subject; SUBJECTS_MAX]),
    });
    assert!(encode_frame(&verify).is_ok());

    let member = SyncMember {
        record: largest_record().into(),
        incarnation: Incarnation(u16::MAX),
        state: MemberState::Left,
        heard_s: u32::MAX,
    };
    let part = StreamMessage::SyncPart(SyncPart {
        members: list(vec![member; SYNC_MEMBERS_MAX]),
        more: true,
    });
    assert!(encode_stream(&part).is_ok());
}

#[test]
fn a_frame_that_does_not_fit_is_an_error_not_a_cut() {
    let joined = Update::Joined {
        record: largest_record().into(),
        incarnation: Incarnation(0),
    };
    let frame = Frame::Gossip(list(vec![joined; 8]));
    assert_eq!(
        encode_frame(&frame),
        Err(EncodeError {
            max: FRAME_BYTES_MAX
        })
    );
}

#[test]
fn encoded_len_is_what_an_item_adds_to_a_frame() {
    let update = Update::Joined {
        record: largest_record().into(),
        incarnation: Incarnation(7),
    };
    let empty = encode_frame(&Frame::Gossip(News::new())).unwrap().len();
    let one = encode_frame(&Frame::Gossip(list(vec![update.clone()])))
        .unwrap()
        .len();
    assert_eq!(one - empty, encoded_len(&update));
}

/// Scenario 29: truncated, oversized and foreign packets are told apart, so each can be counted.
#[test]
fn each_kind_of_bad_packet_has_its_own_error() {
    assert_eq!(decode_frame(&[]), Err(DecodeError::Empty));
    assert_eq!(
        decode_frame(&[9, 0]),
        Err(DecodeError::Version { found: 9 })
    );
    assert!(matches!(
        decode_frame(&[0; FRAME_BYTES_MAX + 1]),
        Err(DecodeError::TooLong { .. })
    ));
    for frame in every_frame() {
        let bytes = encode_frame(&frame).unwrap();
        for cut in 1..bytes.len() {
            assert!(
                decode_frame(&bytes[..cut]).is_err(),
                "{frame:?} cut at {cut}"
            );
        }
        let mut longer = bytes;
        longer.push(0);
        assert_eq!(
            decode_frame(&longer),
            Err(DecodeError::Trailing { extra: 1 })
        );
    }
}

/// Guards a roll-out: what only a later release knows is told from what is broken.
#[test]
fn what_a_later_release_speaks_is_no_garbage() {
    let unknown = |bytes: &[u8]| matches!(decode_frame(bytes), Err(DecodeError::Unknown { .. }));
    assert!(unknown(&[WIRE_VERSION, 200]), "a kind of datagram");
    let report = Frame::ProbeReport(ProbeReport {
        seq: 1,
        subject: MemberKey(2),
        outcome: ProbeOutcome::Reached,
    });
    let mut bytes = encode_frame(&report).unwrap();
    *bytes.last_mut().unwrap() = 200;
    assert!(unknown(&bytes), "an outcome");
    assert!(matches!(
        decode_stream(&[WIRE_VERSION, 200]),
        Err(DecodeError::Unknown { .. })
    ));
}

#[test]
fn an_invalid_name_inside_a_frame_is_refused() {
    let frame = Frame::Gossip(list(vec![Update::Joined {
        record: Arc::new(MemberRecord {
            name: "node-1".parse().unwrap(),
            ..largest_record()
        }),
        incarnation: Incarnation(0),
    }]));
    let mut bytes = encode_frame(&frame).unwrap();
    let at = bytes.windows(6).position(|w| w == b"node-1").unwrap();
    bytes[at] = b'N';
    assert!(matches!(
        decode_frame(&bytes),
        Err(DecodeError::Malformed(_))
    ));
}

#[test]
fn a_list_that_claims_more_than_it_may_hold_is_refused() {
    // Gossip, version 1, with a list length of 65,535.
    let bytes = [WIRE_VERSION, 4, 251, 0xff, 0xff];
    let error = decode_frame(&bytes).unwrap_err().to_string();
    assert!(error.contains("65535 items, 64 at most"), "{error}");
}

proptest! {
    /// Scenario 29: whatever arrives, decoding returns.
    #[test]
    fn garbage_never_panics(mut bytes in proptest::collection::vec(any::<u8>(), 0..1_300)) {
        let _ = decode_frame(&bytes);
        let _ = decode_stream(&bytes);
        let _ = decode_enrol(&bytes);
        if let Some(first) = bytes.first_mut() {
            *first = WIRE_VERSION;
        }
        let _ = decode_frame(&bytes);
        let _ = decode_stream(&bytes);
        let _ = decode_enrol(&bytes);
    }

    /// A valid frame with one byte changed either decodes to something that encodes again, or is refused.
    #[test]
    fn a_flipped_byte_never_panics(which in 0..every_frame().len(), at in any::<prop::sample::Index>(), to in any::<u8>()) {
        let mut bytes = encode_frame(&every_frame()[which]).unwrap();
        let at = at.index(bytes.len());
        bytes[at] = to;
        if let Ok(frame) = decode_frame(&bytes) {
            prop_assert!(encode_frame(&frame).is_ok());
        }
    }
}
