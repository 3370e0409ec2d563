//! The record of incidents as a state machine without I/O. Only the leader drives it.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, take};
use std::time::Duration;

use swimlet_api::v1::history::{Ending, FAILURE_MS, History, Incident};
use swimlet_judge::{NodeRef, Profile, Step};
use swimlet_kube_io::{Cost, Failure};
use swimlet_protocol::{Moment, NodeName};

use super::cost::READ_AGAIN_AFTER;
use super::periods;
use super::retention::{fold, today};
use super::track::Track;
use crate::incident_report::{Mark, Onset, Report};
use crate::units::ms;

/// A longer time between two reports is a gap in the record.
const GAP: Duration = Duration::from_secs(5);
/// The record is read this often, so that its deletion is noticed, and written at most this often.
const SYNC_INTERVAL: Duration = Duration::from_secs(10);
/// Without incidents, a write only extends the period covered.
const IDLE_INTERVAL: Duration = Duration::from_secs(3_600);
/// The longest wait after repeated errors.
const RETRY_MAX: Duration = Duration::from_secs(300);
/// With this wait, the record is not merely stalled, and the metrics count what cannot be stored.
const UNSTORABLE_FROM: Duration = Duration::from_secs(40);
/// Bounds the judge's work for one report. 5,000 nodes are all sampled within 20 reports.
pub(super) const SAMPLES_MAX: usize = 256;
/// How long an incident stays current after its end, so that no scrape interval can miss it. An alert on it
/// ends within five minutes.
const CURRENT_FOR: Duration = Duration::from_mins(4);
/// A Node's mark is brief if the node is back within this time of its failure. Kubernetes alone would hardly
/// have noticed.
const BRIEF_MARK_MAX_MS: u64 = 60_000;
/// A node flaps if it loses replicas this often within this time. Flap damping begins at the same point.
const FLAPS_MIN: usize = 3;
const FLAPS_WITHIN_MS: u64 = 30 * 60_000;

/// What the metrics count. A leader counts it only as it stores it, so that its successor does not count it again.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum News {
    /// The verdict and the time of an incident's first mark.
    Detected(String, Duration),
    BriefMark,
}

/// An open incident, or one that ended in the last minutes.
pub(crate) struct Current<'a> {
    pub(crate) incident: &'a Incident,
    /// Whether neither a peer nor a heartbeat has shown the node to be back.
    pub(crate) is_away: bool,
    /// The first of its Services that still have no endpoint elsewhere, and their number.
    pub(crate) lost_now: Option<&'a (String, usize)>,
}

#[derive(Default)]
pub(crate) struct Recorder {
    /// The record without its open incidents.
    record: History,
    /// At most one for each Node.
    open: BTreeMap<NodeRef, Track>,
    /// Each Node's latest incident that has ended within [`CURRENT_FOR`], and when.
    ended: BTreeMap<NodeName, (Moment, Incident)>,
    /// Each with its Node's UID: at most two for each incident since the record was last stored.
    news: Vec<(String, News)>,
    /// Those of the write that is under way.
    sent_news: Vec<(String, News)>,
    counted: Vec<News>,
    restrictions: periods::Restrictions,
    /// Grows with each change of a current incident.
    revision: u64,
    /// Rotate the samples and the Lease reads through the open incidents.
    sample_turn: usize,
    lease_turn: usize,
    reported_at: Option<Moment>,
    silences: [u64; Profile::ALL.len()],
    /// The end of the latest attempt to store the record; `None` if there was none since a gap.
    synced_at: Option<Moment>,
    /// The start of the latest attempt that included a write, or of the first one after a gap.
    written_at: Option<Moment>,
    retry_after: Duration,
    has_changed: bool,
    /// The `until_ms` of the latest record known to be stored, and of the latest one sent. A write that
    /// timed out may have been applied.
    stored_ms: u64,
    sent_ms: u64,
}

impl Recorder {
    /// Returns the nodes for the next report.
    pub(crate) fn nodes_to_sample(&mut self) -> Vec<NodeRef> {
        let count = self.open.len().min(SAMPLES_MAX);
        self.sample_turn = (self.sample_turn + count) % self.open.len().max(1);
        let nodes = self.open.keys().cycle().skip(self.sample_turn);
        nodes.take(count).cloned().collect()
    }

