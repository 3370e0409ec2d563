//! Lists Services and EndpointSlices, a few at a time.

use std::sync::Mutex;
use std::time::Duration;

use kube::api::{ListParams, VersionMatch};
use serde::de::DeserializeOwned;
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
/// How long a consistent list's resourceVersion is reused, from the start of that list. It waits up to half of that
/// for the API server to confirm its watch cache, which happens at most every 100 ms.
const REUSED_FOR: Duration = Duration::from_millis(200);
/// How long none is reused after such a list has timed out. With an old etcd, the cache may not reach the version.
const SUSPENDED_FOR: Duration = Duration::from_mins(1);

/// How new the next list of one resource must be.
///
/// It need only be as new as a recent consistent list. If each were consistent, the lists for a lost zone would spend
/// most of their time waiting.
#[derive(Debug, Default)]
pub(crate) struct Freshness(Mutex<Reuse>);

#[derive(Debug, Default)]
enum Reuse {
    #[default]
    Nothing,
    /// The resourceVersion of the consistent list that began last.
    Version {
        began: Instant,
        version: String,
    },
    Suspended {
        until: Instant,
    },
}

impl Freshness {
    fn record(&self, began: Instant, version: String) {
        let mut reuse = lock(&self.0);
        match *reuse {
            Reuse::Version { began: latest, .. } if began < latest => {}
            Reuse::Suspended { until } if began < until => {}
            _ => *reuse = Reuse::Version { began, version },
        }
    }

    fn suspend(&self, now: Instant) {
        let until = now + SUSPENDED_FOR;
        *lock(&self.0) = Reuse::Suspended { until };
    }

    /// Returns the version, unless a consistent list is due.
    fn version(&self, now: Instant) -> Option<String> {
        let Reuse::Version { began, version } = &*lock(&self.0) else {
            return None;
        };
        (now - *began < REUSED_FOR && !version.is_empty()).then(|| version.clone())
    }
}

/// Lists the namespace's Services that follow their pods' readiness. With a new `freshness`, the read is consistent.
pub(crate) async fn list_services(
    context: &MarkContext,
    freshness: &Freshness,
    namespace: &str,
) -> Result<Vec<Service>, Fault> {
    let path = format!("/api/v1/namespaces/{namespace}/services");
    let (params, mut all) = (ListParams::default().limit(SERVICES_PER_PAGE), Vec::new());
    let add = |it: Service| all.extend(it.follows_readiness().then_some(it));
    for_each(context, freshness, &path, params, add).await?;
    Ok(all)
}

/// Returns the label selector for the slices of these Services, at most [`SERVICES_PER_LIST`].
pub(crate) fn slices_of<'a>(services: impl Iterator<Item = &'a str>) -> String {
    let names = Vec::from_iter(services).join(",");
    format!("{SERVICE_NAME_LABEL} in ({names})")
}

/// Lists the namespace's slices that match a label selector. With a new `freshness`, the read is consistent.
pub(crate) async fn for_each_slice(
    context: &MarkContext,
    freshness: &Freshness,
    namespace: &str,
    selector: &str,
    visit: impl FnMut(Slice),
) -> Result<(), Fault> {
    let params = ListParams::default()
        .labels(selector)
        .limit(SLICES_PER_PAGE);
    for_each(context, freshness, &slices_path(namespace), params, visit).await
}

async fn for_each<T: DeserializeOwned>(
    context: &MarkContext,
    freshness: &Freshness,
    path: &str,
    params: ListParams,
    visit: impl FnMut(T),
) -> Result<(), Fault> {
    // The semaphore is never closed.
    let _permit = context.pods.lists.acquire().await;
    let began = Instant::now();
    let Some(version) = freshness.version(began) else {
        let version = requests::for_each(&context.client, path, params, visit).await?;
        freshness.record(began, version);
        return Ok(());
    };
    // With `Exact`, many servers would read the whole namespace from etcd.
    let params = params.at(&version).matching(VersionMatch::NotOlderThan);
    let listed = requests::for_each(&context.client, path, params, visit).await;
    if listed.as_ref().is_err_and(Fault::may_be_unreached_version) {
        freshness.suspend(Instant::now());
    }
    listed.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_the_list_that_began_last_is_reused_for_200_ms() {
        let (freshness, start) = (Freshness::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        let version = |ms: u64| Some(ms.to_string());
        assert_eq!(freshness.version(at(0)), None);
        for began in [50, 0] {
            freshness.record(at(began), began.to_string());
        }
        let versions = [249, 250].map(|ms| freshness.version(at(ms)));
        assert_eq!(versions, [version(50), None]);
    }

    #[test]
    fn no_version_is_reused_for_a_minute_after_a_timeout() {
        let (freshness, start) = (Freshness::default(), Instant::now());
        freshness.suspend(start);
        let is_reused = [0, 59, 61].map(|seconds| {
            let now = start + Duration::from_secs(seconds);
            freshness.record(now, "7".to_owned());
            freshness.version(now).is_some()
        });
        assert_eq!(is_reused, [false, false, true]);
    }
}
