//! Regime detection in virtual time, with simulated kubelets whose clocks differ and a simulated
//! in-tree controller.

use swimlet_judge::{NodeRef, NodeSeen, NodeUid, ReadyCondition, ReadyStatus, Regime};
use swimlet_protocol::{ClusterId, MemberKey, Moment, NodeName, Role, Zone};

use super::report::Next;
use super::*;

mod signs;

const EPOCH_US: i64 = 1_767_225_600_000_000;

struct KubeletSim {
    name: NodeName,
    /// How far its clock is ahead, in hours.
    ahead_h: i64,
    /// `nodeLeaseDurationSeconds`; `None` if it renews no Lease.
    lease: Option<u64>,
    renewed: Option<Moment>,
    reports_every: u64,
    reported: Moment,
    alive: bool,
    status: ReadyStatus,
    transition: Moment,
}

struct ClusterSim {
    now: Moment,
    observer: Observer,
    kubelets: Vec<KubeletSim>,
    /// `--node-monitor-grace-period`.
    grace: u64,
    control_plane: bool,
    looks: usize,
}

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

impl KubeletSim {
    fn clock(&self, at: Moment) -> i64 {
        EPOCH_US + i64::try_from(at.as_micros()).unwrap() + self.ahead_h * 3_600_000_000
    }

