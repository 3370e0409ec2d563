//! Whose word counts, for how long, and what it takes to outweigh it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use swimlet_protocol::frame::Check;
use swimlet_protocol::{MemberKey, Role};

use super::fake_cluster::{FakeCluster, Kubelet, key, millis, secs};
use crate::constants::{ASKS_MAX, TAKEN_BACK_EXCUSED_WITHIN};
use crate::{Finding, Input, MemberChange, Notice, Output, Profile, ReadyStatus, Verdict};

/// One verifier that says the dead answer, by malice or by mistake, ends each silence: any
/// answer saves. What bounds it is the node's own heartbeats, no sooner than in-tree.
#[test]
fn one_verifier_cannot_keep_a_dead_node_alive_for_ever() {
    for profile in [Profile::Default, Profile::Fast] {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], profile);
        cluster.host("n1").vouches = true;
        for (count, name) in ["n3", "n7"].into_iter().enumerate() {
            let died = cluster.now;
            cluster.kill(name);
            cluster.run_until(secs(150), |cluster| !cluster.written(name).is_empty());
            let took = cluster.written_after(name, died).unwrap();
            assert!(took >= secs(50), "{profile:?}: {took:?}");
            assert_eq!(cluster.writes.len(), count + 1);
            cluster.run(secs(120));
        }
        assert_eq!(cluster.judge.stats().claims_discredited, 0);
    }
}

/// A node that one zone alone reaches is not written, and who misses it elsewhere is right
/// too: the next death is found as fast as ever by the same members.
#[test]
fn a_node_reached_from_one_zone_discredits_nobody() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.each((0..12).filter(|index| index % 3 == 1), |host| {
        host.reaches_all = true;
    });
    let hidden = cluster.host("n3");
    (hidden.side, hidden.mute) = (1, true);
    cluster.run(secs(40));
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
    assert_eq!(cluster.judge.stats().claims_discredited, 0);
    let died = cluster.now;
    cluster.kill("n8");
    cluster.run_until(secs(10), |cluster| !cluster.written("n8").is_empty());
    assert!(cluster.written_after("n8", died).unwrap() <= secs(7));
}

/// A node answers somebody, and one other member misses it from then on. That it was silent
/// to many before is history: they must miss it again.
#[test]
fn an_answer_ends_the_silence_of_all_who_missed_it_before() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);
    let host = cluster.host("n3");
    (host.side, host.mute, host.hold) = (1, true, true);
    host.lease_duration = secs(480);
    cluster.show("n3");
    cluster.run(secs(60));
    cluster.claims = false;
    cluster.aggregators.clear();
    cluster.each((0..12).filter(|index| *index != 9), |host| {
        host.frozen_verifier = true;
    });
    let claim = |accuser: &str, finding, age| Input::Claim {
        accuser: key(Role::Agent, accuser),
        subject: key(Role::Agent, "n3"),
        finding,
        age,
        health: 0,
    };
    let silent = millis(20);
    cluster.feed(claim("n9", Finding::Missed { silent }, millis(10)));
    cluster.feed(claim("n0", Finding::Answered, millis(100)));
    cluster.host("n3").hold = false;
    cluster.show("n3");
    cluster.run(secs(60));
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
}

/// It boots, its kubelet says so, and it dies before anything else of it is heard.
#[test]
fn a_node_that_dies_right_after_its_recovery_is_written_again() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill("n3");
    cluster.run_until(secs(10), |cluster| cluster.writes.len() == 1);
    cluster.run(secs(30));
    cluster.kubelet_writes("n3", ReadyStatus::True);
    cluster.run_until(secs(90), |cluster| cluster.writes.len() == 2);
}

/// No loop of Unknown and True over failovers: a judge that begins when a node's agent has
/// long been wrong about its kubelet has no predecessor's memory, and needs none.
#[test]
fn a_new_judge_believes_no_word_that_it_never_heard_otherwise() {
    let mut cluster = FakeCluster::empty(Profile::Fast);
    for index in 0..9 {
        cluster.add(&format!("n{index}"), ["a", "b", "c"][index % 3]);
    }
    for name in ["n4", "n5"] {
        cluster.host(name).lease = None;
    }
    cluster.host("n4").says = Some((Check::Passing, Check::Failing));
    cluster.host("n5").says = Some((Check::Failing, Check::Passing));
    cluster.host("n7").kubelet = Kubelet::Killed;
    cluster.start();
    cluster.feed(Input::Leadership(true));
    // One that is really dead is found all the same, no later than in-tree would.
    cluster.run_until(secs(60), |cluster| !cluster.written("n7").is_empty());
    assert_eq!(cluster.written("n7"), [Verdict::KubeletDown]);
    cluster.run(secs(1_800));
    assert_eq!(cluster.writes.len(), 1, "{:?}", cluster.writes);
    cluster.host("n5").kubelet = Kubelet::Killed;
    cluster.run_until(secs(1_200), |cluster| !cluster.written("n5").is_empty());
}

