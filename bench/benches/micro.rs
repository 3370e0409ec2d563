//! Microbenchmarks of a member's hot paths.
//!
//! `just micro` times them and reports regressions since its last run. `swimlet-bench micro` counts
//! their instructions with callgrind, which does not depend on the machine's load.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    reason = "a benchmark that cannot go on fails"
)]

use std::hint::black_box;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swimlet_judge::{
    AnswerSeen, Ask, Config as JudgeConfig, Finding, Input as News, Judge, MemberChange, NodeRef,
    NodeSeen, Output as Wanted, ReadyCondition, ReadyStatus, WatchHealth,
};
use swimlet_mesh::{Commons, Config as MeshConfig, Input, Mesh, Roster};
use swimlet_protocol::{
    AgentAnswer, Bounded, ClusterId, Frame, Generation, Identity, Incarnation, MemberKey,
    MemberRecord, MemberState, Moment, PortAnswer, Probe, Role, Update, VerifySubject,
    decode_frame, encode_frame,
};
use swimlet_transport::{Authority, Config, Credentials, Event, EventReceiver, Transport};
use tokio::runtime::Builder;

/// Runs one iteration of a microbenchmark.
type Work = Box<dyn FnMut()>;

/// A microbenchmark.
struct Piece {
    name: &'static str,
    /// Builds the benchmark's state.
    make: fn() -> Work,
    /// Whether the state is rebuilt for each iteration, because a repeat would do different work.
    anew: bool,
}

const PIECES: &[Piece] = &[
    often("encode a probe", || encode(probe())),
    often("decode a probe", || decode(&probe())),
    often("encode 24 updates", || encode(updates(1))),
    often("decode 24 updates", || decode(&updates(1))),
    often("answer a probe among 5,000", answer_a_probe),
    once("receive 24 suspicions among 5,000", hear_accusations),
    once("receive the last 20 of 5,000 restarts", hear_restarts),
    once("judge 1,667 of 5,000 for a second", judge_a_zone),
    often("build a link and close it", build_a_link),
];

const fn often(name: &'static str, make: fn() -> Work) -> Piece {
    Piece {
        name,
        make,
        anew: false,
    }
}

const fn once(name: &'static str, make: fn() -> Work) -> Piece {
    Piece {
        name,
        make,
        anew: true,
    }
}

/// The number of members, as in a large cluster.
const MEMBERS: u64 = 5_000;
/// The number of updates that fill a datagram.
const UPDATES: usize = 24;

fn cluster() -> ClusterId {
    "micro".parse().unwrap()
}

fn record(index: u64) -> MemberRecord {
    let [.., b, c, d] = index.to_be_bytes();
    let address = SocketAddr::from(([10, b, c, d], 10_270));
    MemberRecord {
        role: Role::Agent,
        name: format!("node-{index:05}").parse().unwrap(),
        generation: Generation(1_700_000_000_000),
        zone: "zone-a".parse().unwrap(),
        addresses: Bounded::fill(&mut std::iter::once(address)),
        kubelet_port: 10_250,
    }
}

fn identity(record: &MemberRecord) -> Identity {
    Identity {
        cluster: cluster(),
        role: record.role,
        name: record.name.clone(),
    }
}

fn key(index: u64) -> MemberKey {
    record(index).key(&cluster())
}

/// Builds a gossip frame full of reports that members are suspected, starting with member `first`.
fn updates(first: u64) -> Frame {
    let update = |subject: u64| Update::Changed {
        subject: key(subject),
        generation: Generation(1_700_000_000_000),
        incarnation: Incarnation(0),
        state: MemberState::Suspect,
        by: key(subject + 1),
    };
    Frame::Gossip(Bounded::fill(&mut (first..).map(update).take(UPDATES)))
}

fn probe() -> Frame {
    Frame::Probe(Probe {
        seq: 7,
        target: Generation(1_700_000_000_000),
        held: MemberState::Alive,
        digest: 0x0123_4567_89ab_cdef,
        news: Bounded::new(),
    })
}

fn encode(frame: Frame) -> Work {
    Box::new(move || {
        black_box(encode_frame(black_box(&frame)).unwrap());
    })
}

fn decode(frame: &Frame) -> Work {
    let bytes = encode_frame(frame).unwrap();
    Box::new(move || {
        black_box(decode_frame(black_box(&bytes)).unwrap());
    })
}

