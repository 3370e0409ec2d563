//! From policies and Node labels to each Node's settings and each pool's counts. No I/O.

use std::collections::BTreeSet;
use std::sync::Arc;

use kube::ResourceExt;
use swimlet_policy::{self as crd, LabelSelector, NodeLivenessPolicy};
use swimlet_verdict::{Limit, Mode, Percent, Policy, Profile};

use crate::policy::{Labels, PolicyResolver};

/// The current pools, sorted by name; `None` until the first list has ended.
pub(crate) type Summaries = Option<Arc<[PoolSummary]>>;

/// The nodes that one `NodeLivenessPolicy` selects.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PoolSummary {
    /// The policy's name.
    pub name: String,
    /// The policy's mode.
    pub mode: Mode,
    /// How many nodes it selects.
    pub selected: usize,
    /// How many of them swimlet has marked.
    pub marked: usize,
    /// How many of them another policy selects too.
    pub overlapping: usize,
    /// The names of those other policies.
    pub overlaps_with: BTreeSet<String>,
}

/// The settings of all policies, with the strictest limit on marked nodes first.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Pools(Vec<(LabelSelector, Policy)>);

impl Pools {
    /// `summaries` has one entry for each policy, in the same order.
    pub(crate) fn new(
        policies: &[NodeLivenessPolicy],
        summaries: &[PoolSummary],
        default_profile: Profile,
    ) -> Self {
        let mut pools: Vec<_> = policies.iter().zip(summaries).collect();
        pools.sort_by_key(|(policy, pool)| {
            let limit = policy.spec.max_marked;
            limit.map_or(usize::MAX, |limit| limit.of(pool.selected))
        });
        let settings = |(policy, pool): (&NodeLivenessPolicy, &PoolSummary)| {
            let spec = &policy.spec;
            let mut settings =
                Policy::new(pool.mode, spec.profile.map_or(default_profile, profile));
            if let Some(max_marked) = spec.max_marked {
                settings = settings.in_pool(&pool.name, limit(max_marked));
            }
            (spec.node_selector.clone(), settings)
        };
        Self(pools.into_iter().map(settings).collect())
    }

    pub(crate) fn into_resolver(self) -> PolicyResolver {
        PolicyResolver::new(move |labels| self.resolve(labels))
    }

    /// Returns the most cautious mode, profile and limit of the policies that select a node.
    fn resolve(&self, labels: &Labels) -> Option<Policy> {
        let mut selecting = self
            .0
            .iter()
            .filter(|(selector, _)| selector.matches(labels));
        let mut resolved = selecting.next()?.1.clone();
        for (_, other) in selecting {
            if other.mode == Mode::Observe && resolved.mode == Mode::Enforce {
                resolved.mode = Mode::Observe;
                // A node that is never marked must not use up the limit of an enforced pool.
                resolved.pool.clone_from(&other.pool);
            }
            if caution(other.profile) > caution(resolved.profile) {
                resolved.profile = other.profile;
            }
        }
        Some(resolved)
    }
}

/// Counts each policy's nodes. `nodes` yields a Node's labels and whether swimlet has marked it.
pub(crate) fn summarize(
    policies: &[NodeLivenessPolicy],
    nodes: impl Iterator<Item = (Labels, bool)>,
) -> Vec<PoolSummary> {
    let empty = |policy: &NodeLivenessPolicy| PoolSummary {
        name: policy.name_any(),
        mode: match policy.spec.mode {
            crd::Mode::Observe => Mode::Observe,
            crd::Mode::Enforce => Mode::Enforce,
        },
        selected: 0,
        marked: 0,
        overlapping: 0,
        overlaps_with: BTreeSet::new(),
    };
    let mut pools: Vec<_> = policies.iter().map(empty).collect();
    if pools.is_empty() {
        return pools;
    }
    for (labels, is_marked) in nodes {
        let selects = |policy: &NodeLivenessPolicy| policy.spec.node_selector.matches(&labels);
        let pairs = pools.iter_mut().zip(policies);
        let mut selecting: Vec<_> = pairs.filter(|(_, policy)| selects(policy)).collect();
        let names: Vec<_> = selecting
            .iter()
            .map(|(pool, _)| pool.name.clone())
            .collect();
        for (pool, _) in &mut selecting {
            pool.selected += 1;
            pool.marked += usize::from(is_marked);
            pool.overlapping += usize::from(names.len() > 1);
            let others = names.iter().filter(|name| **name != pool.name);
            pool.overlaps_with.extend(others.cloned());
        }
    }
    pools
}

