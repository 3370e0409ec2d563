//! Elections in virtual time, with a model of the API server and a separate clock for each
//! candidate.

use std::collections::BTreeMap;

use super::*;

const MS: Duration = Duration::from_millis(1);

/// The Lease object in the model of the API server.
#[derive(Clone, Debug, Default)]
struct Store {
    record: Option<(u64, Record)>,
    /// The resourceVersion. An annotation changes it without changing the record.
    version: u64,
    writes: u64,
}

/// A call in flight.
#[derive(Clone, Debug)]
struct Call {
    action: Action,
    sent: Moment,
    /// The `renewTime` to write, from the candidate's wall clock.
    wall: i64,
    base: u64,
    arrives: Moment,
    answer: Option<(Moment, Seen, u64)>,
}

struct Process {
    election: Election,
    me: String,
    /// The offset of its monotonic clock from the simulation's.
    ahead: Duration,
    /// The error of its wall clock, in µs.
    skew: i64,
    version: u64,
    call: Option<Call>,
    frozen_until: Moment,
    dead: bool,
    /// Whether its calls fail to reach the server.
    cut_off: bool,
}

struct Simulation {
    now: Moment,
    store: Store,
    processes: Vec<Process>,
    latency: Duration,
    /// For each candidate, the intervals in which it considered itself the leader.
    leaders: BTreeMap<String, Vec<(Moment, Moment)>>,
}

impl Simulation {
    fn new(count: usize, seed: u64) -> Self {
        let start = Moment::ORIGIN + Duration::from_secs(1000);
        let processes = (0..count)
            .map(|index| {
                let ahead = Duration::from_secs(index as u64 * 5000);
                let me = format!("agg-{index}");
                let seed = seed.wrapping_mul(31).wrapping_add(index as u64);
                let election = Election::new(start + ahead, me.clone(), Timing::DEFAULT, seed);
                Process {
                    election,
                    me,
                    ahead,
                    skew: i64::try_from(index).unwrap() * -86_400_000_000,
                    version: 0,
                    call: None,
                    frozen_until: Moment::ORIGIN,
                    dead: false,
                    cut_off: false,
                }
            })
            .collect();
        Self {
            now: start,
            store: Store::default(),
            processes,
            latency: 5 * MS,
            leaders: BTreeMap::new(),
        }
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            for index in 0..self.processes.len() {
                self.step(index);
            }
            self.record_leaders();
            self.now += 10 * MS;
        }
    }

    fn step(&mut self, index: usize) {
        let (now, latency) = (self.now, self.latency);
        let process = &mut self.processes[index];
        // A request arrives even if its sender has since been frozen or killed.
        if let Some(call) = &mut process.call
            && call.answer.is_none()
            && call.arrives <= now
        {
            let (seen, version) = if process.cut_off {
                (Seen::Failed { after: None }, process.version)
            } else {
                self.store.serve(&process.me, call)
            };
            let wait = if process.cut_off {
                Timing::DEFAULT.call
            } else {
                latency
            };
            call.answer = Some((now + wait, seen, version));
        }
        if process.dead || process.frozen_until > now {
            return;
        }
        let local = now + process.ahead;
        if let Some(Call {
            answer: Some((at, seen, version)),
            action,
            sent,
            ..
        }) = &process.call
        {
            if *at > now {
                return;
            }
            process.version = *version;
            process.election.handle(*sent, local, *action, seen.clone());
            process.call = None;
        }
        if process.call.is_some() {
            return;
        }
        match process.election.poll(local) {
            Action::Sleep(_) | Action::Stopped => {}
            action => {
                process.call = Some(Call {
                    action,
                    sent: local,
                    wall: i64::try_from(now.as_micros()).unwrap() + process.skew,
                    base: process.version,
                    arrives: now + latency,
                    answer: None,
                });
            }
        }
    }

    fn record_leaders(&mut self) {
        let now = self.now;
        let leading: Vec<String> = self
            .processes
            .iter()
            .filter(|process| !process.dead && process.frozen_until <= now)
            .filter(|process| process.election.leads_until(now + process.ahead).is_some())
            .map(|process| process.me.clone())
            .collect();
        // The safety invariant: at most one running process leads.
        assert!(leading.len() <= 1, "several leaders at {now}: {leading:?}");
        for me in leading {
            let spans = self.leaders.entry(me).or_default();
            match spans.last_mut() {
                Some((_, to)) if *to + 10 * MS >= now => *to = now,
                _ => spans.push((now, now)),
            }
        }
    }

    fn leader(&self) -> Option<usize> {
        let now = self.now.before(10 * MS);
        self.processes.iter().position(|process| {
            !process.dead
                && process.frozen_until <= now
                && process.election.leads_until(now + process.ahead).is_some()
        })
    }

    /// Runs until there is a leader, and returns how long that took. Panics after `most`.
    fn run_until_leader(&mut self, most: Duration) -> Duration {
        let start = self.now;
        while self.leader().is_none() {
            assert!(self.now.since(start) < most, "no leader after {most:?}");
            self.run(10 * MS);
        }
        self.now.since(start)
    }
}

