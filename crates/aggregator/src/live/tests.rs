use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use swimlet_verdict::{ReadyStatus, Rule, Verdict};

use super::*;

fn at(ms: u64) -> Moment {
    Moment::ORIGIN + Duration::from_millis(ms)
}

fn seen(verdict: Verdict) -> Seen {
    Seen {
        zone: "zone-a".parse().unwrap(),
        verdict,
        rule: Rule::AgentAnswers,
        ready: Some(ReadyStatus::True),
        suspected: false,
        since: at(0),
    }
}

fn sample(nodes: &[(&str, Verdict)]) -> Sample {
    let nodes = nodes.iter();
    Sample {
        nodes: nodes
            .map(|(name, verdict)| (name.parse().unwrap(), seen(*verdict)))
            .collect(),
        ..Sample::default()
    }
}

/// A judge that shows these samples, one a look and the last for ever, and counts the looks.
fn judge(samples: Vec<Vec<(&'static str, Verdict)>>) -> (mpsc::Sender<Question>, Arc<AtomicUsize>) {
    let (questions, mut asked) = mpsc::channel(1);
    let looks = Arc::new(AtomicUsize::new(0));
    let counted = looks.clone();
    #[allow(clippy::disallowed_methods, reason = "it ends with the test's runtime")]
    tokio::spawn(async move {
        while let Some(Question::Live(_, reply)) = asked.recv().await {
            let look = counted.fetch_add(1, Ordering::Relaxed);
            let shown = samples.get(look).or(samples.last()).unwrap();
            let _ = reply.send(sample(shown));
        }
    });
    (questions, looks)
}

fn names(live: &Live) -> Vec<&str> {
    live.nodes.iter().map(|cell| cell.0.as_str()).collect()
}

/// Guards the API server and the leader: a page gets everything once, then what has changed, and
/// what it missed.
#[tokio::test(start_paused = true)]
async fn a_page_gets_everything_once_and_then_what_changed() {
    let (questions, _) = judge(vec![
        vec![("a", Verdict::Alive), ("b", Verdict::Alive)],
        vec![("a", Verdict::Alive), ("b", Verdict::Alive)],
        vec![("a", Verdict::Alive), ("b", Verdict::Unreachable)],
        vec![("a", Verdict::Alive)],
    ]);
    let board = Board::new(Clock::start());
    let ask = async |after: Option<&str>| {
        let answer = board.changes(&questions, after, Head::default);
        answer.await.unwrap()
    };
    let first = ask(None).await;
    assert!(first.whole);
    assert_eq!(names(&first), ["a", "b"]);
    let second = ask(Some(&first.revision)).await;
    assert!(!second.whole);
    assert_eq!(names(&second), ["b"]);
    assert_eq!(second.words[second.nodes[0].2], "Unreachable");
    let third = ask(Some(&second.revision)).await;
    assert_eq!(names(&third), [""; 0]);
    assert_eq!(third.gone, ["b"]);

    let foreign = ask(Some("0-1")).await;
    assert!(
        foreign.whole,
        "another aggregator's revision means nothing here"
    );
}

/// Guards the leader against any number of open pages.
#[tokio::test(start_paused = true)]
async fn no_more_pages_are_served_than_there_are_places() {
    let (questions, looks) = judge(vec![vec![("a", Verdict::Alive)]]);
    let board = Board::new(Clock::start());
    let first = board.changes(&questions, None, Head::default);
    let first = first.await.unwrap();
    let pages = (0..=OPEN_MAX).map(|_| {
        let after = Some(first.revision.as_str());
        board.changes(&questions, after, Head::default)
    });
    let answers = futures::future::join_all(pages).await;
    let crowded = answers
        .iter()
        .filter(|answer| **answer == Err(NoAnswer::Crowded));
    assert_eq!(crowded.count(), 1);
    let quiet = answers.iter().flatten();
    assert!(
        quiet.clone().all(|live| live.nodes.is_empty()),
        "{answers:?}"
    );
    // As often as for one page that waits for three seconds.
    assert!(looks.load(Ordering::Relaxed) <= 8, "{looks:?}");
}
