//! The agent pods of a loopback cluster, and their kubelets' echoes of heartbeat requests (ADR 39).
//!
//! Without echoes, the second of two failures in a minute waits for two Lease periods. One watch
//! serves all kubelets, because a watch for each would need thousands of sockets.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Client, ResourceExt};
use serde_json::json;
use swimlet_kube_io::{AGENT_SELECTOR, HEARTBEAT_TOLERATION, REQUESTS_AT_ONCE};
use swimlet_protocol::lock;
use tokio::time::sleep;

use crate::loopback::NAMESPACE;

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The agent pods, for the demo and the benchmarks. Each pod has its node's name.
#[derive(Clone)]
pub struct AgentPods {
    api: Api<Pod>,
    powered_off: Arc<Mutex<HashSet<String>>>,
}

impl AgentPods {
    /// Creates no pod yet.
    pub fn new(client: Client) -> Self {
        Self {
            api: Api::namespaced(client, NAMESPACE),
            powered_off: Arc::default(),
        }
    }

    /// Creates a node's pod. Call it before the node's kubelet starts.
    pub async fn create(&self, node: &str) -> anyhow::Result<()> {
        let labels = AGENT_SELECTOR
            .split(',')
            .filter_map(|label| label.split_once('='));
        let pod = serde_json::from_value(json!({
            "metadata": {"name": node, "labels": labels.collect::<BTreeMap<_, _>>()},
            "spec": {
                "nodeName": node,
                "containers": [{"name": "swimlet", "image": "swimlet"}],
                "tolerations": [
                    {"operator": "Exists", "effect": "NoSchedule"},
                    {"key": HEARTBEAT_TOLERATION, "operator": "Exists", "effect": "NoExecute"},
                ],
            },
        }))?;
        self.api.create(&PostParams::default(), &pod).await?;
        Ok(())
    }

    /// Stops the node's echoes.
    pub fn power_off(&self, node: &str) {
        self.powered_off().insert(node.to_owned());
    }

    /// Resumes the node's echoes, also for a request that was made while the node was off.
    pub async fn power_on(&self, node: &str) -> anyhow::Result<()> {
        self.powered_off().remove(node);
        if let Some(pod) = self.api.get_opt(node).await? {
            self.echo(pod).await;
        }
        Ok(())
    }

    /// Echoes requests until it is cancelled.
    pub async fn echo_requests(self) {
        let pods = watcher(self.api.clone(), watcher::Config::default());
        let pods = pods.default_backoff().applied_objects();
        pods.for_each_concurrent(REQUESTS_AT_ONCE, |pod| async {
            match pod {
                Ok(pod) => self.echo(pod).await,
                Err(error) => tracing::debug!(%error, "the watch of agent pods restarts"),
            }
        })
        .await;
    }

    async fn echo(&self, pod: Pod) {
        let (node, generation) = (pod.name_any(), pod.metadata.generation);
        if pod.status.and_then(|status| status.observed_generation) >= generation {
            return;
        }
        let patch = Patch::Merge(json!({"status": {"observedGeneration": generation}}));
        let params = PatchParams::default();
        while !self.powered_off().contains(&node) {
            let Err(error) = self.api.patch_status(&node, &params, &patch).await else {
                return;
            };
            tracing::debug!(node, %error, "an echo failed");
            sleep(RETRY_AFTER).await;
        }
    }

    fn powered_off(&self) -> MutexGuard<'_, HashSet<String>> {
        lock(&self.powered_off)
    }
}
