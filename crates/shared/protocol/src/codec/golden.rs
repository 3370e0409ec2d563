//! Bytes that stay: a file in `golden/` for each message, as the first release that spoke it wrote it.
//!
//! To add a message, give it a line in [`frames`], [`streams`] or [`enrolments`] and run these tests
//! twice: the first run writes its file, which is committed with it. No file ever changes or goes
//! while a release that speaks it may be met (docs/adr/0025).

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::Path;

use bincode::error::AllowedEnumVariants;

use super::*;
use crate::bounded::Bounded;
use crate::frame::{
    Ack, AgentAnswer, Answer, Check, Claim, Finding, Leave, News, PortAnswer, Probe, ProbeOutcome,
    ProbeReport, ProbeRequest, Proof, SelfReport, Update, Verified, Verify, VerifySubject, View,
};
use crate::identity::Role;
use crate::member::{Generation, Incarnation, MemberRecord, MemberState};
use crate::revocation::{self, HourDigest, RevokedHour, UidHash};
use crate::stream::{SyncMember, SyncPart, SyncRequest, digest_of};

const SUBJECT: MemberKey = MemberKey(0xfeed_face_cafe_beef);
const GENERATION: Generation = Generation(1_700_000_000_000);
const STATES: [MemberState; 4] = [
    MemberState::Alive,
    MemberState::Suspect,
    MemberState::Down,
    MemberState::Left,
];

fn list<T, const MAX: usize>(items: impl IntoIterator<Item = T>) -> Bounded<T, MAX> {
    Bounded::fill(&mut items.into_iter())
}

fn address(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn record(role: Role) -> MemberRecord {
    MemberRecord {
        role,
        name: "node-1".parse().unwrap(),
        generation: GENERATION,
        zone: "eu-west-1a".parse().unwrap(),
        addresses: list([address("10.0.0.1:10270"), address("[fd00::1]:10270")]),
        kubelet_port: 10_250,
    }
}

fn news() -> News {
    let joined = Update::Joined {
        record: record(Role::Agent).into(),
        incarnation: Incarnation(7),
    };
    let changed = STATES.map(|state| Update::Changed {
        subject: SUBJECT,
        generation: GENERATION,
        incarnation: Incarnation(3),
        state,
        by: MemberKey(4),
    });
    list([joined].into_iter().chain(changed))
}

/// Every datagram, by the name of its file.
pub(super) fn frames() -> Vec<(&'static str, Frame)> {
    let mut frames = probes();
    frames.extend(words());
    frames.extend(verification());
    frames
}

fn probes() -> Vec<(&'static str, Frame)> {
    let probe = Probe {
        seq: u32::MAX,
        target: GENERATION,
        held: MemberState::Suspect,
        digest: u64::MAX,
        news: news(),
    };
    let ack = Ack {
        seq: 1,
        generation: GENERATION,
        incarnation: Incarnation(u16::MAX),
        next_slot_ms: 9_999,
        digest: 0,
        news: News::new(),
    };
    let request = ProbeRequest {
        seq: 9,
        subject: SUBJECT,
        silent_ms: 1_500,
    };
    let report = |outcome| {
        Frame::ProbeReport(ProbeReport {
            seq: 9,
            subject: SUBJECT,
            outcome,
        })
    };
    vec![
        ("probe", Frame::Probe(probe)),
        ("ack", Frame::Ack(ack)),
        ("probe-request", Frame::ProbeRequest(request)),
        ("probe-report", report(ProbeOutcome::NoStatement)),
        ("probe-report-reached", report(ProbeOutcome::Reached)),
        ("probe-report-not-reached", report(ProbeOutcome::NotReached)),
    ]
}

fn words() -> Vec<(&'static str, Frame)> {
    let claim = |finding| Claim {
        accuser: MemberKey(5),
        subject: SUBJECT,
        generation: GENERATION,
        finding,
        age_ms: 12,
        health: 8,
    };
    let missed = Finding::Missed {
        silent_ms: 4_000,
        indirect: true,
    };
    let report = |kubelet_healthz, kubelet_port, api| SelfReport {
        node: SUBJECT,
        generation: GENERATION,
        age_ms: 1,
        kubelet_healthz,
        kubelet_port,
        api,
    };
    let reports = [
        report(Check::Passing, Check::NeverWorked, Check::Failing),
        report(Check::Unknown, Check::Passing, Check::Passing),
    ];
    let leave = Leave {
        generation: GENERATION,
        incarnation: Incarnation(2),
    };
    let view = View {
        alive: 4_999,
        of: 5_000,
    };
    vec![
        ("gossip", Frame::Gossip(news())),
        (
            "claims",
            Frame::Claims(list([missed, Finding::Answered].map(claim))),
        ),
        ("reports", Frame::Reports(list(reports))),
        ("leave", Frame::Leave(leave)),
        ("view", Frame::View(view)),
        ("proofs", Frame::Proofs(list([(SUBJECT, Proof::default())]))),
        ("proof-request", Frame::ProofRequest),
        (
            "proof",
            Frame::Proof(Proof {
                passed_ms: Some(9_000),
                failing_ms: Some(5_000),
            }),
        ),
    ]
}

fn verification() -> Vec<(&'static str, Frame)> {
    let subject = |kubelet| VerifySubject {
        subject: SUBJECT,
        kubelet: address(kubelet),
    };
    let answers = [
        (AgentAnswer::Answers, PortAnswer::Tls { names_node: true }),
        (AgentAnswer::Silent, PortAnswer::Accepts),
        (AgentAnswer::Untried, PortAnswer::Refuses),
        (AgentAnswer::Silent, PortAnswer::Silent),
        (AgentAnswer::Untried, PortAnswer::Untried),
    ];
    let answer = |(index, (agent, port))| Answer {
        index,
        subject: SUBJECT,
        agent,
        agent_reached_ms: (index == 1).then_some(900),
        port,
        port_baseline: index == 3,
    };
    let verify = Verify {
        round: 3,
        subjects: list(["10.0.0.1:10250", "[fd00::1]:10250"].map(subject)),
    };
    let verified = Verified {
        round: 3,
        health: 1,
        answers: list((0..).zip(answers).map(answer)),
    };
    vec![
        ("verify", Frame::Verify(verify)),
        ("verified", Frame::Verified(verified)),
    ]
}

/// Every stream message, by the name of its file.
fn streams() -> Vec<(&'static str, StreamMessage)> {
    let request = SyncRequest {
        record: record(Role::Aggregator).into(),
        incarnation: Incarnation(1),
        digest: 42,
        ranges: list([0, u64::MAX]),
    };
    let part = SyncPart {
        members: list(STATES.map(|state| SyncMember {
            record: record(Role::Agent).into(),
            incarnation: Incarnation(7),
            state,
            heard_s: 60,
        })),
        more: true,
    };
    let hour = 472_222;
    let uid = UidHash::of("0b8d6f0e-31a8-4c8e-9d0c-6f1c4a1d2e3f");
    let known = list([HourDigest {
        hour,
        digest: revocation::digest_of([&uid]),
    }]);
    let gone = RevokedHour {
        hour,
        uids: list([uid]),
    };
    vec![
        ("sync-request", StreamMessage::SyncRequest(request)),
        ("sync-part", StreamMessage::SyncPart(part)),
        ("revoked-request", StreamMessage::RevokedRequest(known)),
        ("revoked", StreamMessage::Revoked(Some(gone))),
    ]
}

/// Every message of an enrolment, by the name of its file.
fn enrolments() -> Vec<(&'static str, EnrolMessage)> {
    vec![
        (
            "request",
            EnrolMessage::Request {
                token: list(*b"header.claims.signature"),
                csr: list([0x30, 0x82]),
            },
        ),
        (
            "signed",
            EnrolMessage::Signed {
                chain: list(*b"-----BEGIN CERTIFICATE-----"),
            },
        ),
        (
            "refused",
            EnrolMessage::Refused {
                reason: list(*b"try again"),
            },
        ),
    ]
}

/// How many variants an enum has on the wire.
fn variants<T: Decode<()>>() -> usize {
    match bincode::decode_from_slice::<T, _>(&[250], config()) {
        Err(BincodeDecodeError::UnexpectedVariant {
            allowed: AllowedEnumVariants::Range { max, .. },
            ..
        }) => usize::try_from(*max).unwrap() + 1,
        _ => panic!("an enum of fewer than 250 variants"),
    }
}

/// Each message is read from the bytes in its file, and written as them.
fn are_golden<T: Debug + PartialEq + Decode<()>>(
    kind: &str,
    messages: &[(&str, T)],
    encode: fn(&T) -> Result<Vec<u8>, EncodeError>,
    decode: fn(&[u8]) -> Result<T, DecodeError>,
) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("golden")
        .join(kind);
    let (mut spoken, mut written) = (BTreeSet::new(), Vec::new());
    std::fs::create_dir_all(&folder).unwrap();
    for (name, message) in messages {
        let path = folder.join(name);
        let bytes = encode(message).unwrap();
        if !path.exists() {
            std::fs::write(&path, &bytes).unwrap();
            written.push(path.clone());
        }
        let golden = std::fs::read(&path).unwrap();
        assert_eq!(decode(&golden).as_ref(), Ok(message), "{name} is read");
        assert_eq!(bytes, golden, "{name} is written");
        spoken.insert(golden[1]);
    }
    assert!(written.is_empty(), "commit what was missing: {written:?}");
    assert_eq!(
        spoken.len(),
        variants::<T>(),
        "a message of {kind} has no golden bytes: see this module's head"
    );
    let files = std::fs::read_dir(&folder).unwrap().count();
    assert_eq!(
        files,
        messages.len(),
        "a file in {} is of no message",
        folder.display()
    );
}