/// The same for a node that no peer reaches: whether it died or was cut off long ago, only
/// its heartbeats tell a judge that has just begun.
#[test]
fn a_new_judge_writes_no_node_that_was_cut_off_before() {
    for index in 0..12 {
        let mut cluster = FakeCluster::empty(Profile::Default);
        for node in 0..12 {
            cluster.add(&format!("n{node}"), ["a", "b", "c"][node % 3]);
        }
        let name = format!("n{index}");
        cluster.host(&name).side = 1;
        cluster.feed(Input::Member {
            key: key(Role::Agent, &name),
            change: MemberChange::Joined,
            aggregator: false,
            host: None,
            heard_age: Some(secs(600)),
        });
        cluster.start();
        cluster.feed(Input::Leadership(true));
        cluster.run(secs(120));
        assert!(cluster.writes.is_empty(), "{name}: {:?}", cluster.writes);
        cluster.kill(&name);
        cluster.run_until(secs(90), |cluster| cluster.writes.len() == 1);
    }
}

/// A leader that comes new to an open case asks those who reach the node too, and not its
/// accusers alone.
#[test]
fn a_new_leader_asks_the_observers_of_an_open_case() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.feed(Input::Leadership(false));
    cluster.host("n0").reaches_all = true;
    let hidden = cluster.host("n3");
    (hidden.side, hidden.mute) = (1, true);
    cluster.run(secs(10));
    cluster.feed(Input::Leadership(true));
    // From 50 s on its silent heartbeats speak for themselves.
    cluster.run(secs(45));
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
}

/// Every observer is asked before any is asked twice: the one that reaches the node may be
/// any of them, and `fast` takes two rounds.
#[test]
fn whichever_observer_reaches_it_saves() {
    for saviour in ["n0", "n1", "n10", "n11", "n2", "n4", "n5", "n6", "n7", "n8"] {
        let mut cluster = FakeCluster::of(12, &["a"], Profile::Fast);
        cluster.host(saviour).reaches_all = true;
        let hidden = cluster.host("n3");
        (hidden.side, hidden.mute) = (1, true);
        cluster.run(secs(30));
        assert!(cluster.writes.is_empty(), "{saviour}: {:?}", cluster.writes);
    }
}

/// A machine reboots, and its kubelet reports before any peer reaches it: that is no news.
/// That none does for a minute is.
#[test]
fn people_hear_of_a_taken_back_unknown_after_a_minute() {
    let told = |cluster: &FakeCluster| {
        let taken = |notice: &Notice| matches!(notice, Notice::TakenBack { .. });
        let mut notices = cluster.notices.iter();
        notices.find(|(_, notice)| taken(notice)).map(|(at, _)| *at)
    };
    for (away, is_news) in [(secs(30), false), (secs(300), true)] {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        cluster.kill("n3");
        cluster.run_until(secs(10), |cluster| cluster.writes.len() == 1);
        let host = cluster.host("n3");
        (host.power, host.side) = (true, 1);
        let back = cluster.now;
        cluster.run(away);
        assert_eq!(cluster.judge.stats().taken_back, 1);
        cluster.host("n3").side = 0;
        cluster.run(secs(300));
        let after = told(&cluster).map(|at| at.since(back));
        assert_eq!(after.is_some(), is_news, "{after:?}");
        assert!(after.is_none_or(|after| after > TAKEN_BACK_EXCUSED_WITHIN));
    }
}

/// A node that was cut off from the API server long ago does not make the next one a fault
/// of the control plane.
#[test]
fn the_cut_off_of_before_do_not_hold_a_later_one_back() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    for (count, name) in ["n3", "n7"].into_iter().enumerate() {
        cluster.host(name).reaches_api = false;
        cluster.run_until(secs(120), |cluster| cluster.writes.len() == count + 1);
        assert_eq!(cluster.written(name), [Verdict::ApiCutOff]);
        cluster.run(secs(300));
    }
}