/// Builds a member of a large mesh that has one link.
fn member() -> Mesh {
    let commons = Commons::of((0..MEMBERS).map(key));
    let records = (0..MEMBERS).map(|index| Arc::new(record(index)));
    let roster = Roster::new(&cluster(), &commons, records);
    let config = MeshConfig {
        cluster: cluster(),
        me: record(0),
        seed: 1,
        seeds: Vec::new(),
        peers: Vec::new(),
    };
    let mut mesh = Mesh::with_members(Moment::ORIGIN, config, &roster);
    let up = Input::LinkUp {
        peer: identity(&record(1)),
        addresses_seen: SocketAddr::from(([10, 0, 0, 1], 10_270)),
    };
    take(&mut mesh, Moment::ORIGIN, up);
    mesh
}

fn take(mesh: &mut Mesh, now: Moment, input: Input) {
    mesh.handle(now, input);
    while let Some(output) = mesh.poll() {
        black_box(output);
    }
}

fn answer_a_probe() -> Work {
    let (mut mesh, from, frame) = (member(), key(1), probe());
    let mut now = Moment::ORIGIN;
    Box::new(move || {
        now += Duration::from_micros(1);
        let frame = frame.clone();
        take(&mut mesh, now, Input::Frame { from, frame });
    })
}

fn hear_accusations() -> Work {
    let (mut mesh, from, frame) = (member(), key(1), updates(2));
    Box::new(move || {
        let frame = frame.clone();
        take(&mut mesh, Moment::ORIGIN, Input::Frame { from, frame });
    })
}

/// Processes restarts at the end of a rollout, which must cost no more than at its beginning.
fn hear_restarts() -> Work {
    let (mut mesh, from) = (member(), key(1));
    let restart = |&index: &u64| Update::Joined {
        record: Arc::new(MemberRecord {
            generation: Generation(1_700_000_001_000),
            ..record(index)
        }),
        incarnation: Incarnation(0),
    };
    let others: Vec<u64> = (2..MEMBERS).collect();
    let frame = |some: &[u64]| Frame::Gossip(Bounded::fill(&mut some.iter().map(restart)));
    let mut frames = others.chunks(20).map(frame);
    let last = frames.next().unwrap();
    for frame in frames {
        take(&mut mesh, Moment::ORIGIN, Input::Frame { from, frame });
    }
    Box::new(move || {
        let frame = last.clone();
        take(&mut mesh, Moment::ORIGIN, Input::Frame { from, frame });
    })
}

fn aggregator(index: u64) -> MemberKey {
    let name = format!("aggregator-{index}").parse().unwrap();
    MemberKey::of(&cluster(), Role::Aggregator, &name)
}

fn node(index: u64) -> NodeSeen {
    let record = record(index);
    let uid = format!("uid-{index}").as_str().into();
    NodeSeen {
        key: key(index),
        zone: format!("zone-{}", index % 3).parse().unwrap(),
        addresses: record.addresses.iter().map(SocketAddr::ip).collect(),
        kubelet_port: record.kubelet_port,
        node: NodeRef {
            name: record.name,
            uid,
        },
        ready: Some(ReadyCondition {
            status: ReadyStatus::True,
            reason: "KubeletReady".to_owned(),
            heartbeat: Some(0),
            transition: Some(0),
            ours: false,
        }),
        hold: false,
        cordoned: false,
        deleting: false,
        reclaimed: false,
        lifecycle: Vec::new(),
        agentless: false,
    }
}

/// Builds a leader that knows 5,000 nodes. Two peers have just reported each node of one zone as failed.
fn judge_a_zone() -> Work {
    let mut now = Moment::ORIGIN + Duration::from_hours(1);
    let mut judge = Judge::new(now, JudgeConfig::new(aggregator(0)));
    let joins = (0..3).map(|index| News::Member {
        key: aggregator(index),
        change: MemberChange::Joined,
        aggregator: true,
        host: Some(record(index * 3).name),
        heard_age: None,
    });
    let heard = |index| News::Heard {
        node: key(index),
        age: Duration::ZERO,
    };
    let nodes = (0..MEMBERS).flat_map(|index| [News::Node(node(index)), heard(index)]);
    let begin = [
        News::NodeWatch(WatchHealth::Fresh),
        News::NodesListed,
        News::Leadership(true),
    ];
    for news in joins.chain(nodes).chain(begin) {
        judge.handle(now, news);
    }
    for _ in 0..20 {
        now += Duration::from_secs(1);
        judge_until(&mut judge, now);
    }
    let (dead, alive): (Vec<u64>, Vec<u64>) = (0..MEMBERS).partition(|index| index % 3 == 1);
    for index in alive {
        judge.handle(now, heard(index));
    }
    for subject in dead {
        for accuser in [subject + 1, subject + 2] {
            judge.handle(
                now,
                News::FailureReport {
                    accuser: key(accuser % MEMBERS),
                    subject: key(subject),
                    finding: Finding::Missed {
                        silent: Duration::from_secs(1),
                    },
                    age: Duration::ZERO,
                    health: 0,
                },
            );
        }
    }
    Box::new(move || {
        now += Duration::from_secs(1);
        let asked = judge_until(&mut judge, now);
        assert!(asked >= 1_667, "{asked}");
    })
}

