//! Tests repairs and deletions, with devices and nodes that the simulation does not have.

use super::*;
use crate::{Peer, Symptom};

fn repairing(phase: Phase) -> Fence {
    let repair = Repair {
        condition: "Ready=False".to_owned(),
        silent_time: None,
    };
    Fence {
        repair: Some(repair),
        heartbeat: "onset".to_owned(),
        ..fence(phase, Reason::PoweringOff)
    }
}

/// A node with a hung runtime, whose power may be cut.
fn hung(power: Power) -> Facts {
    let mut facts = facts(&[power]);
    facts.node.ready = Ready::False;
    let leader = facts.leader.as_mut().unwrap();
    (leader.verdict, leader.host) = (Verdict::Running, Host::KubeletRuns);
    facts.health.symptoms = vec![Symptom {
        condition: "Ready=False".to_owned(),
        onset: "onset".to_owned(),
        duration: Duration::from_secs(60),
    }];
    facts.health.overdue = Some(Duration::from_secs(60));
    facts.health.alone_for = Duration::from_secs(60);
    facts
}

#[test]
fn a_marked_nodes_symptom_is_timed_from_the_end_of_its_shared_cause() {
    for (host, overdue) in [(Host::KubeletDown, true), (Host::SharedCause, false)] {
        let (mut timers, mut facts) = (
            crate::symptom_timers::SymptomTimers::default(),
            hung(Power::On),
        );
        facts.node.ready = Ready::Unknown;
        for second in 0..=100 {
            facts.leader.as_mut().unwrap().host =
                if second < 50 { host } else { Host::KubeletDown };
            timers.update(Duration::from_secs(second), &mut facts);
        }
        assert_eq!(facts.health.overdue.is_some(), overdue, "{host:?}");
    }
}

#[test]
fn each_guard_alone_keeps_the_power_of_a_running_host_on() {
    fn host(facts: &mut Facts, host: Host) {
        facts.leader.as_mut().unwrap().host = host;
    }
    fn repaired_peer(facts: &mut Facts, ago: i64, ready: bool) {
        let mut ended = fence(Phase::Completed, Reason::Returned);
        ended.last_repair_time = Some(facts.now - ago);
        facts.health.peers = vec![Peer {
            matches: false,
            ready,
            fence: Some(ended),
        }];
    }
    type Change = fn(&mut Facts);
    let cutting = repairing(Phase::PoweringOff);
    let mut facts = hung(Power::On);
    repaired_peer(&mut facts, 600, true);
    let cut = Action::PowerOff("m0".to_owned());
    assert_eq!(decide(Some(&cutting), &facts), cut);
    let guards: [(Change, Reason); 13] = [
        (|facts| facts.health.symptoms.clear(), Reason::Recovered),
        (|facts| facts.node.boot_id.push('2'), Reason::Recovered),
        (
            |facts| facts.health.joining_or_leaving = true,
            Reason::Exempt,
        ),
        (|facts| host(facts, Host::Leaving), Reason::Exempt),
        (|facts| host(facts, Host::CutOffFromApi), Reason::Exempt),
        (
            |facts| facts.node.ready = Ready::Unknown,
            Reason::NotDiagnosed,
        ),
        (|facts| facts.leader = None, Reason::NotDiagnosed),
        (
            |facts| host(facts, Host::SharedCause),
            Reason::OthersUnhealthy,
        ),
        (
            |facts| facts.health.runs_this_fencer = true,
            Reason::FencerHost,
        ),
        (|facts| facts.health.overdue = None, Reason::Unhealthy),
        (|facts| facts.health.alone_for /= 2, Reason::PowerOffDelay),
        (
            |facts| repaired_peer(facts, 599, true),
            Reason::OthersUnhealthy,
        ),
        (
            |facts| repaired_peer(facts, 900, false),
            Reason::OthersUnhealthy,
        ),
    ];
    for (change, reason) in guards {
        let mut facts = hung(Power::On);
        change(&mut facts);
        let next = saved(&cutting, &facts);
        assert_eq!((next.phase, next.reason), (Phase::PoweringOff, reason));
    }
}

