//! From policies and Node labels to each Node's settings and each pool's counts. No I/O.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt;
use swimlet_judge::{Limit, Mode, Percent, Policy, Profile};
use swimlet_policy::{self as crd, Defaults, NodeLivenessPolicy};

use crate::objects::policy::{Labels, PolicyResolver};

/// The current pools, sorted by name; `None` until the first list has ended.
pub(crate) type Summaries = Option<Arc<[PoolSummary]>>;

/// The nodes that one `NodeLivenessPolicy` selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolSummary {
    /// The policy's name.
    pub name: String,
    /// The policy's mode.
    pub mode: Mode,
    /// The policy's own node mark delay, if it has one.
    pub node_mark_delay: Option<Duration>,
    /// How many nodes it selects.
    pub selected: usize,
    /// How many of them swimlet has marked.
    pub marked: usize,
    /// How many of them another policy selects too.
    pub overlapping: usize,
    /// The names of those other policies.
    pub overlaps_with: BTreeSet<String>,
}

/// The aggregator's values for the settings that a policy leaves unset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PolicyDefaults {
    pub(crate) profile: Profile,
    pub(crate) node_mark_delay: Duration,
}

/// The settings of all policies that affect marking.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Pools {
    /// Without status and fencing, so that a change to those does not resolve all Nodes again.
    policies: Vec<NodeLivenessPolicy>,
    /// The names of those that enforce fencing.
    fencing: BTreeSet<String>,
    defaults: Defaults,
    default_delay: Duration,
}

impl Pools {
    pub(crate) fn new(policies: &[NodeLivenessPolicy], fallback: PolicyDefaults) -> Self {
        let settings = |policy: &NodeLivenessPolicy| {
            let mut spec = policy.spec.clone();
            spec.fencing = None;
            NodeLivenessPolicy::new(&policy.name_any(), spec)
        };
        let defaults = Defaults {
            // Unused: the Node store has the mode of nodes without a policy.
            mode: crd::Mode::Observe,
            profile: match fallback.profile {
                Profile::Fast => crd::Profile::Fast,
                Profile::Default => crd::Profile::Default,
                Profile::Cautious => crd::Profile::Cautious,
            },
        };
        let fences = |policy: &&NodeLivenessPolicy| {
            (policy.spec.fencing.as_ref()).is_some_and(|it| it.mode == crd::Mode::Enforce)
        };
        Self {
            policies: policies.iter().map(settings).collect(),
            fencing: policies
                .iter()
                .filter(fences)
                .map(ResourceExt::name_any)
                .collect(),
            defaults,
            default_delay: fallback.node_mark_delay,
        }
    }

    pub(crate) fn into_resolver(self) -> PolicyResolver {
        PolicyResolver::new(move |labels| self.resolve(labels))
    }

    /// Returns a node's settings in the judge's types; `None` if no policy selects it.
    fn resolve(&self, labels: &Labels) -> Option<Policy> {
        let resolved = crd::resolve(&self.policies, labels);
        if resolved.policies().is_empty() {
            return None;
        }
        let mut settings = Policy::new(
            mode(resolved.mode(self.defaults)),
            profile(resolved.profile(self.defaults)),
        );
        settings.node_mark_delay = resolved.node_mark_delay(self.default_delay);
        // A node with several policies is never fenced.
        settings.is_fenced =
            matches!(resolved.policies(), [only] if self.fencing.contains(&only.name_any()));
        for policy in resolved.policies() {
            if let Some(max_marked) = policy.spec.max_marked {
                let (name, mode) = (policy.name_any(), mode(policy.spec.mode));
                settings = settings.in_pool(&name, limit(max_marked), mode);
            }
        }
        Some(settings)
    }
}

