//! Tracks a node's heartbeats: Lease renewals, Node status reports and echoes.
//!
//! Timestamps on Leases and conditions come from the node's clock, so they are only compared for
//! change. A heartbeat's time is the local time at which it was observed.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::constants::{
    HEARTBEAT_UNSEEN, LEASE_DURATION_DEFAULT, LEASE_FRESH, LEASE_JITTERED_PERCENT,
    LEASE_READ_TIMEOUT, LEASE_RENEWALS_PER_DURATION, LEASE_RETRY, LEASE_UNDER_WAY_MAX, QUIET_AFTER,
    RENEWAL_MARGIN, RENEWAL_SEEN_WITHIN, SILENT_PERIODS, STATUS_REPORT_PERIOD,
};
use crate::evidence::echo::Echo;
use crate::interface::input::LeaseRead;
use crate::interface::table::Heartbeats;
use crate::time::Happened;

/// One node's heartbeat history and Lease reads.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HeartbeatTrack {
    lease: Lease,
    /// Since when uninterrupted reads have shown the Lease unchanged.
    lease_still_since: Option<Moment>,
    /// The Lease's fingerprint and `lease_still_since` from the previous suspicion. If the Lease is
    /// still the same, the silence continues from there, even if suspicions were closed in between.
    earlier: Option<(u64, Moment)>,
    /// When the last successful read was requested, and when it was answered.
    read: Option<(Moment, Moment)>,
    /// When the read in flight was requested.
    asked_at: Option<Moment>,
    /// Whether the read in flight predates the suspicion, so that its result must be ignored.
    outdated: bool,
    /// When the latest read failed or timed out.
    failed_at: Option<Moment>,
    /// When the last heartbeat of any kind was seen.
    last_heartbeat: Option<Moment>,
    /// When a live read last showed a renewal.
    renewed_at: Option<Moment>,
    /// Since when an uninterrupted Node watch has shown no status report.
    status_still_since: Moment,
    /// When the last status report, or else the Node, was seen, plus the length of later
    /// interruptions. An interruption does not reset it, because a report would remain on the Node.
    reported_at: Moment,
    /// Like `reported_at`, for a heartbeat of any kind. A renewal counts from the read before it, or from
    /// the end of an interruption since that read.
    quiet_since: Moment,
    /// Whether the Lease was renewed after the last status report. A kubelet reports when it starts, so
    /// the one that ran last has used its Lease.
    has_renewed_since_report: bool,
    /// The last renewal within the current series of uninterrupted reads.
    series_renewed_at: Option<Moment>,
    /// The two latest observed intervals between renewals, newest first.
    renewed_after: [Duration; 2],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Lease {
    #[default]
    Unread,
    Absent,
    Seen {
        fingerprint: u64,
        period: Duration,
        may_have_ended: bool,
    },
}

