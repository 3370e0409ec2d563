//! The write queue: back-off, withdrawals, deadlines and loss of leadership.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use kube::api::PostParams;
use serde_json::json;
use swimlet_fake_api::{Answer, StatusCode, Verb};
use swimlet_judge::{Input, NodeSeen, WriteOutcome};
use swimlet_kube_io::{Deadlines, KubeClientConfig, Mode};
use swimlet_kube_logic::WRITES_AT_ONCE;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::server::Server;
use crate::support::{
    Setup, dead_node, decide_and_hold, events, objects, our_requests, reached, request_to,
    short_lease, start, start_with, status_patch, value,
};
use swimlet_fixtures::kube_client::{PATIENCE, RELAXED, Running, config, decision, until};

/// A test must queue its next decision during this back-off, even if its thread stalls.
const RETRY_AFTER_S: u32 = 5;

/// Scenario 24. Retry-After is honoured on a 429 and on an HTML 503, and no request is replayed.
pub(crate) async fn the_writer_honours_retry_after_and_returns_queued_decisions(server: Server) {
    for name in ["a", "b", "c", "d"] {
        dead_node(&server, name, &[]).await;
    }
    let mut kube = start(&server, Mode::Enforce);
    let seen = every_node(&mut kube, 4).await;
    kube.leads().await;
    for (refused, waits, answer) in [
        ("a", "b", Answer::too_many_requests(RETRY_AFTER_S)),
        (
            "c",
            "d",
            Answer::html(StatusCode::SERVICE_UNAVAILABLE).retry_after(RETRY_AFTER_S),
        ),
    ] {
        let patches = |name| {
            let of_node = status_patch().name(name);
            our_requests(&server, "nodes", "status", Verb::Patch)
                .into_iter()
                .filter(|request| of_node.matches(request))
                .count()
        };
        let sent = reject_patch(&server, &mut kube, &seen[refused], answer).await;
        // This decision is queued during the back-off, so both are returned to the judge.
        kube.decide(decision(&seen[waits]));
        for _ in [refused, waits] {
            assert_ne!(kube.outcome().await, WriteOutcome::Written);
        }
        kube.write(&decision(&seen[waits])).await;
        assert!(sent.elapsed() >= Duration::from_secs(RETRY_AFTER_S.into()));
        assert_eq!((patches(refused), patches(waits)), (1, 1));
    }
}

/// Gives the Node's patch `answer`, and waits until the writer has it. Returns when it was given.
async fn reject_patch(
    server: &Server,
    kube: &mut Running,
    seen: &NodeSeen,
    answer: Answer,
) -> Instant {
    let patch = decide_and_hold(server, kube, seen, status_patch()).await;
    let failed = &kube.handle.stats().writer.failed;
    let (before, sent) = (value(failed), Instant::now());
    patch.answer(answer);
    until("the writer has the answer", async || value(failed) > before).await;
    sent
}

pub(crate) async fn an_alive_verdict_withdraws_a_queued_decision(server: Server) {
    for name in ["a", "b"] {
        dead_node(&server, name, &[]).await;
    }
    let mut kube = start(&server, Mode::Enforce);
    let (a, b) = (kube.node("a").await, kube.node("b").await);
    kube.leads().await;
    reject_patch(
        &server,
        &mut kube,
        &a,
        Answer::too_many_requests(RETRY_AFTER_S),
    )
    .await;
    kube.decide(decision(&b));
    let mut alive = decision(&b);
    alive.verdict = swimlet_judge::Verdict::Alive;
    kube.decide(alive);
    // Only the rejected decision has an outcome; the other was withdrawn.
    let first = kube
        .next("an outcome", |input| match input {
            Input::Written { node, .. } => Some(node),
            _ => None,
        })
        .await;
    assert_eq!(first, a.node);
    kube.write(&decision(&a)).await;
    let b = status_patch().name("b");
    let patches = our_requests(&server, "nodes", "status", Verb::Patch);
    assert!(!patches.iter().any(|request| b.matches(request)));
}

pub(crate) async fn a_withdrawal_during_the_read_prevents_the_patch(server: Server) {
    withdraw_while_the_node_is_read(server, Mode::Enforce).await;
}

pub(crate) async fn a_withdrawal_during_the_read_prevents_the_event_in_observe_mode(
    server: Server,
) {
    withdraw_while_the_node_is_read(server, Mode::Observe).await;
}