/// Counts each policy's nodes. `nodes` yields a Node's labels and whether swimlet has marked it.
pub(crate) fn summarize(
    policies: &[NodeLivenessPolicy],
    nodes: impl Iterator<Item = (Labels, bool)>,
) -> Vec<PoolSummary> {
    let empty = |policy: &NodeLivenessPolicy| PoolSummary {
        name: policy.name_any(),
        mode: mode(policy.spec.mode),
        node_mark_delay: (policy.spec.node_mark_delay_seconds)
            .map(|seconds| Duration::from_secs(seconds.into())),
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

const fn mode(mode: crd::Mode) -> Mode {
    match mode {
        crd::Mode::Observe => Mode::Observe,
        crd::Mode::Enforce => Mode::Enforce,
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

    fn defaults(profile: Profile) -> PolicyDefaults {
        PolicyDefaults {
            profile,
            node_mark_delay: swimlet_judge::DEFAULT_NODE_MARK_DELAY,
        }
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
            Pools::new(&policies, defaults(Profile::Cautious)),
            summaries,
        )
    }

    #[test]
    fn a_node_gets_its_policy_or_none() {
        let (pools, _) = example();
        let fast =
            Policy::new(Mode::Enforce, Profile::Fast).in_pool("a", Limit::Count(3), Mode::Enforce);
        assert_eq!(pools.resolve(&labels("a")), Some(fast));
        let none = Policy::new(Mode::Enforce, Profile::Cautious).in_pool(
            "c",
            Limit::Count(0),
            Mode::Enforce,
        );
        assert_eq!(pools.resolve(&labels("c")), Some(none));
        assert_eq!(pools.resolve(&labels("x")), None);
    }

    #[test]
    fn overlapping_policies_resolve_to_the_most_cautious_settings() {
        let (pools, summaries) = example();
        let tenth = Limit::Percent(Percent::new(10).unwrap());
        let observed = Policy::new(Mode::Observe, Profile::Cautious)
            .in_pool("a", Limit::Count(3), Mode::Enforce)
            .in_pool("b", tenth, Mode::Observe);
        assert_eq!(pools.resolve(&labels("a b")), Some(observed));
        let enforced = Policy::new(Mode::Enforce, Profile::Cautious)
            .in_pool("a", Limit::Count(3), Mode::Enforce)
            .in_pool("c", Limit::Count(0), Mode::Enforce);
        assert_eq!(pools.resolve(&labels("a c")), Some(enforced));

        let counts = |pool: &PoolSummary| (pool.selected, pool.marked, pool.overlapping);
        let all: Vec<_> = summaries.iter().map(counts).collect();
        assert_eq!(all, [(2, 1, 1), (2, 0, 1), (0, 0, 0)]);
        assert_eq!(summaries[0].overlaps_with, BTreeSet::from(["b".to_owned()]));
    }

    #[test]
    fn a_node_gets_the_longest_delay_of_its_policies() {
        let delayed = |seconds| json!({ "mode": "Enforce", "nodeMarkDelaySeconds": seconds });
        let policies = [
            policy("none", "none", delayed(0)),
            policy("long", "long", delayed(60)),
            policy("unset", "unset", json!({ "mode": "Enforce" })),
        ];
        let pools = Pools::new(&policies, defaults(Profile::Default));
        let delay = |keys| pools.resolve(&labels(keys)).unwrap().node_mark_delay;
        let delays = ["none", "unset", "none unset", "none long unset"].map(delay);
        assert_eq!(delays, [0, 40, 40, 60].map(Duration::from_secs));
    }

    #[test]
    fn a_node_is_fenced_only_if_its_one_policy_enforces_fencing() {
        let fencing = |mode| json!({ "mode": "Enforce", "fencing": { "mode": mode } });
        let policies = [
            policy("fences", "fences", fencing("Enforce")),
            policy("observes", "observes", fencing("Observe")),
            policy("plain", "plain", json!({ "mode": "Enforce" })),
        ];
        let pools = Pools::new(&policies, defaults(Profile::Default));
        let is_fenced = |keys| pools.resolve(&labels(keys)).unwrap().is_fenced;
        let fenced = ["fences", "observes", "plain", "fences plain"].map(is_fenced);
        assert_eq!(fenced, [true, false, false, false]);
    }

    /// Otherwise every status write would resolve all Nodes again, under the Node store's lock.
    #[test]
    fn status_and_observed_fencing_are_no_change_of_settings() {
        let old = policy("a", "a", json!({ "mode": "Enforce" }));
        let mut new = policy("a", "a", json!({ "mode": "Enforce", "fencing": {} }));
        new.metadata.generation = Some(2);
        new.status = Some(crd::NodeLivenessPolicyStatus::default());
        let settings = |policy| Pools::new(&[policy], defaults(Profile::Default));
        assert_eq!(settings(old), settings(new));
    }
}
