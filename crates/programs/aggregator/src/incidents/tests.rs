//! The recorder in virtual time, with scripted nodes and a ConfigMap in memory.

mod cost;
mod periods;
mod stored;
mod told;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use swimlet_api::v1::history::{History, Incident, Outcome, Totals};
use swimlet_judge::{Cause, NodeRef, RequestStatus, Verdict, WriteOutcome};
use swimlet_kube_io::{Cost, MarkReason, PodChange};
use swimlet_protocol::{Moment, NodeName, lock};

use super::recorder::SAMPLES_MAX;
use super::retention::{DAYS_MAX, GROUP_MAX, INCIDENTS_MAX, fold, today};
use super::*;
use crate::incident_report::{Mark, Marker, Onset, Report, Sample};
use crate::incident_task::COSTS_PER_TICK;

const HOUR_MS: u64 = 3_600_000;
const OBSERVED: Marker = Marker::Swimlet(Verdict::Unreachable, WriteOutcome::WouldWrite);

#[derive(Default)]
struct World {
    recorder: Recorder,
    second: u64,
    wall_ms: u64,
    nodes: BTreeMap<NodeRef, Sample>,
    marks: Vec<(Mark, Onset)>,
    pods: Vec<(NodeRef, Moment, PodChange)>,
    /// What a read of a node's cost returns; `None` is an error.
    cost: Option<Cost>,
    cost_reads: usize,
    restrictions: Vec<(Option<NodeName>, String)>,
    led_until_ms: u64,
    /// What the metrics of all leaders have counted.
    counted: Vec<News>,
    silences: [u64; 3],
    is_paused: bool,
    /// What a read of a default Lease returns.
    lease: Option<i64>,
    stored: History,
    /// The second of each write.
    writes: Vec<u64>,
    /// Makes writes fail, and says whether they are applied nevertheless.
    failing: Option<bool>,
}

