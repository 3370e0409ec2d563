//! An aggregator's side: the CA that all of them share, and its own certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use jiff::Timestamp;
use swimlet_cluster::{Backoff, KeptCa, TrustError, TrustStore};
use swimlet_protocol::{Identity, Moment};
use swimlet_telemetry::Clock;
use swimlet_transport::Credentials;
use swimlet_transport::ca::Authority;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use super::rotation::{self, Look};
use swimlet_member::certificate::CertificateFile;
use swimlet_member::certificate::{Lifetimes, RETRY_DELAYS};
use swimlet_member::state::{replace_file, wall_clock};
use swimlet_process::random_seed;

/// The CA as it stands: `None` until the API server has given it out.
pub(super) type CurrentCa = watch::Receiver<Option<Arc<Authority>>>;

/// Keeps the CA at hand, and this aggregator's certificate fresh.
pub(crate) struct CaManager {
    who: Identity,
    store: TrustStore,
    authorities: PathBuf,
    certificate: CertificateFile,
    current: watch::Sender<Option<Arc<Authority>>>,
    /// The Secret's last valid contents, from which it is restored.
    kept: Option<KeptCa>,
    /// Since when this process has waited for another aggregator to restore the Secret.
    waiting_since: Option<Moment>,
    /// How far the replacement of the CA is.
    rotation: watch::Sender<Option<String>>,
    clock: Clock,
    /// Since when this process has seen it there.
    rotation_since: Moment,
    lifetimes: Lifetimes,
    backoff: Backoff,
}