impl Store {
    fn serve(&mut self, me: &str, call: &Call) -> (Seen, u64) {
        let held = self.record.clone();
        let (version, record) = match (call.action, held) {
            (Action::Read, None) => return (Seen::Absent, 0),
            (Action::Read, Some((version, record))) => {
                return (Seen::Record(record), version);
            }
            (Action::Create, Some(_)) => return (Seen::Conflict, 0),
            (Action::Create, None) => (0, None),
            (_, None) => return (Seen::Absent, 0),
            (_, Some((version, record))) => (version, Some(record)),
        };
        if call.action != Action::Create && version != call.base {
            return (Seen::Conflict, call.base);
        }
        let transitions = record.as_ref().map_or(0, |record| record.transitions);
        let release = call.action == Action::Release;
        let written = Record {
            holder: if release {
                String::new()
            } else {
                me.to_owned()
            },
            duration: if release {
                Duration::from_secs(1)
            } else {
                Timing::DEFAULT.lease
            },
            renewed: Some(call.wall),
            acquired: match call.action {
                Action::Renew => record.and_then(|record| record.acquired),
                _ => Some(call.wall),
            },
            transitions: transitions + i32::from(call.action == Action::Acquire),
        };
        self.version += 1;
        self.writes += 1;
        self.record = Some((self.version, written.clone()));
        (Seen::Record(written), self.version)
    }

    fn annotate(&mut self) {
        self.version += 1;
        if let Some((version, _)) = &mut self.record {
            *version = self.version;
        }
    }
}

#[test]
fn one_of_three_candidates_leads_and_keeps_renewing() {
    for seed in 0..20 {
        let mut simulation = Simulation::new(3, seed);
        simulation.run_until_leader(Duration::from_secs(1));
        let leader = simulation.leader();
        let writes = simulation.store.writes;
        simulation.run(Duration::from_secs(600));
        assert_eq!(simulation.leader(), leader);
        assert_eq!(simulation.leaders.len(), 1);
        // A renewal every 2 s: 0.5 writes/s.
        assert!((295..=301).contains(&(simulation.store.writes - writes)));
    }
}

/// The candidates' wall clocks are days apart.
#[test]
fn a_killed_leader_is_replaced_after_its_lease_expires_and_within_14_s() {
    for seed in 0..50 {
        let mut simulation = Simulation::new(3, seed);
        simulation.run(Duration::from_secs(20) + Duration::from_millis(137 * seed));
        let leader = simulation.leader().unwrap();
        simulation.processes[leader].dead = true;
        let took = simulation.run_until_leader(Duration::from_secs(14));
        assert!(took >= Duration::from_secs(7), "{took:?}");
        assert_ne!(simulation.leader(), Some(leader));
        assert_eq!(simulation.store.record.as_ref().unwrap().1.transitions, 1);
    }
}

