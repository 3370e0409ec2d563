//! Heartbeat requests: the agent pod watch, and the patch that a live kubelet echoes (ADR 39).
//!
//! The judge decides which node to ask and interprets the echo. This module only does the I/O.

mod pod;
mod requester;
mod watch;

use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use swimlet_verdict::Input;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

pub(crate) use self::requester::RequestQueue;
use self::requester::Requester;
use self::watch::PodWatch;
use crate::authority::Authority;
use crate::mode::Mode;

/// The key of the agent pod's toleration whose `tolerationSeconds` a request changes.
pub const HEARTBEAT_TOLERATION: &str = "swimlet.dev/heartbeat";
/// The maximum number of queued requests: the judge's burst of 100, with some headroom.
pub const QUEUED_MAX: usize = 128;
/// The maximum number of concurrent patches. It sustains the judge's 50 requests per second while a
/// patch takes up to 160 ms.
pub const REQUESTS_AT_ONCE: usize = 8;

/// When the leader sends heartbeat requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HeartbeatRequests {
    /// Only in enforce mode.
    #[default]
    Auto,
    /// In observe mode too, so that it reports what enforce mode would do.
    Always,
    /// In neither mode.
    Never,
}

/// The error for an unknown [`HeartbeatRequests`] value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid value {0:?}; use auto, always or never")]
pub struct HeartbeatRequestsError(String);

impl HeartbeatRequests {
    /// Returns whether requests are sent in `mode`.
    #[must_use]
    pub const fn is_on(self, mode: Mode) -> bool {
        matches!(
            (self, mode),
            (Self::Always, _) | (Self::Auto, Mode::Enforce)
        )
    }
}

impl FromStr for HeartbeatRequests {
    type Err = HeartbeatRequestsError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "auto" => Ok(Self::Auto),
            "always" => Ok(Self::Always),
            "never" => Ok(Self::Never),
            other => Err(HeartbeatRequestsError(other.chars().take(64).collect())),
        }
    }
}

/// Counters of the agent pod watch and the request queue.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct HeartbeatStats {
    /// Pod lists and watches that failed.
    pub watch_failures: AtomicU64,
    /// Agent pods ignored because the cache was full.
    pub pods_overflow: AtomicU64,
    /// Requests rejected because [`QUEUED_MAX`] were already queued.
    pub queue_overflow: AtomicU64,
}

/// The pod watch and the requester, built but not yet running.
pub(crate) struct Heartbeats {
    watch: PodWatch,
    requester: Requester,
}

impl Heartbeats {
    /// Builds both tasks for the agent pods in `namespace`. Once they are dropped, the queue
    /// rejects every request.
    pub(crate) fn new(
        client: kube::Client,
        namespace: &str,
        authority: Authority,
        out: mpsc::Sender<Input>,
        seed: u64,
    ) -> (RequestQueue, Self) {
        let api = PodApi {
            client,
            requests: kube::core::Request::new(format!("/api/v1/namespaces/{namespace}/pods")),
        };
        let stats = Arc::<HeartbeatStats>::default();
        let watch = PodWatch::new(api.clone(), out.clone(), Arc::clone(&stats), seed);
        let (queue, requester) = Requester::new(api, watch.cache(), authority, out, stats);
        (queue, Self { watch, requester })
    }

    /// Runs both tasks until `stop`, or until the judge's input channel closes.
    pub(crate) async fn run(self, stop: CancellationToken) {
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.watch.run() => {}
            () = self.requester.run() => {}
        }
    }
}

/// The pods of swimlet's namespace. `kube::Api` is not used: it reports a watch whose connection
/// was cut as a normal end.
#[derive(Clone)]
struct PodApi {
    client: kube::Client,
    requests: kube::core::Request,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn observe_mode_sends_requests_only_if_the_setting_says_always() {
        let modes = |text: &str| {
            let setting: HeartbeatRequests = text.parse().unwrap();
            [Mode::Observe, Mode::Enforce].map(|mode| setting.is_on(mode))
        };
        assert_eq!(modes("auto"), [false, true]);
        assert_eq!(modes("always"), [true, true]);
        assert_eq!(modes("never"), [false, false]);
        assert!("true".parse::<HeartbeatRequests>().is_err());
    }
}