    /// `wall_ms` is Unix time. It dates incidents, and measures them only across a gap.
    pub(crate) fn handle_report(&mut self, now: Moment, wall_ms: u64, report: Report) {
        let watched_until_ms = replace(&mut self.record.until_ms, wall_ms);
        let elapsed = self.elapsed(now);
        self.reported_at = Some(now);
        let day = today(&mut self.record);
        day.unknown = day.unknown.saturating_add(report.dropped);
        if let (Some(elapsed), true) = (elapsed, report.is_watching) {
            day.covered_ms = day.covered_ms.saturating_add(ms(elapsed));
            let reached =
                (0..Profile::ALL.len()).rfind(|i| report.silences[*i] > self.silences[*i]);
            let timing = reached.map(|index| Profile::ALL[index].timing(Step::Node));
            let threshold = timing.map_or(0, |timing| ms(timing.threshold));
            day.threshold_reached_ms = day.threshold_reached_ms.max(threshold);
        }
        self.silences = report.silences;
        let closed = self.record.incidents.len();
        if elapsed.is_none() {
            self.synced_at = None;
            let from_ms = watched_until_ms.max(report.led_until_ms);
            self.has_changed |= periods::add_gap(&mut self.record.periods, from_ms, wall_ms);
            for track in take(&mut self.open).into_values() {
                self.resume(track.incident, watched_until_ms);
            }
        }
        let failed = BTreeSet::from_iter(
            self.open
                .keys()
                .map(|node| &node.name)
                .filter(|_| !report.restrictions.is_empty()),
        );
        self.has_changed |= self.restrictions.follow(
            &mut self.record.periods,
            wall_ms,
            &report.restrictions,
            &failed,
        );
        for (mark, onset) in report.marks {
            let began_ms = wall_ms.saturating_sub(ms(now.since(mark.began)));
            self.handle_mark(&mark, began_ms, &onset);
        }
        for (node, at, change) in report.pods {
            self.update(&node, |track| track.handle_pods(at, change));
        }
        let listed = self.ended.len();
        self.ended.retain(|_, (at, _)| now.since(*at) < CURRENT_FOR);
        self.revision += u64::from(self.ended.len() < listed);
        for (node, sample) in report.samples {
            self.update(&node, |track| match &sample {
                Some(sample) => track.handle_sample(now, sample),
                None => track.handle_deletion(now),
            });
        }
        if self.record.incidents.len() > closed {
            fold(&mut self.record);
        }
    }

    /// The time since the last report; `None` in a gap.
    fn elapsed(&self, now: Moment) -> Option<Duration> {
        Some(now.since(self.reported_at?)).filter(|elapsed| *elapsed <= GAP)
    }

    fn handle_mark(&mut self, mark: &Mark, began_ms: u64, onset: &Onset) {
        if self
            .open
            .get(&mark.node)
            .is_some_and(|track| track.ends_before(mark))
        {
            self.update(&mark.node, Track::close);
        }
        let entry = self.open.entry(mark.node.clone());
        entry.or_insert_with(|| Track::open(mark, began_ms, onset));
        self.update(&mark.node, |track| track.handle_mark(mark, onset));
    }

    fn update(&mut self, node: &NodeRef, change: impl FnOnce(&mut Track)) {
        if let Some(mut track) = self.open.remove(node) {
            let before = track.incident.clone();
            change(&mut track);
            let incident = &track.incident;
            if *incident != before {
                (self.has_changed, self.revision) = (true, self.revision + 1);
            }
            if let (None, Some(marked_ms)) = (before.marked_ms, incident.marked_ms) {
                let news =
                    News::Detected(incident.verdict.clone(), Duration::from_millis(marked_ms));
                self.news.push((incident.uid.clone(), news));
            }
            if !incident.open {
                if is_brief_mark(incident) {
                    self.news.push((incident.uid.clone(), News::BriefMark));
                }
                let now = self.reported_at.unwrap_or(Moment::ORIGIN);
                self.ended
                    .insert(node.name.clone(), (now, incident.clone()));
            }
            self.insert(track);
        }
    }

    /// `watched_until_ms` is when its leader last recorded anything, as Unix time.
    fn resume(&mut self, incident: Incident, watched_until_ms: u64) {
        let now = self.reported_at.unwrap_or(Moment::ORIGIN);
        self.revision += 1;
        self.insert(Track::resume(
            incident,
            now,
            watched_until_ms..self.record.until_ms,
        ));
    }

    fn insert(&mut self, track: Track) {
        if let (true, Ok(name)) = (track.incident.open, track.incident.node.parse()) {
            let uid = track.incident.uid.as_str().into();
            self.open.insert(NodeRef { name, uid }, track);
        } else {
            self.record.incidents.push(track.incident);
        }
    }

    pub(crate) fn lease_to_read(&mut self, now: Moment) -> Option<NodeRef> {
        let mut undecided = self.open.iter().filter(|(_, track)| track.needs_lease(now));
        self.lease_turn = (self.lease_turn + 1).checked_rem(undecided.clone().count())?;
        undecided.nth(self.lease_turn).map(|(node, _)| node.clone())
    }

    pub(crate) fn handle_lease(&mut self, now: Moment, node: &NodeRef, renewal: i64) {
        self.update(node, |track| track.handle_lease(now, renewal));
    }

