//! The watch of `NodeLivenessPolicy` objects, which gives pools of nodes their own settings.
//!
//! Without the CRD, or without permission to list it, there are no policies.

mod status;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use kube::api::ObjectMeta;
use kube::{Resource, ResourceExt};
use serde::Deserialize;
use serde_json::{Value, json};
use swimlet_policy::NodeLivenessPolicy;
use swimlet_protocol::Backoff;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, MissedTickBehavior};

use crate::connection::access::DENIAL_CAUSES;
use crate::connection::fault::Fault;
use crate::objects::pools::{self, PolicyDefaults, PoolSummary, Pools, Summaries};
use crate::tasks::context::Context;
use crate::watches::list_watch::{Collection, Event, Failure, ListWatch, Watched};
use crate::watches::store::{NodeStore, UnknownBy};

/// The longest delay between attempts while the CRD or the permission is missing.
const UNAVAILABLE_RETRY_MAX: Duration = Duration::from_secs(30);
/// How long the CRD must be missing before the known policies are dropped. A proxy may answer 404 too.
const MISSING_FOR: Duration = Duration::from_secs(60);
/// How often the pools' nodes are counted. Each count matches every Node against every policy.
const COUNT_INTERVAL: Duration = Duration::from_secs(5);
/// How long the first list of Nodes waits for the first list of policies. A broken CRD must not
/// disable detection for good.
const FIRST_LIST_WAIT: Duration = Duration::from_secs(30);

/// A policy whose spec is not yet parsed, so that one unreadable object cannot hide the others.
#[derive(Deserialize)]
struct PolicyView {
    metadata: ObjectMeta,
    #[serde(default)]
    spec: Value,
    #[serde(default)]
    status: Value,
}

/// The policies that the watch has seen.
#[derive(Default)]
struct Known {
    policies: BTreeMap<String, NodeLivenessPolicy>,
    /// The policies of a list in progress.
    listed: BTreeMap<String, NodeLivenessPolicy>,
    is_forbidden: bool,
    /// The first of the 404 responses since the last list.
    missing_since: Option<Instant>,
}

/// The watch's results.
#[derive(Default)]
pub(crate) struct SharedPolicies {
    nodes_listed: Notify,
    pub(crate) pools: watch::Sender<Summaries>,
}

/// Runs the watch.
pub(crate) async fn run(context: Arc<Context>, shared: Arc<SharedPolicies>) {
    let defaults = PolicyDefaults {
        profile: context.config.profile,
        node_mark_delay: context.config.node_mark_delay,
    };
    // One ClusterRole grants both lists. From here on, a 403 cannot mean that it is not bound yet.
    shared.nodes_listed.notified().await;
    let path = NodeLivenessPolicy::url_path(&(), None);
    let collection = Collection::new(&context.clients.main, &path, None);
    let seed = context.seed(7);
    let unavailable = Backoff::new(Duration::from_secs(2), UNAVAILABLE_RETRY_MAX, seed);
    let mut events = ListWatch::new(collection, seed)
        .when_unavailable(unavailable)
        .events();
    let (mut known, mut applied) = (Known::default(), Pools::new(&[], defaults));
    let (policies, updates) = watch::channel(Vec::new());
    let follow = async {
        let mut recount = tokio::time::interval(COUNT_INTERVAL);
        recount.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let changed = tokio::select! {
                Some(event) = events.next() => known.handle(event),
                _ = recount.tick() => !known.policies.is_empty(),
            };
            if changed {
                let counted = apply(&context.store, &known, defaults, &mut applied);
                let summaries = counted.iter().map(|(_, summary)| summary.clone());
                shared.pools.send_replace(Some(summaries.collect()));
                policies.send_replace(counted);
            }
        }
    };
    tokio::select! {
        () = follow => {}
        () = status::write_forever(&context, updates) => {}
    }
}

impl SharedPolicies {
    /// Returns once the policies are known, so that no node is marked under the wrong settings.
    pub(crate) async fn first_list(&self) {
        self.nodes_listed.notify_one();
        let mut pools = self.pools.subscribe();
        let listed = tokio::time::timeout(FIRST_LIST_WAIT, pools.wait_for(Option::is_some));
        if listed.await.is_err() {
            tracing::warn!(
                "cannot list NodeLivenessPolicies; until that works, all nodes get the aggregator's \
                 own mode and profile"
            );
            self.pools.send_if_modified(|pools| {
                pools.get_or_insert_default();
                false
            });
        }
    }
}

impl Known {
    /// Returns whether `policies` is to be applied again.
    fn handle(&mut self, event: Event<PolicyView>) -> bool {
        match event {
            Event::ListStarted => self.listed.clear(),
            Event::Page(views) => self.listed.extend(views.into_iter().filter_map(parse)),
            Event::Listed => {
                self.is_forbidden = false;
                self.missing_since = None;
                self.policies = std::mem::take(&mut self.listed);
                return true;
            }
            Event::Applied(view) => {
                self.policies.remove(view.name());
                self.policies.extend(parse(view));
                return true;
            }
            Event::Deleted(view) => return self.policies.remove(view.name()).is_some(),
            Event::Failed(failure) => return self.failed(&failure),
            Event::Alive | Event::Expired | Event::RolledBack => {}
        }
        false
    }