fn node(name: &str) -> NodeRef {
    NodeRef {
        name: name.parse().unwrap(),
        uid: name.into(),
    }
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            wall_ms: 480_000 * HOUR_MS,
            ..Self::default()
        };
        world.run(30);
        world
    }

    /// The node `a` fell silent 5 s ago, and would be marked now.
    fn with_outage() -> Self {
        let mut world = Self::new();
        world.fail("a", "z", OBSERVED);
        world
    }

    fn now(&self) -> Moment {
        Moment::ORIGIN + Duration::from_secs(self.second)
    }

    fn fail(&mut self, name: &str, zone: &str, by: Marker) {
        let at = self.now();
        let sample = Sample {
            zone: zone.parse().unwrap(),
            boot_id: "first".to_owned(),
            is_unknown: false,
            verdict: Some(Verdict::Unreachable),
            cause: Some(Cause::Silent),
            reached: Some(Moment::ORIGIN),
            missed: Some(at),
            heartbeat: Some(Moment::ORIGIN),
            request: RequestStatus::Unanswered { at, counts: true },
        };
        self.nodes.insert(node(name), sample);
        self.mark(name, by);
    }

    fn mark(&mut self, name: &str, by: Marker) {
        let (node, at) = (node(name), self.now());
        let began = at.before(Duration::from_secs(5));
        self.marks.push((
            Mark {
                node,
                began,
                at,
                by,
            },
            Onset {
                boot_id: "first".to_owned(),
                cause: Some(Cause::Silent),
                ..Onset::default()
            },
        ));
    }

    fn mark_pod(&mut self, reason: MarkReason) {
        self.pods
            .push((node("a"), self.now(), PodChange::Mark(reason)));
    }

    fn a(&mut self) -> &mut Sample {
        self.nodes.get_mut(&node("a")).unwrap()
    }

    fn reconnect(&mut self) {
        let now = self.now();
        for sample in self.nodes.values_mut() {
            (sample.verdict, sample.reached, sample.missed) =
                (Some(Verdict::Alive), Some(now), None);
        }
    }

    fn skip(&mut self, seconds: u64) {
        self.second += seconds;
        self.wall_ms += seconds * 1_000;
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.skip(1);
            let now = self.now();
            let nodes = self.recorder.nodes_to_sample();
            assert!(nodes.len() <= SAMPLES_MAX);
            let sample = |node: NodeRef| {
                let sample = self.nodes.get(&node).cloned();
                (
                    node,
                    sample.map(|sample| Sample {
                        missed: sample.missed.and(Some(now)),
                        ..sample
                    }),
                )
            };
            let report = Report {
                samples: nodes.into_iter().map(sample).collect(),
                marks: std::mem::take(&mut self.marks),
                pods: std::mem::take(&mut self.pods),
                dropped: 0,
                restrictions: self.restrictions.clone(),
                led_until_ms: self.led_until_ms,
                is_watching: !self.is_paused,
                silences: self.silences,
            };
            self.recorder.handle_report(now, self.wall_ms, report);
            if let Some((node, renewal)) = self.recorder.lease_to_read(now).zip(self.lease) {
                self.recorder.handle_lease(now, &node, renewal);
            }
            for swimlet_kube_io::Failure { node, .. } in
                self.recorder.costs_to_read(now, COSTS_PER_TICK).0
            {
                self.cost_reads += 1;
                self.recorder.handle_cost(now, &node, self.cost.clone());
            }
            if self.recorder.sync_is_due(now) {
                let result = self.sync();
                self.recorder.handle_synced(now, result);
                self.counted.extend(self.recorder.take_news());
            }
        }
    }

    fn sync(&mut self) -> Result<(), String> {
        let Some(record) = self.recorder.handle_stored(self.now(), self.stored.clone()) else {
            return Ok(());
        };
        self.writes.push(self.second);
        if self.failing != Some(false) {
            self.stored = record;
        }
        self.failing.map_or(Ok(()), |_| Err("timeout".to_owned()))
    }

    /// Hands over to a new process after a gap, and returns the former leader.
    fn elect(&mut self, gap_s: u64) -> Recorder {
        self.led_until_ms = self.wall_ms;
        self.skip(gap_s);
        std::mem::take(&mut self.recorder)
    }

    /// The only stored incident, once it has had time to end.
    fn incident(&mut self) -> Incident {
        self.run(30);
        assert_eq!(self.stored.incidents.len(), 1, "{:#?}", self.stored);
        self.stored.incidents[0].clone()
    }

    fn returns_after(&mut self, seconds: u64) -> (Outcome, Option<u64>) {
        self.run(seconds);
        self.reconnect();
        let incident = self.incident();
        assert!(!incident.open, "{incident:?}");
        (incident.outcome, incident.away_ms)
    }
}

fn totals(record: &History) -> Totals {
    let mut totals = Totals::default();
    record.days.iter().for_each(|day| totals.merge(day));
    record
        .incidents
        .iter()
        .for_each(|incident| totals.count(incident));
    totals
}

#[test]
fn an_outage_is_brief_below_50_s_whatever_the_wall_clock_does() {
    for (away_s, outcome) in [
        (14, Outcome::Brief),
        (49, Outcome::Brief),
        (50, Outcome::Failure),
    ] {
        let mut world = World::with_outage();
        world.run(2);
        world.wall_ms += HOUR_MS;
        assert_eq!(
            world.returns_after(away_s - 7),
            (outcome, Some(away_s * 1_000))
        );
        assert!(totals(&world.stored).covered_ms < world.second * 1_000);
    }
}

#[test]
fn a_reboot_is_a_failure_although_the_boot_id_arrives_late() {
    let mut world = World::with_outage();
    world.run(9);
    world.reconnect();
    world.run(10);
    world.a().boot_id = "second".to_owned();
    assert_eq!(world.incident().outcome, Outcome::Failure);
}

