//! A kubelet's watch of its pods, which faults can make miss every change.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::fault::FaultCount;
use crate::net::Net;

/// A watch whose API server lost power receives nothing until the HTTP/2 health check closes it,
/// after 30 to 45 s.
const RECONNECT_MIN: Duration = Duration::from_secs(30);
const RECONNECT_SPREAD: Duration = Duration::from_secs(15);

/// The current or last outage of a watch.
#[derive(Default)]
pub(super) struct PodWatch {
    faults: FaultCount,
    outage_from: Moment,
    outage_until: Moment,
}

impl PodWatch {
    pub(super) fn is_live(&self, now: Moment) -> bool {
        !self.faults.is_active() && self.outage_until <= now
    }

    pub(super) fn live_since(&self, now: Moment) -> Option<Moment> {
        self.is_live(now).then_some(self.outage_until)
    }

    /// The last moment of the latest outage, if it was longer than a lost connection explains.
    pub(super) fn broken_at(&self, now: Moment) -> Option<Moment> {
        let until = self.live_since(now).unwrap_or(now);
        (until.since(self.outage_from) > RECONNECT_MIN + RECONNECT_SPREAD).then_some(until)
    }

    /// Counts a `deaf_watch` fault that begins or ends.
    pub(super) fn set_deaf(&mut self, now: Moment, on: bool) {
        self.interrupt(now, now);
        self.faults.set(on);
    }

    pub(super) fn lose_server(&mut self, now: Moment, net: &mut Net) {
        self.interrupt(now, now + RECONNECT_MIN + net.random(RECONNECT_SPREAD));
    }

    fn interrupt(&mut self, now: Moment, until: Moment) {
        if self.is_live(now) {
            self.outage_from = now;
        }
        self.outage_until = self.outage_until.max(until);
    }
}
