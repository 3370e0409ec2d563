//! Refuses a reason that was meant as Nodes or a duration. Other commands take a Node in that place, and the mistake
//! would pause the whole cluster for ever.

use std::time::Duration;

use anyhow::bail;
use futures::future::join_all;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use swimlet_kube_io::Fault;
use swimlet_protocol::NodeName;
use tokio::time::timeout;

use super::Options;
use crate::caller;
use crate::cluster::Cluster;
use crate::text::{node_name, parse_duration, sanitize};

/// A slow API server must not hold up the emergency stop for long.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// If this many words are Nodes, so are the rest.
const LOOKUPS_MAX: usize = 10;

/// Fails with the right command if `reason` has only Node names and at most one duration.
pub(super) async fn check(
    cluster: &Cluster,
    options: &Options,
    lasts: Option<SignedDuration>,
    reason: &str,
) -> anyhow::Result<()> {
    let words = reason
        .split([' ', ',', '\n'])
        .filter(|word| !word.is_empty());
    let words = if parse_duration(reason.trim()).is_ok() {
        vec![reason.trim()]
    } else {
        words.collect()
    };
    let (durations, names): (Vec<_>, Vec<_>) = words
        .into_iter()
        .partition(|word| parse_duration(word).is_ok());
    let is_empty = durations.is_empty() && names.is_empty();
    if is_empty || durations.len() > 1 || !are_nodes(cluster, &names).await {
        return Ok(());
    }
    let nodes = options
        .nodes
        .iter()
        .map(String::as_str)
        .chain(names.iter().map(|name| node_name(name)));
    let nodes = Some(Vec::from_iter(nodes).join(",")).filter(|nodes| !nodes.is_empty());
    let lasts = lasts.or_else(|| parse_duration(durations.first()?).ok());
    let flags = [
        ("--node", nodes),
        ("-l", options.selector.clone()),
        (
            "--for",
            lasts.map(|lasts| format!("{lasts:#}").replace(' ', "")),
        ),
    ];
    let flags = flags
        .into_iter()
        .filter_map(|(flag, value)| Some(format!(" {flag} {}", caller::quote(&value?))));
    let command = caller::command(&format!("swimlet pause{}", String::from_iter(flags)));
    let kind = if names.is_empty() {
        "a duration"
    } else {
        "Node names"
    };
    bail!(
        "the reason {reason:?} has only {kind}; nothing was changed. Did you mean this?\n  {}",
        sanitize(&command)
    )
}

/// Beside a Node, or where the lookup fails, a name with a digit counts as one too. It may be misspelt.
async fn are_nodes(cluster: &Cluster, words: &[&str]) -> bool {
    if words.is_empty()
        || words
            .iter()
            .any(|word| node_name(word).parse::<NodeName>().is_err())
    {
        return words.is_empty();
    }
    let api = Api::<Node>::all(cluster.client.clone());
    let is_numbered = |word: &str| word.contains(|c: char| c.is_ascii_digit());
    let is_node = async |word: &&str| {
        node_name(word) != *word
            || match timeout(LOOKUP_TIMEOUT, cluster.call(api.get(word))).await {
                Ok(Ok(_)) => true,
                Ok(Err(Fault::NotFound)) => false,
                _ => is_numbered(word),
            }
    };
    let found = join_all(words.iter().take(LOOKUPS_MAX).map(is_node)).await;
    found.contains(&true)
        && words
            .iter()
            .zip(found)
            .all(|(word, is_node)| is_node || is_numbered(word))
}
