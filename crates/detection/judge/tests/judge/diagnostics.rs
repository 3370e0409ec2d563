//! Diagnostics: `explain`, the count of unreported nodes and the statistics of transient outages.

use swimlet_judge::{ApiHealth, Input, Notice, Port, Profile, Rule, Verdict, WatchHealth};

use super::fake_cluster::{FakeCluster, millis, node_name, secs};

#[test]
fn explain_lists_the_accusers_and_verifier_results_of_an_open_suspicion() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let name = node_name("n5");
    cluster.kill("n5");
    cluster.run(millis(2_200));
    let explanation = cluster.judge.explain(&name).unwrap();
    assert!(explanation.standing.suspected && explanation.may_write);
    assert!(
        explanation.accusers.len() >= 2,
        "{:?}",
        explanation.accusers
    );
    assert!(explanation.accusers.iter().any(|accuser| accuser.unasked));
    let found = explanation.found.unwrap();
    assert_eq!((found.verdict, found.is_due), (Verdict::Unreachable, false));
    let mut verifiers: Vec<_> = explanation
        .verifier_results
        .iter()
        .map(|result| result.who.member)
        .collect();
    verifiers.sort_unstable();
    verifiers.dedup();
    assert_eq!(
        verifiers.len(),
        explanation.verifier_results.len(),
        "one result per verifier"
    );
    assert!(verifiers.len() >= 3);
    for result in &explanation.verifier_results {
        assert_eq!(
            (result.agent_silent, result.port),
            (true, Some(Port::Silent))
        );
        assert_ne!(result.who.host.as_ref(), Some(&name));
    }

    cluster.host("n5").hold = true;
    cluster.send_node("n5");
    cluster.run(secs(5));
    let explanation = cluster.judge.explain(&name).unwrap();
    assert_eq!(explanation.withheld, Some(Rule::Hold));
    assert!(cluster.judge.explain(&node_name("nobody")).is_none());
}

#[test]
fn explain_shows_no_suppression_for_a_marked_node() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill_and_await_node_mark("n5");
    cluster.feed(Input::Paused(true));
    cluster.run(secs(60));
    cluster.kill("n7");
    cluster.run(secs(10));
    let paused = Notice::Pause { on: true };
    assert!(cluster.notices.iter().any(|(_, notice)| *notice == paused));
    let withheld = |node| cluster.judge.explain(&node_name(node)).unwrap().withheld;
    assert_eq!(withheld("n5"), None);
    assert_eq!(withheld("n7"), Some(Rule::Paused));
}

/// KEP-6371: a stalled detector shows as a Ready condition that is no longer updated.
#[test]
fn an_unmarked_dead_node_is_counted_as_unreported() {
    let mut cluster = FakeCluster::of(6, &["a", "b", "c"], Profile::Default);
    cluster.enforce = false;
    cluster.kill("n3");
    cluster.run(secs(1_300));
    assert_eq!(cluster.judge.unreported(), 0);
    cluster.run(secs(60));
    assert_eq!(cluster.judge.unreported(), 1);
}

/// Otherwise the alert would never fire where interruptions come more often than every 22.5
/// minutes.
#[test]
fn pauses_relists_and_api_outages_do_not_reset_the_unreported_timer() {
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

/// A live node's status reports from that time may arrive only after the watch has recovered.
#[test]
fn time_without_a_status_report_excludes_stale_watches_and_process_pauses() {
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
    assert_eq!(
        cluster.judge.unreported(),
        1,
        "the watch has just recovered"
    );

    cluster.now += secs(1_500);
    let missed = secs(1_500);
    cluster.feed(Input::Suspended { missed });
    assert_eq!(cluster.judge.unreported(), 1, "the process was paused");
}

/// The outage of 60 s is too long to count.
#[test]
fn each_transient_outage_is_counted_once_with_the_profiles_that_it_reached() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Cautious);
    for (node, outage) in [("n5", 3), ("n6", 9)] {
        cluster.kill(node);
        cluster.run(secs(outage));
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
