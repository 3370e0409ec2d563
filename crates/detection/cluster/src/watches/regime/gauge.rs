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

/// One read of all controller managers' metrics.
#[derive(Clone, Debug, Default)]
pub(super) struct Read {
    /// The gauges that were found. A standby runs no controllers, so it has none.
    pub(super) sources: Vec<Source>,
    /// Why one of them could not be read.
    pub(super) error: Option<String>,
}

/// What the gauges have shown.
#[derive(Clone, Debug, Default)]
pub(super) struct Gauges {
    sources: Vec<Source>,
    pub(super) error: Option<String>,
    /// Whether the last read lost the gauge, as during an election.
    is_missing: bool,
}

impl Gauges {
    /// A failed read changes nothing, and only a second read without a gauge shows that it is gone.
    pub(super) fn record(&mut self, read: Read) {
        let is_lost = read.sources.is_empty() && !self.sources.is_empty();
        let is_confirmed = self.is_missing && self.error.is_none() && read.error.is_none();
        self.is_missing = is_lost && !is_confirmed;
        if !self.is_missing {
            self.sources = read.sources;
        }
        self.error = read.error;
    }

    /// Whether the last read should be repeated soon.
    pub(super) const fn is_incomplete(&self) -> bool {
        self.is_missing || self.error.is_some()
    }

    pub(super) fn has_external(&self) -> bool {
        self.sources.contains(&Source::External)
    }

    /// One controller manager that monitors kubelets itself is enough for [`Source::Kubelet`].
    pub(super) fn source(&self) -> Option<Source> {
        let by_kubelets = self.sources.contains(&Source::Kubelet);
        (by_kubelets.then_some(Source::Kubelet)).or(self.sources.first().copied())
    }
}

pub(super) async fn read(controllers: &[Client]) -> Read {
    let mut read = Read::default();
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
    fn neither_a_failed_read_nor_an_election_ends_the_external_source() {
        let mut gauges = Gauges::default();
        let mut after = |sources: &[Source], error: Option<&str>| {
            let (sources, error) = (sources.to_vec(), error.map(str::to_owned));
            gauges.record(Read { sources, error });
            gauges.source()
        };
        let external = Some(Source::External);
        assert_eq!(after(&[Source::External], Some("a standby")), external);
        for _ in 0..3 {
            assert_eq!(after(&[], Some("the leader")), external);
        }
        assert_eq!(after(&[], None), external);
        assert_eq!(after(&[], None), None);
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
