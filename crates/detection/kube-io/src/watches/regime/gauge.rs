//! Reads the controller managers' gauge `node_collector_liveness_source` (KEP-6371) from
//! `/metrics`.
//!
//! No Kubernetes release has it yet, so its absence proves nothing.

use std::time::Duration;

use futures::{AsyncBufReadExt as _, AsyncReadExt as _, TryStreamExt as _};
use http::Request;
use kube::Client;

use crate::connection::fault;
use swimlet_kube_logic::{GaugeRead, LivenessSource};

const GAUGE: &str = "node_collector_liveness_source{";
/// The timeout for a whole response.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The most that is read: about five times the metrics of a large cluster's controller manager.
const PAGE_BYTES_MAX: u64 = 16 * 1024 * 1024;

pub(super) async fn read(controllers: &[Client]) -> GaugeRead {
    let mut read = GaugeRead::default();
    for (controller, number) in controllers.iter().zip(1..) {
        match fault::timed(TIMEOUT, read_one(controller)).await {
            Ok(gauge) => read.sources.extend(gauge),
            Err(fault) => {
                let error = format!("URL {number} of {}: {fault}", controllers.len());
                tracing::warn!("cannot read kube-controller-manager metrics: {error}");
                read.error.get_or_insert(error);
            }
        }
    }
    read
}

async fn read_one(controller: &Client) -> Result<Option<LivenessSource>, kube::Error> {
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
fn source(line: &str) -> Option<LivenessSource> {
    let (labels, value) = line.strip_prefix(GAUGE)?.split_once('}')?;
    if value.trim().parse() != Ok(1.0) {
        return None;
    }
    match labels.trim_end_matches(',') {
        "source=\"external\"" => Some(LivenessSource::External),
        "source=\"kubelet\"" => Some(LivenessSource::Kubelet),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_whose_value_is_one_counts() {
        let of = |line: &str| source(line);
        let gauge = "node_collector_liveness_source";
        assert_eq!(
            of(&format!("{gauge}{{source=\"external\"}} 1")),
            Some(LivenessSource::External)
        );
        assert_eq!(
            of(&format!("{gauge}{{source=\"kubelet\"}} 1.0")),
            Some(LivenessSource::Kubelet)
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
