//! Test hooks for a benchmark that slows the agents' clocks, while its aggregators run in real time.

use std::time::Duration;

use swimlet_member::handle::Handle;
use swimlet_mesh::Input::ProbeNow;
use swimlet_protocol::MemberKey;
use swimlet_roles::member::Input;
use swimlet_telemetry::Clock;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::SelfChecks;

/// Between the 20 s of reports at half speed, and the 25 s after which an aggregator misses a proof.
const REQUEST_OVERDUE: Duration = Duration::from_secs(22);
/// The verifier ignores the result of a probe that it did not request.
const UNUSED_TOKEN: u64 = u64::MAX;

impl SelfChecks {
    /// Schedules the reports by this clock instead of the member's, and probes an aggregator whose
    /// request for the proof check is overdue in real time.
    #[must_use]
    pub const fn with_clock(mut self, clock: Clock) -> Self {
        self.clock = Some(clock);
        self
    }
}

/// An aggregator requests the proof check after a probe. A report brings the next probe forward,
/// unless the agent observes that aggregator: it then probes only by its slowed clock.
pub(crate) async fn prompt_proof_requests(
    member: Handle,
    mut requests: watch::Receiver<MemberKey>,
) {
    while requests.changed().await.is_ok() {
        while let Ok(Ok(())) = timeout(REQUEST_OVERDUE, requests.changed()).await {}
        let (subject, token) = (*requests.borrow(), UNUSED_TOKEN);
        member.feed(Input::Mesh(ProbeNow { subject, token })).await;
    }
    // The agent is shutting down.
    std::future::pending().await
}
