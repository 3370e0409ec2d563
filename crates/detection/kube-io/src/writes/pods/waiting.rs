//! The watches of the pods that delay the mark of their Node.
//!
//! Every aggregator watches, so a failure costs no further request, and a new leader knows the pods
//! from the start. While they are unknown, every Node's mark is delayed. That is safe, and the pod
//! controller still marks replicas. Where every delay is long enough anyway, nothing is watched.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use swimlet_judge::{WAITING_POD_DELAY, WaitingPods};
use swimlet_protocol::{Backoff, NodeName};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

use crate::connection::fault::Fault;
use crate::objects::node::slim_metadata;
use crate::objects::pod_selectors::is_exempt;
use crate::objects::pools::Summaries;
use crate::tasks::context::Context;
use crate::watches::list_watch::{Collection, Event, ListWatch, Watched};
use crate::watches::policy_watch::SharedPolicies;
use swimlet_kube_logic::NODES_MAX;

/// How long the known pods count after a watch last worked. It outlasts a quiet watch (30 s) whose
/// connection then goes silent (35 s), and the retry.
const KNOWN_FOR: Duration = Duration::from_secs(90);
/// How often changes are published. Each time visits every selected pod.
const PUBLISH_EVERY: Duration = Duration::from_millis(500);
/// The pods per selector, about 10 MB. With more, the pods count as unknown.
const PODS_MAX: usize = 4 * NODES_MAX;
/// The delays between lists while the permission to list or watch is missing.
const FORBIDDEN_RETRY_MIN: Duration = Duration::from_secs(5);
const FORBIDDEN_RETRY_MAX: Duration = Duration::from_secs(30);

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodView {
    #[serde(deserialize_with = "slim_metadata")]
    metadata: ObjectMeta,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: String,
}

/// What the watch of one selector has seen.
#[derive(Default)]
struct Selected {
    pods: Pods,
    /// The pods of a list in progress.
    listed: Pods,
    /// When `pods` was last known to be current.
    current_at: Option<Instant>,
}

#[derive(Default)]
struct Pods {
    /// The node of each pod, by `NAMESPACE/NAME`.
    nodes: BTreeMap<String, NodeName>,
    /// Whether a pod was dropped since the list, because of [`PODS_MAX`].
    has_overflowed: bool,
}

/// Keeps `published` current while some node may have a shorter delay than such a pod gives it. Never returns.
pub(crate) async fn run(
    context: Arc<Context>,
    policies: Arc<SharedPolicies>,
    published: watch::Sender<Arc<WaitingPods>>,
) {
    // The setting is read once, and lasts as long as the process.
    let selectors = Vec::from_iter(
        context
            .config
            .pod_selectors
            .iter()
            .map(|it| &*it.to_string().leak()),
    );
    let default = context.config.node_mark_delay;
    let is_needed = |pools: &Summaries| {
        let own = pools.iter().flat_map(|pools| pools.iter());
        let mut delays = own.filter_map(|pool| pool.node_mark_delay).chain([default]);
        delays.any(|delay| delay < WAITING_POD_DELAY)
    };
    let mut pools = policies.pools.subscribe();
    while pools.wait_for(is_needed).await.is_ok() {
        tokio::select! {
            () = follow(&context, &selectors, &published) => {}
            _ = pools.wait_for(|pools| !is_needed(pools)) => {}
        }
        published.send_replace(Arc::new(WaitingPods::Unknown));
    }
}

