//! What people are told beside the decisions.

use super::fake_cluster::{FakeCluster, millis, node_name, secs};
use crate::table::Port;
use crate::{ApiHealth, Input, Notice, Profile, Rule, Verdict, WatchHealth};

/// `explain` while a case is open: everybody who misses the node, what each verifier found, and
/// what the rules make of it.
#[test]
fn an_open_case_is_told_with_who_said_what() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let name = node_name("n5");
    cluster.kill("n5");
    cluster.run(millis(3_500));
    let told = cluster.judge.explain(&name).unwrap();
    assert!(told.standing.suspected && told.may_write);
    assert!(told.accusers.len() >= 2, "{:?}", told.accusers);
    assert!(told.accusers.iter().any(|accuser| accuser.unasked));
    let found = told.found.unwrap();
    assert_eq!((found.verdict, found.ripe), (Verdict::Unreachable, false));
    let mut verifiers: Vec<_> = told.words.iter().map(|word| word.who.member).collect();
    verifiers.sort_unstable();
    verifiers.dedup();
    assert_eq!(verifiers.len(), told.words.len(), "one word of each");
    assert!(verifiers.len() >= 3);
    for word in &told.words {
        assert_eq!((word.agent_silent, word.port), (true, Some(Port::Silent)));
        assert_ne!(word.who.host.as_ref(), Some(&name));
    }

    cluster.host("n5").hold = true;
    cluster.show("n5");
    cluster.run(secs(5));
    let told = cluster.judge.explain(&name).unwrap();
    assert_eq!(told.withheld, Some(Rule::Hold));
    assert!(cluster.judge.explain(&node_name("nobody")).is_none());
}

/// Of a node that is written nothing is held back, whatever would hold back a write now.
#[test]
fn nothing_is_said_to_hold_back_what_was_written() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill("n5");
    cluster.run_until(secs(10), |cluster| !cluster.written("n5").is_empty());
    cluster.feed(Input::Paused(true));
    cluster.run(secs(60));
    cluster.kill("n7");
    cluster.run(secs(10));
    let heard = Notice::Pause { on: true };
    assert!(cluster.notices.iter().any(|(_, notice)| *notice == heard));
    let withheld = |node| cluster.judge.explain(&node_name(node)).unwrap().withheld;
    assert_eq!(withheld("n5"), None);
    assert_eq!(withheld("n7"), Some(Rule::Paused));
}

/// KEP-6371: what a detector leaves behind that has stalled is seen by a condition that nobody writes.
#[test]
fn a_dead_node_that_nobody_writes_is_counted() {
    let mut cluster = FakeCluster::of(6, &["a", "b", "c"], Profile::Default);
    cluster.enforce = false;
    cluster.kill("n3");
    cluster.run(secs(1_300));
    assert_eq!(cluster.judge.unreported(), 0);
    cluster.run(secs(60));
    assert_eq!(cluster.judge.unreported(), 1);
}

/// Guards the alert where some hiccup comes more often than once in 22.5 minutes: a condition that is the
/// same after it was written by nobody meanwhile.
#[test]
fn no_hiccup_of_ours_hides_a_node_that_nobody_writes() {
    let mut cluster = FakeCluster::of(6, &["a", "b", "c"], Profile::Default);
    cluster.enforce = false;
    cluster.kill("n3");
    cluster.run(secs(1_200));
    cluster.feed(Input::Suspended { missed: secs(2) });
    cluster.run(secs(60));
    cluster.feed(Input::NodesListed);
    cluster.feed(Input::Api(ApiHealth::Failing));
    cluster.run(secs(10));
    cluster.feed(Input::Api(ApiHealth::Working));
    cluster.run(secs(90));
    assert_eq!(cluster.judge.unreported(), 1);
}

/// Guards the live nodes: what they write while nobody looks may be seen later than that somebody looks again.
#[test]
fn time_in_which_nothing_is_seen_leaves_the_count_as_it_is() {
    let mut cluster = FakeCluster::of(6, &["a", "b", "c"], Profile::Default);
    cluster.enforce = false;
    cluster.kill("n3");
    cluster.run(secs(1_400));
    assert_eq!(cluster.judge.unreported(), 1);

    cluster.api_works = false;
    cluster.feed(Input::NodeWatch(WatchHealth::Stale));
    cluster.run(secs(1_500));
    assert_eq!(cluster.judge.unreported(), 1, "the watch is stale");
    cluster.feed(Input::NodeWatch(WatchHealth::Fresh));
    assert_eq!(cluster.judge.unreported(), 1, "it has just come back");

    cluster.now += secs(1_500);
    let missed = secs(1_500);
    cluster.feed(Input::Suspended { missed });
    assert_eq!(cluster.judge.unreported(), 1, "we did not run");
}

/// A hiccup is counted once, with the profiles that would have written it; a death is none.
#[test]
fn a_silence_that_heals_is_counted_once() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Cautious);
    for (node, away) in [("n5", 3), ("n6", 9)] {
        cluster.kill(node);
        cluster.run(secs(away));
        cluster.host(node).power = true;
        cluster.run(secs(30));
    }
    cluster.kill("n7");
    cluster.run(secs(60));
    cluster.host("n7").power = true;
    cluster.run(secs(30));
    let silences = cluster.judge.silences();
    assert_eq!(silences.healed, 2, "{silences:?}");
    assert_eq!(silences.as_long_as, [2, 1, 0], "{silences:?}");
    let (longest, node) = silences.longest.clone().unwrap();
    assert_eq!(node, node_name("n6"));
    assert!((secs(7)..=secs(11)).contains(&longest), "{longest:?}");
}
