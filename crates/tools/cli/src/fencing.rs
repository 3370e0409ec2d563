//! Policies and fences, as `status`, `explain`, `doctor` and the status page show them.
//!
//! They come from the API server, so they are available while no aggregator responds.

mod fence;
mod node;

use std::fmt::Debug;

use jiff::Timestamp;
use kube::Resource;
use kube::api::{Api, ListParams};
use serde::de::DeserializeOwned;
use swimlet_kube_io::Fault;
use swimlet_policy::NodeFence;

use crate::aggregators::Discovery;
use crate::cluster::Cluster;
use crate::text::Page;
pub(crate) use fence::Fence;
pub(crate) use node::NodeFencing;

/// The result of a list request.
pub(crate) type Listed<K> = Result<Vec<K>, Unreadable>;

/// Why a read from the API server failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    /// The user lacks this permission.
    #[error("your account is not allowed to {0}")]
    Forbidden(String),
    /// This request failed for another reason.
    #[error("cannot {0}: {1}")]
    Failed(String, Fault),
}

impl Unreadable {
    /// `request` is in RBAC terms, such as `list pods`.
    pub(crate) fn new(request: String, fault: Fault) -> Self {
        match fault {
            Fault::Forbidden { .. } => Self::Forbidden(request),
            fault => Self::Failed(request, fault),
        }
    }
}

/// Lists a custom resource. Without its CRD there are no objects.
pub(crate) async fn list<K>(cluster: &Cluster) -> Listed<K>
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
{
    let api = Api::<K>::all(cluster.client.clone());
    let request = format!("list {}.{}", K::plural(&()), K::group(&()));
    match cluster.call(api.list(&ListParams::default())).await {
        Ok(list) => Ok(list.items),
        Err(Fault::NotFound) => Ok(Vec::new()),
        Err(fault) => Err(Unreadable::new(request, fault)),
    }
}

/// Whether a failed list may hide something. The API server answers 403 even without the CRD, and a
/// cluster without policies needs no permission for them.
pub(crate) fn may_have_policies(discovery: &Discovery) -> bool {
    discovery
        .best_status()
        .is_none_or(|status| !status.policies.is_empty())
}

/// Returns the objects, or adds the reason to the errors that the command prints.
pub(crate) fn or_record_error<K>(listed: Listed<K>, discovery: &mut Discovery) -> Vec<K> {
    listed.unwrap_or_else(|why| {
        match why {
            _ if !may_have_policies(discovery) => {}
            Unreadable::Forbidden(request) => discovery.missing_permissions.push(request),
            Unreadable::Failed(..) => discovery.errors.push(why.to_string()),
        }
        Vec::new()
    })
}

/// Returns the fences that have not ended, stalled ones first.
pub(crate) fn open(objects: &[NodeFence], now: Timestamp) -> Vec<Fence> {
    let fences = objects.iter().filter_map(|object| Fence::of(object, now));
    let mut fences: Vec<_> = fences.filter(|fence| !fence.has_ended()).collect();
    fences.sort_by_key(|fence| !fence.stalled);
    fences
}

/// Adds the table of open fences to the output of `status`.
pub(crate) fn table(page: &mut Page, fences: &[Fence], most: usize) {
    if fences.is_empty() {
        return;
    }
    page.heading("Fences");
    let mut rows = vec![["NODE", "FOR", "PHASE"].map(str::to_owned)];
    rows.extend(fences.iter().take(most).map(|fence| {
        let stalled = if fence.stalled { ", stalled" } else { "" };
        let phase = format!("{:?} ({}){stalled}", fence.phase, fence.reason);
        [fence.node.clone(), fence.age(), phase]
    }));
    page.table(&rows);
    if fences.len() > most {
        let more = fences.len() - most;
        page.paragraph(&format!("… and {more} more; use -o json to list them all."));
    }
}

#[cfg(test)]
pub(crate) mod tests;
