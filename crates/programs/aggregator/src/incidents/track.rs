//! Follows one incident from its first mark to its outcome.

use std::ops::Range;
use std::time::Duration;

use swimlet_api::v1::history::{Ending, FAILURE_MS, Incident, Outcome};
use swimlet_judge::{Cause, Plan, RequestStatus, Verdict, WriteOutcome};
use swimlet_kube_io::{Cost, MarkReason, PodChange};
use swimlet_protocol::Moment;

use super::cost::CostTrack;
use crate::incident_report::{Mark, Marker, Onset, Sample};
use crate::units::ms;

/// A returning node's first heartbeat can precede its first answer to a peer, for example by the
/// three seconds of a failing ARP lookup. Only a later failed check shows a live node.
const RETURN_SKEW: Duration = Duration::from_secs(3);
/// A running kubelet with default settings renews its Lease, reports a new boot ID and reverts a mark
/// within this time.
const KUBELET_ACTS_WITHIN: Duration = Duration::from_secs(15);
/// With default settings, a kubelet reverts a mark within this time of its host's return, even after a
/// stalled watch.
const REVERTS_WITHIN: Duration = Duration::from_secs(60);
/// An incident without an outcome at this age gets no more Lease reads, and no length after a gap: the node
/// may have returned and failed again meanwhile.
const UNDECIDED_MAX_MS: u64 = 120_000;

pub(super) struct Track {
    pub(super) incident: Incident,
    pub(super) cost: CostTrack,
    /// Since when the node has been watched without a gap, and the incident's age then.
    since: Moment,
    age_ms: u64,
    presence: Presence,
    /// The first heartbeat while it was away.
    heartbeat: Option<Moment>,
    /// Its Lease's renewal time at the first read, and the time of that read.
    lease: Option<(i64, Moment)>,
    silence: Silence,
    /// When the evidence last pointed to no failure.
    healthy_at: Moment,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    /// It has not been seen since a gap.
    Unseen,
    /// The same, after a gap that leaves it unknown whether this is still the same outage.
    Lost,
    Away,
    Back(Moment),
    /// Its host is back, but its kubelet is not.
    HostOnly,
}

/// How well the kubelet's silence is established, from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Silence {
    /// A live kubelet would go unnoticed.
    Unchecked,
    Checked,
    /// A live kubelet would have shown itself by now.
    Proven,
}

impl Track {
    pub(super) fn open(mark: &Mark, began_ms: u64, onset: &Onset) -> Self {
        let incident = Incident {
            node: mark.node.name.to_string(),
            uid: mark.node.uid.to_string(),
            began_ms,
            boot_id: onset.boot_id.clone(),
            planned: onset.plan.is_some(),
            plan: onset.plan.map_or("", Plan::as_str).to_owned(),
            open: true,
            ..Incident::default()
        };
        let mut track = Self::new(
            incident,
            mark.at,
            ms(mark.at.since(mark.began)),
            Presence::Away,
        );
        track.cost.was_draining = onset.was_draining;
        track
    }

    /// Continues an incident after a gap, in which another aggregator may have led. `gap_ms` is in Unix time.
    pub(super) fn resume(mut incident: Incident, now: Moment, gap_ms: Range<u64>) -> Self {
        let [from_ms, age_ms] =
            [gap_ms.start, gap_ms.end].map(|at| at.saturating_sub(incident.began_ms));
        // Kubernetes marks no Node that swimlet has marked.
        let is_estimated = incident.enforced && incident.node_marked_ms.is_some();
        if let (true, None, None, Some(marked_ms)) = (
            incident.open,
            incident.away_ms,
            incident.kubernetes_ms,
            incident.marked_ms,
        ) {
            let until_ms = if is_estimated {
                age_ms.min(FAILURE_MS)
            } else {
                age_ms
            };
            let unwatched_ms = until_ms.saturating_sub(from_ms.max(marked_ms));
            incident.unwatched_ms = incident.unwatched_ms.saturating_add(unwatched_ms);
        }
        let presence = match incident.away_ms {
            Some(_) => Presence::Back(now),
            None if incident.outcome == Outcome::Unknown && age_ms >= UNDECIDED_MAX_MS => {
                Presence::Lost
            }
            None => Presence::Unseen,
        };
        Self::new(incident, now, age_ms, presence)
    }

    fn new(incident: Incident, since: Moment, age_ms: u64, presence: Presence) -> Self {
        Self {
            cost: CostTrack::new(since, &incident),
            incident,
            since,
            age_ms,
            presence,
            heartbeat: None,
            lease: None,
            silence: Silence::Unchecked,
            healthy_at: since,
        }
    }

    fn age_at(&self, moment: Moment) -> u64 {
        let age = self.age_ms.saturating_add(ms(moment.since(self.since)));
        age.saturating_sub(ms(self.since.since(moment)))
    }