    /// Returns whether the failure settles which policies there are.
    fn failed(&mut self, failure: &Failure) -> bool {
        match &failure.fault {
            Fault::NotFound => {
                let since = self.missing_since.get_or_insert_with(Instant::now);
                if since.elapsed() >= MISSING_FOR {
                    self.policies.clear();
                }
            }
            // The known policies stay in force: a lost permission must not turn Observe into Enforce.
            Fault::Forbidden { message } => {
                if !std::mem::replace(&mut self.is_forbidden, true) {
                    tracing::warn!(
                        "the aggregator may not watch NodeLivenessPolicies; \
                         {DENIAL_CAUSES}: {message}"
                    );
                }
            }
            fault => {
                let retry_in = failure.retry_in;
                tracing::warn!(
                    error = %fault,
                    retry_s = retry_in.as_secs(),
                    "cannot watch NodeLivenessPolicies; retrying"
                );
                return false;
            }
        }
        true
    }
}

/// Counts the pools, resolves all Nodes again if the settings differ from `applied`, and returns each policy with
/// its counts.
fn apply(
    store: &NodeStore,
    known: &Known,
    defaults: PolicyDefaults,
    applied: &mut Pools,
) -> Vec<(NodeLivenessPolicy, PoolSummary)> {
    let policies: Vec<_> = known.policies.values().cloned().collect();
    let nodes = std::iter::once_with(|| store.all()).flatten();
    let nodes = nodes.filter_map(|node| {
        let labels = store.labels(&node)?;
        Some((labels, store.unknown(&node) == Some(UnknownBy::Swimlet)))
    });
    let summaries = pools::summarize(&policies, nodes);
    let pools = Pools::new(&policies, defaults);
    if pools != *applied {
        store.set_resolver(pools.clone().into_resolver());
        *applied = pools;
        let names: Vec<_> = policies.iter().map(ResourceExt::name_any).collect();
        tracing::info!(policies = names.join(","), "applied NodeLivenessPolicies");
    }
    policies.into_iter().zip(summaries).collect()
}

impl PolicyView {
    fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }
}

impl Watched for PolicyView {
    fn resource_version(&self) -> &str {
        let version = self.metadata.resource_version.as_deref();
        version.unwrap_or_default()
    }
}

/// Parses a policy. One that this version cannot read, because the CRD is newer, puts its nodes in
/// observe mode.
fn parse(view: PolicyView) -> Option<(String, NodeLivenessPolicy)> {
    let name = view.name().to_owned();
    let cautious = json!({ "nodeSelector": view.spec["nodeSelector"], "mode": "Observe" });
    let spec = serde_json::from_value(view.spec).or_else(|error| {
        tracing::error!(
            policy = name,
            %error,
            "cannot read a NodeLivenessPolicy; its nodes are only observed, if its selector is valid"
        );
        serde_json::from_value(cautious)
    });
    let policy = NodeLivenessPolicy {
        metadata: ObjectMeta {
            name: view.metadata.name,
            generation: view.metadata.generation,
            ..ObjectMeta::default()
        },
        spec: spec.ok()?,
        status: serde_json::from_value(view.status).unwrap_or_default(),
    };
    Some((name, policy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_from_a_newer_crd_only_observes() {
        let spec = json!({ "nodeSelector": {}, "mode": "Enforce", "profile": "Instant" });
        let view = json!({ "metadata": { "name": "new" }, "spec": spec });
        let (name, policy) = parse(serde_json::from_value(view).unwrap()).unwrap();
        assert_eq!(name, "new");
        assert_eq!(policy.spec.mode, swimlet_policy::Mode::Observe);
    }

    #[tokio::test(start_paused = true)]
    async fn known_policies_outlast_a_403_and_a_brief_404() {
        let failed = |fault| {
            Event::Failed(Failure {
                verb: "list",
                fault,
                disconnected: false,
                retry_in: Duration::ZERO,
            })
        };
        let view = json!({ "metadata": { "name": "a" }, "spec": { "nodeSelector": {}, "mode": "Observe" } });
        let mut known = Known::default();
        known.handle(Event::Page(vec![serde_json::from_value(view).unwrap()]));
        assert!(known.handle(Event::Listed));
        known.handle(failed(Fault::Forbidden {
            message: String::new(),
        }));
        known.handle(failed(Fault::NotFound));
        assert_eq!(known.policies.len(), 1);
        tokio::time::advance(MISSING_FOR).await;
        known.handle(failed(Fault::NotFound));
        assert!(known.policies.is_empty());
    }
}