    /// Returns the failures whose cost has been due for longest, and all nodes that are away.
    pub(crate) fn costs_to_read(
        &self,
        now: Moment,
        most: usize,
    ) -> (Vec<Failure>, BTreeSet<NodeName>) {
        let mut due = Vec::from_iter(
            self.open
                .iter()
                .filter(|(_, it)| it.cost.read_at.is_some_and(|at| at <= now)),
        );
        due.sort_by_key(|(_, track)| track.cost.read_at);
        let failure = |(node, track): (&NodeRef, &Track)| Failure {
            node: node.clone(),
            began: crate::units::unix(track.incident.began_ms),
            was_draining: track.cost.was_draining,
        };
        let due = Vec::from_iter(due.into_iter().take(most).map(failure));
        let away = (self.open.iter()).filter(|(_, track)| !due.is_empty() && track.is_away());
        let away = away.map(|(node, _)| node.name.clone()).collect();
        (due, away)
    }

    /// `read` is `None` after an error. All repeated reads together are limited to about one a second.
    pub(crate) fn handle_cost(&mut self, now: Moment, node: &NodeRef, read: Option<Cost>) {
        let repeated = self.open.values().filter(|it| it.cost.read_at.is_some());
        let again_at = now + READ_AGAIN_AFTER.max(Duration::from_secs(repeated.count() as u64));
        self.update(node, |track| track.handle_cost(read.as_ref(), again_at));
    }

    /// Whether to read the stored record, call [`Self::handle_stored`], write its result, and call
    /// [`Self::handle_synced`].
    pub(crate) fn sync_is_due(&self, now: Moment) -> bool {
        let interval = SYNC_INTERVAL.max(self.retry_after);
        let is_past = |at: Option<Moment>| at.is_none_or(|at| now.since(at) >= interval);
        // A leader may fail just after another node, and its successor knows only what is stored.
        let is_urgent = self.has_changed && self.retry_after.is_zero() && is_past(self.written_at);
        self.elapsed(now).is_some() && (is_past(self.synced_at) || is_urgent)
    }

    /// Returns whether to sync once more before the process exits.
    pub(crate) fn handle_shutdown(&mut self, now: Moment) -> bool {
        self.has_changed = true;
        self.is_current(now)
    }

    /// Returns the record to write. The first read after a gap leads to no write, because another
    /// leader may just have written.
    pub(super) fn handle_stored(&mut self, now: Moment, stored: History) -> Option<History> {
        let until_ms = stored.until_ms;
        // A record that was deleted or emptied is restored from memory.
        if ![0, self.stored_ms, self.sent_ms].contains(&until_ms) {
            self.adopt(stored);
        }
        (self.stored_ms, self.sent_ms) = (until_ms, until_ms);
        let is_old = self
            .written_at
            .is_none_or(|at| now.since(at) >= IDLE_INTERVAL);
        self.has_changed |= self.synced_at.is_none() || until_ms == 0 || is_old;
        if self.synced_at.is_none() {
            self.written_at = Some(now);
            return None;
        }
        if !take(&mut self.has_changed) {
            return None;
        }
        self.written_at = Some(now);
        self.sent_news.append(&mut self.news);
        let mut record = self.snapshot();
        (self.sent_ms, record.error) = (record.until_ms, None);
        Some(record)
    }

    pub(crate) fn handle_synced(&mut self, now: Moment, result: Result<(), String>) {
        self.synced_at = Some(now);
        if result.is_ok() {
            self.count_sent_news();
            (self.stored_ms, self.retry_after) = (self.sent_ms, Duration::ZERO);
        } else {
            self.has_changed = true;
            self.retry_after = (self.retry_after * 2).clamp(SYNC_INTERVAL, RETRY_MAX);
            self.sent_news.append(&mut self.news);
            if self.retry_after >= UNSTORABLE_FROM {
                self.count_sent_news();
            }
            self.news = take(&mut self.sent_news);
        }
        self.record.error = result.err();
    }

    fn count_sent_news(&mut self) {
        self.counted
            .extend(self.sent_news.drain(..).map(|(_, news)| news));
    }

    /// Returns what the metrics are to count. Call it after each [`Self::handle_synced`].
    pub(crate) fn take_news(&mut self) -> Vec<News> {
        take(&mut self.counted)
    }