async fn withdraw_while_the_node_is_read(server: Server, mode: Mode) {
    let Setup {
        server,
        client,
        mut kube,
        seen,
    } = Setup::of(server, mode, &[]).await;
    let mut alive = decision(&seen);
    alive.verdict = swimlet_judge::Verdict::Alive;
    let read = decide_and_hold(&server, &mut kube, &seen, request_to(Verb::Get, "nodes")).await;
    kube.decide(alive);
    read.release();
    assert_eq!(kube.outcome().await, WriteOutcome::Withdrawn);
    assert!(our_requests(&server, "nodes", "status", Verb::Patch).is_empty());
    assert!(events(&client).await.is_empty(), "an Event was recorded");
}

/// The node may have recovered during the read, and its Ready condition would not show that.
pub(crate) async fn a_read_that_misses_the_deadline_prevents_the_patch(server: Server) {
    let before_patch = Duration::from_millis(100);
    let deadlines = Deadlines {
        before_patch,
        ..RELAXED
    };
    let Setup {
        server,
        mut kube,
        seen,
        ..
    } = Setup::with_deadlines(server, Mode::Enforce, &[], deadlines).await;
    let read = decide_and_hold(&server, &mut kube, &seen, request_to(Verb::Get, "nodes")).await;
    tokio::time::sleep(before_patch * 2).await;
    read.release();
    assert_eq!(kube.outcome().await, WriteOutcome::Late);
    assert!(our_requests(&server, "nodes", "status", Verb::Patch).is_empty());
}

pub(crate) async fn a_rejected_node_does_not_block_the_others(server: Server) {
    for name in ["a", "b"] {
        dead_node(&server, name, &[]).await;
    }
    let mut kube = start(&server, Mode::Enforce);
    let (a, b) = (kube.node("a").await, kube.node("b").await);
    kube.leads().await;
    let invalid = Answer::status(StatusCode::UNPROCESSABLE_ENTITY, "Invalid", "denied for a");
    let patch = decide_and_hold(&server, &mut kube, &a, status_patch()).await;
    let stats = kube.handle.stats().writer.clone();
    let before = value(&stats.asked_anew);
    patch.answer(invalid);
    assert_eq!(kube.outcome().await, WriteOutcome::Failed);
    assert_eq!(value(&stats.asked_anew), before, "the writer backed off");
    kube.write(&decision(&b)).await;
}

/// A new leader waits before its first write, so neither queued decisions nor attempts in flight
/// may carry over.
pub(crate) async fn decisions_are_dropped_when_leadership_is_lost_and_regained(server: Server) {
    let names: Vec<String> = (0..=WRITES_AT_ONCE)
        .map(|index| format!("n{index}"))
        .collect();
    for name in &names {
        dead_node(&server, name, &[]).await;
    }
    let mut kube = start(&server, Mode::Enforce);
    let seen = every_node(&mut kube, names.len()).await;
    kube.leads().await;
    let mut holds = [(); WRITES_AT_ONCE].map(|()| server.hold(request_to(Verb::Get, "nodes")));
    for node in seen.values() {
        kube.decide(decision(node));
    }
    join_all(holds.iter_mut().map(reached)).await;
    kube.handle.stand(false);
    // The queued decision is returned as soon as the writer notices the loss.
    assert_eq!(kube.outcome().await, WriteOutcome::Failed);
    kube.handle.stand(true);
    kube.leads().await;
    drop(holds);
    for _ in 0..WRITES_AT_ONCE {
        let outcome = kube.outcome().await;
        assert!(
            matches!(outcome, WriteOutcome::Failed | WriteOutcome::Withdrawn),
            "{outcome:?}"
        );
    }
    assert!(our_requests(&server, "nodes", "status", Verb::Patch).is_empty());
}

/// Scenario 21: a leader is frozen between its read and its patch, and resumes after another has
/// taken over. The Node is unchanged, so only the old leader's clock can stop the patch.
pub(crate) async fn a_leader_frozen_before_its_patch_writes_nothing_when_it_resumes(
    server: Server,
) {
    dead_node(&server, "a", &[]).await;
    let mut config = short_lease();
    let mut hold = server.hold(request_to(Verb::Get, "nodes"));
    let first = Freezable::start(server.config(), config.clone());
    reached(&mut hold).await;
    let (resume, outcome) = first.freeze().await;

    config.election.identity = "agg-1".to_owned();
    let mut second = Running::start(server.config(), config);
    let seen = second.node("a").await;
    second.leads().await;
    hold.release();
    resume.send(()).unwrap();
    let outcome = tokio::time::timeout(PATIENCE, outcome)
        .await
        .unwrap()
        .unwrap();
    assert!(
        matches!(
            outcome,
            WriteOutcome::Failed | WriteOutcome::Withdrawn | WriteOutcome::Late
        ),
        "{outcome:?}"
    );
    assert!(our_requests(&server, "nodes", "status", Verb::Patch).is_empty());

    second.leads().await;
    second.write(&decision(&seen)).await;
}