#[test]
fn a_deleted_node_has_failed() {
    let mut world = World::with_outage();
    world.nodes.clear();
    assert_eq!(world.returns_after(0), (Outcome::Failure, Some(7_000)));
}

#[test]
fn a_heartbeat_shows_a_live_node_unless_the_node_is_returning() {
    for (cut_off_s, outcome) in [
        (2, Outcome::Brief),
        (4, Outcome::Live),
        (300, Outcome::Live),
    ] {
        let mut world = World::with_outage();
        world.run(5);
        world.a().heartbeat = Some(world.now());
        assert_eq!(world.returns_after(cut_off_s).0, outcome);
    }
}

#[test]
fn without_requests_only_a_default_lease_gives_an_outcome() {
    for (leases, away_s, outcome) in [
        ([Some(1), Some(2)], 100, Outcome::Live),
        ([Some(1), Some(1)], 100, Outcome::Failure),
        ([Some(1), Some(1)], 4, Outcome::Brief),
        ([Some(1), None], 100, Outcome::Unknown),
        ([None, None], 100, Outcome::Unknown),
        ([None, None], 4, Outcome::Unknown),
    ] {
        let mut world = World::with_outage();
        world.a().request = RequestStatus::NoPod;
        world.lease = leases[0];
        world.run(5);
        world.lease = leases[1];
        assert_eq!(world.returns_after(away_s).0, outcome, "{leases:?}");
    }
}

#[test]
fn the_marks_of_pods_node_and_kubernetes_are_one_incident() {
    let mut world = World::new();
    world.fail(
        "a",
        "z",
        Marker::Swimlet(Verdict::Unreachable, WriteOutcome::WouldMarkPods),
    );
    world.run(35);
    world.mark("a", OBSERVED);
    world.run(3);
    world.mark("a", Marker::Kubernetes);
    assert_eq!(world.returns_after(2), (Outcome::Failure, Some(45_000)));
    let incident = world.incident();
    let times = [
        incident.marked_ms,
        incident.node_marked_ms,
        incident.kubernetes_ms,
    ];
    assert_eq!(
        (times, incident.enforced),
        ([5_000, 40_000, 43_000].map(Some), false)
    );
}

#[test]
fn a_pause_that_ends_before_the_nodes_mark_is_brief_and_calls_for_no_longer_delay() {
    let mut world = World::new();
    let by = Marker::Swimlet(Verdict::Unreachable, WriteOutcome::PodsOnly);
    world.fail("a", "z", by);
    assert_eq!(world.returns_after(28), (Outcome::Brief, Some(33_000)));
    let incident = world.incident();
    let marks = (incident.marked_ms, incident.node_marked_ms);
    assert_eq!((marks, incident.enforced), ((Some(5_000), None), true));
    assert_eq!(totals(&world.stored).longest_brief_ms, 0);
}

#[test]
fn a_new_leader_adds_the_nodes_mark_to_the_incident_of_the_replicas() {
    let by = |write| Marker::Swimlet(Verdict::Unreachable, write);
    let mut world = World::new();
    world.fail("a", "z", by(WriteOutcome::PodsOnly));
    world.run(12);
    world.elect(10);
    world.mark("a", by(WriteOutcome::PodsOnly));
    world.run(13);
    world.mark("a", by(WriteOutcome::Written));
    let incident = world.incident();
    let marks = [incident.marked_ms, incident.node_marked_ms];
    assert_eq!(marks, [5_000, 40_000].map(Some));
    assert_eq!(incident.outcome, Outcome::Failure);
}

#[test]
fn a_mark_that_outlasts_the_outage_is_a_failure_only_if_the_kubelet_fails() {
    for (verdict, expected) in [
        (Verdict::KubeletDown, (Outcome::Failure, Some(115_000))),
        (Verdict::ApiCutOff, (Outcome::Failure, Some(115_000))),
        // The kubelet updates its status every two minutes.
        (Verdict::Alive, (Outcome::Brief, Some(14_000))),
    ] {
        let mut world = World::new();
        let by = Marker::Swimlet(Verdict::Unreachable, WriteOutcome::Written);
        world.fail("a", "z", by);
        world.a().is_unknown = true;
        world.run(9);
        world.reconnect();
        world.run(5);
        world.a().verdict = Some(verdict);
        world.run(95);
        world.a().is_unknown = false;
        assert_eq!(world.returns_after(0), expected, "{verdict}");
        assert!(world.incident().enforced);
    }
}