    fn seen(&self) -> NodeSeen {
        let cluster: ClusterId = "test".parse().unwrap();
        let second = |at| self.clock(at).div_euclid(1_000_000) * 1_000_000;
        let unknown = self.status == ReadyStatus::Unknown;
        NodeSeen {
            node: self.node(),
            key: MemberKey::of(&cluster, Role::Agent, &self.name),
            zone: Zone::default(),
            addresses: Vec::new(),
            kubelet_port: 10250,
            ready: Some(ReadyCondition {
                status: self.status,
                reason: if unknown {
                    "NodeStatusUnknown"
                } else {
                    "KubeletReady"
                }
                .to_owned(),
                heartbeat: Some(second(self.reported)),
                transition: Some(second(self.transition)),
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

    fn node(&self) -> NodeRef {
        NodeRef {
            name: self.name.clone(),
            uid: NodeUid::from(self.name.as_str()),
        }
    }

    /// Advances the kubelet by one second, and returns whether it reported its status.
    fn tick(&mut self, now: Moment, phase: u64) -> bool {
        if !self.alive {
            return false;
        }
        if let Some(lease) = self.lease {
            let every = secs(lease) / 4;
            let due = |at| now.since(at) >= every;
            let first = now.since(Moment::ORIGIN) >= secs(phase % (lease / 4));
            if self.renewed.map_or(first, due) {
                self.renewed = Some(now);
            }
        }
        let since = now.since(self.transition);
        let reverts = self.status == ReadyStatus::Unknown && since >= secs(9);
        let reports = reverts || now.since(self.reported) >= secs(self.reports_every);
        if reports {
            self.reported = now;
            self.status = ReadyStatus::True;
        }
        reports
    }

    fn look(&self) -> Look {
        self.renewed.map_or(Look::None, |at| Look::Lease {
            renewed: self.clock(at),
            duration: self.lease.map(secs),
        })
    }
}

impl ClusterSim {
    /// Creates one kubelet for each Lease duration in `leases`.
    fn of(leases: impl IntoIterator<Item = Option<u64>>, grace: u64) -> Self {
        let now = Moment::ORIGIN + secs(3600);
        let kubelets = leases.into_iter().enumerate().map(|(index, lease)| {
            let phase = u64::try_from(index).unwrap() * 37;
            KubeletSim {
                name: format!("n{index}").parse().unwrap(),
                ahead_h: [0, 5, -7][index % 3],
                lease,
                renewed: lease.map(|lease| now.before(secs(phase % (lease / 4)))),
                reports_every: 300,
                reported: now.before(secs(phase % 300)),
                alive: true,
                status: ReadyStatus::True,
                transition: now.before(secs(3000)),
            }
        });
        Self {
            now,
            observer: Observer::default(),
            kubelets: kubelets.collect(),
            grace,
            control_plane: false,
            looks: 0,
        }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.step();
        }
    }

    fn step(&mut self) {
        let first = self.observer.kubelets.is_empty();
        self.now += secs(1);
        for (phase, kubelet) in (0..).zip(&mut self.kubelets) {
            let mut wrote = kubelet.tick(self.now, phase * 37);
            let beat = kubelet
                .renewed
                .map_or(kubelet.reported, |at| at.max(kubelet.reported));
            let looks = (self.now.as_micros() / 1_000_000).is_multiple_of(5);
            let over = self.now.since(beat) > secs(self.grace);
            if looks && over && kubelet.status == ReadyStatus::True {
                kubelet.status = ReadyStatus::Unknown;
                kubelet.transition = self.now;
                wrote = true;
            }
            if wrote || first {
                self.observer
                    .see(self.now, &kubelet.seen(), self.control_plane);
            }
        }
        while let Action::Look(node) = self.observer.poll(self.now) {
            self.looks += 1;
            let kubelet = self.kubelets.iter().find(|known| known.name == node.name);
            let look = kubelet.unwrap().look();
            self.observer.looked(self.now, &node, look);
        }
    }

    fn report(&self) -> RegimeReport {
        self.observer.report(self.now)
    }
}

#[test]
fn a_cluster_with_the_defaults_is_standard() {
    let mut sim = ClusterSim::of([Some(40); 30], 50);
    assert_eq!(sim.report().regime, None);
    sim.run(20);
    let report = sim.report();
    assert_eq!(report.regime, Some(Regime::Standard), "{report:?}");
    assert_eq!(report.unsafe_leases, None);
    assert_eq!(report.leases[0].lease_duration_s, Some(40));
    let every = report.leases[0].renews_every_s.unwrap();
    assert!((every - 10.0).abs() < 1.0, "{every}");
    assert!((report.writes.leases_per_s - 30.0 / 10.2).abs() < 0.01);
    assert_eq!(
        report.next,
        Next::StayAtStandard,
        "the controller's flags are not accessible"
    );
}

#[test]
fn a_change_of_the_leases_shows_within_a_minute_of_the_kubelets_restart() {
    for (before, after) in [(40, 480), (480, 40)] {
        let mut sim = ClusterSim::of([Some(before); 5], 600);
        sim.run(900);
        for kubelet in &mut sim.kubelets {
            (kubelet.lease, kubelet.renewed) = (Some(after), Some(sim.now));
            kubelet.reported = Moment::ORIGIN;
        }
        sim.run(60);
        let leases = sim.report().leases;
        let shares = leases.iter().map(|it| (it.lease_duration_s, it.kubelets));
        assert_eq!(Vec::from_iter(shares), [(Some(after), 5)]);
    }
}

/// A kubelet may fail in the first minute after the aggregators restart.
#[test]
fn proof_checks_start_with_the_first_read_that_finds_no_lease() {
    let suffice = |sim: &ClusterSim| sim.observer.leases_suffice(sim.now, &sim.report());
    let mut off = ClusterSim::of([None; 30], 600);
    off.run(3);
    for _ in 0..300 {
        assert!(!suffice(&off), "at {:?}", off.now);
        off.step();
    }
    let mut standard = ClusterSim::of([Some(40); 3], 50);
    for _ in 0..300 {
        assert!(suffice(&standard));
        standard.step();
    }
    let mut joined = ClusterSim::of([None; 4], 50).kubelets.remove(3);
    joined.reported = standard.now;
    standard.observer.see(standard.now, &joined.seen(), false);
    standard.kubelets.push(joined);
    standard.run(30);
    let mut kubelets = standard.observer.kubelets.values();
    assert!(kubelets.any(|kubelet| kubelet.absent));
    assert!(suffice(&standard), "a new node starts no checks");
}

/// The gauge of avoided renewals must show no rounding error.
#[test]
fn default_leases_save_exactly_nothing() {
    let mut sim = ClusterSim::of([Some(40); 30], 50);
    sim.run(20);
    let writes = sim.report().writes;
    let saved = writes.leases_standard_per_s - writes.leases_per_s;
    assert!(saved == 0.0, "{saved}");
}

#[test]
fn lease_samples_stay_within_the_rate_limit() {
    let mut sim = ClusterSim::of([Some(40); 600], 50);
    sim.run(3600);
    let most = usize::try_from(LOOKS_BURST).unwrap() + 3600 / 20 + 1;
    assert!((100..=most).contains(&sim.looks), "{}", sim.looks);
}

/// Covers the recommended settings and the scaled-down ones of the end-to-end tests. One kubelet
/// keeps the default.
#[test]
fn slow_leases_under_a_long_grace_period_are_the_relaxed_regime() {
    for (lease, grace) in [(480, 600), (48, 90), (7200, 600)] {
        let leases = [Some(lease), Some(lease), Some(lease), Some(40)];
        let mut sim = ClusterSim::of(leases, grace);
        sim.run(20);
        assert_eq!(sim.report().regime, Some(Regime::Relaxed), "{lease}");
        sim.run(3600);
        let report = sim.report();
        assert_eq!(report.regime, Some(Regime::Relaxed), "{lease}");
        assert_eq!(report.unsafe_leases, None, "{lease}");
        assert_eq!(report.in_tree.given_up, 0, "{lease}");
    }
}

/// Scenario 35: 400 s Leases under a default controller manager.
#[test]
fn slow_leases_under_a_short_grace_period_are_reported_after_two_flaps() {
    let mut sim = ClusterSim::of([Some(400); 12], 50);
    for flapped in 1..3 {
        while sim.observer.flaps.len() < flapped {
            sim.step();
            assert!(sim.now.since(Moment::ORIGIN) < secs(3600 + 600));
        }
        let reported = sim.report().unsafe_leases.is_some();
        assert_eq!(reported, sim.observer.flaps.len() >= 2);
    }
    let report = sim.report();
    let unsafe_leases = report.unsafe_leases.unwrap();
    assert_eq!(unsafe_leases.kubelets, 12);
    assert_eq!(
        unsafe_leases.mend.len(),
        1,
        "the controller's flags are not accessible"
    );
    assert_eq!(
        report.regime,
        Some(Regime::Standard),
        "the controller marks nodes within a minute"
    );
    assert_eq!(report.next, Next::Mend);

    // After the fix, the warning ends within five minutes.
    sim.grace = 600;
    sim.run(270);
    let report = sim.report();
    assert_eq!(report.unsafe_leases, None, "{report:?}");
    assert_eq!(report.regime, Some(Regime::Relaxed));
}

/// Nodes that fail and return just after they are marked look like flaps.
#[test]
fn real_failures_are_not_reported_as_unsafe_leases() {
    let mut sim = ClusterSim::of([Some(40); 10], 50);
    sim.run(30);
    for index in 0..4 {
        sim.kubelets[index].alive = false;
        while sim.kubelets[index].status == ReadyStatus::True {
            sim.step();
        }
        sim.kubelets[index].alive = true;
        sim.run(20);
    }
    let report = sim.report();
    assert_eq!(report.in_tree.given_up, 4);
    assert_eq!(sim.observer.flaps.len(), 4);
    assert_eq!(report.unsafe_leases, None);
}

/// The nodes' clocks are hours apart.
#[test]
fn the_grace_period_is_measured_when_the_controller_marks_a_node() {
    for grace in [50, 600] {
        let mut sim = ClusterSim::of([Some(120); 9], grace);
        sim.run(700);
        assert_eq!(sim.report().regime, Some(Regime::Relaxed));
        sim.kubelets[1].alive = false;
        sim.run(grace + 60);
        let report = sim.report();
        let seen = report.in_tree.grace_seen_s.unwrap();
        #[expect(clippy::cast_precision_loss, reason = "seconds")]
        let least = grace as f64;
        assert!(
            (least - 1.0..least + 7.0).contains(&seen),
            "{grace}: {seen}"
        );
        // A gap of 30 s is below 80% of either grace period.
        assert_eq!(report.rule.holds, Some(true));
    }
}

/// A kubelet with `enableNodeLease: false` leaves its Lease behind.
#[test]
fn missing_leases_alone_do_not_imply_the_external_regime() {
    let mut sim = ClusterSim::of([Some(40); 9], 100_000);
    sim.run(30);
    for kubelet in &mut sim.kubelets {
        kubelet.lease = None;
    }
    sim.run(4000);
    let report = sim.report();
    assert_eq!(report.regime, Some(Regime::Relaxed), "{report:?}");
    assert!(report.renewals_may_end());
    assert_eq!(report.leases.len(), 1);
    assert!(report.writes.leases_per_s < 0.001);
    sim.observer.declare_external();
    assert_eq!(sim.report().regime, Some(Regime::External));
}

/// The heartbeat fallback needs the relaxed regime, even before kubelets have created
/// their first Lease, and during the hours between two renewals.
#[test]
fn slow_leases_are_the_relaxed_regime_before_and_between_renewals() {
    for (lease, grace) in [(480, None), (86_400, None), (86_400, Some(secs(600)))] {
        let mut sim = ClusterSim::of([Some(lease); 20], 600);
        let source = None;
        sim.observer.controller(Controller { grace, source });
        for kubelet in &mut sim.kubelets {
            (kubelet.lease, kubelet.renewed) = (None, None);
        }
        sim.run(70);
        for minute in 0..180 {
            let report = sim.report();
            assert_eq!(report.regime, Some(Regime::Relaxed), "{minute}: {report:?}");
            assert_eq!(report.unsafe_leases, None, "{minute}: {report:?}");
            if minute == 1 {
                for kubelet in &mut sim.kubelets {
                    kubelet.lease = Some(lease);
                }
            }
            sim.run(60);
        }
        let report = sim.report();
        let off = if lease == 480 { 0 } else { 20 };
        assert_eq!(report.kubelets_with_leases_off(), off);
        assert_eq!(report.renewals_may_end(), off > 0);
    }
}

/// With `nodeStatusUpdateFrequency` set, a kubelet patches its Node every 10 s.
#[test]
fn kubelets_with_frequent_status_reports_are_counted() {
    let mut sim = ClusterSim::of([Some(480); 9], 600);
    for kubelet in &mut sim.kubelets[..3] {
        kubelet.reports_every = 10;
    }
    sim.run(700);
    let report = sim.report();
    assert_eq!(report.status_reports.eager_kubelets, 3, "{report:?}");
    let rate = report.writes.status_reports_per_s.unwrap();
    assert!((0.25..0.40).contains(&rate), "{rate}");

    // With a frequency of 1m, a report waits for the next status update, up to 10.4 s later.
    sim.kubelets[3].reports_every = 71;
    sim.run(700);
    assert_eq!(sim.report().status_reports.eager_kubelets, 4);
}

/// Otherwise each start of an aggregator would raise a critical alert.
#[test]
fn frequent_status_reports_make_slow_leases_safe_within_a_minute() {
    let is_unsafe_after_a_minute = |reports_every| {
        let mut sim = ClusterSim::of([Some(480); 3], 50);
        for kubelet in &mut sim.kubelets {
            kubelet.reports_every = reports_every;
        }
        (0..60).for_each(|_| sim.step());
        sim.report().unsafe_leases.is_some()
    };
    assert_eq!([10, 300].map(is_unsafe_after_a_minute), [false, true]);
}

/// A kubelet reports its status whenever it starts, and a script restarts it at regular intervals.
#[test]
fn kubelet_restarts_are_not_counted_as_frequent_status_reports() {
    let mut sim = ClusterSim::of([Some(40); 3], 50);
    let mut most_counted = |reports_every, seconds| {
        sim.kubelets[0].reports_every = reports_every;
        let counts = (0..seconds).map(|_| {
            sim.step();
            sim.report().status_reports.eager_kubelets
        });
        counts.max().unwrap()
    };
    // Bursts of ten restarts do not add up.
    for _ in 0..3 {
        assert_eq!(most_counted(20, 200), 0);
        assert_eq!(most_counted(300, 400), 0);
    }
    assert_eq!(most_counted(20, 330), 1, "the same rate, but it lasts");
}

#[test]
fn longer_leases_are_advised_only_if_the_grace_period_is_known_to_allow_them() {
    let step = |control_plane, grace: Option<u64>| {
        let mut sim = ClusterSim::of([Some(40); 9], 50);
        sim.control_plane = control_plane;
        let grace = grace.map(secs);
        sim.observer.controller(Controller {
            grace,
            source: None,
        });
        sim.run(30);
        sim.report().next
    };
    assert_eq!(step(true, Some(600)), Next::LengthenLeases);
    assert_eq!(step(true, Some(575)), Next::LengthenLeases);
    assert_eq!(step(true, Some(574)), Next::RaiseGrace);
    assert_eq!(step(true, Some(50)), Next::RaiseGrace);
    assert_eq!(step(true, None), Next::StayAtStandard);
    assert_eq!(step(false, Some(600)), Next::StayAtStandard);
    assert_eq!(step(false, None), Next::StayAtStandard);
}

/// A node that has just joined has no Lease yet, and a virtual kubelet may never have one.
#[test]
fn a_node_without_a_lease_does_not_trigger_the_unsafe_leases_warning() {
    let mut sim = ClusterSim::of([Some(40), Some(40), Some(40), Some(40), None], 100_000);
    let grace = Some(secs(50));
    sim.observer.controller(Controller {
        grace,
        source: None,
    });
    sim.kubelets[0].renewed = None;
    sim.kubelets[0].lease = None;
    for second in 0..300 {
        if second == 8 {
            sim.kubelets[0].lease = Some(40);
        }
        sim.step();
        assert_eq!(sim.report().unsafe_leases, None);
    }
    let leases = sim.report().leases;
    let shares = leases
        .iter()
        .map(|row| (row.lease_duration_s, row.kubelets));
    assert_eq!(shares.collect::<Vec<_>>(), [(None, 1), (Some(40), 4)]);
}

#[test]
fn a_configured_grace_period_that_is_too_short_is_reported_before_any_flap() {
    let mut sim = ClusterSim::of([Some(40), Some(40), Some(480)], 100_000);
    let grace = Some(secs(50));
    sim.observer.controller(Controller {
        grace,
        source: None,
    });
    sim.run(30);
    let report = sim.report();
    assert_eq!(report.rule.holds, Some(false));
    assert_eq!(report.unsafe_leases.unwrap().kubelets, 1);
}

impl ClusterSim {
    /// Sets the flag that the observer reads, but not the grace period that the controller applies.
    fn show_flag(&mut self, grace: u64) {
        self.observer.controller(Controller {
            grace: Some(secs(grace)),
            source: Some(Source::Kubelet),
        });
    }

    /// Restarts every kubelet with this Lease, which it renews at once.
    fn set_leases(&mut self, lease: u64) {
        for kubelet in &mut self.kubelets {
            (kubelet.lease, kubelet.renewed) = (Some(lease), Some(self.now));
        }
    }

    fn run_safely(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.step();
            let report = self.report();
            assert_eq!(report.unsafe_leases, None, "{report:?}");
            assert_ne!(report.rule.holds, Some(false), "{report:?}");
        }
    }
}

/// The flag is read at once, while the samples still show the Leases of the previous stage.
#[test]
fn no_step_through_both_stages_and_back_is_reported_as_unsafe() {
    for nodes in [4, 100] {
        let mut sim = ClusterSim::of(vec![Some(40); nodes], 50);
        let steps = [(40, 180), (200, 180), (200, 600), (86_400, 600)];
        for (lease, grace) in steps {
            sim.set_leases(lease);
            sim.grace = grace;
            sim.show_flag(grace);
            sim.run_safely(700);
        }
        for (lease, grace, regime) in [(200, 180, Regime::Relaxed), (40, 50, Regime::Standard)] {
            sim.set_leases(lease);
            sim.run_safely(5);
            sim.grace = grace;
            sim.show_flag(grace);
            sim.run_safely(5);
            assert_eq!(sim.report().regime, Some(regime), "{nodes} nodes");
            sim.run_safely(700);
        }
        assert_eq!(sim.report().in_tree.given_up, 0);
    }
}

#[test]
fn a_grace_period_that_is_shortened_too_early_is_reported_at_once() {
    let mut sim = ClusterSim::of([Some(86_400); 100], 600);
    sim.show_flag(600);
    sim.run_safely(700);
    sim.show_flag(180);
    sim.step();
    assert!(sim.report().unsafe_leases.is_some());
}

/// An upgrade drops the flag, and the controller manager's pod still shows it.
#[test]
fn flaps_outrank_a_flag_that_was_read_earlier_but_not_a_later_one() {
    for (lease, flag, source) in [
        (86_400, 600, Source::Kubelet),
        (200, 180, Source::Kubelet),
        (86_400, 600, Source::External),
    ] {
        let mut sim = ClusterSim::of([Some(lease); 6], 600);
        sim.observer.controller(Controller {
            grace: Some(secs(flag)),
            source: Some(source),
        });
        sim.run_safely(700);
        sim.grace = 40;
        sim.run(120);
        let report = sim.report();
        assert!(report.unsafe_leases.is_some(), "{report:?}");
        assert_eq!(report.rule.holds, Some(false));

        sim.grace = 900;
        sim.show_flag(900);
        sim.run_safely(120);
    }
}

#[test]
fn nodes_that_fail_for_the_whole_grace_period_do_not_refute_the_flag() {
    let mut sim = ClusterSim::of([Some(200); 6], 180);
    sim.show_flag(180);
    sim.run_safely(700);
    for index in 0..3 {
        sim.kubelets[index].alive = false;
        while sim.kubelets[index].status == ReadyStatus::True {
            sim.step();
        }
        sim.kubelets[index].alive = true;
        sim.run_safely(20);
    }
    assert_eq!(sim.observer.flaps.len(), 3);
}

#[test]
fn the_evidence_states_its_age() {
    let mut sim = ClusterSim::of([Some(86_400); 3], 600);
    sim.show_flag(600);
    sim.run(290);
    sim.observer.controller_read_at = Some(sim.now.before(secs(7)));
    let because = sim.report().because;
    let ages = "40 s. Lease samples are up to 5 min old. The flags were read 7 s ago.";
    assert!(because.ends_with(ages), "{because}");
    sim.run(60);
    let because = sim.report().because;
    assert!(because.ends_with("unreadable for 67 s."), "{because}");
    assert!(!because.contains(FLAGS_ARE_CURRENT), "{because}");
}