    /// Continues another leader's record, and adds what this one has never stored.
    fn adopt(&mut self, mut stored: History) {
        let mut own = take(&mut self.record.incidents);
        own.extend(
            take(&mut self.open)
                .into_values()
                .map(|track| track.incident),
        );
        own.retain(|own| {
            let is_same = |other: &Incident| {
                other.uid == own.uid
                    && ((own.open && (other.open || other.began_ms >= own.began_ms))
                        || other.began_ms.abs_diff(own.began_ms) < FAILURE_MS)
            };
            let first_mark = own.marked_ms.or(own.kubernetes_ms).unwrap_or(0);
            own.began_ms.saturating_add(first_mark) > self.stored_ms
                && !stored.incidents.iter().any(is_same)
        });
        let is_uncounted = |uid: &str| {
            let is_unmarked = |other: &&Incident| other.open && other.marked_ms.is_none();
            let unmarked = stored.incidents.iter().filter(is_unmarked);
            unmarked.chain(&own).any(|incident| incident.uid == uid)
        };
        self.news.retain(|(uid, _)| is_uncounted(uid));
        let watched_until_ms = stored.until_ms;
        self.restrictions = periods::Restrictions::default();
        let own_periods = replace(&mut self.record.periods, take(&mut stored.periods));
        periods::adopt(&mut self.record.periods, watched_until_ms, own_periods);
        for day in take(&mut self.record.days) {
            if day.from_ms > stored.until_ms {
                stored.until_ms = day.from_ms;
                today(&mut stored).merge(&day);
            }
        }
        self.record.days = stored.days;
        self.has_changed = true;
        for incident in stored.incidents {
            self.keep_current(&incident);
            self.resume(incident, watched_until_ms);
        }
        for incident in own {
            self.resume(incident, self.record.until_ms);
        }
        fold(&mut self.record);
    }

    /// Lists an incident that has just ended under another leader.
    fn keep_current(&mut self, incident: &Incident) -> Option<()> {
        let away_ms = incident.away_ms.filter(|_| !incident.open)?;
        let ended_ms = incident.began_ms.saturating_add(away_ms);
        let ago = Duration::from_millis(self.record.until_ms.saturating_sub(ended_ms));
        if ago < CURRENT_FOR {
            let ended = (self.reported_at?.before(ago), incident.clone());
            self.ended.insert(incident.node.parse().ok()?, ended);
        }
        Some(())
    }

    /// Returns the whole record; `None` while the stored one may be newer.
    pub(crate) fn history(&self, now: Moment) -> Option<History> {
        self.is_current(now).then(|| self.snapshot())
    }

    /// Returns a number that changes with [`Self::all_current`].
    pub(crate) const fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the Node's open incident, or else the one that ended in the last minutes.
    pub(crate) fn current(&self, node: &NodeRef) -> Option<Current<'_>> {
        let ended = || self.ended.get(&node.name).map(|(_, it)| Current::ended(it));
        self.open.get(node).map(Current::open).or_else(ended)
    }

    /// Returns the open incidents, and those that ended in the last minutes.
    pub(crate) fn all_current(&self) -> impl Iterator<Item = Current<'_>> {
        let ended = self.ended.values().map(|(_, it)| Current::ended(it));
        self.open.values().map(Current::open).chain(ended)
    }

    /// Whether this incident is the latest of several in which its node has lost replicas without a plan.
    pub(crate) fn is_flapping(&self, latest: &Incident) -> bool {
        let counts =
            |it: &Incident| !it.planned && it.cost.as_ref().is_some_and(|cost| cost.left_early > 0);
        let is_earlier = |it: &&Incident| {
            (1..=FLAPS_WITHIN_MS).contains(&latest.began_ms.saturating_sub(it.began_ms))
                && it.uid == latest.uid
        };
        let earlier = self.record.incidents.iter().filter(is_earlier);
        counts(latest) && earlier.filter(|it| counts(it)).count() + 1 >= FLAPS_MIN
    }

    /// Whether this aggregator records, and has read what its predecessor stored.
    pub(crate) fn is_current(&self, now: Moment) -> bool {
        self.elapsed(now).is_some() && self.synced_at.is_some()
    }

    /// Open incidents are folded only in this copy, so that they still get their outcome.
    fn snapshot(&self) -> History {
        let mut record = self.record.clone();
        let open = self.open.values().map(|track| track.incident.clone());
        record.incidents.extend(open);
        fold(&mut record);
        record
    }
}

impl<'a> Current<'a> {
    fn open(track: &'a Track) -> Self {
        Self {
            incident: &track.incident,
            is_away: track.is_away(),
            lost_now: track.cost.lost_now.as_ref(),
        }
    }

    const fn ended(incident: &'a Incident) -> Self {
        Self {
            incident,
            is_away: false,
            lost_now: None,
        }
    }
}

/// Whether swimlet marked the Node of a host that was back within a minute, without a reboot.
pub(crate) fn is_brief_mark(incident: &Incident) -> bool {
    incident.enforced
        && !incident.planned
        && incident.node_marked_ms.is_some()
        && incident.ending == Ending::Returned
        && incident
            .away_ms
            .is_some_and(|away| away <= BRIEF_MARK_MAX_MS)
}