async fn follow(
    context: &Context,
    selectors: &[&'static str],
    published: &watch::Sender<Arc<WaitingPods>>,
) {
    let watches = selectors.iter().enumerate().map(|(index, &selector)| {
        let pods = Collection::new(&context.clients.main, "/api/v1/pods", Some(selector));
        let seed = context.seed(100 + index as u64);
        let forbidden = Backoff::new(FORBIDDEN_RETRY_MIN, FORBIDDEN_RETRY_MAX, seed);
        let events = ListWatch::new(pods, seed).when_unavailable(forbidden);
        events.events().map(move |event| (index, event))
    });
    let mut events = stream::select_all(Vec::from_iter(watches));
    let mut all = Vec::from_iter(selectors.iter().map(|_| Selected::default()));
    let mut ticker = tokio::time::interval(PUBLISH_EVERY);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut has_changes = true;
    loop {
        tokio::select! {
            Some((index, event)) = events.next() => has_changes |= all[index].handle(event),
            _ = ticker.tick() => {
                let was_known = **published.borrow() != WaitingPods::Unknown;
                let is_known = all.iter().all(Selected::is_known);
                if was_known && !is_known {
                    tracing::warn!("the pods that wait for their Node are unknown; every Node's mark is delayed");
                }
                if std::mem::take(&mut has_changes) || is_known != was_known {
                    published.send_replace(Arc::new(by_node(&all)));
                }
            }
        }
    }
}

fn by_node(all: &[Selected]) -> WaitingPods {
    if !all.iter().all(Selected::is_known) {
        return WaitingPods::Unknown;
    }
    let pods = all.iter().flat_map(|selected| &selected.pods.nodes);
    let pods = pods.map(|(pod, node)| (node.clone(), pod.clone()));
    WaitingPods::Known(pods.collect())
}

impl Selected {
    /// Returns whether the pods may have changed.
    fn handle(&mut self, event: Event<PodView>) -> bool {
        let has_changed = match event {
            Event::Listed => {
                self.pods = std::mem::take(&mut self.listed);
                true
            }
            Event::Applied(pod) => self.pods.set(pod.name(), pod.delayed_node()),
            Event::Deleted(pod) => self.pods.set(pod.name(), None),
            Event::Alive => false,
            Event::ListStarted | Event::Expired | Event::RolledBack => {
                self.listed = Pods::default();
                return false;
            }
            Event::Page(pods) => {
                for pod in pods {
                    self.listed.set(pod.name(), pod.delayed_node());
                }
                return false;
            }
            // The Node watch reports an API outage.
            Event::Failed(failure)
                if self.is_known() && !matches!(failure.fault, Fault::Forbidden { .. }) =>
            {
                return false;
            }
            Event::Failed(failure) => {
                tracing::warn!(
                    error = %failure.fault,
                    retry_s = failure.retry_in.as_secs(),
                    "cannot {} the pods that wait for their Node; retrying",
                    failure.verb
                );
                return false;
            }
        };
        self.current_at = Some(Instant::now());
        has_changed
    }

    fn is_known(&self) -> bool {
        !self.pods.has_overflowed && self.current_at.is_some_and(|at| at.elapsed() < KNOWN_FOR)
    }
}

impl Pods {
    /// Returns whether that changed anything.
    fn set(&mut self, pod: String, node: Option<NodeName>) -> bool {
        let before = self.nodes.remove(&pod);
        let has_changed = before != node;
        match node {
            Some(node) if self.nodes.len() < PODS_MAX => drop(self.nodes.insert(pod, node)),
            Some(_) => self.has_overflowed = true,
            None => {}
        }
        has_changed
    }
}

impl PodView {
    fn name(&self) -> String {
        let namespace = self.metadata.namespace.as_deref().unwrap_or_default();
        let name = self.metadata.name.as_deref().unwrap_or_default();
        format!("{namespace}/{name}")
    }

    /// Returns the pod's node, unless it has none, has finished or is exempt.
    fn delayed_node(&self) -> Option<NodeName> {
        let has_finished = matches!(&*self.status.phase, "Succeeded" | "Failed");
        let is_exempt = self.metadata.annotations.as_ref().is_some_and(is_exempt);
        let node = self.spec.node_name.parse().ok();
        node.filter(|_| !has_finished && !is_exempt)
    }
}

impl Watched for PodView {
    fn resource_version(&self) -> &str {
        let version = self.metadata.resource_version.as_deref();
        version.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(name: &str, node: &str, phase: &str) -> PodView {
        let metadata = json!({"namespace": "db", "name": name});
        let pod =
            json!({"metadata": metadata, "spec": {"nodeName": node}, "status": {"phase": phase}});
        serde_json::from_value(pod).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn pods_are_known_from_a_complete_list_until_the_watch_has_failed_for_long() {
        let mut all = [Selected::default()];
        let pods = [
            ("1", "a", "Running"),
            ("2", "b", "Failed"),
            ("3", "", "Pending"),
        ];
        let pods = pods.map(|(name, node, phase)| pod(name, node, phase));
        all[0].handle(Event::Page(pods.into()));
        assert_eq!(by_node(&all), WaitingPods::Unknown);
        all[0].handle(Event::Listed);
        let known = WaitingPods::Known([("a".parse().unwrap(), "db/1".to_owned())].into());
        assert_eq!(by_node(&all), known);
        assert!(!all[0].handle(Event::Applied(pod("1", "a", "Running"))));

        all[0].handle(Event::ListStarted);
        tokio::time::advance(KNOWN_FOR / 2).await;
        assert_eq!(by_node(&all), known, "a new list keeps the old pods");
        tokio::time::advance(KNOWN_FOR / 2).await;
        assert_eq!(by_node(&all), WaitingPods::Unknown);
        all[0].handle(Event::Listed);
        assert_eq!(by_node(&all), WaitingPods::default());
    }

    #[test]
    fn too_many_pods_count_as_unknown() {
        let mut selected = Selected::default();
        selected.handle(Event::Listed);
        for index in 0..=PODS_MAX {
            assert!(selected.is_known());
            selected.pods.set(index.to_string(), "a".parse().ok());
        }
        assert!(!selected.is_known());
    }
}
