//! Manages the CA that all aggregators share, and this aggregator's own certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use jiff::Timestamp;
use swimlet_kube_io::{Backoff, KeptCa, TrustError, TrustStore};
use swimlet_process::{Clock, random_seed};
use swimlet_protocol::{Identity, Moment};
use swimlet_transport::{Authority, Credentials};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use super::rotation::{self, Inputs};
use swimlet_member::{CertificateFile, Lifetimes, RETRY_DELAYS, replace_file, wall_clock};

/// The current CA; `None` until it has been read from the API server.
pub(super) type CurrentCa = watch::Receiver<Option<Arc<Authority>>>;

/// Keeps the CA loaded and published, and renews this aggregator's certificate.
pub(crate) struct CaManager {
    identity: Identity,
    store: TrustStore,
    bundle_path: PathBuf,
    certificate: CertificateFile,
    current: watch::Sender<Option<Arc<Authority>>>,
    /// The Secret's last valid contents, from which it is restored.
    last_valid: Option<KeptCa>,
    /// When this process began to wait for another aggregator to restore the Secret.
    waiting_since: Option<Moment>,
    /// The stage of the CA rotation; `None` if none is in progress.
    rotation: watch::Sender<Option<String>>,
    clock: Clock,
    /// When this process first saw that stage.
    rotation_since: Moment,
    lifetimes: Lifetimes,
    backoff: Backoff,
}

impl CaManager {
    /// Creates a manager for the CA in `store`. The certificate and the CA bundle are saved in
    /// `dir`.
    pub(crate) fn new(
        identity: Identity,
        store: TrustStore,
        dir: &Path,
        lifetimes: Lifetimes,
    ) -> Self {
        let bundle_path = dir.join("ca.pem");
        let clock = Clock::start();
        Self {
            certificate: CertificateFile::new(identity.clone(), dir, bundle_path.clone()),
            identity,
            store,
            bundle_path,
            current: watch::Sender::new(None),
            last_valid: None,
            waiting_since: None,
            rotation: watch::Sender::new(None),
            rotation_since: clock.now(),
            clock,
            lifetimes,
            backoff: Backoff::new(RETRY_DELAYS[0], RETRY_DELAYS[1], random_seed()),
        }
    }

    pub(super) const fn lifetimes(&self) -> &Lifetimes {
        &self.lifetimes
    }

    pub(super) fn bundle_path(&self) -> PathBuf {
        self.bundle_path.clone()
    }

    /// Subscribes to the signing CA.
    pub(super) fn current(&self) -> CurrentCa {
        self.current.subscribe()
    }

    /// Subscribes to the rotation stage, for `/v1/status`.
    pub(crate) fn rotation(&self) -> watch::Receiver<Option<String>> {
        self.rotation.subscribe()
    }

    /// Waits for a usable certificate: the one saved by the previous process, or a new one.
    pub(crate) async fn obtain(&mut self) -> Credentials {
        while self.certificate.usable().is_none() {
            if let Err(error) = self.refresh().await
                && self.certificate.usable().is_none()
            {
                sleep(self.retry_delay(&error)).await;
            }
        }
        self.certificate.credentials()
    }

    /// Reconciles the CA and the certificate on every change and periodically. Never returns.
    pub(crate) async fn renew_forever(mut self) {
        let mut changes = self.store.changes(random_seed());
        loop {
            if let Err(error) = self.refresh().await {
                changes.wait(self.retry_delay(&error)).await;
                continue;
            }
            self.backoff.reset();
            tokio::select! {
                () = changes.wait(self.lifetimes.secret_read_interval) => {}
                () = self.certificate.expired() => {}
            }
        }
    }

    fn retry_delay(&mut self, error: &anyhow::Error) -> Duration {
        let delay = self.backoff.next(None);
        let (error, retry_s) = (format!("{error:#}"), delay.as_secs());
        warn!(
            error,
            retry_s, "cannot load or publish the mesh CA; retrying"
        );
        delay
    }

    /// Reconciles the Secret, the ConfigMap and the certificate, and recreates deleted objects.
    async fn refresh(&mut self) -> anyhow::Result<()> {
        let Err(error) = self.sync().await else {
            return Ok(());
        };
        match error.downcast_ref() {
            Some(TrustError::Missing { kind, name, .. }) if self.last_valid.is_some() => {
                warn!(
                    kind,
                    name, "an object of the mesh CA was deleted; restoring it"
                );
                self.store.recreate().await?;
                self.sync().await
            }
            Some(TrustError::Unmade(_)) => {
                self.waiting_since.get_or_insert(self.clock.now());
                Err(error)
            }
            _ => Err(error),
        }
    }