impl CaManager {
    /// For `who`, with the CA in `store`; what is signed is kept in `folder`.
    pub(crate) fn new(
        who: Identity,
        store: TrustStore,
        folder: &Path,
        lifetimes: Lifetimes,
    ) -> Self {
        let authorities = folder.join("ca.pem");
        let clock = Clock::start();
        Self {
            certificate: CertificateFile::new(who.clone(), folder, authorities.clone()),
            who,
            store,
            authorities,
            current: watch::Sender::new(None),
            kept: None,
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
        self.authorities.clone()
    }

    /// What signs, for the registrar.
    pub(super) fn current(&self) -> CurrentCa {
        self.current.subscribe()
    }

    /// How far the replacement of the CA is, for people; `None` at rest.
    pub(crate) fn rotation(&self) -> watch::Receiver<Option<String>> {
        self.rotation.subscribe()
    }

    /// Waits until there is a certificate: the one of the last start, or a new one.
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

    /// Keeps the CA and the certificate as they should be, for ever.
    pub(crate) async fn renew_forever(mut self) {
        let mut changes = self.store.changes(random_seed());
        loop {
            let delay = match self.refresh().await {
                Ok(()) => {
                    self.backoff.reset();
                    self.lifetimes.secret_read_interval
                }
                Err(error) => self.retry_delay(&error),
            };
            changes.wait(delay).await;
        }
    }

    fn retry_delay(&mut self, error: &anyhow::Error) -> Duration {
        let pause = self.backoff.next(None);
        let (error, retry_s) = (format!("{error:#}"), pause.as_secs());
        warn!(
            error,
            retry_s, "cannot load or publish the mesh CA; retrying"
        );
        pause
    }

    /// Brings the Secret, the ConfigMap and the certificate up to date.
    async fn refresh(&mut self) -> anyhow::Result<()> {
        let Err(error) = self.look().await else {
            return Ok(());
        };
        match error.downcast_ref() {
            Some(TrustError::Missing { kind, name, .. }) if self.kept.is_some() => {
                warn!(
                    kind,
                    name, "an object of the mesh CA was deleted; restoring it"
                );
                self.store.recreate().await?;
                self.look().await
            }
            Some(TrustError::Unmade(_)) => {
                self.waiting_since.get_or_insert(self.clock.now());
                Err(error)
            }
            _ => Err(error),
        }
    }

    async fn look(&mut self) -> anyhow::Result<()> {
        let ca = self.open(false).await?;
        let authority = self.take(&ca)?;
        if self.certificate.is_due() {
            let issued = authority.issue(&self.who, self.lifetimes.validity)?;
            let kept = self.certificate.keep(&issued);
            kept.context("the certificate issued by the CA is unusable")?;
            info!(identity = %self.who, "issued a new aggregator certificate");
        }
        let mut published = self.store.publish(&ca).await?;
        if let Some(why) = &published.asked {
            info!(why, "mesh CA rotation requested");
            let ca = self.open(true).await?;
            self.take(&ca)?;
            published = self.store.publish(&ca).await?;
        }
        if published.is_new {
            info!("published the mesh CA for the agents");
        }
        Ok(())
    }

    /// Reads the Secret, and does there what is due: makes the first CA, or replaces it.
    async fn open(&mut self, asked: bool) -> anyhow::Result<KeptCa> {
        let may_create = self.kept.is_none() && self.may_create().await;
        let now = Timestamp::try_from(wall_clock())?;
        let here = self.rotation.borrow().clone();
        let here_for = self.clock.now().since(self.rotation_since);
        let change = |kept: Option<&KeptCa>| {
            let Some(kept) = kept else {
                return self.first(may_create).map(Some);
            };
            let is_known = kept.rotation == here;
            let look = Look {
                now,
                seen: if is_known { here_for } else { Duration::ZERO },
                asked,
                lifetimes: &self.lifetimes,
            };
            let make = || Ok(Authority::new(&self.who.cluster)?);
            Ok::<_, anyhow::Error>(rotation::step(kept, look, make).unwrap_or_else(|error| {
                let error = format!("{error:#}");
                warn!(error, "mesh CA rotation is stalled");
                None
            }))
        };
        let ca = self.store.open(change).await?;
        if ca.rotation != here {
            let stage = ca.rotation.as_deref().unwrap_or("over");
            info!(stage, "mesh CA rotation entered a new stage");
            self.rotation.send_replace(ca.rotation.clone());
            self.rotation_since = self.clock.now();
        }
        Ok(ca)
    }

    /// Whether an empty Secret gets a new CA, which would cut every member off. A running aggregator
    /// restores the old one at once, or at its next periodic read if it cannot watch.
    async fn may_create(&self) -> bool {
        let limit = 2 * self.lifetimes.secret_read_interval;
        let is_over = |since| self.clock.now().since(since) >= limit;
        self.waiting_since.is_some_and(is_over) || !self.store.may_be_restored().await
    }

    /// The CA for an empty Secret. One that was emptied gets back what every member trusts.
    fn first(&self, may_create: bool) -> anyhow::Result<KeptCa> {
        if let Some(kept) = &self.kept {
            warn!("the Secret of the mesh CA is empty; restoring it");
            return Ok(kept.clone());
        }
        ensure!(
            may_create,
            "the Secret is empty, but a running aggregator may still restore it; to replace the \
             CA, first scale the aggregators to 0"
        );
        let authority = Authority::new(&self.who.cluster)?;
        Ok(KeptCa {
            certificates: authority.pem(),
            key: authority.key_pem(),
            ..KeptCa::default()
        })
    }

    /// Takes the CA into use, if it is another one than before.
    fn take(&mut self, ca: &KeptCa) -> anyhow::Result<Arc<Authority>> {
        let known = self.current.borrow().clone();
        if let Some(known) = known.filter(|_| self.kept.as_ref() == Some(ca)) {
            return Ok(known);
        }
        let authority = Authority::from_pem(&ca.certificates, &ca.key);
        let authority = Arc::new(authority.map_err(|error| self.store.garbage(error))?);
        replace_file(&self.authorities, ca.certificates.as_bytes())
            .with_context(|| format!("cannot write {}", self.authorities.display()))?;
        self.current.send_replace(Some(authority.clone()));
        self.kept = Some(ca.clone());
        Ok(authority)
    }
}

#[cfg(test)]
mod tests;