/// A client on its own thread, which decides to mark Node "a" once it leads. It can be frozen like
/// a process under SIGSTOP.
struct Freezable {
    stop: oneshot::Sender<FreezeRequest>,
    outcome: oneshot::Receiver<WriteOutcome>,
}

/// A request to freeze, with channels to confirm it and to resume.
struct FreezeRequest {
    frozen: oneshot::Sender<()>,
    resumed: std::sync::mpsc::Receiver<()>,
}

impl Freezable {
    #[expect(clippy::disallowed_methods, reason = "a thread of a test")]
    fn start(kubeconfig: kube::Config, config: KubeClientConfig) -> Self {
        let (stop, freeze_request) = oneshot::channel();
        let (report, outcome) = oneshot::channel();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(async {
                let mut kube = Running::start(kubeconfig, config);
                let seen = kube.node("a").await;
                kube.leads().await;
                kube.decide(decision(&seen));
                let FreezeRequest { frozen, resumed } = freeze_request.await.unwrap();
                frozen.send(()).unwrap();
                // Blocks the runtime's only thread, and so every task of the client.
                resumed.recv().unwrap();
                report.send(kube.outcome().await).unwrap();
            });
        });
        Self { stop, outcome }
    }

    /// Freezes the client. Returns a channel that resumes it, and one for its decision's outcome.
    async fn freeze(self) -> (std::sync::mpsc::Sender<()>, oneshot::Receiver<WriteOutcome>) {
        let (frozen, stopped) = oneshot::channel();
        let (resume, resumed) = std::sync::mpsc::channel();
        let freeze_request = FreezeRequest { frozen, resumed };
        assert!(self.stop.send(freeze_request).is_ok(), "it runs");
        stopped.await.unwrap();
        (resume, self.outcome)
    }
}

/// Decisions that are queued too long return to the judge, yet every Node is marked exactly once.
pub(crate) async fn a_mass_failure_is_fully_marked_through_a_slow_server(server: Server) {
    const NODES: usize = 2_000;
    let client = server.client().unwrap();
    let nodes = objects(&client, "Node", "nodes", false);
    for index in 0..NODES {
        let node = json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": {"name": format!("n{index}")},
            "status": {"conditions": [{
                "type": "Ready", "status": "True", "reason": "KubeletReady",
                "lastHeartbeatTime": "2026-01-01T00:00:00Z",
                "lastTransitionTime": "2026-01-01T00:00:00Z",
            }]},
        });
        let node = serde_json::from_value(node).unwrap();
        nodes.create(&PostParams::default(), &node).await.unwrap();
    }
    let deadlines = Deadlines {
        queued: Deadlines::DEFAULT.queued,
        ..RELAXED
    };
    let mut kube = start_with(&server, config("agg-0", Mode::Enforce), deadlines);
    let seen = every_node(&mut kube, NODES).await;
    kube.leads().await;
    server.delay_all(status_patch(), Duration::from_millis(50));
    for node in seen.values() {
        kube.decide(decision(node));
    }
    let mut written = 0;
    while written < NODES {
        let (name, outcome) = outcome_of_one(&mut kube).await;
        match outcome {
            WriteOutcome::Written => written += 1,
            // Decide again, as the judge would after a second.
            _ => kube.decide(decision(&seen[name.as_str()])),
        }
    }
    let stats = &kube.handle.stats().writer;
    assert!(value(&stats.aged) > 0, "no decision was queued too long");
    let patches = our_requests(&server, "nodes", "status", Verb::Patch);
    let done = patches.iter().filter(|patch| patch.code == 200).count();
    assert_eq!(done, NODES, "each Node once");
    kube.stopped().await.unwrap();
}

async fn every_node(kube: &mut Running, count: usize) -> BTreeMap<String, NodeSeen> {
    let mut seen = BTreeMap::new();
    while seen.len() < count {
        let node = kube
            .next("a Node", |input| match input {
                Input::Node(node) => Some(node),
                _ => None,
            })
            .await;
        seen.insert(node.node.name.to_string(), node);
    }
    seen
}

async fn outcome_of_one(kube: &mut Running) -> (String, WriteOutcome) {
    kube.next("an outcome", |input| match input {
        Input::Written { node, outcome, .. } => Some((node.name.to_string(), outcome)),
        _ => None,
    })
    .await
}