#[test]
fn a_mark_for_a_silent_kubelet_is_no_failure_if_the_kubelet_reverts_it_at_once() {
    for (verdict, reverted_s, boot_id, outcome) in [
        (Verdict::ApiCutOff, 10, "first", Outcome::Live),
        (Verdict::ApiCutOff, 16, "first", Outcome::Failure),
        (Verdict::ApiCutOff, 10, "second", Outcome::Failure),
        (Verdict::KubeletDown, 10, "first", Outcome::Unknown),
        (Verdict::KubeletDown, 16, "first", Outcome::Failure),
        (Verdict::HeartbeatSilent, 10, "first", Outcome::Unknown),
    ] {
        let mut world = World::new();
        world.run(60);
        world.fail("a", "z", Marker::Swimlet(verdict, WriteOutcome::Written));
        world.marks[0].0.began = world.now().before(Duration::from_secs(52));
        let sample = world.a();
        (sample.verdict, sample.missed, sample.is_unknown) = (Some(verdict), None, true);
        world.run(reverted_s);
        world.a().heartbeat = Some(world.now());
        world.a().is_unknown = false;
        world.a().boot_id = boot_id.to_owned();
        assert_eq!(
            world.returns_after(0),
            (outcome, Some((53 + reverted_s) * 1_000)),
            "{verdict} reverted after {reverted_s} s"
        );
    }
}

#[test]
fn a_second_outage_is_a_second_incident() {
    let mut world = World::with_outage();
    world.run(9);
    world.reconnect();
    world.run(8);
    world.fail("a", "z", OBSERVED);
    world.run(60);
    let outcomes = world
        .stored
        .incidents
        .iter()
        .map(|incident| incident.outcome);
    assert_eq!(Vec::from_iter(outcomes), [Outcome::Brief, Outcome::Failure]);
}

#[test]
fn a_new_leader_continues_an_incident_that_it_detects_again() {
    let mut world = World::with_outage();
    world.run(5);
    world.elect(10);
    world.mark("a", OBSERVED);
    assert_eq!(world.returns_after(60), (Outcome::Failure, Some(80_000)));
    assert_eq!(world.incident().marked_ms, Some(5_000));
}

#[test]
fn a_return_in_a_gap_or_a_long_gap_leaves_the_outcome_unknown() {
    for (gap_s, then_away_s) in [(10, 0), (70, 0), (3_600, 60)] {
        let mut world = World::with_outage();
        world.run(5);
        world.elect(gap_s);
        world.run(then_away_s);
        world.reconnect();
        assert_eq!(world.returns_after(5), (Outcome::Unknown, None));
    }
}

#[test]
fn a_returning_leader_adds_only_what_it_never_stored() {
    let mut world = World::with_outage();
    world.run(2);
    world.fail("unsaved", "z", OBSERVED);
    world.run(2);
    let first = world.elect(10);
    assert_eq!(first.history(world.now()), None);
    world.fail("later", "z", OBSERVED);
    world.run(30);
    assert_eq!(world.stored.incidents.len(), 2);
    world.recorder = first;
    world.run(30);
    let names = world.stored.incidents.iter().map(|incident| &incident.node);
    assert_eq!(Vec::from_iter(names), ["a", "unsaved", "later"]);
}