    /// Whether the mark is for a later outage, because the node has shown life since this one began.
    pub(super) fn ends_before(&self, mark: &Mark) -> bool {
        match (mark.by, self.presence) {
            // Kubernetes can mark a node just after its return.
            (Marker::Kubernetes, _) => self.incident.outcome == Outcome::Live,
            (_, Presence::Back(_)) => true,
            _ => self.heartbeat.is_some(),
        }
    }

    /// Whether neither a peer nor a heartbeat has shown the node to be back.
    pub(super) fn is_away(&self) -> bool {
        !matches!(self.presence, Presence::Back(_))
            && self.heartbeat.is_none()
            && self.incident.outcome != Outcome::Live
    }

    pub(super) fn handle_pods(&mut self, at: Moment, change: PodChange) {
        let (age, incident) = (self.age_at(at), &mut self.incident);
        match change {
            PodChange::Restore => incident.pods_restored_ms = Some(age),
            PodChange::Mark(MarkReason::ContainersNotReady) => {}
            PodChange::Mark(reason) => {
                incident.pods_left_ms.get_or_insert(age);
                if reason != MarkReason::NodeFailed {
                    self.cost
                        .handle_early_patch(incident.cost.get_or_insert_default());
                }
            }
        }
    }

    /// `read` is `None` after an error. Another read is due at `again_at`, if one is needed.
    pub(super) fn handle_cost(&mut self, read: Option<&Cost>, again_at: Moment) {
        match read {
            Some(read) => {
                self.cost
                    .handle_read(self.incident.cost.get_or_insert_default(), read, again_at)
            }
            None => self.cost.read_at = Some(again_at),
        }
    }

    /// Keeps the first cause: a booting host looks like one whose kubelet is down.
    fn note_cause(&mut self, cause: Option<Cause>) {
        if let (Some(cause), Presence::Away, "") =
            (cause, self.presence, self.incident.cause.as_str())
        {
            cause.as_str().clone_into(&mut self.incident.cause);
        }
    }

    pub(super) fn handle_mark(&mut self, mark: &Mark, onset: &Onset) {
        self.note_cause(onset.cause);
        let (age, incident) = (self.age_at(mark.at), &mut self.incident);
        if let Some(rule) = onset.rule {
            incident.rule = rule.to_string();
        }
        let (verdict, write) = match mark.by {
            Marker::Swimlet(verdict, write) => (verdict, write),
            Marker::Suppressed(verdict) => {
                incident.verdict = verdict.to_string();
                return;
            }
            Marker::Kubernetes => {
                incident.kubernetes_ms.get_or_insert(age);
                return;
            }
        };
        incident.verdict = verdict.to_string();
        incident.marked_ms.get_or_insert(age);
        incident.enforced |= matches!(write, WriteOutcome::Written | WriteOutcome::PodsOnly);
        if matches!(write, WriteOutcome::Written | WriteOutcome::WouldWrite) {
            incident.node_marked_ms.get_or_insert(age);
        }
        // The other verdicts rest on a silent kubelet.
        if verdict != Verdict::Unreachable {
            self.silence = Silence::Proven;
        }
    }

    pub(super) fn needs_lease(&self, now: Moment) -> bool {
        self.incident.outcome == Outcome::Unknown
            && self.heartbeat.is_none()
            && self.age_at(now) < UNDECIDED_MAX_MS
    }

    /// Handles a read of a default Lease. `renewal` is only compared for change.
    pub(super) fn handle_lease(&mut self, now: Moment, renewal: i64) {
        let (first, read_at) = *self.lease.get_or_insert((renewal, now));
        self.silence = self.silence.max(Silence::Checked);
        if renewal != first {
            self.heartbeat.get_or_insert(now);
        } else if now.since(read_at) >= KUBELET_ACTS_WITHIN {
            self.silence = Silence::Proven;
        }
    }

    pub(super) fn handle_deletion(&mut self, now: Moment) {
        if self.presence == Presence::Away {
            self.incident.away_ms = Some(self.age_at(now));
        }
        self.incident.ending = Ending::Deleted;
        self.conclude(Outcome::Failure);
        self.close();
    }

    pub(super) fn handle_sample(&mut self, now: Moment, sample: &Sample) {
        self.incident.zone = sample.zone.to_string();
        let heartbeat = sample.heartbeat.filter(|at| *at > self.since);
        self.heartbeat = self.heartbeat.or(heartbeat);
        self.silence = self.silence.max(match sample.request {
            // A live kubelet reverts a mark.
            _ if sample.is_unknown => Silence::Proven,
            RequestStatus::Unanswered { .. } => Silence::Proven,
            RequestStatus::Answered { .. } => Silence::Checked,
            _ => Silence::Unchecked,
        });
        self.update_presence(now, sample);
        self.note_cause(sample.cause);
        self.classify(now, sample);
        // A new boot ID or a restore may follow the return.
        if let Presence::Back(at) = self.presence
            && !sample.is_unknown
            && (self.incident.ending == Ending::Rebooted || now.since(at) >= KUBELET_ACTS_WITHIN)
        {
            self.close();
        }
    }

