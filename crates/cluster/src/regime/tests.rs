//! A cluster's heartbeats in virtual time around one observer: kubelets with clocks of their own,
//! and an in-tree controller.

use swimlet_protocol::{ClusterId, MemberKey, Moment, NodeName, Role, Zone};
use swimlet_verdict::{NodeRef, NodeSeen, NodeUid, ReadyCondition, ReadyStatus, Regime};

use super::*;

const EPOCH_US: i64 = 1_767_225_600_000_000;

struct KubeletSim {
    name: NodeName,
    /// How far its clock is ahead, in hours.
    ahead_h: i64,
    /// `nodeLeaseDurationSeconds`; `None`: it renews none.
    lease: Option<u64>,
    renewed: Option<Moment>,
    reports_every: u64,
    reported: Moment,
    alive: bool,
    status: ReadyStatus,
    transition: Moment,
}

struct Town {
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
            deleting: false,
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

    /// Whatever its kubelet does in this second; whether it wrote its Node.
    fn live(&mut self, now: Moment, phase: u64) -> bool {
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
        let takes_back = self.status == ReadyStatus::Unknown && since >= secs(9);
        let reports = takes_back || now.since(self.reported) >= secs(self.reports_every);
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

impl Town {
    /// `leases`: of each kubelet.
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
            let mut wrote = kubelet.live(self.now, phase * 37);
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
            let kubelet = self.kubelets.iter().find(|it| it.name == node.name);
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
    let mut town = Town::of([Some(40); 30], 50);
    assert_eq!(town.report().regime, None);
    town.run(20);
    let report = town.report();
    assert_eq!(report.regime, Some(Regime::Standard), "{report:?}");
    assert_eq!(report.unsafe_leases, None);
    assert_eq!(report.leases[0].lease_duration_s, Some(40));
    let every = report.leases[0].renews_every_s.unwrap();
    assert!((every - 10.0).abs() < 1.0, "{every}");
    assert!((report.writes.leases_per_s - 30.0 / 10.2).abs() < 0.01);
    assert_eq!(
        report.next,
        Next::StayAtStandard,
        "its flags are out of reach"
    );
}

/// Guards a kubelet that fails in the first minute after the aggregators restart.
#[test]
fn proof_checks_start_with_the_first_read_that_finds_no_lease() {
    let suffice = |town: &Town| town.observer.leases_suffice(town.now, &town.report());
    let mut off = Town::of([None; 30], 600);
    off.run(3);
    for _ in 0..300 {
        assert!(!suffice(&off), "at {:?}", off.now);
        off.step();
    }
    let mut standard = Town::of([Some(40); 3], 50);
    for _ in 0..300 {
        assert!(suffice(&standard));
        standard.step();
    }
    let mut joined = Town::of([None; 4], 50).kubelets.remove(3);
    joined.reported = standard.now;
    standard.observer.see(standard.now, &joined.seen(), false);
    standard.kubelets.push(joined);
    standard.run(30);
    assert!(standard.observer.kubelets.values().any(|it| it.absent));
    assert!(suffice(&standard), "a new node starts no checks");
}

/// Guards the gauge of avoided renewals against rounding errors.
#[test]
fn default_leases_save_exactly_nothing() {
    let mut town = Town::of([Some(40); 30], 50);
    town.run(20);
    let writes = town.report().writes;
    let saved = writes.leases_standard_per_s - writes.leases_per_s;
    assert!(saved == 0.0, "{saved}");
}

/// Guards the API server: what is observed costs next to nothing, however large the cluster.
#[test]
fn looks_stay_within_their_budget() {
    let mut town = Town::of([Some(40); 600], 50);
    town.run(3600);
    let most = usize::try_from(LOOKS_BURST).unwrap() + 3600 / 20 + 1;
    assert!((100..=most).contains(&town.looks), "{}", town.looks);
}

/// The relaxed regime, in its full length and in CI's proportion; the agentless keep 40 s.
#[test]
fn slow_leases_that_the_controller_bears_are_the_relaxed_regime() {
    for (lease, grace) in [(480, 600), (48, 90), (7200, 600)] {
        let leases = [Some(lease), Some(lease), Some(lease), Some(40)];
        let mut town = Town::of(leases, grace);
        town.run(20);
        assert_eq!(town.report().regime, Some(Regime::Relaxed), "{lease}");
        town.run(3600);
        let report = town.report();
        assert_eq!(report.regime, Some(Regime::Relaxed), "{lease}");
        assert_eq!(report.unsafe_leases, None, "{lease}");
        assert_eq!(report.in_tree.given_up, 0, "{lease}");
    }
}

/// 35: Leases of 400 s under a controller manager with its defaults.
#[test]
fn slow_leases_that_the_controller_does_not_bear_are_said_within_two_flaps() {
    let mut town = Town::of([Some(400); 12], 50);
    for flapped in 1..3 {
        while town.observer.flaps.len() < flapped {
            town.step();
            assert!(town.now.since(Moment::ORIGIN) < secs(3600 + 600));
        }
        let said = town.report().unsafe_leases.is_some();
        assert_eq!(said, town.observer.flaps.len() >= 2);
    }
    let report = town.report();
    let unsafe_leases = report.unsafe_leases.unwrap();
    assert_eq!(unsafe_leases.kubelets, 12);
    assert_eq!(
        unsafe_leases.mend.len(),
        1,
        "the controller's flags are out of reach"
    );
    assert_eq!(
        report.regime,
        Some(Regime::Standard),
        "somebody acts within a minute"
    );
    assert_eq!(report.next, Next::Mend);

    // Mended: it is over when the flaps are forgotten.
    town.grace = 600;
    town.run(1000);
    let report = town.report();
    assert_eq!(report.unsafe_leases, None, "{report:?}");
    assert_eq!(report.regime, Some(Regime::Relaxed));
}

/// Guards against a false alarm: nodes that die, and come back as soon as they were given up.
#[test]
fn nodes_that_were_really_away_are_no_unsafe_combination() {
    let mut town = Town::of([Some(40); 10], 50);
    town.run(30);
    for index in 0..4 {
        town.kubelets[index].alive = false;
        while town.kubelets[index].status == ReadyStatus::True {
            town.step();
        }
        town.kubelets[index].alive = true;
        town.run(20);
    }
    let report = town.report();
    assert_eq!(report.in_tree.given_up, 4);
    assert_eq!(town.observer.flaps.len(), 4);
    assert_eq!(report.unsafe_leases, None);
}

/// The grace period is measured on real deaths, with clocks hours apart.
#[test]
fn the_grace_period_is_seen_when_a_node_is_given_up() {
    for (grace, regime) in [(50, Regime::Standard), (600, Regime::Relaxed)] {
        let mut town = Town::of([Some(120); 9], grace);
        town.run(700);
        assert_eq!(town.report().regime, Some(Regime::Relaxed));
        town.kubelets[1].alive = false;
        town.run(grace + 60);
        let report = town.report();
        let seen = report.in_tree.grace_seen_s.unwrap();
        #[expect(clippy::cast_precision_loss, reason = "seconds")]
        let least = grace as f64;
        assert!(
            (least - 1.0..least + 7.0).contains(&seen),
            "{grace}: {seen}"
        );
        assert_eq!(report.regime, Some(regime));
        // A pause of 30 s stays below 80 % of either.
        assert_eq!(report.rule.holds, Some(true));
    }
}

/// A kubelet with `enableNodeLease: false` leaves its Lease behind.
#[test]
fn kubelets_without_leases_are_the_external_regime_only_on_proof() {
    let mut town = Town::of([Some(40); 9], 100_000);
    town.run(30);
    for kubelet in &mut town.kubelets {
        kubelet.lease = None;
    }
    town.run(4000);
    let report = town.report();
    assert_eq!(report.regime, Some(Regime::Relaxed), "{report:?}");
    assert!(report.renewals_may_end());
    assert_eq!(report.leases.len(), 1);
    assert!(report.writes.leases_per_s < 0.001);
    assert!(report.in_tree.pause_passed_s > 200.0, "{report:?}");
    town.observer.controller(Controller {
        grace: None,
        source: Some(Source::External),
    });
    assert_eq!(town.report().regime, Some(Regime::External));
}

/// Guards the heartbeat fallback, which needs the relaxed regime: before kubelets have created
/// their first Lease, and during the hours between two renewals.
#[test]
fn slow_leases_are_the_relaxed_regime_before_and_between_renewals() {
    for (lease, grace) in [(480, None), (86_400, None), (86_400, Some(secs(600)))] {
        let mut town = Town::of([Some(lease); 20], 600);
        let source = None;
        town.observer.controller(Controller { grace, source });
        for kubelet in &mut town.kubelets {
            (kubelet.lease, kubelet.renewed) = (None, None);
        }
        town.run(70);
        for minute in 0..180 {
            let report = town.report();
            assert_eq!(report.regime, Some(Regime::Relaxed), "{minute}: {report:?}");
            assert_eq!(report.unsafe_leases, None, "{minute}: {report:?}");
            if minute == 1 {
                for kubelet in &mut town.kubelets {
                    kubelet.lease = Some(lease);
                }
            }
            town.run(60);
        }
        let report = town.report();
        let off = if lease == 480 { 0 } else { 20 };
        assert_eq!(report.kubelets_with_leases_off(), off);
        assert_eq!(report.renewals_may_end(), off > 0);
    }
}

/// `nodeStatusUpdateFrequency` set: a patch of the whole Node each 10 s.
#[test]
fn kubelets_that_report_all_the_time_are_counted() {
    let mut town = Town::of([Some(480); 9], 600);
    for kubelet in &mut town.kubelets[..3] {
        kubelet.reports_every = 10;
    }
    town.run(700);
    let report = town.report();
    assert_eq!(report.status_reports.eager_kubelets, 3, "{report:?}");
    let rate = report.writes.status_reports_per_s.unwrap();
    assert!((0.25..0.40).contains(&rate), "{rate}");
}

/// Guards managed control planes: longer Leases are advised only where every controller manager
/// is known to bear them.
#[test]
fn longer_leases_are_advised_only_on_proof() {
    let step = |control_plane, grace: Option<u64>| {
        let mut town = Town::of([Some(40); 9], 50);
        town.control_plane = control_plane;
        let grace = grace.map(secs);
        town.observer.controller(Controller {
            grace,
            source: None,
        });
        town.run(30);
        town.report().next
    };
    assert_eq!(step(true, Some(600)), Next::LengthenLeases);
    assert_eq!(step(true, Some(575)), Next::LengthenLeases);
    assert_eq!(step(true, Some(574)), Next::RaiseGrace);
    assert_eq!(step(true, Some(50)), Next::RaiseGrace);
    assert_eq!(step(true, None), Next::StayAtStandard);
    assert_eq!(step(false, Some(600)), Next::StayAtStandard);
    assert_eq!(step(false, None), Next::StayAtStandard);
}

/// Guards against a false alarm: a node that has just joined has no Lease yet, and a virtual
/// kubelet may never have one.
#[test]
fn a_kubelet_without_a_lease_is_no_unsafe_combination() {
    let mut town = Town::of([Some(40), Some(40), Some(40), Some(40), None], 100_000);
    let grace = Some(secs(50));
    town.observer.controller(Controller {
        grace,
        source: None,
    });
    town.kubelets[0].renewed = None;
    town.kubelets[0].lease = None;
    for second in 0..300 {
        if second == 8 {
            town.kubelets[0].lease = Some(40);
        }
        town.step();
        assert_eq!(town.report().unsafe_leases, None);
    }
    let leases = town.report().leases;
    let shares = leases.iter().map(|it| (it.lease_duration_s, it.kubelets));
    assert_eq!(shares.collect::<Vec<_>>(), [(None, 1), (Some(40), 4)]);
}

/// Guards the order of the roll-out: a combination that is known to be unsafe is said before
/// anything flaps.
#[test]
fn a_grace_period_that_is_known_to_be_too_short_needs_no_flap() {
    let mut town = Town::of([Some(40), Some(40), Some(480)], 100_000);
    let grace = Some(secs(50));
    town.observer.controller(Controller {
        grace,
        source: None,
    });
    town.run(30);
    let report = town.report();
    assert_eq!(report.rule.holds, Some(false));
    assert_eq!(report.unsafe_leases.unwrap().kubelets, 1);
}
