//! What an incident cost the node's pods and their Services.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What an incident cost. It counts the pods that were serving, except swimlet's agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Cost {
    /// The pods that swimlet marked in the first step.
    pub left_early: u32,
    /// Whether the leader has read the node's pods and their Services. The fields below are empty until then.
    pub complete: bool,
    /// The other pods, by why they waited: `last_endpoint`, `stateful`, `drain`, `readiness_gate`, `node_local`,
    /// `annotated`, `outdated`, `node_critical`, `no_service`, `unread`, or `not_marked` for a replica.
    pub waited: BTreeMap<String, u32>,
    /// The Services that had no ready endpoint elsewhere. Those that publish unready addresses do not count.
    pub lost_services: u32,
    /// The first three of these, as `namespace/name`.
    pub lost_service_names: Vec<String>,
}

impl Cost {
    /// The key of [`Self::waited`] for the replicas that were not marked, as in observe mode.
    pub const NOT_MARKED: &str = "not_marked";
    /// The length of [`Self::lost_service_names`] at most.
    pub const NAMES_MAX: usize = 3;

    /// Adds the cost of another node's incident. The number of Services becomes a lower bound, because both may have lost the same.
    pub fn merge(&mut self, other: &Self) {
        self.left_early = self.left_early.saturating_add(other.left_early);
        self.complete &= other.complete;
        for (reason, pods) in &other.waited {
            let sum = self.waited.entry(reason.clone()).or_default();
            *sum = sum.saturating_add(*pods);
        }
        let names = &mut self.lost_service_names;
        names.extend(other.lost_service_names.iter().cloned());
        names.sort();
        names.dedup();
        self.lost_services = (self.lost_services.max(other.lost_services)).max(names.len() as u32);
        names.truncate(Self::NAMES_MAX);
    }

    /// Names the Services that had no endpoint elsewhere; `None` if there are none.
    #[must_use]
    pub fn describe_services(&self) -> Option<String> {
        let names = self.lost_service_names.join(", ");
        let unnamed = (self.lost_services as usize).saturating_sub(self.lost_service_names.len());
        match unnamed {
            _ if names.is_empty() => None,
            0 => Some(names),
            more => Some(format!("{names} and at least {more} more")),
        }
    }

    /// Returns the cost in words, the Services first.
    #[must_use]
    pub fn describe(&self) -> String {
        let services = self.describe_services();
        let services = services.map(|names| format!("no endpoint elsewhere for {names}; "));
        let plural = if self.left_early == 1 { "" } else { "s" };
        let left = format!(
            "{}{} pod{plural} left early",
            services.unwrap_or_default(),
            self.left_early
        );
        let reasons = self
            .waited
            .iter()
            .map(|(reason, pods)| format!("{pods} {}", describe_reason(reason)));
        match self.waited.values().copied().map(u64::from).sum::<u64>() {
            _ if !self.complete => format!("{left}; the others were not counted"),
            0 => left,
            all => format!(
                "{left}, {all} waited ({})",
                Vec::from_iter(reasons).join(", ")
            ),
        }
    }
}

fn describe_reason(reason: &str) -> &str {
    match reason {
        "last_endpoint" => "as a last endpoint",
        "drain" => "for a drain",
        "readiness_gate" => "with a readiness gate",
        "node_local" => "node-local",
        "outdated" => "in a rollout",
        "node_critical" => "node-critical",
        "no_service" => "in no Service",
        "unread" => "with unread Services",
        Cost::NOT_MARKED => "not marked",
        _ => reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_many_nodes_lost_counts_once() {
        let of_node = Cost {
            lost_services: 10,
            lost_service_names: ["a", "b", "c"].map(str::to_owned).into(),
            ..Cost::default()
        };
        let mut all = Cost::default();
        (0..100).for_each(|_| all.merge(&of_node));
        assert_eq!(
            all.describe_services().unwrap(),
            "a, b, c and at least 7 more"
        );
    }
}
