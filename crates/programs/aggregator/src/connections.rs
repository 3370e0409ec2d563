//! The aggregator's tasks for the connection cleaners (docs/adr/0045): one issues orders while it
//! leads, and one serves them.
//!
//! The judge is only read, and no failure here ends the process.

mod case;
mod deleted;
mod issuer;
mod peers;

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use futures::FutureExt;
use swimlet_cleaner::{Ledger, serve};
use swimlet_member::Tasks;
use swimlet_process::{Clock, random_seed};
use swimlet_protocol::lock;
use swimlet_transport::{Config, Transport, random_reset_seed};
use tokio::time::sleep;
use tracing::warn;

use self::issuer::Issuer;
use crate::Aggregator;
use crate::enrol::group::{GroupTrust, RENEWAL_INTERVAL};

const RETRY_DELAY: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct SharedLedger(Arc<Mutex<Ledger>>);

impl SharedLedger {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Ledger> {
        // Orders are independent of each other and expire, so a poisoned ledger is still usable.
        lock(&self.0)
    }
}

/// Starts both tasks. The endpoint listens on `port` of the mesh's addresses.
pub(crate) fn start(
    aggregator: &Aggregator,
    mut trust: GroupTrust,
    port: u16,
    client: kube::Client,
    tasks: &mut Tasks,
) -> SharedLedger {
    let ledger = SharedLedger(Arc::new(Mutex::new(Ledger::new(random_seed()))));
    let mut issuer = Issuer::new(aggregator, client, ledger.clone());
    tasks.spawn_until_stop("cleaner orders", async move {
        loop {
            run_and_log_failure(issuer.run()).await;
        }
    });
    let mesh = aggregator.transport.local_addresses().iter();
    let listen = mesh.map(|own| SocketAddr::new(own.ip(), port)).collect();
    let config = Config {
        enrolments: Some(trust.enrolments.clone()),
        revocations: aggregator.transport.revocations().clone(),
        ..Config::new(trust.identity.clone(), listen, random_reset_seed())
    };
    let (served, clock) = (ledger.clone(), aggregator.member.clock());
    tasks.spawn_until_stop("cleaner endpoint", async move {
        loop {
            run_and_log_failure(run_endpoint(config.clone(), &mut trust, &served, clock)).await;
        }
    });
    ledger
}

async fn run_endpoint(
    config: Config,
    trust: &mut GroupTrust,
    ledger: &SharedLedger,
    clock: Clock,
) -> Result<()> {
    let (transport, events) = Transport::start_opaque(config, trust.renew()?).await?;
    let mut serving = std::pin::pin!(serve(&transport, events, &ledger.0, clock));
    loop {
        tokio::select! {
            () = &mut serving => bail!("the endpoint stopped"),
            () = sleep(RENEWAL_INTERVAL) => drop(trust.renew()?),
        }
    }
}

/// Runs `work`. After an error or a panic, it logs that and waits before it returns.
async fn run_and_log_failure(work: impl Future<Output = Result<()>>) {
    let result = AssertUnwindSafe(work).catch_unwind().await;
    if let Err(error) = result.unwrap_or_else(|_| Err(anyhow!("a task panicked"))) {
        let error = format!("{error:#}");
        warn!(error, "cannot serve the connection cleaners; retrying");
        sleep(RETRY_DELAY).await;
    }
}
