//! A kubelet's watch of its pods, which faults can make miss every change.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::fault_count::FaultCount;
use crate::net::Net;

/// A watch whose API server lost power receives nothing until the HTTP/2 health check closes it,
/// after 30 to 45 s.
const RECONNECT_MIN: Duration = Duration::from_secs(30);
const RECONNECT_SPREAD: Duration = Duration::from_secs(15);

/// The current or last outage of a watch.
#[derive(Default)]
pub(super) struct PodWatch {
    faults: FaultCount,
    outage_until: Moment,
}

impl PodWatch {
    pub(super) fn is_live(&self, now: Moment) -> bool {
        !self.faults.is_active() && self.outage_until <= now
    }

    pub(super) fn live_since(&self, now: Moment) -> Option<Moment> {
        self.is_live(now).then_some(self.outage_until)
    }

    /// Counts a `deaf_watch` fault that begins or ends.
    pub(super) fn set_stalled(&mut self, now: Moment, on: bool) {
        self.outage_until = self.outage_until.max(now);
        self.faults.set(on);
    }

    /// A kubelet that starts has no old connection.
    pub(super) fn open(&mut self, now: Moment) {
        self.outage_until = self.outage_until.min(now);
    }

    pub(super) fn lose_server(&mut self, lost_at: Moment, net: &mut Net) {
        let until = lost_at + RECONNECT_MIN + net.random(RECONNECT_SPREAD);
        self.outage_until = self.outage_until.max(until);
    }
}
