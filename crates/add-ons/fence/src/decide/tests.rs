//! Tests the cases that the simulation, with its correct devices and fixed policies, does not reach.

mod drain;
mod early;
mod repair;

use super::*;
use crate::Circumstances;
use crate::{Deletion, Doubt, Evidence, Health, Host, Leader, Memory, Node, Readings, Taint};

fn fence(phase: Phase, reason: Reason) -> Fence {
    Fence {
        phase,
        reason,
        episode: 1,
        heartbeat: "h".to_owned(),
        boot_id: "b".to_owned(),
        policy: Some("pool".to_owned()),
        method: Some("m0".to_owned()),
        power_off_time: Some(1000),
        start_times: Vec::new(),
        repair: None,
        last_repair_time: None,
    }
}

fn facts(powers: &[Power]) -> Facts {
    let device = |(index, power): (usize, &Power)| Device {
        method: format!("m{index}"),
        power: *power,
        can_switch: true,
        timeout_s: 60,
    };
    Facts {
        now: 1000,
        watched: Duration::from_secs(60),
        since_command: None,
        node: Node {
            name: "n".to_owned(),
            ready: Ready::Marked,
            heartbeat: "h".to_owned(),
            boot_id: "b".to_owned(),
            taint: Taint::default(),
            held: false,
            in_maintenance: false,
            control_plane: false,
            quorum_without_it: true,
            has_pods: true,
            has_attachments: false,
        },
        policy: Ok(Policy {
            name: "pool".to_owned(),
            enforce: true,
            max_fenced: 1,
            cooldown_s: 0,
            power_off_delay: Duration::from_secs(60),
            longest_timeout_s: 60,
            power_on: PowerOn::Never,
            repeat_limit: 3,
            repeat_window_s: 600,
        }),
        leader: Some(Leader {
            verdict: Verdict::Unreachable,
            host: Host::Unknown,
            last_answer: None,
            paused: false,
            circuit_breaker: false,
        }),
        others: Vec::new(),
        readings: Some(Readings {
            age: Duration::ZERO,
            on_for: Duration::from_secs(60),
            devices: powers.iter().enumerate().map(device).collect(),
        }),
        confirmed_off: None,
        unfence: None,
        circumstances: Circumstances::default(),
        health: Health::default(),
        deletion: Deletion::default(),
    }
}

/// Returns the state that the next decision stores.
fn saved(fence: &Fence, facts: &Facts) -> Fence {
    match decide(Some(fence), facts) {
        Action::Save(next) => next,
        other => panic!("expected a new state, got {other:?}"),
    }
}

#[test]
fn a_policy_that_stops_fencing_stops_a_fence_in_progress() {
    let mut observing = facts(&[Power::Off]).policy.unwrap();
    observing.enforce = false;
    for (policy, reason) in [
        (Err(Reason::NoPolicy), Reason::NoPolicy),
        (
            Err(Reason::OverlappingPolicies),
            Reason::OverlappingPolicies,
        ),
        (Ok(observing), Reason::Observing),
    ] {
        let mut facts = facts(&[Power::Off]);
        facts.policy = policy;
        for phase in [Phase::PoweringOff, Phase::Releasing] {
            assert_eq!(
                saved(&fence(phase, Reason::ProvenOff), &facts),
                fence(phase, reason)
            );
        }
    }
}

#[test]
fn a_dead_node_with_overlapping_policies_gets_a_stalled_fence() {
    let mut facts = facts(&[Power::Off]);
    facts.policy = Err(Reason::NoPolicy);
    assert_eq!(decide(None, &facts), Action::Idle);
    facts.policy = Err(Reason::OverlappingPolicies);
    let Action::Save(opened) = decide(None, &facts) else {
        panic!("no fence was opened");
    };
    let waiting = saved(&opened, &facts);
    assert_eq!(waiting.reason, Reason::OverlappingPolicies);
    assert!(waiting.reason.is_stalled_after(Duration::ZERO));
}

