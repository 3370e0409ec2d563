//! Task supervision and graceful shutdown.

use std::net::Ipv4Addr;
use std::time::Duration;

use crate::server::serve;
use anyhow::bail;
use axum::Router;
use axum::routing::get_service;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::os::Signals;

/// How long the drain may take: leaving the mesh, closing links, and the Lease's release, which
/// takes up to three calls of 3 s. The manifests give a pod 15 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(11);
/// How long the tasks have to end after it.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The process's signals: the first starts a graceful shutdown, the second exits immediately.
pub struct Shutdown {
    signals: Signals,
    stop: CancellationToken,
}

impl Shutdown {
    /// Listens for SIGTERM and SIGINT from now on.
    pub fn listen() -> std::io::Result<Self> {
        Ok(Self {
            signals: Signals::listen()?,
            stop: CancellationToken::new(),
        })
    }

    /// Cancelled when the tasks are to end, after the drain.
    pub fn stop_token(&self) -> CancellationToken {
        self.stop.clone()
    }

    /// Waits for the next signal.
    pub async fn signalled(&mut self) -> &'static str {
        self.signals.next().await
    }
}

/// Waits for a signal or for the death of a task, then drains and stops all tasks.
///
/// The process exits if any task ends unexpectedly, because a restarted member is safer than a
/// half-working one.
pub async fn supervise<F: Future<Output = ()>>(
    mut tasks: JoinSet<&'static str>,
    mut shutdown: Shutdown,
    drain: impl FnOnce() -> F,
) -> anyhow::Result<()> {
    let died = tokio::select! {
        name = shutdown.signalled() => {
            info!(signal = name, "shutting down; a second signal exits immediately");
            None
        }
        ended = tasks.join_next() => Some(match ended {
            Some(Ok(name)) => format!("task {name:?} ended unexpectedly"),
            Some(Err(error)) => format!("a task failed: {error}"),
            None => "no tasks were running".to_owned(),
        }),
    };
    if let Some(died) = &died {
        error!(reason = died, "stopping");
    }
    let stop = shutdown.stop_token();
    let drained = async {
        if timeout(DRAIN_TIMEOUT, drain()).await.is_err() {
            warn!("graceful shutdown timed out");
        }
        stop.cancel();
        let all = async { while tasks.join_next().await.is_some() {} };
        if timeout(STOP_TIMEOUT, all).await.is_err() {
            warn!("shutdown timed out and the remaining tasks were aborted; no action is needed");
        }
    };
    tokio::select! {
        () = drained => {}
        signal = shutdown.signalled() => bail!("exiting immediately on a second signal, {signal}"),
    }
    match died {
        Some(died) => bail!(died),
        None => Ok(()),
    }
}

/// Serves the admin endpoint until `stop`. The kubelet probes 127.0.0.1, so `/livez` and `/readyz`
/// are served there too if `listener` does not cover it.
pub async fn serve_admin(listener: TcpListener, router: Router, stop: CancellationToken) {
    let address = listener.local_addr().ok();
    let for_kubelet = async {
        let Some(address) = address.filter(|address| !address.ip().is_loopback()) else {
            return;
        };
        // This fails if `listener` already has that address.
        if let Ok(loopback) = TcpListener::bind((Ipv4Addr::LOCALHOST, address.port())).await {
            let probes = Router::new()
                .route("/livez", get_service(router.clone()))
                .route("/readyz", get_service(router.clone()));
            match serve(loopback, probes).await {}
        }
    };
    let both = async { tokio::join!(serve(listener, router.clone()), for_kubelet) };
    stop.run_until_cancelled(both).await;
}