/// Scenario 21.
#[test]
fn a_frozen_leader_no_longer_leads_when_it_resumes() {
    for seed in 0..50 {
        let mut simulation = Simulation::new(3, seed);
        // Slow calls let the seeds freeze the leader before, during and after a call.
        simulation.latency = 400 * MS;
        simulation.run(Duration::from_secs(20) + Duration::from_millis(seed * 41));
        let leader = simulation.leader().unwrap();
        simulation.processes[leader].frozen_until = simulation.now + Duration::from_secs(30);
        simulation.run(Duration::from_secs(60));
        let successor = simulation.leader().unwrap();
        assert_ne!(successor, leader);
        let me = &simulation.processes[leader].me;
        assert_eq!(
            simulation.leaders[me].len(),
            1,
            "it led again after it resumed"
        );
    }
}

#[test]
fn a_leader_that_cannot_renew_stops_before_another_takes_over() {
    for seed in 0..50 {
        let mut simulation = Simulation::new(3, seed);
        simulation.run(Duration::from_secs(20) + Duration::from_millis(seed * 97));
        let leader = simulation.leader().unwrap();
        simulation.processes[leader].cut_off = true;
        let cut = simulation.now;
        simulation.run(Duration::from_secs(30));
        let me = simulation.processes[leader].me.clone();
        let stopped = simulation.leaders[&me].last().unwrap().1;
        assert!(stopped.since(cut) <= Timing::DEFAULT.renew_deadline);
        assert_ne!(simulation.leader(), Some(leader));
        assert!(simulation.leader().is_some());
    }
}

#[test]
fn a_stopped_leader_releases_the_lease_and_is_replaced_within_seconds() {
    for seed in 0..20 {
        let mut simulation = Simulation::new(3, seed);
        simulation.run(Duration::from_secs(20));
        let leader = simulation.leader().unwrap();
        let local = simulation.now + simulation.processes[leader].ahead;
        simulation.processes[leader].election.stop(local);
        assert_eq!(simulation.leader(), None, "it stops before it releases");
        simulation.run_until_leader(Duration::from_secs(4));
        simulation.run(Duration::from_secs(1));
        let process = &mut simulation.processes[leader];
        assert_eq!(
            process.election.poll(simulation.now + process.ahead),
            Action::Stopped
        );
    }
}

/// Restarts the leader 0.2 s after its release. Returns whether the new process leads next.
fn restarted_leader_leads_again(candidates: usize, seed: u64) -> bool {
    let mut simulation = Simulation::new(candidates, seed);
    simulation.run(Duration::from_secs(20));
    let leader = simulation.leader().unwrap();
    let process = &mut simulation.processes[leader];
    process.election.stop(simulation.now + process.ahead);
    simulation.run(Duration::from_millis(200));
    let process = &mut simulation.processes[leader];
    let now = simulation.now + process.ahead;
    process.election = Election::new(now, process.me.clone(), Timing::DEFAULT, seed);
    simulation.run_until_leader(Duration::from_secs(5));
    simulation.leader() == Some(leader)
}

#[test]
fn a_restarted_leader_takes_its_released_lease_only_if_no_other_candidate_does() {
    for seed in 0..20 {
        assert!(!restarted_leader_leads_again(2, seed), "seed {seed}");
        assert!(restarted_leader_leads_again(1, seed), "seed {seed}");
    }
}

#[test]
fn a_leader_that_steps_down_is_replaced_by_another_candidate() {
    let mut simulation = Simulation::new(3, 1);
    simulation.run(Duration::from_secs(20));
    let leader = simulation.leader().unwrap();
    let local = simulation.now + simulation.processes[leader].ahead;
    simulation.processes[leader].election.step_down(local);
    simulation.run_until_leader(Duration::from_secs(4));
    assert_ne!(simulation.leader(), Some(leader));
}

#[test]
fn a_leader_steps_down_after_its_third_outage_in_two_minutes() {
    for (pause, is_replaced) in [(30, true), (60, false)] {
        let mut simulation = Simulation::new(3, 1);
        simulation.run(Duration::from_secs(20));
        let leader = simulation.leader().unwrap();
        for _ in 0..3 {
            assert_eq!(simulation.leader(), Some(leader));
            simulation.processes[leader].cut_off = true;
            simulation.run(Duration::from_secs(2));
            simulation.processes[leader].cut_off = false;
            simulation.run(Duration::from_secs(pause));
        }
        assert_eq!(simulation.leader().unwrap() != leader, is_replaced);
    }
}