#[test]
fn no_off_is_proof_while_another_device_sees_power() {
    let devices = facts(&[Power::Off, Power::Unknown])
        .readings
        .unwrap()
        .devices;
    let fence = fence(Phase::Admitted, Reason::Admitted);
    let doubts = |second| {
        let readings = devices.iter().cloned().zip([Evidence::Machine, second]);
        Memory::default().assess(Duration::ZERO, &fence, readings.collect())
    };
    assert_eq!(doubts(Evidence::Machine), []);
    let doubt = ("m0".to_owned(), Doubt::PowerRemains);
    assert_eq!(doubts(Evidence::PowerRemains), [doubt]);
}

#[test]
fn the_taint_is_removed_on_return_even_without_a_policy_or_a_leader() {
    let mut facts = facts(&[]);
    (facts.policy, facts.leader) = (Err(Reason::NoPolicy), None);
    (facts.node.taint.ours, facts.node.ready) = (true, Ready::True);
    let released = fence(Phase::Released, Reason::AwaitingReturn);
    assert_eq!(
        saved(&released, &facts),
        fence(Phase::Released, Reason::NotRebooted)
    );
    facts.node.boot_id = "new".to_owned();
    assert_eq!(
        decide(Some(&saved(&released, &facts)), &facts),
        Action::Untaint
    );
}

#[test]
fn the_next_method_is_tried_after_a_timeout() {
    let mut facts = facts(&[Power::On, Power::Unknown, Power::On]);
    let mut fence = fence(Phase::PoweringOff, Reason::PoweringOff);
    for method in ["m0", "m2", "m0"] {
        assert_eq!(
            decide(Some(&fence), &facts),
            Action::PowerOff(method.to_owned())
        );
        facts.now += 60;
        fence = saved(&fence, &facts);
        assert_eq!(fence.reason, Reason::PowerOffTimedOut);
    }
}

#[test]
fn a_confirmation_counts_only_if_recent_for_this_episode_and_no_device_reports_on() {
    let fence = fence(Phase::Releasing, Reason::ProvenOff);
    for (confirmed, power, taints) in [
        ((1, 700), Power::Unknown, true),
        ((1, 699), Power::Unknown, false),
        ((1, 1301), Power::Unknown, false),
        ((0, 1000), Power::Unknown, false),
        ((1, 1000), Power::On, false),
    ] {
        let mut facts = facts(&[power]);
        facts.confirmed_off = Some(confirmed);
        assert_eq!(
            decide(Some(&fence), &facts) == Action::Taint,
            taints,
            "{confirmed:?}"
        );
    }
}

#[test]
fn any_sign_of_life_overrules_a_device_that_reports_off() {
    let signs: [fn(&mut Facts); 4] = [
        |facts| facts.node.ready = Ready::False,
        |facts| facts.node.heartbeat = "later".to_owned(),
        |facts| facts.leader.as_mut().unwrap().verdict = Verdict::Running,
        |facts| facts.leader.as_mut().unwrap().last_answer = Some(Duration::from_secs(59)),
    ];
    for sign in signs {
        let mut facts = facts(&[Power::Off]);
        facts.node.taint.ours = true;
        let releasing = fence(Phase::Releasing, Reason::ProvenOff);
        assert_eq!(decide(Some(&releasing), &facts), Action::ReleasePods);
        sign(&mut facts);
        let aborted = saved(&releasing, &facts);
        assert_eq!(aborted, fence(Phase::Aborted, Reason::NodeAlive));
        assert_eq!(decide(Some(&aborted), &facts), Action::Untaint);
    }
}

#[test]
fn an_unfenced_node_is_not_fenced_again_before_its_next_heartbeat() {
    let mut facts = facts(&[Power::Off]);
    facts.unfence = Some(1);
    let ended = saved(&fence(Phase::Released, Reason::AwaitingReturn), &facts);
    assert_eq!(decide(Some(&ended), &facts), Action::Idle);
    facts.node.heartbeat = "later".to_owned();
    assert_eq!(saved(&ended, &facts).episode, 2);
}

