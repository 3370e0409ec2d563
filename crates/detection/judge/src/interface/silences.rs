//! Statistics of transient outages. They show how the cluster's network and machines behave without
//! a real failure, and so which profile suits it.

use std::time::Duration;

use swimlet_protocol::{Moment, NodeName};

use crate::interface::config::{Profile, Step};

/// The longest silence that counts as a transient outage. The in-tree controller also detects
/// longer ones (its grace period was 40 s, and is 50 s since 1.32), so they do not help in choosing
/// a failure threshold.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(40);

/// Statistics of transient outages: silences that ended within [`SILENCE_MAX`]. Like the failure
/// threshold, each is measured from the earliest unanswered probe that a second host confirms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Silences {
    /// When counting began.
    pub since: Moment,
    /// The number of transient outages.
    pub healed: u64,
    /// For each profile, in the order of [`Profile::ALL`], the number of outages that reached its
    /// failure threshold for a Node. Without a delay, each would have marked the Node, or nearly.
    pub as_long_as: [u64; Profile::ALL.len()],
    /// The duration and node of the longest transient outage.
    pub longest: Option<(Duration, NodeName)>,
}

impl Silences {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            since: now,
            healed: 0,
            as_long_as: [0; Profile::ALL.len()],
            longest: None,
        }
    }

    pub(crate) fn note(&mut self, node: &NodeName, silent: Duration) {
        if silent.is_zero() || silent > SILENCE_MAX {
            return;
        }
        self.healed += 1;
        for (count, profile) in self.as_long_as.iter_mut().zip(Profile::ALL) {
            *count += u64::from(silent >= profile.timing(Step::Node).threshold);
        }
        if self.longest.as_ref().is_none_or(|(most, _)| silent > *most) {
            self.longest = Some((silent, node.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The advice of `doctor` depends on which profiles would have marked each transient outage.
    #[test]
    fn transient_outages_are_counted_per_profile_threshold() {
        let mut silences = Silences::new(Moment::ORIGIN);
        let node = |name: &str| name.parse::<NodeName>().unwrap();
        for (name, ms) in [("a", 500), ("b", 2_000), ("c", 20_000), ("d", 90_000)] {
            silences.note(&node(name), Duration::from_millis(ms));
        }
        assert_eq!(silences.healed, 3, "90 s is not transient");
        assert_eq!(silences.as_long_as, [2, 1, 1], "fast, default, cautious");
        assert_eq!(silences.longest, Some((Duration::from_secs(20), node("c"))));
    }
}
