//! Measures the cost of 500 simultaneous enrolments, and of a handshake flood during normal traffic.
//!
//! `just hostile-report` writes `target/reports/hostile.json`. It enforces no limits, because the load
//! generator shares the machine.

#![allow(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    reason = "a benchmark that cannot go on fails, and its tasks end with it"
)]

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use swimlet_fixtures::transport::raw::first_packets;
use swimlet_fixtures::transport::{Member, VALIDITY, agent, authority, frame, identity, linked};
use swimlet_report::Run;
use swimlet_transport::Event;
use swimlet_transport::enrol::enrol;
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep, timeout};

/// Nodes that enrol.
const NODES: usize = 500;
/// Probes that are measured, before the flood and during it.
const PROBES: u64 = 1_000;
/// The interval between two probes.
const PROBE_EVERY: Duration = Duration::from_millis(10);
/// A probe counts as lost after this time, which is a member's probe timeout.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The number of initial handshake packets that the attacker replays in a loop.
const FIRST_PACKETS: usize = 512;
/// The packets that the attacker sends about every millisecond.
const AT_ONCE: usize = 10;

fn main() -> ExitCode {
    let runtime = tokio::runtime::Runtime::new().expect("a tokio runtime");
    let figures = json!({
        "enrolment": runtime.block_on(enrolment()),
        "handshake_flood": runtime.block_on(flood()),
    });
    let mut run = Run::of_recipe("hostile", &figures);
    // This report's released format has these fields at its top level, and is printed whole.
    run.report["cores"] = run.report["machine"]["cores"].clone();
    for key in ["enrolment", "handshake_flood"] {
        run.report[key] = figures[key].clone();
    }
    run.summary = format!("{:#}\n", run.report);
    run.prints_path = false;
    run.finish(&[])
}

/// Measures enrolment. All requests come from one address, which may have two in progress at a time. The API
/// server's part is left out: an aggregator requests 50 token reviews per second.
async fn enrolment() -> Value {
    let authority = authority();
    let name = identity("spiffe://test/aggregator/hub");
    let (hub, mut asked) = Member::enrolling(&authority, name).await;
    let bundle = authority.pem();
    let signing = tokio::spawn(async move {
        while let Some(enrolment) = asked.recv().await {
            let signed = authority.sign(&agent("new"), &enrolment.proof.csr, VALIDITY);
            enrolment.signed(signed.unwrap());
        }
    });
    let (began, used) = (Instant::now(), cpu_ms());
    let half = async || {
        let token = "x".repeat(1_500);
        for _ in 0..NODES / 2 {
            let enrolled = enrol(&agent("new"), bundle.as_bytes(), hub.address(), &token).await;
            enrolled.unwrap();
        }
    };
    tokio::join!(half(), half());
    let took = began.elapsed();
    signing.abort();
    json!({
        "nodes": hub.transport.stats().enrolments_signed,
        "took_ms": took.as_millis() as u64,
        "cpu_ms_of_both_ends": cpu_ms() - used,
        "peak_mb_of_both_ends": peak_mb(),
    })
}

async fn flood() -> Value {
    let (a, mut b) = linked().await;
    let mut a = a;
    let before = round_trips(&mut a, &mut b).await;
    let packets = first_packets(&authority(), FIRST_PACKETS).await;
    let sent = Arc::new(AtomicU64::new(0));
    let (count, target) = (sent.clone(), b.address());
    let attack = tokio::spawn(async move {
        let attacker = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        for some in packets.chunks(AT_ONCE).cycle() {
            for packet in some {
                attacker.send_to(packet, target).await.unwrap();
            }
            count.fetch_add(some.len() as u64, Ordering::Relaxed);
            sleep(Duration::from_millis(1)).await;
        }
    });
    let (began, used) = (Instant::now(), cpu_ms());
    let during = round_trips(&mut a, &mut b).await;
    let took = began.elapsed();
    attack.abort();
    let stats = b.transport.stats();
    json!({
        "handshakes_a_second": sent.load(Ordering::Relaxed) as f64 / took.as_secs_f64(),
        "begun": stats.handshakes_accepted,
        "sent_back": stats.handshakes_retried,
        "links_lost": stats.links_down,
        "cpu_share_attacker_included": (cpu_ms() - used) as f64 / took.as_millis() as f64,
        "peak_mb": peak_mb(),
        "probes_before": before,
        "probes_during": during,
    })
}

/// Measures repeated round trips of a frame between two members.
async fn round_trips(a: &mut Member, b: &mut Member) -> Value {
    let mut took = Vec::new();
    let mut lost = 0;
    for number in 0..PROBES {
        let began = Instant::now();
        let answered = async {
            a.transport.send(b.key(), &frame(number)).unwrap();
            hears(b, number).await;
            b.transport.send(a.key(), &frame(number)).unwrap();
            hears(a, number).await;
        };
        match timeout(PROBE_TIMEOUT, answered).await {
            Ok(()) => took.push(began.elapsed()),
            Err(_) => lost += 1,
        }
        sleep(PROBE_EVERY).await;
    }
    took.sort_unstable();
    let at = |share: usize| took.get(took.len() * share / 100).copied();
    let ms = |share| at(share).unwrap_or_default().as_secs_f64() * 1_000.0;
    json!({ "probes": PROBES, "lost": lost, "p50_ms": ms(50), "p99_ms": ms(99) })
}

async fn hears(member: &mut Member, number: u64) {
    let is_it = |event| match event {
        Event::Frame { frame: got, .. } if got == frame(number) => Some(()),
        _ => None,
    };
    member.wait(is_it).await;
}

/// Returns the CPU time of this process so far.
fn cpu_ms() -> u64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    // Skip the command name, which may contain anything. utime and stime are fields 14 and 15, in 1/100 s.
    let fields: Vec<_> = stat.rsplit_once(')').unwrap().1.split(' ').collect();
    fields[12..14]
        .iter()
        .map(|ticks| 10 * ticks.parse::<u64>().unwrap())
        .sum()
}

/// Returns the peak memory use of this process.
fn peak_mb() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kb = peak.unwrap().trim().trim_end_matches(" kB");
    kb.parse::<u64>().unwrap() / 1_024
}