#[test]
fn a_machine_that_is_powered_on_again_gets_the_whole_delay() {
    let pending = fence(Phase::Pending, Reason::NotConfirmed);
    let mut memory = Memory::default();
    let mut read_at = |second, power| {
        let (mut facts, now) = (facts(&[power]), Duration::from_secs(second));
        let devices = facts.readings.take().unwrap().devices;
        memory.recall(now, Some((String::new(), 1)), &mut facts);
        let readings = devices.into_iter().zip([Evidence::Machine]);
        memory.assess(now, &pending, readings.collect());
        memory.recall(now, Some((String::new(), 1)), &mut facts);
        saved(&pending, &facts).reason
    };
    assert_eq!(read_at(0, Power::On), Reason::PowerOffDelay);
    assert_eq!(read_at(50, Power::Off), Reason::Admitted);
    assert_eq!(read_at(100, Power::On), Reason::PowerOffDelay);
    assert_eq!(read_at(159, Power::On), Reason::PowerOffDelay);
    assert_eq!(read_at(160, Power::On), Reason::Admitted);
    // It may have restarted while its device failed, or while it was not read.
    assert_eq!(read_at(165, Power::Unknown), Reason::NoProof);
    assert_eq!(read_at(170, Power::On), Reason::PowerOffDelay);
    assert_eq!(read_at(230, Power::On), Reason::PowerOffDelay);
}

#[test]
fn a_reboot_with_pods_is_not_stalled_by_what_only_a_power_cut_needs() {
    let circumstances = Circumstances {
        shut_down: true,
        planned_power_off_delay: Duration::from_secs(61),
        ..Circumstances::default()
    };
    let waiting = fence(Phase::Pending, Reason::PlannedPowerOffDelay);
    let obstacles: [fn(&mut Facts); 3] = [
        |facts| facts.policy.as_mut().unwrap().max_fenced = 0,
        |facts| facts.readings.as_mut().unwrap().devices[0].can_switch = false,
        |facts| (facts.node.control_plane, facts.node.quorum_without_it) = (true, false),
    ];
    for obstacle in obstacles {
        let mut facts = facts(&[Power::On]);
        obstacle(&mut facts);
        let mut planned = facts.clone();
        planned.circumstances = circumstances.clone();
        assert_eq!(decide(Some(&waiting), &planned), Action::Wait);
        assert!(
            saved(&waiting, &facts)
                .reason
                .is_stalled_after(Duration::ZERO)
        );
    }
}

#[test]
fn a_cordon_or_a_removal_keeps_the_power_on_only_if_it_came_before_the_silence() {
    let signs: [fn(&mut Circumstances); 2] = [
        |circumstances| circumstances.cordoned = true,
        |circumstances| circumstances.being_removed = true,
    ];
    let mut facts = facts(&[Power::On]);
    let Action::Save(opened) = decide(None, &facts) else {
        panic!("no fence was opened");
    };
    for sign in signs {
        for (precedes_fence, failed_in_service, reason) in [
            (true, false, Reason::PlannedPowerOffDelay),
            (true, true, Reason::Admitted),
            (false, false, Reason::Admitted),
        ] {
            facts.circumstances = Circumstances {
                failed_in_service,
                planned_power_off_delay: Duration::from_secs(61),
                ..Circumstances::default()
            };
            if precedes_fence {
                sign(&mut facts.circumstances);
            }
            facts.circumstances.record = facts.record_for(None, &opened);
            sign(&mut facts.circumstances);
            let action = decide(Some(&opened), &facts);
            let is_expected = matches!(&action, Action::Save(next) if next.reason == reason);
            assert!(is_expected, "{:?}: {action:?}", facts.circumstances);
        }
    }
}

