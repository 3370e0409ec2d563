//! The record of incidents as a state machine without I/O. Only the leader drives it.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use swimlet_api::v1::history::{FAILURE_MS, History, Incident};
use swimlet_protocol::Moment;
use swimlet_verdict::{NodeRef, Profile};

use super::retention::{fold, today};
use super::track::Track;
use crate::incident_report::{Mark, Report};
use crate::units::ms;

/// A longer time between two reports is a gap in the record.
const GAP: Duration = Duration::from_secs(5);
/// The record is read this often, so that its deletion is noticed, and written at most this often.
const SYNC_INTERVAL: Duration = Duration::from_secs(10);
/// Without incidents, a write only extends the period covered.
const IDLE_INTERVAL: Duration = Duration::from_secs(3_600);
/// The longest wait after repeated errors.
const RETRY_MAX: Duration = Duration::from_secs(300);
/// Bounds the judge's work for one report. 5,000 nodes are all sampled within 20 reports.
pub(super) const SAMPLES_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Recorder {
    /// The record without its open incidents.
    record: History,
    /// At most one for each Node.
    open: BTreeMap<NodeRef, Track>,
    /// Rotate the samples and the Lease reads through the open incidents.
    sample_turn: usize,
    lease_turn: usize,
    reported_at: Option<Moment>,
    silences: [u64; Profile::ALL.len()],
    /// The end of the latest attempt to store the record; `None` if there was none since a gap.
    synced_at: Option<Moment>,
    /// The start of the latest attempt that included a write.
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
    pub(super) fn nodes_to_sample(&mut self) -> Vec<NodeRef> {
        let count = self.open.len().min(SAMPLES_MAX);
        self.sample_turn = (self.sample_turn + count) % self.open.len().max(1);
        let nodes = self.open.keys().cycle().skip(self.sample_turn);
        nodes.take(count).cloned().collect()
    }

    /// `wall_ms` is Unix time. It dates incidents, and measures them only across a gap.
    pub(super) fn handle_report(&mut self, now: Moment, wall_ms: u64, report: Report) {
        self.record.until_ms = wall_ms;
        let elapsed = self.elapsed(now);
        self.reported_at = Some(now);
        let day = today(&mut self.record);
        day.unknown = day.unknown.saturating_add(report.dropped);
        if let (Some(elapsed), true) = (elapsed, report.is_watching) {
            day.covered_ms = day.covered_ms.saturating_add(ms(elapsed));
            let reached =
                (0..Profile::ALL.len()).rfind(|i| report.silences[*i] > self.silences[*i]);
            let threshold = reached.map_or(0, |index| ms(Profile::ALL[index].persistence()));
            day.threshold_reached_ms = day.threshold_reached_ms.max(threshold);
        }
        self.silences = report.silences;
        let closed = self.record.incidents.len();
        for (mark, boot_id) in report.marks {
            let began_ms = wall_ms.saturating_sub(ms(now.since(mark.began)));
            self.handle_mark(&mark, began_ms, boot_id);
        }
        if elapsed.is_none() {
            self.synced_at = None;
            for track in take(&mut self.open).into_values() {
                self.resume(track.incident);
            }
        }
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

    fn handle_mark(&mut self, mark: &Mark, began_ms: u64, boot_id: String) {
        if self
            .open
            .get(&mark.node)
            .is_some_and(|track| track.ends_before(mark))
        {
            self.update(&mark.node, Track::close);
        }
        let entry = self.open.entry(mark.node.clone());
        entry.or_insert_with(|| Track::open(mark, began_ms, boot_id));
        self.update(&mark.node, |track| track.handle_mark(mark));
    }

    fn update(&mut self, node: &NodeRef, change: impl FnOnce(&mut Track)) {
        if let Some(mut track) = self.open.remove(node) {
            let before = track.incident.clone();
            change(&mut track);
            self.has_changed |= track.incident != before;
            self.insert(track);
        }
    }

    fn resume(&mut self, incident: Incident) {
        let now = self.reported_at.unwrap_or(Moment::ORIGIN);
        self.insert(Track::resume(incident, now, self.record.until_ms));
    }

    fn insert(&mut self, track: Track) {
        if let (true, Ok(name)) = (track.incident.open, track.incident.node.parse()) {
            let uid = track.incident.uid.as_str().into();
            self.open.insert(NodeRef { name, uid }, track);
        } else {
            self.record.incidents.push(track.incident);
        }
    }

    pub(super) fn lease_to_read(&mut self, now: Moment) -> Option<NodeRef> {
        let mut undecided = self.open.iter().filter(|(_, track)| track.needs_lease(now));
        self.lease_turn = (self.lease_turn + 1).checked_rem(undecided.clone().count())?;
        undecided.nth(self.lease_turn).map(|(node, _)| node.clone())
    }

    pub(super) fn handle_lease(&mut self, now: Moment, node: &NodeRef, renewal: i64) {
        self.update(node, |track| track.handle_lease(now, renewal));
    }

    /// Whether to read the stored record, call [`Self::handle_stored`], write its result, and call
    /// [`Self::handle_synced`].
    pub(super) fn sync_is_due(&self, now: Moment) -> bool {
        let interval = SYNC_INTERVAL.max(self.retry_after);
        self.elapsed(now).is_some() && self.synced_at.is_none_or(|at| now.since(at) >= interval)
    }

    /// Returns whether to sync once more before the process exits.
    pub(super) fn handle_shutdown(&mut self, now: Moment) -> bool {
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
        if self.synced_at.is_none() || !take(&mut self.has_changed) {
            return None;
        }
        self.written_at = Some(now);
        let mut record = self.snapshot();
        (self.sent_ms, record.error) = (record.until_ms, None);
        Some(record)
    }

    pub(super) fn handle_synced(&mut self, now: Moment, result: Result<(), String>) {
        self.synced_at = Some(now);
        if result.is_ok() {
            (self.stored_ms, self.retry_after) = (self.sent_ms, Duration::ZERO);
        } else {
            self.has_changed = true;
            self.retry_after = (self.retry_after * 2).clamp(SYNC_INTERVAL, RETRY_MAX);
        }
        self.record.error = result.err();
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
                    && ((other.open && own.open)
                        || other.began_ms.abs_diff(own.began_ms) < FAILURE_MS)
            };
            let first_mark = own.marked_ms.or(own.kubernetes_ms).unwrap_or(0);
            own.began_ms.saturating_add(first_mark) > self.stored_ms
                && !stored.incidents.iter().any(is_same)
        });
        for day in take(&mut self.record.days) {
            if day.from_ms > stored.until_ms {
                stored.until_ms = day.from_ms;
                today(&mut stored).merge(&day);
            }
        }
        self.record.days = stored.days;
        self.has_changed = true;
        for incident in stored.incidents.into_iter().chain(own) {
            self.resume(incident);
        }
        fold(&mut self.record);
    }

    /// Returns the whole record; `None` while the stored one may be newer.
    pub(crate) fn history(&self, now: Moment) -> Option<History> {
        self.is_current(now).then(|| self.snapshot())
    }

    fn is_current(&self, now: Moment) -> bool {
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