const fn profile(profile: crd::Profile) -> Profile {
    match profile {
        crd::Profile::Fast => Profile::Fast,
        crd::Profile::Default => Profile::Default,
        crd::Profile::Cautious => Profile::Cautious,
    }
}

const fn caution(profile: Profile) -> u8 {
    match profile {
        Profile::Fast => 0,
        Profile::Default => 1,
        Profile::Cautious => 2,
    }
}

fn limit(limit: crd::Limit) -> Limit {
    match limit {
        crd::Limit::Count(count) => Limit::Count(count),
        // Only 0% is no valid `Percent`.
        crd::Limit::Percent(share) => Percent::new(share).map_or(Limit::Count(0), Limit::Percent),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn policy(name: &str, label: &str, mut spec: Value) -> NodeLivenessPolicy {
        spec["nodeSelector"] = json!({ "matchLabels": { label: "yes" } });
        NodeLivenessPolicy::new(name, serde_json::from_value(spec).unwrap())
    }

    fn labels(keys: &str) -> Labels {
        let label = |key: &str| (key.to_owned(), "yes".to_owned());
        keys.split(' ').map(label).collect()
    }

    fn example() -> (Pools, Vec<PoolSummary>) {
        let policies = [
            policy(
                "a",
                "a",
                json!({ "mode": "Enforce", "profile": "Fast", "maxMarked": 3 }),
            ),
            policy("b", "b", json!({ "mode": "Observe", "maxMarked": "10%" })),
            policy("c", "c", json!({ "mode": "Enforce", "maxMarked": "0%" })),
        ];
        let nodes = [("a", true), ("a b", false), ("b", false), ("x", true)];
        let nodes = nodes.map(|(keys, is_marked)| (labels(keys), is_marked));
        let summaries = summarize(&policies, nodes.into_iter());
        (
            Pools::new(&policies, &summaries, Profile::Cautious),
            summaries,
        )
    }

    #[test]
    fn a_node_gets_its_policy_or_none() {
        let (pools, _) = example();
        let fast = Policy::new(Mode::Enforce, Profile::Fast).in_pool("a", Limit::Count(3));
        assert_eq!(pools.resolve(&labels("a")), Some(fast));
        let none = Policy::new(Mode::Enforce, Profile::Cautious).in_pool("c", Limit::Count(0));
        assert_eq!(pools.resolve(&labels("c")), Some(none));
        assert_eq!(pools.resolve(&labels("x")), None);
    }

    #[test]
    fn overlapping_policies_resolve_to_the_most_cautious_settings() {
        let (pools, summaries) = example();
        let tenth = Limit::Percent(Percent::new(10).unwrap());
        let cautious = Policy::new(Mode::Observe, Profile::Cautious).in_pool("b", tenth);
        assert_eq!(pools.resolve(&labels("a b")), Some(cautious));
        let observed = pools.resolve(&labels("b c")).unwrap();
        assert_eq!(
            (observed.mode, &*observed.pool.unwrap().name),
            (Mode::Observe, "b")
        );

        let counts = |pool: &PoolSummary| (pool.selected, pool.marked, pool.overlapping);
        let all: Vec<_> = summaries.iter().map(counts).collect();
        assert_eq!(all, [(2, 1, 1), (2, 0, 1), (0, 0, 0)]);
        assert_eq!(summaries[0].overlaps_with, BTreeSet::from(["b".to_owned()]));
    }
}