#[test]
fn a_power_on_first_clears_the_reason_that_delayed_it() {
    let mut facts = facts(&[Power::Off]);
    (facts.node.taint.ours, facts.node.has_pods) = (true, false);
    facts.policy.as_mut().unwrap().power_on = PowerOn::Always;
    let next = saved(&fence(Phase::Released, Reason::AwaitingDetach), &facts);
    assert_eq!(next, fence(Phase::Released, Reason::AwaitingReturn));
    assert_eq!(decide(Some(&next), &facts), Action::PowerOn("m0".into()));
}

/// A fencer's memory, and the methods `m0`, `m1` and so on.
struct Reader {
    memory: Memory,
    evidence: Vec<Evidence>,
}

impl Reader {
    fn new(evidence: &[Evidence]) -> Self {
        let mut reader = Self {
            memory: Memory::default(),
            evidence: evidence.to_vec(),
        };
        reader.recall(0);
        reader
    }

    fn recall(&mut self, second: u64) -> Facts {
        let (mut facts, episode) = (facts(&[]), Some((String::new(), 1)));
        let policy = facts.policy.as_mut().unwrap();
        (policy.cooldown_s, policy.power_off_delay) = (60, Duration::ZERO);
        let now = Duration::from_secs(second);
        self.memory.recall(now, episode, &mut facts);
        facts
    }

    fn read(&mut self, second: u64, fence: &Fence, powers: &[Power]) -> (Facts, Vec<Doubt>) {
        let devices = facts(powers).readings.unwrap().devices.into_iter();
        let readings = devices.zip(self.evidence.clone()).collect();
        let now = Duration::from_secs(second);
        let doubts = self.memory.assess(now, fence, readings);
        let doubts = doubts.into_iter().map(|(_, doubt)| doubt).collect();
        (self.recall(second), doubts)
    }
}

#[test]
fn an_outlet_is_no_proof_while_another_is_silent_but_a_silent_bmc_does_not_matter() {
    use Evidence::{Feeds, Machine};
    let releasing = fence(Phase::Releasing, Reason::ProvenOff);
    for (evidence, doubts) in [
        ([Feeds, Feeds], vec![Doubt::OtherFeed]),
        ([Feeds, Machine], vec![]),
        ([Machine, Feeds], vec![]),
    ] {
        let read = Reader::new(&evidence).read(0, &releasing, &[Power::Off, Power::Unknown]);
        let taints = decide(Some(&releasing), &read.0) == Action::Taint;
        assert_eq!((taints, read.1), (doubts.is_empty(), doubts));
    }
}

#[test]
fn off_must_last_after_a_command_and_the_fence_is_not_stalled_meanwhile() {
    let cutting = fence(Phase::PoweringOff, Reason::PoweringOff);
    let mut reader = Reader::new(&[Evidence::Machine]);
    for (second, power) in [(5, Power::Off), (19, Power::Off)] {
        let (facts, doubts) = reader.read(second, &cutting, &[power]);
        assert_eq!(doubts, [Doubt::TooRecent]);
        assert_eq!(decide(Some(&cutting), &facts), Action::Wait);
    }
    reader.read(20, &cutting, &[Power::On]);
    let (_, doubts) = reader.read(25, &cutting, &[Power::Off]);
    assert_eq!(doubts, [Doubt::TooRecent]);
    let (facts, _) = reader.read(40, &cutting, &[Power::Off]);
    assert_eq!(saved(&cutting, &facts).phase, Phase::Releasing);
}

