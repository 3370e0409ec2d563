//! Keeps one node's timers and power readings between decisions, and discards readings once used.

use std::time::Duration;

use crate::proof::ReadingHistory;
use crate::symptom_timers::SymptomTimers;
use crate::{Action, Device, Doubt, Evidence, Facts, Fence, OFF_MUST_LAST, Phase, Power, Readings};

/// How often a waiting fence reads the power, within [`FREQUENT_READS_FOR`] of the episode's start or
/// of a command. Later it reads only when a reading expires, because many BMCs log every request as a
/// login.
const READ_INTERVAL: Duration = Duration::from_secs(5);
const FREQUENT_READS_FOR: Duration = Duration::from_secs(60);
/// A machine that was not read for this long may have been off in between. A waiting fence reads
/// three times as often.
const READ_GAP_MAX: Duration = Duration::from_secs(60);

/// The times and readings of one fence that are not stored. Losing them is safe: the delays start
/// again, and the power is read again.
///
/// Every `now` is the time on a monotonic clock.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    /// The `NodeFence`'s UID and its episode.
    episode: Option<(String, i64)>,
    /// When this process first saw the episode, or saw a repaired node fall silent.
    episode_start: Duration,
    last_command: Option<Duration>,
    /// When the current unbroken series of readings of `On` began.
    on_since: Option<Duration>,
    last_read: Duration,
    /// The latest readings, and when their first request was sent.
    readings: Option<(Duration, Vec<Device>)>,
    /// Whether the fence has waited since the readings.
    has_waited: bool,
    /// Whether the readings are proof that will expire.
    is_proof_expiring: bool,
    history: ReadingHistory,
    /// Whether the fence was a repair of a host that answers, when it was last read.
    was_repairing: bool,
    symptom_timers: SymptomTimers,
}

impl Memory {
    /// Fills in the facts that come from memory. `episode` is the `NodeFence`'s UID and its
    /// episode; if either has changed, everything is forgotten first.
    pub fn recall(&mut self, now: Duration, episode: Option<(String, i64)>, facts: &mut Facts) {
        if self.episode != episode {
            *self = Self {
                episode,
                episode_start: now,
                ..Self::default()
            };
        }
        let age = |then| now.saturating_sub(then);
        let reads_frequently =
            age(self.last_command.unwrap_or(self.episode_start)) < FREQUENT_READS_FOR;
        let is_due = |(began, _): &mut (Duration, _)| age(*began) >= READ_INTERVAL;
        if self.has_waited && reads_frequently {
            self.readings.take_if(is_due);
        }
        // A cloud's shutdown taint is proof for only 60 s. The cool-down would outlast it, and the node would
        // never be released.
        if let (Ok(policy), Some(_), true) =
            (&mut facts.policy, &self.readings, self.is_proof_expiring)
        {
            policy.cooldown_s = 0;
        }
        facts.watched = age(self.episode_start);
        facts.since_command = self.last_command.map(age);
        facts.readings = self.readings.clone().map(|(began, devices)| Readings {
            age: age(began),
            on_for: self.on_since.map(age).unwrap_or_default(),
            devices,
        });
    }

    /// Fills in the facts that a repair needs. Call it after each [`recall`](Self::recall).
    pub fn recall_repair(&mut self, now: Duration, fence: Option<&Fence>, facts: &mut Facts) {
        let Some(fence) = fence.filter(|fence| fence.repair.is_some()) else {
            return;
        };
        self.symptom_timers.update(now, facts);
        // Signs of life and the power-off delay count from the start of the silence.
        if self.was_repairing && !fence.is_repairing() {
            (self.episode_start, facts.watched) = (now, Duration::ZERO);
            (self.on_since, self.readings, facts.readings) = (None, None, None);
        }
        self.was_repairing = fence.is_repairing();
        // The command took running pods down, so the power is read as soon as a reading can be proof.
        let was_just_cut = fence.phase == Phase::PoweringOff
            && facts
                .since_command
                .is_some_and(|elapsed| elapsed < OFF_MUST_LAST * 2);
        let is_due = |(began, _): &mut (Duration, _)| self.history.may_prove_more(*began, now);
        if was_just_cut && self.has_waited && self.readings.take_if(is_due).is_some() {
            facts.readings = None;
        }
    }

    /// Records the result of [`Action::ReadPower`], whose first request was sent at `began`.
    /// Returns the methods whose `Off` is not proof; they count as `Unknown`.
    pub fn assess(
        &mut self,
        began: Duration,
        fence: &Fence,
        mut readings: Vec<(Device, Evidence)>,
    ) -> Vec<(String, Doubt)> {
        // The power-off delay starts again unless a method reports `On`.
        let devices = readings.iter().map(|(device, _)| device.clone());
        self.store_readings(began, devices.collect());
        let doubts = self.history.assess(began, fence, &mut readings);
        let is_expiring_proof = |(device, evidence): &(Device, Evidence)| {
            (device.power, *evidence) == (Power::Off, Evidence::Expiring)
        };
        self.is_proof_expiring = readings.iter().any(is_expiring_proof)
            && readings.iter().all(|(device, _)| device.power != Power::On);
        let devices = readings.into_iter().map(|(device, _)| device);
        self.readings = Some((began, devices.collect()));
        doubts
    }

    /// Records the start time that a device reported with the latest reading. A restart between two
    /// readings starts the power-off delay again.
    pub fn started(&mut self, at: Duration) {
        self.on_since = self.on_since.map(|since| since.max(at.min(self.last_read)));
    }

    /// Records that this method found the machine running, and cut its power.
    pub fn cut(&mut self, method: &str) {
        self.history.record_power_cut(method);
    }

    fn store_readings(&mut self, began: Duration, devices: Vec<Device>) {
        let is_on = devices.iter().any(|device| device.power == Power::On);
        // A slow command is no gap, or each method would have to wait for the delay again.
        let last_contact = self.last_read.max(self.last_command.unwrap_or_default());
        let is_unbroken = began.saturating_sub(last_contact) < READ_GAP_MAX;
        let since = self.on_since.filter(|_| is_unbroken).unwrap_or(began);
        (self.on_since, self.last_read) = (is_on.then_some(since), began);
        self.readings = Some((began, devices));
        (self.has_waited, self.is_proof_expiring) = (false, false);
    }

    /// Records that an action was attempted, whatever its outcome. A reading is used for at most one
    /// release step or command.
    pub fn attempted(&mut self, now: Duration, action: &Action) {
        match action {
            Action::Save(_) | Action::ReadPower | Action::ReserveDeletion => {}
            Action::Wait => self.has_waited = true,
            Action::PowerOff(_) | Action::PowerOn(_) => {
                (self.last_command, self.readings) = (Some(now), None);
                self.history.record_command();
            }
            _ => self.readings = None,
        }
    }
}
