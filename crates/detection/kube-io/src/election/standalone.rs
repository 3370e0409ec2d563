//! Leader election for a process that runs no [`KubeClient`](crate::KubeClient).

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Candidacy, Candidate, ElectionConfig, ElectionStatus, Leadership};

/// How often the failed nodes are read. It is shorter than the election's retry period.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs for leader until `stop`, and then releases the Lease. A leader on one of `failed_nodes` is
/// replaced early.
pub async fn run_for_leader(
    client: kube::Client,
    config: ElectionConfig,
    seed: u64,
    leadership: watch::Sender<Leadership>,
    failed_nodes: impl Fn() -> Vec<String>,
    stop: CancellationToken,
) {
    let (candidacy, requests) = watch::channel(Candidacy::INITIAL);
    let status = ElectionStatus {
        leadership,
        ..ElectionStatus::default()
    };
    let candidate = Candidate::new(client, config, requests, status, Arc::default(), seed);
    let poll = async {
        loop {
            let failed = failed_nodes();
            candidacy.send_modify(|candidacy| candidacy.suspects = failed);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = candidate.run(stop) => {}
        () = poll => {}
    }
}