#[test]
fn a_machine_that_may_be_suspended_is_off_only_once_the_fencer_has_cut_it() {
    let evidence = [Evidence::OffOrSuspended { accepted: false }];
    let cutting = fence(Phase::PoweringOff, Reason::PoweringOff);
    let mut reader = Reader::new(&evidence);
    reader.read(0, &cutting, &[Power::Off]);
    let (facts, doubts) = reader.read(60, &cutting, &[Power::Off]);
    assert_eq!(doubts, [Doubt::MaybeSuspended]);
    assert_eq!(saved(&cutting, &facts).reason, Reason::NoProof);
    reader.memory.cut("m0");
    let releasing = saved(&cutting, &reader.read(61, &cutting, &[Power::Off]).0);
    // Another fencer can finish the release.
    let (facts, _) = Reader::new(&evidence).read(0, &releasing, &[Power::Off]);
    assert_eq!(decide(Some(&releasing), &facts), Action::Taint);
}

#[test]
fn an_accepted_risk_releases_a_suspended_machine_but_never_resumes_it() {
    let mut reader = Reader::new(&[Evidence::OffOrSuspended { accepted: true }]);
    let releasing = fence(Phase::Releasing, Reason::ProvenOff);
    let (facts, _) = reader.read(0, &releasing, &[Power::Off]);
    assert_eq!(decide(Some(&releasing), &facts), Action::Taint);
    let released = fence(Phase::Released, Reason::AwaitingReturn);
    let (mut facts, _) = reader.read(1, &released, &[Power::Off]);
    (facts.node.taint.ours, facts.node.has_pods) = (true, false);
    facts.policy.as_mut().unwrap().power_on = PowerOn::Always;
    assert_eq!(saved(&released, &facts).reason, Reason::CannotPowerOn);
}

#[test]
fn every_feed_is_powered_on_again() {
    let mut facts = facts(&[Power::On, Power::Off]);
    (facts.node.taint.ours, facts.node.has_pods) = (true, false);
    facts.policy.as_mut().unwrap().power_on = PowerOn::Always;
    let released = fence(Phase::Released, Reason::AwaitingReturn);
    let action = decide(Some(&released), &facts);
    assert_eq!(action, Action::PowerOn("m1".into()));
}

#[test]
fn only_an_expiring_proof_skips_the_cool_down() {
    use Power::{Off, On, Unknown};
    let mut pending = fence(Phase::Pending, Reason::NotConfirmed);
    pending.start_times = vec![990];
    for (powers, reason) in [
        ([Off, Unknown], Reason::Admitted),
        ([Off, On], Reason::CoolingDown),
        ([Unknown, Off], Reason::CoolingDown),
    ] {
        let mut reader = Reader::new(&[Evidence::Expiring, Evidence::Machine]);
        let (facts, _) = reader.read(0, &pending, &powers);
        assert_eq!(saved(&pending, &facts).reason, reason, "{powers:?}");
    }
}

#[test]
fn a_confirmation_without_a_leader_releases_but_cuts_no_power() {
    let pending = fence(Phase::Pending, Reason::NoProof);
    for (power, reason) in [
        (Power::Unknown, Reason::Admitted),
        (Power::On, Reason::NotConfirmed),
    ] {
        let mut facts = facts(&[power]);
        (facts.leader, facts.node.ready) = (None, Ready::Unknown);
        assert_eq!(saved(&pending, &facts).reason, Reason::NotConfirmed);
        facts.confirmed_off = Some((1, 1000));
        assert_eq!(saved(&pending, &facts).reason, reason);
    }
}

#[test]
fn a_waiting_fence_reads_every_five_seconds_and_later_every_fifteen() {
    let pending = fence(Phase::Pending, Reason::NoProof);
    let mut reader = Reader::new(&[Evidence::Machine]);
    let mut reads = Vec::new();
    for second in 0..100 {
        if decide(Some(&pending), &reader.recall(second)) == Action::ReadPower {
            reader.read(second, &pending, &[Power::Unknown]);
            reads.push(second);
        }
        let now = Duration::from_secs(second);
        reader.memory.attempted(now, &Action::Wait);
    }
    assert_eq!(reads[..3], [0, 5, 10]);
    assert_eq!(reads[11..], [55, 71, 87]);
}