#[test]
fn failed_writes_and_a_deleted_record_lose_nothing() {
    for is_applied in [false, true] {
        let mut world = World::with_outage();
        world.failing = Some(is_applied);
        world.run(9);
        world.reconnect();
        world.run(3_600);
        assert!(world.writes.len() < 20, "{:?}", world.writes);
        assert!(world.recorder.history(world.now()).unwrap().error.is_some());
        (world.failing, world.stored) = (None, History::default());
        assert_eq!(world.returns_after(300), (Outcome::Brief, Some(14_000)));
        assert_eq!(world.stored.error, None);
    }
}

#[test]
fn a_deleted_record_is_restored_within_10_s_although_nothing_changes() {
    let mut world = World::with_outage();
    world.returns_after(9);
    world.run(100);
    let deleted = std::mem::take(&mut world.stored);
    world.run(10);
    assert_eq!(world.stored.incidents, deleted.incidents);
}

#[test]
fn the_next_leader_continues_a_record_that_is_restored_after_its_first_read() {
    let mut world = World::with_outage();
    world.returns_after(9);
    let deleted = std::mem::take(&mut world.stored);
    let mut former = world.elect(0);
    assert!(!world.recorder.handle_shutdown(world.now()), "a standby");
    assert!(former.handle_shutdown(world.now()));
    let restored = former.handle_stored(world.now(), History::default());
    world.run(1);
    world.stored = restored.unwrap();
    assert_eq!([world.incident()], *deleted.incidents);
}

#[test]
fn writes_are_hourly_when_idle_and_10_s_apart_otherwise() {
    let mut world = World::new();
    world.run(7_200);
    assert_eq!(world.writes, [11, 3_611, 7_211]);
    for index in 0..60 {
        world.fail(&format!("n{index}"), "z", OBSERVED);
        world.run(1);
    }
    world.elect(0);
    world.run(100);
    assert!(world.writes.windows(2).all(|pair| pair[1] - pair[0] >= 10));
    let busy = world.writes.len();
    world.run(3_000);
    assert_eq!(
        world.writes.len(),
        busy,
        "nodes that stay down cause no write"
    );
}

#[test]
fn gaps_and_pauses_are_not_covered() {
    let mut world = World::new();
    world.skip(1_000);
    world.run(1);
    world.silences = [1, 1, 0];
    world.run(1);
    world.is_paused = true;
    world.run(100);
    let totals = totals(&world.recorder.history(world.now()).unwrap());
    assert_eq!(
        (totals.covered_ms, totals.threshold_reached_ms),
        (30_000, 4_000)
    );
}

#[test]
fn a_lost_zone_is_counted_in_full_and_pushes_nothing_out() {
    let mut world = World::new();
    let others = INCIDENTS_MAX - GROUP_MAX / 2;
    for index in 0..others {
        world.fail(&format!("other-{index}"), &format!("z{index}"), OBSERVED);
    }
    world.run(60);
    for index in 0..5_000 {
        world.fail(&format!("n{index}"), "lost", OBSERVED);
    }
    for _while_down_and_afterwards in 0..2 {
        world.run(80);
        let listed = &world.stored.incidents;
        let kept = listed.iter().filter(|incident| incident.zone != "lost");
        assert_eq!((listed.len(), kept.count()), (INCIDENTS_MAX, others));
        assert_eq!(totals(&world.stored).failures, 5_000 + others as u64);
        world.reconnect();
    }
}

#[test]
fn years_of_incidents_fold_into_totals() {
    let (mut record, mut incident) = (History::default(), Incident::default());
    for day in 0..1_000 {
        record.until_ms = day * 24 * HOUR_MS;
        today(&mut record).covered_ms = 1;
        incident.began_ms = record.until_ms;
        record.incidents.push(incident.clone());
    }
    fold(&mut record);
    assert_eq!(
        (record.incidents.len(), record.days.len()),
        (INCIDENTS_MAX, DAYS_MAX)
    );
    assert_eq!(record.incidents[0].began_ms, 500 * 24 * HOUR_MS);
    assert_eq!(
        (totals(&record).unknown, totals(&record).covered_ms),
        (1_000, 1_000)
    );
}
