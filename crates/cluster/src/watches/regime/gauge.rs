//! Reads the controller managers' gauge `node_collector_liveness_source` (KEP-6371) from
//! `/metrics`.
//!
//! No Kubernetes release has it yet, so its absence proves nothing.

use std::time::Duration;

use futures::{AsyncBufReadExt as _, AsyncReadExt as _, TryStreamExt as _};
use http::Request;
use kube::Client;

use super::controller::Source;
use crate::connection::fault;

const GAUGE: &str = "node_collector_liveness_source{";
/// The timeout for a whole response.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The most that is read: about five times the metrics of a large cluster's controller manager.
const PAGE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Returns the liveness source of the controller managers, or `by_flags` if one cannot be read. One
/// that monitors kubelets itself is enough for [`Source::Kubelet`].
pub(super) async fn read(controllers: &[Client], by_flags: Option<Source>) -> Option<Source> {
    let mut gauges = Vec::new();
    for controller in controllers {
        match fault::timed(TIMEOUT, read_one(controller)).await {
            Ok(Some(Source::Kubelet)) => return Some(Source::Kubelet),
            Ok(gauge) => gauges.push(gauge),
            Err(fault) => {
                tracing::warn!("cannot read kube-controller-manager metrics: {fault}");
                return by_flags;
            }
        }
    }
    combine(&gauges, by_flags)
}

/// A standby runs no controllers, so it has no gauge. Only the flags show what it would do as the
/// leader.
fn combine(gauges: &[Option<Source>], by_flags: Option<Source>) -> Option<Source> {
    let by_gauge = gauges.iter().flatten().next().copied();
    if gauges.contains(&None) {
        by_flags.or(by_gauge)
    } else {
        by_gauge.or(by_flags)
    }
}

async fn read_one(controller: &Client) -> Result<Option<Source>, kube::Error> {
    let request = Request::get("/metrics").body(Vec::new());
    let request = request.map_err(kube::Error::HttpError)?;
    let page = Box::pin(controller.request_stream(request).await?);
    let mut lines = page.take(PAGE_BYTES_MAX).lines();
    while let Some(line) = lines.try_next().await.map_err(kube::Error::ReadEvents)? {
        if let Some(source) = source(&line) {
            return Ok(Some(source));
        }
    }
    Ok(None)
}

/// Returns the `source` label if this line is the gauge's series with the value 1.
fn source(line: &str) -> Option<Source> {
    let (labels, value) = line.strip_prefix(GAUGE)?.split_once('}')?;
    if value.trim().parse() != Ok(1.0) {
        return None;
    }
    match labels.trim_end_matches(',') {
        "source=\"external\"" => Some(Source::External),
        "source=\"kubelet\"" => Some(Source::Kubelet),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_needs_no_gauge_but_its_flag_counts() {
        let external = Some(Source::External);
        let kubelet = Some(Source::Kubelet);
        assert_eq!(combine(&[None, external, None], None), external);
        assert_eq!(combine(&[None, external], kubelet), kubelet);
        assert_eq!(combine(&[external], kubelet), external);
        assert_eq!(combine(&[None, None], None), None);
        assert_eq!(combine(&[], external), external);
    }

    #[test]
    fn the_source_whose_value_is_one_counts() {
        let of = |line: &str| source(line);
        let gauge = "node_collector_liveness_source";
        assert_eq!(
            of(&format!("{gauge}{{source=\"external\"}} 1")),
            Some(Source::External)
        );
        assert_eq!(
            of(&format!("{gauge}{{source=\"kubelet\"}} 1.0")),
            Some(Source::Kubelet)
        );
        for other in [
            format!("{gauge}{{source=\"external\"}} 0"),
            format!("{gauge}{{source=\"tea-leaves\"}} 1"),
            format!("# HELP {gauge} [ALPHA] Who watches."),
            "node_collector_zone_size{zone=\"a\"} 1".to_owned(),
        ] {
            assert_eq!(of(&other), None, "{other}");
        }
    }
}