#[test]
fn a_single_candidate_leads_again_after_stepping_down() {
    let mut simulation = Simulation::new(1, 1);
    simulation.run(Duration::from_secs(20));
    let local = simulation.now + simulation.processes[0].ahead;
    simulation.processes[0].election.step_down(local);
    simulation.run(Duration::from_secs(9));
    assert_eq!(simulation.leader(), None);
    simulation.run_until_leader(Duration::from_secs(4));
}

#[test]
fn a_non_candidate_never_leads_and_reads_at_the_retry_period() {
    let mut simulation = Simulation::new(2, 1);
    let local = simulation.now;
    simulation.processes[0].election.stand(local, false);
    simulation.run_until_leader(Duration::from_secs(1));
    assert_eq!(simulation.leader(), Some(1));
    simulation.processes[1].dead = true;
    let mut reads = 0;
    for _ in 0..6000 {
        let idle = simulation.processes[0].call.is_none();
        simulation.run(10 * MS);
        reads += u32::from(idle && simulation.processes[0].call.is_some());
    }
    assert!(reads <= 31, "{reads} reads within 60 s");
    assert_eq!(simulation.leader(), None);
}

/// Setting the pause annotation changes the resourceVersion, so the next renewal conflicts.
#[test]
fn annotating_the_lease_does_not_end_leadership() {
    let mut simulation = Simulation::new(3, 1);
    simulation.run(Duration::from_secs(20));
    let leader = simulation.leader();
    for _ in 0..10 {
        simulation.store.annotate();
        simulation.run(Duration::from_secs(3));
        assert_eq!(simulation.leader(), leader);
    }
    assert_eq!(simulation.leaders.len(), 1);
}

#[test]
fn annotating_a_dead_leaders_lease_does_not_keep_it_alive() {
    let mut simulation = Simulation::new(2, 1);
    simulation.run(Duration::from_secs(20));
    let leader = simulation.leader().unwrap();
    simulation.processes[leader].dead = true;
    let mut waited = Duration::ZERO;
    while simulation.leader().is_none() {
        simulation.store.annotate();
        simulation.run(Duration::from_millis(500));
        waited += Duration::from_millis(500);
        assert!(waited < Duration::from_secs(15));
    }
}

#[test]
fn a_deleted_lease_is_recreated() {
    let mut simulation = Simulation::new(3, 1);
    simulation.run(Duration::from_secs(20));
    simulation.store.record = None;
    simulation.run(Duration::from_secs(5));
    assert!(simulation.leader().is_some());
    assert!(simulation.store.record.is_some());
}

/// Returns a record whose holder is `me`.
fn own_record() -> Record {
    Record {
        holder: "me".to_owned(),
        duration: Timing::DEFAULT.lease,
        renewed: None,
        acquired: None,
        transitions: 0,
    }
}

#[test]
fn a_response_after_the_renew_deadline_gives_no_leadership() {
    let start = Moment::ORIGIN + Duration::from_secs(100);
    let mut election = Election::new(start, "me".to_owned(), Timing::DEFAULT, 1);
    assert_eq!(election.poll(start), Action::Read);
    election.handle(start, start, Action::Read, Seen::Absent);
    assert_eq!(election.poll(start), Action::Create);
    let late = start + Duration::from_secs(30);
    let mine = Record {
        renewed: Some(1),
        acquired: Some(1),
        ..own_record()
    };
    election.handle(start, late, Action::Create, Seen::Record(mine));
    assert_eq!(election.leads_until(late), None);
    assert_eq!(election.poll(late), Action::Read);
}