    async fn sync(&mut self) -> anyhow::Result<()> {
        let ca = self.load(false).await?;
        let authority = self.activate(&ca)?;
        if self.certificate.is_due() {
            let issued = authority.issue(&self.identity, self.lifetimes.validity)?;
            let saved = self.certificate.keep(&issued);
            saved.context("the certificate issued by the CA is unusable")?;
            info!(identity = %self.identity, "issued a new aggregator certificate");
        }
        let mut published = self.store.publish(&ca).await?;
        if let Some(why) = &published.asked {
            info!(why, "mesh CA rotation requested");
            let ca = self.load(true).await?;
            self.activate(&ca)?;
            published = self.store.publish(&ca).await?;
        }
        if published.is_new {
            info!("published the mesh CA for the agents");
        }
        Ok(())
    }

    /// Reads the Secret. Creates the first CA or advances its rotation if that is due.
    async fn load(&mut self, rotation_requested: bool) -> anyhow::Result<KeptCa> {
        let may_create = self.last_valid.is_none() && self.may_create().await;
        let now = Timestamp::try_from(wall_clock())?;
        let known_stage = self.rotation.borrow().clone();
        let known_for = self.clock.now().since(self.rotation_since);
        let change = |stored: Option<&KeptCa>| {
            let Some(stored) = stored else {
                return self.initial_ca(may_create).map(Some);
            };
            let is_known = stored.rotation == known_stage;
            let inputs = Inputs {
                now,
                observed_for: if is_known { known_for } else { Duration::ZERO },
                rotation_requested,
                lifetimes: &self.lifetimes,
            };
            let make = || Ok(Authority::new(&self.identity.cluster)?);
            Ok::<_, anyhow::Error>(
                rotation::step(stored, inputs, make).unwrap_or_else(|error| {
                    let error = format!("{error:#}");
                    warn!(error, "mesh CA rotation is stalled");
                    None
                }),
            )
        };
        let ca = self.store.open(change).await?;
        if ca.rotation != known_stage {
            let stage = ca.rotation.as_deref().unwrap_or("over");
            info!(stage, "mesh CA rotation entered a new stage");
            self.rotation.send_replace(ca.rotation.clone());
            self.rotation_since = self.clock.now();
        }
        Ok(ca)
    }

    /// Whether a new CA may be created in an empty Secret, which would disconnect every member. A
    /// running aggregator restores the old CA at once, or at its next periodic read if it cannot
    /// watch.
    async fn may_create(&self) -> bool {
        let limit = 2 * self.lifetimes.secret_read_interval;
        let is_over = |since| self.clock.now().since(since) >= limit;
        self.waiting_since.is_some_and(is_over) || !self.store.may_be_restored().await
    }

    /// Returns the CA for an empty Secret: the last valid one, or else a new one.
    fn initial_ca(&self, may_create: bool) -> anyhow::Result<KeptCa> {
        if let Some(last_valid) = &self.last_valid {
            warn!("the Secret of the mesh CA is empty; restoring it");
            return Ok(last_valid.clone());
        }
        ensure!(
            may_create,
            "the Secret is empty, but a running aggregator may still restore it; to replace the \
             CA, follow docs/operate/certificates.md#replace-a-compromised-ca"
        );
        let authority = Authority::new(&self.identity.cluster)?;
        Ok(KeptCa {
            certificates: authority.pem(),
            key: authority.key_pem(),
            ..KeptCa::default()
        })
    }

    /// Starts signing with `ca` and saves its bundle, unless it is already in use.
    fn activate(&mut self, ca: &KeptCa) -> anyhow::Result<Arc<Authority>> {
        let known = self.current.borrow().clone();
        if let Some(known) = known.filter(|_| self.last_valid.as_ref() == Some(ca)) {
            return Ok(known);
        }
        let authority = Authority::from_pem(&ca.certificates, &ca.key);
        let authority = Arc::new(authority.map_err(|error| self.store.garbage(error))?);
        replace_file(&self.bundle_path, ca.certificates.as_bytes())
            .with_context(|| format!("cannot write {}", self.bundle_path.display()))?;
        self.current.send_replace(Some(authority.clone()));
        self.last_valid = Some(ca.clone());
        Ok(authority)
    }
}

#[cfg(test)]
mod tests;
