//! Decides when a device's `Off` is proof that the machine cannot run again without booting.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{Device, Fence, Phase, Power};

/// How long a device must keep reporting `Off` after the fencer's command. OpenBMC reports `Off` as
/// soon as it accepts the command, and then holds the power button for up to 15 s.
pub const OFF_MUST_LAST: Duration = Duration::from_secs(15);
/// The longest wait for a reading. It must stay below [`crate::PROOF_MAX_AGE`], so that a silent device
/// does not void the proof of another.
pub const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// What a method's `Off` says about the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// The machine is off.
    Machine,
    /// Some of its power feeds are off. Other methods may switch further ones.
    Feeds,
    /// The machine is off, or suspended with its memory intact.
    OffOrSuspended {
        /// Whether the policy accepts that risk.
        accepted: bool,
    },
    /// The machine stopped a moment ago. The proof expires, and cannot be read again.
    Expiring,
    /// The device cannot tell whether the machine runs, but has just seen that it has power.
    PowerRemains,
}

/// Why a method's `Off` is not proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The state of another power feed is unknown.
    OtherFeed,
    /// The machine may be suspended.
    MaybeSuspended,
    /// It has not lasted for [`OFF_MUST_LAST`].
    TooRecent,
    /// Another device sees that the machine has power.
    PowerRemains,
}

impl Doubt {
    /// Returns the doubt in words.
    #[must_use]
    pub const fn message(self) -> &'static str {
        match self {
            Self::OtherFeed => {
                "reports Off, but another method's outlet may still feed the machine"
            }
            Self::MaybeSuspended => {
                "reports Off, as it would for a suspended machine; see the method's acceptRisks"
            }
            Self::TooRecent => "reports Off, which must last 15 s after a power-off command",
            Self::PowerRemains => "reports Off, but another method sees that the machine has power",
        }
    }
}

/// What earlier readings and commands of one episode have shown, by method.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadingHistory {
    /// The first reading of `Off` since the last command or reading of `On`.
    off_since: BTreeMap<String, Duration>,
    /// The methods that cut the power of the running machine, and have not reported `On` since.
    cut_by: BTreeSet<String>,
}

impl ReadingHistory {
    pub(crate) fn record_command(&mut self) {
        self.off_since.clear();
    }

    /// Returns whether a reading at `now` may prove more than the one at `began`: no method has
    /// reported `Off` yet, or an `Off` has just lasted.
    pub(crate) fn may_prove_more(&self, began: Duration, now: Duration) -> bool {
        let mut proof_times = self.off_since.values().map(|since| *since + OFF_MUST_LAST);
        self.off_since.is_empty() || proof_times.any(|at| began < at && at <= now)
    }

    pub(crate) fn record_power_cut(&mut self, method: &str) {
        self.cut_by.insert(method.to_owned());
    }

    /// Turns each `Off` that is not proof into `Unknown`, and returns those methods.
    pub(crate) fn assess(
        &mut self,
        began: Duration,
        fence: &Fence,
        readings: &mut [(Device, Evidence)],
    ) -> Vec<(String, Doubt)> {
        let has_unknown_feed = readings.iter().any(|(device, evidence)| {
            (device.power, *evidence) == (Power::Unknown, Evidence::Feeds)
        });
        let has_power = readings
            .iter()
            .any(|(_, evidence)| *evidence == Evidence::PowerRemains);
        let mut doubts = Vec::new();
        for (device, evidence) in readings {
            if device.power == Power::On {
                self.off_since.remove(&device.method);
                self.cut_by.remove(&device.method);
            }
            if device.power != Power::Off {
                continue;
            }
            let since = *self.off_since.entry(device.method.clone()).or_insert(began);
            let has_lasted = began.saturating_sub(since) >= OFF_MUST_LAST;
            let maybe_suspended = self.may_be_suspended(fence, &device.method, *evidence);
            // Powering a suspended machine on would resume it.
            device.can_switch &= !maybe_suspended;
            let doubt = match evidence {
                _ if has_power => Doubt::PowerRemains,
                Evidence::Feeds if has_unknown_feed => Doubt::OtherFeed,
                Evidence::OffOrSuspended { accepted: false } if maybe_suspended => {
                    Doubt::MaybeSuspended
                }
                Evidence::Expiring => continue,
                _ if fence.phase == Phase::PoweringOff && !has_lasted => Doubt::TooRecent,
                _ => continue,
            };
            device.power = Power::Unknown;
            doubts.push((device.method.clone(), doubt));
        }
        doubts
    }

    /// Returns whether this method's `Off` may be a suspended machine. It is not if the method itself
    /// stopped the running machine.
    fn may_be_suspended(&self, fence: &Fence, method: &str, evidence: Evidence) -> bool {
        let Evidence::OffOrSuspended { accepted } = evidence else {
            return false;
        };
        // Unless the risk is accepted, such a method begins a release only after it cut the power.
        let cut_earlier = !accepted
            && fence.phase.allows_taint()
            && fence.power_off_time.is_some()
            && fence.method.as_deref() == Some(method);
        !cut_earlier && !self.cut_by.contains(method)
    }
}
