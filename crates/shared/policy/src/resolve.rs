//! Finds the settings that apply to one node.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::{Fencing, Mode, NodeLivenessPolicy, Profile};

/// The aggregators' own settings, for nodes that no policy selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Defaults {
    /// The setting `mode`.
    pub mode: Mode,
    /// The setting `profile`.
    pub profile: Profile,
}

/// The policies that select one node.
#[derive(Clone, Debug, PartialEq)]
pub struct Resolved<'a> {
    policies: Vec<&'a NodeLivenessPolicy>,
}

/// Returns the policies that select a node with these labels.
pub fn resolve<'a>(
    policies: impl IntoIterator<Item = &'a NodeLivenessPolicy>,
    labels: &BTreeMap<String, String>,
) -> Resolved<'a> {
    let selects = |policy: &&NodeLivenessPolicy| policy.spec.node_selector.matches(labels);
    let mut policies: Vec<_> = policies.into_iter().filter(selects).collect();
    policies.sort_by_key(|policy| &policy.metadata.name);
    Resolved { policies }
}

impl<'a> Resolved<'a> {
    /// Returns the policies, sorted by name.
    #[must_use]
    pub fn policies(&self) -> &[&'a NodeLivenessPolicy] {
        &self.policies
    }

    /// Returns whether more than one policy selects the node.
    #[must_use]
    pub fn overlaps(&self) -> bool {
        self.policies.len() > 1
    }

    /// Returns the node's mode: `Observe` if any of its policies says so.
    #[must_use]
    pub fn mode(&self, defaults: Defaults) -> Mode {
        let modes = self.policies.iter().map(|policy| policy.spec.mode);
        let cautious = modes.min_by_key(|mode| *mode == Mode::Enforce);
        cautious.unwrap_or(defaults.mode)
    }

    /// Returns the most cautious profile of the node's policies.
    #[must_use]
    pub fn profile(&self, defaults: Defaults) -> Profile {
        let of = |policy: &&NodeLivenessPolicy| policy.spec.profile.unwrap_or(defaults.profile);
        let profiles = self.policies.iter().map(of);
        profiles.max().unwrap_or(defaults.profile)
    }

    /// Returns the longest node mark delay of the node's policies. `default` is the aggregators'.
    #[must_use]
    pub fn node_mark_delay(&self, default: Duration) -> Duration {
        let of = |policy: &&NodeLivenessPolicy| {
            let seconds = policy.spec.node_mark_delay_seconds;
            seconds.map_or(default, |seconds| Duration::from_secs(seconds.into()))
        };
        self.policies.iter().map(of).max().unwrap_or(default)
    }

    /// Returns the policy that fences the node. It must be the node's only policy, and must not be
    /// in deletion.
    #[must_use]
    pub fn fencing(&self) -> Option<(&'a NodeLivenessPolicy, &'a Fencing)> {
        match self.policies[..] {
            [policy] if policy.metadata.deletion_timestamp.is_none() => {
                Some((policy, policy.spec.fencing.as_ref()?))
            }
            _ => None,
        }
    }
}