/// Guards a roll-out: members of two releases read each other's datagrams.
#[test]
fn datagrams_keep_their_bytes() {
    are_golden("frames", &frames(), encode_frame, decode_frame);
}

/// Guards joins while two releases run.
#[test]
fn stream_messages_keep_their_bytes() {
    are_golden("streams", &streams(), encode_stream, decode_stream);
}

/// Guards the certificates of agents that are older or newer than their aggregators.
#[test]
fn enrolments_keep_their_bytes() {
    are_golden("enrolments", &enrolments(), encode_enrol, decode_enrol);
}

/// Guards anti-entropy: members of two releases find that their tables are the same.
#[test]
fn digests_keep_their_value() {
    let alive = digest_of(SUBJECT, GENERATION, Incarnation(3), MemberState::Alive);
    assert_eq!(alive, 0x1330_7556_a9d1_ab0f);
}

/// What a message is made of grows no variant that the release before would have to read: that one
/// drops the whole message. A new thing to say is a new message.
#[test]
fn parts_of_messages_do_not_grow() {
    let parts = [
        ("Update", variants::<Update>(), 2),
        ("MemberState", variants::<MemberState>(), 4),
        ("Role", variants::<Role>(), 2),
        ("ProbeOutcome", variants::<ProbeOutcome>(), 3),
        ("Finding", variants::<Finding>(), 2),
        ("Check", variants::<Check>(), 4),
        ("AgentAnswer", variants::<AgentAnswer>(), 3),
        ("PortAnswer", variants::<PortAnswer>(), 5),
    ];
    for (name, now, frozen) in parts {
        assert_eq!(now, frozen, "{name}: see docs/adr/0025");
    }
}