/// Runs the judge until `end`, and answers each of its requests with a failed probe. Returns the number of
/// requests.
fn judge_until(judge: &mut Judge, end: Moment) -> usize {
    let mut asked = 0;
    while let Some(now) = judge.next_wake().filter(|now| *now <= end) {
        judge.handle(now, News::Wake);
        while let Some(output) = judge.poll() {
            match output {
                Wanted::Observe { subject } => {
                    let observers = (0..10).map(|index| key(index * 3)).collect();
                    judge.handle(now, News::Observers { subject, observers });
                }
                Wanted::Verify { round, asks } => {
                    for ask in asks {
                        asked += ask.subjects.len();
                        judge.handle(now, nothing_heard(round, &ask));
                    }
                }
                other => {
                    black_box(other);
                }
            }
        }
    }
    asked
}

fn nothing_heard(round: u32, ask: &Ask) -> News {
    let silent = |(index, asked): (usize, &VerifySubject)| AnswerSeen {
        subject: asked.subject,
        index: u8::try_from(index).unwrap(),
        agent: AgentAnswer::Silent,
        agent_reached: Some(Duration::from_secs(2)),
        port: PortAnswer::Silent,
        port_baseline: true,
    };
    News::Verified {
        verifier: ask.verifier,
        round,
        health: 0,
        answers: ask.subjects.iter().enumerate().map(silent).collect(),
    }
}

async fn start(authority: &Authority, index: u64) -> (Transport, EventReceiver) {
    let identity = identity(&record(index));
    let issued = authority.issue(&identity, Duration::from_secs(3_600));
    let issued = issued.unwrap();
    let credentials =
        Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, &authority.pem());
    let listen = vec![SocketAddr::from(([127, 0, 0, 1], 0))];
    Transport::start(Config::new(identity, listen, [7; 32]), credentials)
        .await
        .unwrap()
}

async fn until(events: &mut EventReceiver, wanted: impl Fn(&Event) -> bool) {
    while let Some(event) = events.recv().await {
        if wanted(&event) {
            return;
        }
    }
    panic!("the transport is gone");
}

/// Opens a link with mutual TLS, waits until both ends report it, and closes it.
fn build_a_link() -> Work {
    // On one thread, so that all of it can be counted.
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let authority = Authority::new(&cluster()).unwrap();
    let (a, mut of_a) = runtime.block_on(start(&authority, 1));
    let (b, mut of_b) = runtime.block_on(start(&authority, 2));
    Box::new(move || {
        runtime.block_on(async {
            a.dial(b.identity(), b.local_addresses());
            until(&mut of_a, |event| matches!(event, Event::LinkUp { .. })).await;
            until(&mut of_b, |event| matches!(event, Event::LinkUp { .. })).await;
            a.close(b.identity().key());
            until(&mut of_a, |event| matches!(event, Event::LinkDown { .. })).await;
            until(&mut of_b, |event| matches!(event, Event::LinkDown { .. })).await;
        });
    })
}

#[cfg(not(feature = "criterion"))]
fn time() {
    panic!("timing needs the feature `criterion`; run `just micro`");
}

#[cfg(feature = "criterion")]
fn time() {
    use criterion::{BatchSize, Criterion};

    let mut criterion = Criterion::default().configure_from_args();
    for piece in PIECES {
        criterion.bench_function(piece.name, |bencher| {
            if piece.anew {
                bencher.iter_batched_ref(piece.make, |work| work(), BatchSize::LargeInput);
            } else {
                bencher.iter((piece.make)());
            }
        });
    }
    criterion.final_summary();
}

/// callgrind counts the instructions between this function's entry and exit.
#[inline(never)]
fn counted(work: &mut Work) {
    work();
    // Prevents a tail call, which would merge this function's exit with that of `work`.
    black_box(());
}

#[expect(clippy::print_stdout, reason = "the harness reads it")]
fn main() {
    let mut arguments = std::env::args().skip(1);
    match (arguments.next().as_deref(), arguments.next()) {
        (Some("--pieces"), _) => {
            for piece in PIECES {
                println!("{}", piece.name);
            }
        }
        (Some("--count"), Some(name)) => {
            let piece = PIECES.iter().find(|piece| piece.name == name).unwrap();
            let mut work = (piece.make)();
            if !piece.anew {
                // Warm up, so that one-time initialisation is not counted.
                work();
            }
            counted(&mut work);
        }
        _ => time(),
    }
}
