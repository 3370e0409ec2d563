use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use swimlet_judge::{Account, Rule};

use super::*;
use crate::accounts::Dated;
use crate::suspect::tests::explained;

fn at(ms: u64) -> Moment {
    Moment::ORIGIN + Duration::from_millis(ms)
}

fn node_state(verdict: Verdict) -> NodeState {
    NodeState {
        zone: "zone-a".parse().unwrap(),
        verdict,
        rule: Rule::AgentAnswers,
        ready: Some(ReadyStatus::True),
        suspected: false,
        account: Dated {
            account: Account {
                health: Health::Up,
                ..explained("", verdict).standing.account
            },
            since: None,
            cost: None,
            has_marked_pod: false,
        },
        since: at(0),
    }
}

fn sample(nodes: &[(&str, Verdict)]) -> Sample {
    let nodes = nodes.iter();
    Sample {
        nodes: nodes
            .map(|(name, verdict)| (name.parse().unwrap(), node_state(*verdict)))
            .collect(),
        ..Sample::default()
    }
}

/// A fake judge that returns `samples` in order and then repeats the last. It counts the queries.
fn judge(
    samples: Vec<Vec<(&'static str, Verdict)>>,
) -> (mpsc::Sender<JudgeQuery>, Arc<AtomicUsize>) {
    let (queries, mut receiver) = mpsc::channel(1);
    let samples_taken = Arc::new(AtomicUsize::new(0));
    let counted = samples_taken.clone();
    #[allow(clippy::disallowed_methods, reason = "it ends with the test's runtime")]
    tokio::spawn(async move {
        while let Some(JudgeQuery::Live(reply)) = receiver.recv().await {
            let index = counted.fetch_add(1, Ordering::Relaxed);
            let shown = samples.get(index).or(samples.last()).unwrap();
            let _ = reply.send(sample(shown));
        }
    });
    (queries, samples_taken)
}

fn names(live: &Live) -> Vec<&str> {
    live.nodes.iter().map(|cell| cell.0.as_str()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_client_gets_the_full_state_once_and_then_only_changes() {
    let (queries, _) = judge(vec![
        vec![("a", Verdict::Alive), ("b", Verdict::Alive)],
        vec![("a", Verdict::Alive), ("b", Verdict::Alive)],
        vec![("a", Verdict::Alive), ("b", Verdict::Unreachable)],
        vec![("a", Verdict::Alive)],
    ]);
    let live_cache = LiveCache::new(Clock::start());
    let poll = async |after: Option<&str>| {
        let answer = live_cache.changes(&queries, after, Head::default);
        answer.await.unwrap().live
    };
    let first = poll(None).await;
    assert!(first.whole);
    assert_eq!(names(&first), ["a", "b"]);
    let second = poll(Some(&first.revision)).await;
    assert!(!second.whole);
    assert_eq!(names(&second), ["b"]);
    assert_eq!(second.words[second.nodes[0].2], "Unreachable");
    let third = poll(Some(&second.revision)).await;
    assert_eq!(names(&third), [""; 0]);
    assert_eq!(third.gone, ["b"]);

    let foreign = poll(Some("0-1")).await;
    assert!(
        foreign.whole,
        "another aggregator's revision must return the full state"
    );
}

#[tokio::test(start_paused = true)]
async fn long_polls_are_limited_and_share_their_samples() {
    let (queries, samples_taken) = judge(vec![vec![("a", Verdict::Alive)]]);
    let live_cache = LiveCache::new(Clock::start());
    let first = live_cache.changes(&queries, None, Head::default);
    let first = first.await.unwrap().live;
    let pages = (0..=LONG_POLLS_MAX).map(|_| {
        let after = Some(first.revision.as_str());
        live_cache.changes(&queries, after, Head::default)
    });
    let answers = futures::future::join_all(pages).await;
    let rejected = answers
        .iter()
        .filter(|answer| **answer == Err(LiveError::TooManyRequests));
    assert_eq!(rejected.count(), 1);
    let served = answers.iter().flatten();
    assert!(
        served.clone().all(|answer| answer.live.nodes.is_empty()),
        "{answers:?}"
    );
    // No more samples than for one client that waits for three seconds.
    assert!(
        samples_taken.load(Ordering::Relaxed) <= 8,
        "{samples_taken:?}"
    );
}

#[test]
fn a_host_that_falls_silent_is_a_change_although_its_verdict_stays() {
    let left = || sample(&[("a", Verdict::Left), ("b", Verdict::Left)]);
    let mut state = State::default();
    state.update(at(0), left(), Head::default());
    let mut silent = left();
    silent
        .nodes
        .values_mut()
        .next()
        .unwrap()
        .account
        .account
        .health = Health::Down;
    state.update(at(500), silent, Head::default());
    let update = serde_json::to_value(state.since(Some(1), String::new(), at(500))).unwrap();
    assert_eq!(update["silent"], serde_json::json!(["a"]));
    assert_eq!(update["nodes"].as_array().unwrap().len(), 1);
}

#[test]
fn a_new_leader_tells_no_accounts_until_it_has_the_record_and_then_all() {
    let mut head = Head {
        leads: true,
        ..Head::default()
    };
    (head.edge.api_answers, head.edge.nodes_fresh) = (true, true);
    let mut state = State::default();
    state.update(at(0), sample(&[("a", Verdict::Alive)]), head.clone());
    assert_eq!(state.since(None, String::new(), at(0)).accounts, None);
    let before = state.revision;
    let has_record = true;
    state.update(
        at(500),
        Sample {
            has_record,
            ..sample(&[("a", Verdict::Alive)])
        },
        head,
    );
    assert!(state.since(None, String::new(), at(500)).accounts.is_some());
    assert!(state.gone_since > before, "a page needs the full state");
}

#[tokio::test(start_paused = true)]
async fn a_request_to_a_new_leader_waits_for_the_record_but_not_for_ever() {
    let mut head = Head {
        leads: true,
        ..Head::default()
    };
    (head.edge.api_answers, head.edge.nodes_fresh) = (true, true);
    let (queries, _) = judge(vec![vec![("a", Verdict::Alive)]]);
    let clock = Clock::start();
    let update = LiveCache::new(clock)
        .changes(&queries, None, || head.clone())
        .await;
    assert_eq!(update.unwrap().accounts, None);
    assert!(clock.now().since(Moment::ORIGIN) >= LONG_POLL_TIMEOUT);
}