/// A look at much takes long on a slow machine. That is no pause, and the evidence stands;
/// what came meanwhile is heard before the next look all the same.
#[test]
fn the_judge_s_own_work_is_no_pause() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let died = cluster.now;
    cluster.kill("n3");
    cluster.run(secs(3));
    let work = millis(1_700);
    cluster.stop(work);
    cluster.judge.worked(work);
    cluster.run_until(secs(60), |cluster| !cluster.written("n3").is_empty());
    assert_eq!(cluster.judge.stats().suspensions, 0);
    let took = cluster.written_after("n3", died).unwrap();
    assert!(took <= secs(7), "{took:?}");
    // What was told once excuses one call. A call is late from when it was asked for.
    cluster.run_until(secs(2), |cluster| {
        cluster.judge.next_wake() <= Some(cluster.now + millis(100))
    });
    cluster.stop(work);
    cluster.run(secs(1));
    assert_eq!(cluster.judge.stats().suspensions, 1);
}

/// Members that were cut off have missed everybody for as long, and are believed again once they are
/// heard: what they missed before is no silence of others.
#[test]
fn what_members_missed_while_they_were_cut_off_does_not_count() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Cautious);
    cluster.each([1, 2], |host| host.side = 1);
    cluster.run(secs(60));
    cluster.each([1, 2], |host| host.side = 0);
    cluster.run(secs(1));
    let died = cluster.now;
    cluster.kill("n5");
    for accuser in ["n1", "n2"] {
        let accuser = cluster.hosts[accuser].key;
        cluster.accuse(accuser, "n5", secs(60));
    }
    cluster.run_until(secs(60), |cluster| !cluster.written("n5").is_empty());
    let took = cluster.written_after("n5", died).unwrap();
    assert!(took >= secs(14), "{took:?}");
}

/// Where more answers are awaited than there is room for, each verifier has its turn.
#[test]
fn asks_that_find_no_room_are_not_always_the_same_ones() {
    const SILENT: usize = 2_000;
    const NODES: usize = SILENT * 6;
    let mut cluster = FakeCluster::empty(Profile::Default);
    for index in 0..NODES {
        cluster.add(&format!("n{index}"), ["a", "b", "c"][index % 3]);
    }
    cluster.start();
    cluster.feed(Input::Leadership(true));
    cluster.now += secs(1);
    let agents: Vec<MemberKey> = (0..NODES)
        .map(|index| key(Role::Agent, &format!("n{index}")))
        .collect();
    let (silent, others) = agents.split_at(SILENT);
    for (subject, observers) in silent.iter().zip(others.chunks(5)) {
        let answer = Input::Observers {
            subject: *subject,
            observers: observers.to_vec(),
        };
        cluster.judge.handle(cluster.now, answer);
        let accusation = missed(observers[0], *subject);
        cluster.judge.handle(cluster.now, accusation);
    }
    let mut asked: BTreeMap<MemberKey, u32> = BTreeMap::new();
    let mut under_way = VecDeque::from(vec![Vec::new(); 16]);
    // Less than it takes to miss the others, whom this test lets say nothing.
    for _ in 0..80 {
        let mut open = Vec::new();
        while let Some(output) = cluster.judge.poll() {
            if let Output::Verify { round, asks } = output {
                open.extend(asks.into_iter().map(|ask| (round, ask)));
            }
        }
        under_way.push_back(open);
        cluster.now += millis(250);
        for (round, ask) in under_way.pop_front().unwrap() {
            // The roll call is no verification.
            *asked.entry(ask.verifier).or_default() += u32::from(!ask.subjects.is_empty());
            let answered = Input::Verified {
                verifier: ask.verifier,
                round,
                health: 0,
                answers: Vec::new(),
            };
            cluster.judge.handle(cluster.now, answered);
        }
        cluster.judge.handle(cluster.now, Input::Wake);
    }
    let stats = cluster.judge.stats();
    assert!(stats.asks_overflow > 0 && stats.asks_open <= ASKS_MAX);
    let times = others.iter().map(|key| asked.get(key).copied());
    let times: Vec<u32> = times.map(Option::unwrap_or_default).collect();
    let (least, most) = (times.iter().min().unwrap(), times.iter().max().unwrap());
    assert!(least * 2 >= *most, "{least} {most}");
}

fn missed(accuser: MemberKey, subject: MemberKey) -> Input {
    Input::Claim {
        accuser,
        subject,
        finding: Finding::Missed {
            silent: Duration::ZERO,
        },
        age: Duration::ZERO,
        health: 0,
    }
}
