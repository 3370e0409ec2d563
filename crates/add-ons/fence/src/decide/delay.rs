//! Decides how long a silent machine stays on. The delay counts only while the machine is known to be
//! on, so that a machine that has just started gets the time to boot.

use std::time::Duration;

use super::Step;
use crate::{Policy, Reason};

impl Step<'_> {
    /// Returns the power-off delay that applies to the node, and the reason to show during it.
    fn delay(&self, policy: &Policy) -> (Duration, Reason) {
        let planned = self.facts.circumstances.planned_power_off_delay;
        if self.is_planned() && planned > policy.power_off_delay {
            (planned, Reason::PlannedPowerOffDelay)
        } else {
            (policy.power_off_delay, Reason::PowerOffDelay)
        }
    }

    /// Fails until the machine has been on for the whole delay.
    pub(super) fn check_delay(&self, policy: &Policy) -> Result<(), Reason> {
        let (delay, reason) = self.delay(policy);
        let on_for = self.facts.readings.as_ref().map(|readings| readings.on_for);
        if on_for.unwrap_or_default() < delay {
            return Err(reason);
        }
        Ok(())
    }

    /// Returns whether it takes one more reading to know that the machine was on for the whole delay.
    pub(super) fn delay_ended_after_reading(&self) -> bool {
        let (Ok(policy), Some(readings)) = (&self.facts.policy, &self.facts.readings) else {
            return false;
        };
        let ended_ago = readings.on_for.checked_sub(self.delay(policy).0);
        ended_ago.is_some_and(|ago| ago < readings.age)
    }
}