#[test]
fn a_deleted_node_blocks_repairs_like_a_repaired_one() {
    let mut facts = hung(Power::On);
    facts.deletion.last = Some(crate::Reservation {
        time: facts.now - 599,
        of_this_node: false,
    });
    let next = saved(&repairing(Phase::Pending), &facts);
    assert_eq!(next.reason, Reason::OthersUnhealthy);
}

#[test]
fn a_node_that_answers_is_not_released_even_if_reported_off() {
    let mut facts = hung(Power::Off);
    for phase in [Phase::Pending, Phase::PoweringOff] {
        let next = saved(&repairing(phase), &facts);
        assert_eq!((next.phase, next.reason), (phase, Reason::AwaitingSilence));
    }
    facts.now += 120;
    let next = saved(&repairing(Phase::PoweringOff), &facts);
    assert_eq!(next.phase, Phase::Aborted);

    let mut silent = super::facts(&[Power::Unknown]);
    let cut = saved(&repairing(Phase::PoweringOff), &silent);
    silent.confirmed_off = Some((1, silent.now - 1));
    assert_eq!(saved(&cut, &silent).reason, Reason::NoProof);
    silent.confirmed_off = Some((1, silent.now));
    let releasing = saved(&cut, &silent);
    assert_eq!(decide(Some(&releasing), &silent), Action::Taint);
    silent.node.heartbeat.push('2');
    assert_eq!(saved(&releasing, &silent).phase, Phase::Aborted);
}

#[test]
fn the_duration_starts_again_after_a_gap_a_new_onset_a_heartbeat_or_an_exemption() {
    let overdue = |gap: u64, change: fn(&mut Facts)| {
        let (mut memory, fence) = (Memory::default(), repairing(Phase::Pending));
        let mut last = None;
        for second in (0..=60).filter(|second| !(10..10 + gap).contains(second)) {
            let mut facts = hung(Power::On);
            facts.node.ready = Ready::Unknown;
            if second == 5 {
                change(&mut facts);
            }
            memory.recall_repair(Duration::from_secs(second), Some(&fence), &mut facts);
            last = facts.health.overdue;
        }
        last.is_some()
    };
    assert!(overdue(20, |_| ()));
    assert!(!overdue(31, |_| ()));
    assert!(!overdue(0, |facts| facts.health.symptoms[0]
        .onset
        .push('2')));
    assert!(!overdue(0, |facts| facts.node.heartbeat.push('2')));
    assert!(!overdue(0, |facts| facts.health.joining_or_leaving = true));
}

#[test]
fn an_unfenced_repair_begins_again_only_with_a_new_onset() {
    let mut facts = hung(Power::On);
    facts.unfence = Some(1);
    let ended = saved(&repairing(Phase::Pending), &facts);
    assert_eq!(decide(Some(&ended), &facts), Action::Idle);
    facts.health.symptoms[0].onset.push('2');
    assert!(saved(&ended, &facts).is_repairing());
}

#[test]
fn unfence_covers_a_symptom_that_began_during_the_repair() {
    for phase in [Phase::Pending, Phase::Returning] {
        let mut facts = hung(Power::On);
        facts.health.symptoms[0].onset.push('2');
        facts.unfence = Some(1);
        let ended = saved(&repairing(phase), &facts);
        assert_eq!(decide(Some(&ended), &facts), Action::Idle, "{phase:?}");
    }
}

#[test]
fn observe_mode_reports_the_power_cut_of_a_repair() {
    let mut facts = hung(Power::On);
    facts.policy.as_mut().unwrap().enforce = false;
    let next = saved(&repairing(Phase::Pending), &facts);
    assert_eq!(next.phase, Phase::Pending);
    assert_eq!(next.reason, Reason::WouldPowerOff);
    assert_eq!(decide(Some(&next), &facts), Action::Wait);
}

#[test]
fn a_repair_whose_power_on_has_no_effect_stalls() {
    let mut facts = facts(&[Power::Off]);
    (facts.node.taint.ours, facts.node.has_pods) = (true, false);
    facts.policy.as_mut().unwrap().power_on = PowerOn::Always;
    let mut released = repairing(Phase::Released);
    released.reason = Reason::AwaitingReturn;
    let waiting = saved(&released, &facts);
    let power_on = Action::PowerOn("m0".to_owned());
    assert_eq!(decide(Some(&waiting), &facts), power_on);
    assert!(waiting.reason.is_stalled_after(Duration::from_mins(15)));
}

