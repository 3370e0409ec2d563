//! Lists Services and EndpointSlices, a few at a time.

use std::sync::Mutex;
use std::time::Duration;

use kube::api::{ListParams, VersionMatch};
use serde::de::DeserializeOwned;
use swimlet_client::NAMESPACES_AT_ONCE;
use swimlet_protocol::lock;
use tokio::time::Instant;

use crate::connection::fault::Fault;
use crate::connection::requests;
use crate::objects::service::{SERVICE_NAME_LABEL, Service, Slice, slices_path};
use crate::writes::context::MarkContext;

/// The Services per page, about 0.5 MB.
const SERVICES_PER_PAGE: u32 = 250;
/// The slices per page: 0.6 MB with the controller's default of 100 endpoints in each.
const SLICES_PER_PAGE: u32 = 20;
/// The Services whose slices one list selects. Most have one slice, so one page usually has them all.
pub(crate) const SERVICES_PER_LIST: usize = 20;
/// The concurrent lists of Services and slices, for all nodes together. Each takes up to 3 MB while
/// its page is decoded, and several seats of the API server.
pub(super) const LISTS_AT_ONCE: usize = NAMESPACES_AT_ONCE;
/// How often an API server confirms that its watch cache is current. A consistent list waits for that.
const CACHE_CONFIRMED_EVERY: Duration = Duration::from_millis(100);

/// The resourceVersion of the latest consistent list of one resource, and when that list ended.
///
/// The lists that follow at once read the same version. If each were consistent, the lists for a lost zone would
/// spend most of their time waiting.
#[derive(Debug, Default)]
pub(crate) struct Snapshot(Mutex<Option<(Instant, String)>>);

impl Snapshot {
    fn record(&self, now: Instant, version: String) {
        *lock(&self.0) = Some((now, version)).filter(|(_, version)| !version.is_empty());
    }

    /// Returns the version, unless a consistent list is due.
    fn version(&self, now: Instant) -> Option<String> {
        let (ended, version) = lock(&self.0).clone()?;
        (now - ended < CACHE_CONFIRMED_EVERY).then_some(version)
    }
}

/// Lists the namespace's Services that follow their pods' readiness. With a new `snapshot`, the read is consistent.
pub(crate) async fn list_services(
    context: &MarkContext,
    snapshot: &Snapshot,
    namespace: &str,
) -> Result<Vec<Service>, Fault> {
    let path = format!("/api/v1/namespaces/{namespace}/services");
    let (params, mut all) = (ListParams::default().limit(SERVICES_PER_PAGE), Vec::new());
    let add = |it: Service| all.extend(it.follows_readiness().then_some(it));
    for_each(context, snapshot, &path, params, add).await?;
    Ok(all)
}

/// Returns the label selector for the slices of these Services, at most [`SERVICES_PER_LIST`].
pub(crate) fn slices_of<'a>(services: impl Iterator<Item = &'a str>) -> String {
    let names = Vec::from_iter(services).join(",");
    format!("{SERVICE_NAME_LABEL} in ({names})")
}

/// Lists the namespace's slices that match a label selector. With a new `snapshot`, the read is consistent.
pub(crate) async fn for_each_slice(
    context: &MarkContext,
    snapshot: &Snapshot,
    namespace: &str,
    selector: &str,
    visit: impl FnMut(Slice),
) -> Result<(), Fault> {
    let params = ListParams::default()
        .labels(selector)
        .limit(SLICES_PER_PAGE);
    for_each(context, snapshot, &slices_path(namespace), params, visit).await
}

async fn for_each<T: DeserializeOwned>(
    context: &MarkContext,
    snapshot: &Snapshot,
    path: &str,
    params: ListParams,
    visit: impl FnMut(T),
) -> Result<(), Fault> {
    // The semaphore is never closed.
    let _permit = context.pods.lists.acquire().await;
    if let Some(version) = snapshot.version(Instant::now()) {
        // `NotOlderThan` would time out on a server that cannot ask its etcd to advance the cache.
        let params = params.at(&version).matching(VersionMatch::Exact);
        requests::for_each(&context.client, path, params, visit).await?;
    } else {
        let version = requests::for_each(&context.client, path, params, visit).await?;
        snapshot.record(Instant::now(), version);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_read_again_only_for_a_tenth_of_a_second() {
        let (snapshot, ended) = (Snapshot::default(), Instant::now());
        let version_after = |ms| snapshot.version(ended + Duration::from_millis(ms));
        assert_eq!(version_after(0), None);
        snapshot.record(ended, "7".to_owned());
        assert_eq!([99, 100].map(version_after), [Some("7".to_owned()), None]);
        snapshot.record(ended, String::new());
        assert_eq!(version_after(0), None);
    }
}