impl HeartbeatTrack {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            status_still_since: now,
            reported_at: now,
            quiet_since: now,
            ..Self::default()
        }
    }

    /// Discards earlier Lease reads when new evidence begins, as when a suspicion opens. A change since such a read may
    /// predate the failure, and must not count as a heartbeat that refutes it.
    pub(crate) fn reset_baseline(&mut self) {
        if let (Lease::Seen { fingerprint, .. }, Some(since)) = (self.lease, self.lease_still_since)
        {
            self.earlier = Some((fingerprint, since));
        }
        self.lease = Lease::Unread;
        self.lease_still_since = None;
        self.series_renewed_at = None;
        self.read = None;
        self.outdated = self.in_flight();
        self.failed_at = None;
    }

    /// Restarts the time without a heartbeat after the Lease reads or the Node watch were interrupted, because a
    /// heartbeat may have been missed. The long timers, such as the last resort's, only skip the `unseen` time, so that
    /// frequent interruptions cannot postpone them for ever.
    pub(crate) fn restart_silence(&mut self, now: Moment, unseen: Duration) {
        self.series_renewed_at = None;
        self.lease_still_since = None;
        self.earlier = None;
        self.read = None;
        self.status_still_since = now;
        self.reported_at = (self.reported_at + unseen).min(now);
        self.quiet_since = (self.quiet_since + unseen).min(now);
    }

    /// Records a Node status report of the kubelet. It is a heartbeat, so it refutes earlier evidence and restarts
    /// every measure of the kubelet's silence.
    pub(crate) fn record_status_report(&mut self, now: Moment) {
        self.last_heartbeat = Some(now);
        self.earlier = None;
        self.status_still_since = now;
        self.reported_at = now;
        self.quiet_since = now;
        self.has_renewed_since_report = false;
        if self.lease_still_since.is_some() {
            self.lease_still_since = Some(now);
        }
    }

    /// Records an echo as a heartbeat. It refutes only evidence from before its request, because the watch may lag and
    /// the node may have died since. But it may also have been sent just now, so the kubelet's silence restarts when it
    /// is seen.
    pub(crate) fn record_echo(&mut self, echo: Echo) {
        self.last_heartbeat = Some(self.last_heartbeat.at_least(echo.asked_at));
        self.earlier = None;
        self.status_still_since = echo.seen_at;
        self.quiet_since = echo.seen_at;
        self.lease_still_since = self.lease_still_since.and(Some(echo.seen_at));
    }

    /// Records that a Lease read was requested.
    pub(crate) fn start_read(&mut self, now: Moment) {
        self.asked_at = Some(now);
        self.outdated = false;
    }

    /// When the read in flight was requested.
    pub(crate) const fn read_asked_at(&self) -> Option<Moment> {
        self.asked_at
    }

    /// Whether a read of the node's Lease has been requested and has not ended.
    pub(crate) fn in_flight(&self) -> bool {
        self.asked_at.is_some()
    }

    /// Gives up the Lease read in flight if it has timed out, so that a lost read does not block the next one and with
    /// it the mark. Returns whether it had.
    pub(crate) fn expire(&mut self, now: Moment) -> bool {
        let lost = self
            .asked_at
            .is_some_and(|asked| now.since(asked) >= LEASE_READ_TIMEOUT);
        if lost {
            self.asked_at = None;
            self.failed_at = Some(now);
        }
        lost
    }

    /// Records the result of a live read of the Lease. A change since the previous read is a heartbeat, which refutes
    /// earlier evidence and shows how often the kubelet renews. An unchanged Lease extends its silence. A failed, late
    /// or outdated read is no evidence either way.
    pub(crate) fn complete_read(&mut self, now: Moment, read: LeaseRead) {
        // A response after the timeout may be arbitrarily old.
        let Some(asked) = self.asked_at.take() else {
            return;
        };
        if self.outdated {
            return;
        }
        match read {
            LeaseRead::Failed => {
                self.failed_at = Some(now);
                return;
            }
            LeaseRead::None => self.lease = Lease::Absent,
            LeaseRead::Renewed {
                fingerprint,
                duration,
                may_have_ended,
            } => {
                // A Lease that was absent has been created or is in use again, so a live kubelet wrote it.
                if self.lease != Lease::Unread && self.fingerprint() != Some(fingerprint) {
                    self.last_heartbeat = Some(now);
                    self.renewed_at = Some(now);
                    let read_before = self.read.map(|(asked_at, _)| asked_at);
                    let unseen_since = read_before.unwrap_or(self.status_still_since);
                    self.quiet_since = self.quiet_since.max(unseen_since);
                    self.has_renewed_since_report = read_before.is_after(self.reported_at);
                    self.lease_still_since = None;
                    if let Some(before) = self.series_renewed_at.replace(now) {
                        self.renewed_after = [now.since(before), self.renewed_after[0]];
                    }
                }
                if let Some((before, since)) = self.earlier.take()
                    && before == fingerprint
                {
                    self.lease_still_since.get_or_insert(since);
                }
                let period =
                    duration.unwrap_or(LEASE_DURATION_DEFAULT) / LEASE_RENEWALS_PER_DURATION;
                self.lease = Lease::Seen {
                    fingerprint,
                    period,
                    may_have_ended,
                };
            }
        }
        self.failed_at = None;
        self.read = Some((asked, now));
        self.lease_still_since.get_or_insert(now);
    }

    /// Whether a heartbeat has come after `began`, which refutes evidence of a failure from that time. If none has, it
    /// tells a node without a Lease from one with a silent Lease, for the decision's evidence.
    pub(crate) fn state_since(&self, began: Moment) -> Heartbeats {
        if self.last_heartbeat.is_after(began) {
            return Heartbeats::Moving;
        }
        match self.lease {
            Lease::Unread | Lease::Seen { .. } => Heartbeats::Silent,
            Lease::Absent => Heartbeats::None,
        }
    }

    pub(crate) fn last_heartbeat(&self) -> Option<Moment> {
        self.last_heartbeat
    }

    /// When a live read last showed a Lease renewal. Unlike a watch, such a read has no lag, so it shows that a
    /// suspect's kubelet is running even if it does not echo.
    pub(crate) fn last_renewal(&self) -> Option<Moment> {
        self.renewed_at
    }

    /// How long the node has been observed, without interruption, to send no heartbeat. With a Lease, only the time
    /// between reads that showed it unchanged counts, so that a Lease that was not read never makes its kubelet silent.
    pub(crate) fn silent_for(&self, now: Moment) -> Duration {
        match (self.lease, self.lease_still_since, self.read) {
            (Lease::Seen { .. }, Some(since), Some((asked, _))) => asked.since(since),
            (Lease::Absent, Some(_), Some(_)) => now.since(self.status_still_since),
            _ => Duration::ZERO,
        }
    }

    /// Whether the node has sent no heartbeat for two heartbeat periods, 21 s with default Leases. Its kubelet then
    /// counts as silent even without a heartbeat request.
    pub(crate) fn missed_two_periods(&self, now: Moment) -> bool {
        let silent = self.silent_for(now);
        !silent.is_zero() && silent >= self.two_periods()
    }

    /// How much longer reads must show no heartbeat until a working kubelet would have sent one. At zero it has missed
    /// a renewal, which is its chance to object if no heartbeat request reached it.
    pub(crate) fn renewal_overdue_in(&self, now: Moment) -> Duration {
        (self.period() + RENEWAL_MARGIN).saturating_sub(self.silent_for(now))
    }

    /// Whether a live kubelet would renew the node's Lease within `time`; an unread Lease counts as a default one. The
    /// judge can then wait for a renewal to see whether the kubelet lives, instead of relying on heartbeat requests.
    pub(crate) fn renews_within(&self, time: Duration) -> bool {
        self.two_periods() <= time * SILENT_PERIODS
    }

    /// Whether the node has a default Lease, and reads show that it has missed a renewal. An unanswered heartbeat
    /// request then counts as evidence even if a live kubelet might not have echoed it.
    pub(crate) fn missed_default_renewal(&self) -> bool {
        let is_overdue = |(asked, _)| self.silent_for(asked) >= RENEWAL_SEEN_WITHIN;
        self.renews_within(RENEWAL_SEEN_WITHIN) && self.read.is_some_and(is_overdue)
    }

    /// Whether the time between heartbeats is known: two renewals were seen, or the node has no Lease. Until then a
    /// Lease may be renewed more slowly than its duration implies, so it must stay unchanged for longer before its node
    /// is marked by heartbeats alone.
    pub(crate) fn period_is_known(&self) -> bool {
        !self.renewed_after[0].is_zero() || self.lease == Lease::Absent
    }

    /// The least time without a heartbeat before a node is marked by heartbeats alone: two periods, by the observed
    /// renewals if they are slower than the Lease implies. A client other than a kubelet may renew at any rate, so it
    /// is at least [`HEARTBEAT_UNSEEN`] until two renewals were seen.
    pub(crate) fn two_observed_periods(&self) -> Duration {
        let [last, before] = self.renewed_after;
        match self.lease {
            Lease::Seen { .. } if !self.period_is_known() => {
                HEARTBEAT_UNSEEN.max(self.two_periods())
            }
            Lease::Seen { .. } => self.two_periods().max(last.max(before) * SILENT_PERIODS),
            Lease::Unread | Lease::Absent => self.two_periods(),
        }
    }

    /// Whether no heartbeat was seen for longer than a kubelet normally takes between status reports. The leader then
    /// reads the Lease, to find a kubelet that has stopped although its agent reports no failure.
    pub(crate) fn status_is_overdue(&self, now: Moment) -> bool {
        now.since(self.last_heartbeat.at_least(self.status_still_since)) >= STATUS_REPORT_PERIOD
    }

    /// Since when no heartbeat has come, without the time in which none could be seen. The last resort's 15 minutes
    /// count from then.
    pub(crate) const fn quiet_since(&self) -> Moment {
        self.quiet_since
    }

    /// Whether no heartbeat was seen for [`QUIET_AFTER`], which is longer than default status reports are apart. The
    /// leader then reads the Lease, so that the last resort applies only to a kubelet that does not renew it either.
    pub(crate) fn is_quiet(&self, now: Moment) -> bool {
        now.since(self.last_heartbeat.at_least(self.quiet_since)) >= QUIET_AFTER
    }

    /// Whether the last read showed a Lease that the kubelet is still expected to renew. Only then are missing
    /// heartbeats alone a sign of failure, because a kubelet without a Lease may report at any rate.
    pub(crate) const fn uses_lease(&self) -> bool {
        matches!(
            self.lease,
            Lease::Seen {
                may_have_ended: false,
                ..
            }
        )
    }

    /// Whether there is no Lease, or two reads show no renewal. The reads span its period, unless that is so long that
    /// the Lease is no heartbeat. The last resort checks this before it spends a heartbeat request on the kubelet.
    pub(crate) fn lease_has_stopped(&self) -> bool {
        let period = Some(self.period()).filter(|period| *period <= HEARTBEAT_UNSEEN);
        let span = period.map_or(RENEWAL_SEEN_WITHIN, |period| period + RENEWAL_MARGIN);
        self.read.is_some_and(|(asked_at, _)| {
            self.lease == Lease::Absent || self.silent_for(asked_at) >= span
        })
    }

    /// Whether a Lease that was seen to be renewed has missed two of the observed periods. A heartbeat was then due, so
    /// the last resort may mark the node without an unanswered request.
    ///
    /// Status reports give no such period. A kubelet also reports each change and each start, so even one that reports
    /// hourly can show any interval.
    pub(crate) fn missed_two_observed_renewals(&self, now: Moment) -> bool {
        self.uses_lease()
            && self.has_renewed_since_report
            && self.period_is_known()
            && self.silent_for(now) >= self.two_observed_periods()
    }

    /// How long the Node has gone without a status report. It only shows operators dead nodes that no detector has
    /// noticed; no rule reads it.
    pub(crate) fn unreported_for(&self, now: Moment) -> Duration {
        now.since(self.reported_at)
    }

    /// A value that changes with each renewal of the Lease, as of the last read; `None` if there is no Lease or it was
    /// not read. A decision carries it, and is dropped if a live read before the write shows another.
    pub(crate) fn fingerprint(&self) -> Option<u64> {
        match self.lease {
            Lease::Seen { fingerprint, .. } => Some(fingerprint),
            Lease::Unread | Lease::Absent => None,
        }
    }

    /// When the first missed renewal of the Lease was due, once two were missed. That ends the node's proof of life,
    /// even if its agent's self-checks still pass.
    pub(crate) fn lease_overdue_since(&self, now: Moment) -> Option<Moment> {
        let is_stalled = matches!(self.lease, Lease::Seen { .. }) && self.missed_two_periods(now);
        let still_since = self.lease_still_since?;
        is_stalled.then(|| still_since + self.period())
    }

    /// The longest time between two heartbeats of a working kubelet. A silence shorter than that is no missed
    /// heartbeat.
    pub(crate) fn period(&self) -> Duration {
        self.two_periods() / SILENT_PERIODS
    }

    /// Whether the Lease was read within `time`, so that a change since that read is still a recent heartbeat.
    pub(crate) fn was_read_within(&self, now: Moment, time: Duration) -> bool {
        self.read.is_some_and(|(_, at)| now.since(at) <= time)
    }

    /// Whether the Lease reads are current enough for a mark, which must not overlook a renewal. The latest read must
    /// be recent and quick, and must have been requested at least `watched` after an earlier one showed the same Lease,
    /// because a single read cannot show a renewal. Without a Lease one read is enough: the Node watch then shows every
    /// heartbeat.
    pub(crate) fn has_fresh_read(&self, now: Moment, watched: Duration) -> bool {
        let Some((asked, answered)) = self.read else {
            return false;
        };
        let compared = match self.lease {
            Lease::Unread => false,
            Lease::Absent => true,
            Lease::Seen { .. } => self
                .lease_still_since
                .is_some_and(|since| asked > since && asked.since(since) >= watched),
        };
        compared
            && now.since(answered) <= LEASE_FRESH
            && now.since(asked) <= LEASE_FRESH + LEASE_UNDER_WAY_MAX
    }

    /// Whether to read the Lease now: the last read is `interval` old, none is in flight, and none has just failed.
    /// That limits the load on the API server while the judge watches for a renewal.
    pub(crate) fn read_is_due(&self, now: Moment, interval: Duration) -> bool {
        if self.in_flight() || self.failed_at.is_younger(now, LEASE_RETRY) {
            return false;
        }
        self.read
            .is_none_or(|(_, answered)| now.since(answered) >= interval)
    }

    /// Twice the longest time between two heartbeats of a working kubelet, after which it counts as silent. The period
    /// is that of its Lease, or of its status reports if it may have no Lease. An unread Lease counts as a default one.
    fn two_periods(&self) -> Duration {
        let period = match self.lease {
            // The next heartbeat may be a status report, as without a Lease.
            Lease::Seen {
                period,
                may_have_ended: true,
                ..
            } => period.max(STATUS_REPORT_PERIOD),
            Lease::Seen { period, .. } => period * LEASE_JITTERED_PERCENT / 100,
            Lease::Absent => STATUS_REPORT_PERIOD,
            Lease::Unread => LEASE_DURATION_DEFAULT / LEASE_RENEWALS_PER_DURATION,
        };
        period * SILENT_PERIODS
    }
}

#[cfg(test)]
mod tests;