#[test]
fn the_cool_down_still_applies_after_the_node_is_deleted() {
    let reason = |deleted_ago| {
        let mut facts = facts(&[Power::Off]);
        facts.policy.as_mut().unwrap().cooldown_s = 300;
        facts.deletion.after_s = Some(5);
        facts.deletion.last = Some(crate::Reservation {
            time: facts.now - deleted_ago,
            of_this_node: false,
        });
        let mut pending = fence(Phase::Pending, Reason::NotConfirmed);
        pending.start_times.clear();
        saved(&pending, &facts).reason
    };
    assert_eq!(reason(294), Reason::CoolingDown);
    assert_eq!(reason(295), Reason::Admitted);
}

#[test]
fn an_unfenced_repair_stays_ended_while_the_leader_does_not_answer() {
    let mut ended = repairing(Phase::Aborted);
    ended.reason = Reason::Unfenced;
    let mut facts = hung(Power::On);
    (facts.node.ready, facts.leader) = (Ready::Marked, None);
    assert_eq!(decide(Some(&ended), &facts), Action::Wait);
    facts.leader = super::facts(&[]).leader;
    assert_eq!(saved(&ended, &facts).reason, Reason::NotConfirmed);
}

#[test]
fn a_node_that_may_return_or_shares_its_fault_is_not_deleted() {
    let due = |power| {
        let mut facts = facts(&[power]);
        (facts.node.taint.ours, facts.node.has_pods) = (true, false);
        (facts.deletion.after_s, facts.deletion.permitted) = (Some(0), true);
        facts
    };
    let mut released = fence(Phase::Released, Reason::DeletingNode);
    let mut facts = due(Power::Off);
    facts.health.peers = vec![Peer {
        matches: true,
        ready: false,
        fence: None,
    }];
    assert_eq!(decide(Some(&released), &facts), Action::ReserveDeletion);
    let reason = |facts: &Facts| saved(&released, facts).reason;
    assert_eq!(reason(&due(Power::On)), Reason::AwaitingReturn);
    let mut renewed = due(Power::Off);
    renewed.node.heartbeat.push('2');
    assert_eq!(reason(&renewed), Reason::AwaitingReturn);
    let mut attached = due(Power::Off);
    attached.node.has_attachments = true;
    assert_eq!(reason(&attached), Reason::AwaitingDetach);
    released.repair = repairing(Phase::Released).repair;
    assert_eq!(saved(&released, &facts).reason, Reason::OthersUnhealthy);
}

#[test]
fn a_deletion_that_does_not_finish_stalls_and_is_retried_rarely() {
    let released = fence(Phase::Released, Reason::DeletingNode);
    let reserved = |ago, has_begun| {
        let mut facts = facts(&[Power::Off]);
        (facts.node.taint.ours, facts.node.has_pods) = (true, false);
        facts.deletion = Deletion {
            after_s: Some(3600),
            interval_s: 600,
            released_for_s: 3600 + ago,
            permitted: true,
            has_begun,
            last: Some(crate::Reservation {
                time: facts.now - ago,
                of_this_node: true,
            }),
        };
        decide(Some(&released), &facts)
    };
    let stalls = Action::Save(fence(Phase::Released, Reason::NotDeleted));
    assert_eq!(reserved(29, false), Action::DeleteNode);
    assert_eq!(reserved(30, false), stalls);
    assert_eq!(reserved(1800, false), Action::ReserveDeletion);
    assert_eq!(reserved(899, true), Action::Wait);
    assert_eq!(reserved(900, true), stalls);
}

#[test]
fn silence_during_a_cut_does_not_use_up_the_repair_of_a_dead_kubelet() {
    let (stored, mut facts) = (repairing(Phase::PoweringOff), hung(Power::On));
    let mut silent = stored.clone();
    silent.repair.as_mut().unwrap().silent_time = Some(facts.now);
    for (condition, repaired) in [("KernelDeadlock=True", 1), ("Ready=Unknown", 0)] {
        facts.health.symptoms[0].condition = condition.to_owned();
        let record = facts.record_for(Some(&stored), &silent);
        assert_eq!(record.repaired_onsets.len(), repaired, "{condition}");
    }
}
