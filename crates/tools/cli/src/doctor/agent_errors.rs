//! Reads what a few agents and their kubelets say is wrong, so that findings can quote it.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use serde::Deserialize;

use super::events;
use crate::aggregators::QUERY_TIMEOUT;
use crate::cluster::Cluster;

/// Each takes a request through a kubelet that may not respond.
const AGENTS_MAX: usize = 5;
const LOG_TAIL: &str = "container=swimlet&tailLines=100&limitBytes=100000";
const QUOTE_CHARS_MAX: usize = 300;

/// A line of the agent's log, in the JSON format that the manifests set.
#[derive(Deserialize)]
struct LogLine {
    timestamp: String,
    level: String,
    message: String,
    error: Option<String>,
}

/// Returns sentences about the agents of the first `nodes`, by node. `pods` has each node's agent pod.
/// A log that cannot be read, as with the role `swimlet-cli`, is left out.
pub(super) async fn gather<'a>(
    cluster: &Cluster,
    pods: &BTreeMap<String, String>,
    nodes: impl Iterator<Item = &'a String>,
) -> BTreeMap<String, String> {
    let mut seen = BTreeSet::new();
    let agents = nodes.filter(|node| seen.insert(*node));
    let agents = agents.filter_map(|node| pods.get_key_value(node));
    let quotes = agents.take(AGENTS_MAX).map(async |(node, pod)| {
        let (logged, warnings) = tokio::join!(
            latest_warning(cluster, pod),
            events::warnings(cluster, Some(pod.as_str()))
        );
        let logged = logged.map(|line| format!("The agent on {node} logged {line}"));
        let event = warnings
            .first()
            .map(|event| format!("Warning Event of {event}"));
        let parts = Vec::from_iter(logged.into_iter().chain(event));
        (!parts.is_empty()).then(|| (node.clone(), parts.join(". ")))
    });
    join_all(quotes).await.into_iter().flatten().collect()
}

async fn latest_warning(cluster: &Cluster, pod: &str) -> Option<String> {
    let namespace = &cluster.namespace;
    let path = format!("/api/v1/namespaces/{namespace}/pods/{pod}/log?{LOG_TAIL}");
    let response = cluster.send(&path, None, QUERY_TIMEOUT).await.ok()?;
    let lines = response.body.rsplit(|byte| *byte == b'\n');
    let mut lines = lines.filter_map(|line| serde_json::from_slice::<LogLine>(line).ok());
    let line = lines.find(|line| matches!(line.level.as_str(), "WARN" | "ERROR"))?;
    let error = line
        .error
        .map(|error| format!(" ({error:.QUOTE_CHARS_MAX$})"));
    // The cause may have ended since, so the quote has its time, without the fraction.
    Some(format!(
        "at {:.19}Z: {:.QUOTE_CHARS_MAX$}{}",
        line.timestamp,
        line.message,
        error.unwrap_or_default()
    ))
}