    fn update_presence(&mut self, now: Moment, sample: &Sample) {
        if (sample.verdict).is_some_and(|verdict| verdict.reason().is_none()) {
            self.healthy_at = now;
        }
        if let Presence::Back(at) = self.presence {
            // A kubelet that works may be slow to revert, because it rarely updates its status.
            let has_failed = ms(now.since(self.healthy_at)) >= FAILURE_MS;
            if sample.is_unknown && now.since(at) >= REVERTS_WITHIN && has_failed {
                (self.presence, self.incident.away_ms) = (Presence::HostOnly, None);
                self.conclude(Outcome::Failure);
            }
        } else if let Some(at) = self.returned(now, sample) {
            self.incident.away_ms = (!matches!(self.presence, Presence::Unseen | Presence::Lost))
                .then(|| self.age_at(at));
            self.presence = Presence::Back(at);
        } else if self.presence == Presence::Unseen
            && (sample.is_unknown || sample.verdict.and_then(Verdict::reason).is_some())
        {
            self.presence = Presence::Away;
        }
    }

    /// A silent host is back when a peer reaches it. Any other failure ends with its verdict.
    fn returned(&self, now: Moment, sample: &Sample) -> Option<Moment> {
        use Verdict::{AgentMissing, Alive, Left, Unmonitored, Unreachable};
        let is_healthy = !sample.is_unknown
            && matches!(
                sample.verdict,
                Some(Alive | AgentMissing | Left | Unmonitored)
            );
        if self.incident.verdict != Unreachable.as_str() || self.presence == Presence::HostOnly {
            return is_healthy.then_some(now);
        }
        let reached = sample.reached.filter(|at| *at > self.since);
        // To a new leader, a dead node looks healthy at first.
        reached.or((is_healthy && self.heartbeat.is_some()).then_some(now))
    }

    fn classify(&mut self, now: Moment, sample: &Sample) {
        let incident = &self.incident;
        let is_away = matches!(self.presence, Presence::Away | Presence::Unseen);
        let has_rebooted = !incident.boot_id.is_empty() && incident.boot_id != sample.boot_id;
        // Kubernetes' grace period can be shorter than ours.
        let both_marked = incident.marked_ms.is_some() && incident.kubernetes_ms.is_some();
        if has_rebooted || both_marked {
            if has_rebooted {
                self.incident.ending = Ending::Rebooted;
            }
            // Heartbeats are now the end of a failure, even if they precede the peers' contact.
            self.conclude(Outcome::Failure);
        } else if let Some(heartbeat) = self.heartbeat {
            let is_cut_off = sample
                .missed
                .is_some_and(|at| at >= heartbeat + RETURN_SKEW);
            // With the other verdicts, the kubelet may have started just after the mark.
            let was_running = incident.verdict == Verdict::ApiCutOff.as_str()
                && self.awaits_revert(heartbeat)
                && !sample.is_unknown;
            if was_running || (is_away && is_cut_off && incident.marked_ms.is_some()) {
                self.incident.outcome = Outcome::Live;
            }
        } else if self.presence == Presence::Away
            && self.silence == Silence::Proven
            && self.age_at(now) >= FAILURE_MS
            && !self.awaits_revert(now)
        {
            self.conclude(Outcome::Failure);
        }
    }

    /// Whether swimlet's mark rests on a silent kubelet, and a running one may not have reverted it yet.
    /// Such a mark comes when the incident is already as old as a failure.
    fn awaits_revert(&self, at: Moment) -> bool {
        let incident = &self.incident;
        let marked = incident.node_marked_ms.or(incident.marked_ms);
        let elapsed = marked.map(|marked| self.age_at(at).saturating_sub(marked));
        incident.enforced
            && incident.verdict != Verdict::Unreachable.as_str()
            && elapsed.is_some_and(|elapsed| elapsed < ms(KUBELET_ACTS_WITHIN))
    }

    pub(super) fn close(&mut self) {
        if self.incident.ending == Ending::Unknown
            && matches!(self.presence, Presence::Back(_))
            && !self.incident.boot_id.is_empty()
        {
            self.incident.ending = Ending::Returned;
        }
        let incident = &self.incident;
        if incident.away_ms.is_some_and(|away| away < FAILURE_MS)
            && incident.kubernetes_ms.is_none()
            && !incident.boot_id.is_empty()
            && self.silence != Silence::Unchecked
        {
            self.conclude(Outcome::Brief);
        }
        self.incident.open = false;
    }

    fn conclude(&mut self, outcome: Outcome) {
        if self.incident.outcome == Outcome::Unknown {
            self.incident.outcome = outcome;
        }
    }
}