/// If the write was applied, the others would otherwise wait for the Lease to expire.
#[test]
fn a_candidate_stopped_during_a_failed_write_reads_and_releases_the_lease() {
    let now = Moment::ORIGIN + Duration::from_secs(100);
    let mut election = Election::new(now, "me".to_owned(), Timing::DEFAULT, 1);
    election.handle(now, now, Action::Read, Seen::Absent);
    assert_eq!(election.poll(now), Action::Create);
    election.stop(now);
    election.handle(now, now, Action::Create, Seen::Failed { after: None });
    let later = now + Duration::from_secs(5);
    assert_eq!(election.poll(later), Action::Read);
    election.handle(later, later, Action::Read, Seen::Record(own_record()));
    assert_eq!(election.poll(later), Action::Release);
    election.handle(later, later, Action::Release, Seen::Conflict);
    assert_eq!(election.poll(later), Action::Read);
}

/// The API server serves reads but fails writes.
#[test]
fn a_failing_release_is_tried_three_times_and_honours_retry_after() {
    let start = Moment::ORIGIN + Duration::from_secs(100);
    let mut election = Election::new(start, "me".to_owned(), Timing::DEFAULT, 1);
    let busy = Some(Duration::from_secs(4));
    let (mut now, mut calls, mut releases) = (start, 0, Vec::new());
    election.handle(now, now, Action::Read, Seen::Record(own_record()));
    while now.since(start) < Duration::from_secs(60) {
        // The real caller also repeats this before every poll.
        election.stand(now, false);
        let action = election.poll(now);
        let seen = match action {
            Action::Sleep(until) => {
                now = until;
                continue;
            }
            Action::Release => {
                releases.push(now);
                Seen::Failed { after: busy }
            }
            _ => Seen::Record(own_record()),
        };
        election.handle(now, now, action, seen);
        calls += 1;
    }
    assert_eq!(releases.len(), usize::from(RELEASE_TRIES));
    for pair in releases.windows(2) {
        assert!(Some(pair[1].since(pair[0])) >= busy, "{releases:?}");
    }
    assert!(calls < 40, "{calls}");
}

/// Returns when a candidate first tries to acquire a record that is renewed every `renewal`; `None`
/// if it does not within a minute.
fn takeover_time(suspects: &[&str], renewal: Duration) -> Option<Duration> {
    let start = Moment::ORIGIN;
    let mut election = Election::new(start, "me_1".to_owned(), Timing::DEFAULT, 1);
    election.suspect(start, suspects.iter().map(ToString::to_string).collect());
    let mut now = start;
    while now.since(start) < Duration::from_secs(60) {
        let record = Record {
            holder: "other_1".to_owned(),
            renewed: (now.since(start).as_micros() / renewal.as_micros())
                .try_into()
                .ok(),
            ..own_record()
        };
        match election.poll(now) {
            Action::Sleep(until) => now = until,
            Action::Read => election.handle(now, now, Action::Read, Seen::Record(record)),
            _ => return Some(now.since(start)),
        }
    }
    None
}

#[test]
fn a_takeover_is_early_only_if_the_holder_is_a_suspect_and_misses_a_renewal() {
    let (never, timing) = (Duration::from_secs(3_600), Timing::DEFAULT);
    assert_eq!(
        takeover_time(&["other"], never),
        Some(Duration::from_secs(3))
    );
    assert_eq!(takeover_time(&["other"], timing.retry), None);
    assert_eq!(
        takeover_time(&["oth", "another"], never),
        Some(timing.lease)
    );
}

#[test]
fn after_the_loss_of_a_server_the_leader_reads_before_it_renews() {
    let (start, timing) = (Moment::ORIGIN, Timing::DEFAULT);
    let ours = Seen::Record(Record {
        holder: "a".to_owned(),
        duration: timing.lease,
        renewed: Some(0),
        acquired: Some(0),
        transitions: 0,
    });
    let mut election = Election::new(start, "a".to_owned(), timing, 1);
    election.handle(start, start, Action::Create, ours.clone());
    election.read_first();
    let due = start + timing.retry;
    assert_eq!(election.poll(start), Action::Sleep(due));
    assert_eq!(election.poll(due), Action::Read);
    election.handle(due, due, Action::Read, ours);
    assert_eq!(election.poll(due), Action::Renew);
    assert!(election.leads_until(due).is_some());
}
