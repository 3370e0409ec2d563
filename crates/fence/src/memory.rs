//! What a fencer remembers about one node between decisions.

use std::time::Duration;

use crate::{Action, Device, Facts, Power, Readings};

/// The times and readings of one fence that are not stored. Losing them is safe: the delays start
/// again, and the power is read again.
///
/// Every `now` is the time on a monotonic clock.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    /// The `NodeFence`'s UID and its episode.
    episode: Option<(String, i64)>,
    since: Duration,
    last_command: Option<Duration>,
    on_since: Option<Duration>,
    readings: Option<(Duration, Vec<Device>)>,
}

impl Memory {
    /// Fills in the facts that come from memory. `episode` is the `NodeFence`'s UID and its
    /// episode; if either has changed, everything is forgotten first.
    pub fn recall(&mut self, now: Duration, episode: Option<(String, i64)>, facts: &mut Facts) {
        if self.episode != episode {
            *self = Self {
                episode,
                since: now,
                ..Self::default()
            };
        }
        let age = |then| now.saturating_sub(then);
        facts.watched = age(self.since);
        facts.since_command = self.last_command.map(age);
        facts.readings = self.readings.clone().map(|(began, devices)| Readings {
            age: age(began),
            on_for: self.on_since.map(age).unwrap_or_default(),
            devices,
        });
    }

    /// Records the result of [`Action::ReadPower`], whose first request was sent at `began`.
    pub fn record(&mut self, began: Duration, devices: Vec<Device>) {
        let reports = |power| devices.iter().any(|device| device.power == power);
        if reports(Power::On) {
            self.on_since.get_or_insert(began);
        } else if reports(Power::Off) {
            self.on_since = None;
        }
        self.readings = Some((began, devices));
    }

    /// Records that an action was attempted, whatever its outcome. A reading serves for at most one
    /// release step or command.
    pub fn attempted(&mut self, now: Duration, action: &Action) {
        if matches!(action, Action::PowerOff(_) | Action::PowerOn(_)) {
            self.last_command = Some(now);
        }
        if !matches!(action, Action::Save(_) | Action::ReadPower) {
            self.readings = None;
        }
    }
}
