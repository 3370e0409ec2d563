//! Tells the admission policy `swimlet-uninstall` whether Kubernetes detects failures as it does by default.
//!
//! The policy reads only the object that is being deleted, so that the API server needs no informer for it.

use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, PostParams};
use kube::{Client, ResourceExt};
use swimlet_judge::{LEASE_DURATION_DEFAULT, Regime};
use swimlet_kube_io::{Detection, Fault, KubeClientHandle, RegimeReport, timed};
use tokio::time::{Instant, sleep};
use tracing::warn;

/// Its value is `default` or `reduced`. Without it, the policy warns.
const ANNOTATION: &str = "swimlet.dev/leases";
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// The ConfigMap may have been replaced.
const RESYNC: Duration = Duration::from_mins(5);
const TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps the annotation on the ConfigMap `name` current while this aggregator leads. Never returns.
pub(crate) async fn annotate(
    client: Client,
    namespace: String,
    name: String,
    kube: KubeClientHandle,
) {
    let maps = Api::<ConfigMap>::namespaced(client, &namespace);
    let mut written: Option<(&str, Instant)> = None;
    loop {
        sleep(CHECK_EVERY).await;
        let value = value(&kube.regime().borrow());
        let Some(value) = value.filter(|_| kube.leadership().leads()) else {
            written = None;
            continue;
        };
        if written.is_some_and(|(known, at)| known == value && at.elapsed() < RESYNC) {
            continue;
        }
        match write(&maps, &name, value).await {
            Err(fault) if fault.is_passing() || fault == Fault::Conflict => continue,
            Err(error) => {
                warn!(%error, config_map = name, "cannot record whether an uninstall needs a reminder")
            }
            Ok(()) => {}
        }
        written = Some((value, Instant::now()));
    }
}

/// Returns `None` while the regime is not known.
fn value(report: &RegimeReport) -> Option<&'static str> {
    let is_default = |seconds| seconds <= LEASE_DURATION_DEFAULT.as_secs();
    let grace = report
        .rule
        .grace_s
        .and_then(|it| Duration::try_from_secs_f64(it).ok());
    let are_default = report.regime? == Regime::Standard
        && grace.is_none_or(|grace| Detection::with_grace(grace) == Detection::Default)
        && (report.leases.iter()).all(|share| share.lease_duration_s.is_some_and(is_default));
    Some(if are_default { "default" } else { "reduced" })
}

async fn write(maps: &Api<ConfigMap>, name: &str, value: &str) -> Result<(), Fault> {
    let mut map = timed(TIMEOUT, maps.get(name)).await?;
    if map
        .annotations_mut()
        .insert(ANNOTATION.to_owned(), value.to_owned())
        .as_deref()
        != Some(value)
    {
        timed(TIMEOUT, maps.replace(name, &PostParams::default(), &map)).await?;
    }
    Ok(())
}
