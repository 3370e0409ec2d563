//! Enrolment: the agent exchanges its pod's token for a certificate (docs/adr/0022).

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use swimlet_protocol::{Backoff, Identity};
use swimlet_transport::{Credentials, Transport, enrol};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::config::EnrolmentFiles;
use swimlet_member::{
    CertificateFile, Lifetimes, RETRY_DELAYS, Seed, look_up_seeds, read_seed_file,
};
use swimlet_process::random_seed;

/// Refusals this soon after a renewal are of the old certificate. That also limits how often an agent enrols.
const OLD_DIALS_END_WITHIN: Duration = Duration::from_secs(2);

/// Gets and renews an agent's certificate.
pub struct Enroller {
    who: Identity,
    seeds: Vec<Seed>,
    seeds_file: Option<PathBuf>,
    /// Replaces the ports of the aggregators' addresses.
    pub(crate) port: Option<u16>,
    files: EnrolmentFiles,
    certificate: CertificateFile,
    /// Whether an aggregator refused the certificate in use, because its Node was deleted.
    disowned: bool,
    lifetimes: Lifetimes,
    backoff: Backoff,
}

impl Enroller {
    /// For `who`, who finds aggregators at `seeds`.
    pub fn new(
        who: Identity,
        seeds: Vec<Seed>,
        files: EnrolmentFiles,
        lifetimes: Lifetimes,
    ) -> Self {
        let authorities = files.authorities.clone();
        Self {
            certificate: CertificateFile::new(who.clone(), &files.state_dir, authorities),
            who,
            seeds,
            seeds_file: None,
            port: None,
            files,
            disowned: false,
            lifetimes,
            backoff: Backoff::new(RETRY_DELAYS[0], RETRY_DELAYS[1], random_seed()),
        }
    }

    /// Sets the file with the aggregators' addresses, which are tried before the seeds.
    #[must_use]
    pub fn with_seeds_file(mut self, file: Option<PathBuf>) -> Self {
        self.seeds_file = file;
        self
    }

    /// Waits until there is a certificate that others accept: the one of the last start, or a new one.
    pub async fn obtain(&mut self) -> Credentials {
        if self.certificate.usable().is_none() {
            self.renewed().await;
        }
        self.certificate.credentials()
    }

    /// Renews it whenever it is due, for ever; and at once when others refuse it over `transport`.
    pub async fn renew_forever(mut self, transport: Transport) {
        loop {
            self.disowned = tokio::select! {
                () = sleep(self.lifetimes.agent_check_interval) => false,
                () = self.certificate.expired() => false,
                () = transport.disowned() => true,
            };
            if self.disowned || self.certificate.is_due() {
                self.renewed().await;
                if let Err(error) = transport.reload().await {
                    warn!(%error, "cannot load the new certificate yet; retrying");
                }
                sleep(OLD_DIALS_END_WITHIN).await;
                let _ = timeout(Duration::ZERO, transport.disowned()).await;
            }
        }
    }

    /// Asks until there is a new one.
    async fn renewed(&mut self) {
        while let Err(error) = self.ask().await {
            let pause = self.backoff.next(None);
            let (error, retry_s) = (format!("{error:#}"), pause.as_secs());
            if self.disowned {
                warn!(
                    error,
                    retry_s,
                    "cannot get a new certificate yet; the current one belongs to a deleted Node"
                );
            } else if self.certificate.usable().is_some() {
                info!(error, retry_s, "cannot renew the certificate yet; retrying");
            } else {
                warn!(error, retry_s, "cannot get a certificate yet; retrying");
            }
            sleep(pause).await;
        }
        self.backoff.reset();
        info!(identity = %self.who, "obtained a new agent certificate");
    }

    /// Asks one aggregator after the other.
    async fn ask(&mut self) -> anyhow::Result<()> {
        let authorities = tokio::fs::read(&self.files.authorities).await;
        let authorities = authorities.ok().filter(|bundle| !bundle.is_empty());
        let authorities = authorities.with_context(|| {
            format!(
                "{} contains no CA yet; the first aggregator publishes it, and the kubelet mounts \
                 it within a minute or two",
                self.files.authorities.display()
            )
        })?;
        // The kubelet renews it.
        let token = tokio::fs::read_to_string(&self.files.token).await;
        let token = token.with_context(|| format!("cannot read {}", self.files.token.display()))?;
        let listed = match &self.seeds_file {
            Some(file) => read_seed_file(file).await,
            None => Vec::new(),
        };
        let token = token.trim();
        let Err(mut failures) = self.ask_each(listed.clone(), &authorities, token).await else {
            return Ok(());
        };
        let mut resolved = look_up_seeds(&self.seeds).await;
        resolved.retain(|address| !listed.contains(address));
        match self.ask_each(resolved, &authorities, token).await {
            Ok(()) => return Ok(()),
            Err(more) => failures.extend(more),
        }
        if failures.is_empty() {
            bail!(
                "no aggregator address is known: no seeds file lists one, and DNS resolves no \
                 seed; check that an aggregator runs, and then its log and cluster DNS"
            );
        }
        failures.truncate(3);
        bail!("{}", failures.join("; "))
    }

    /// Asks until one aggregator signs; otherwise returns the failure of each.
    async fn ask_each(
        &mut self,
        mut aggregators: Vec<SocketAddr>,
        authorities: &[u8],
        token: &str,
    ) -> Result<(), Vec<String>> {
        // Agents that start together go to different ones first.
        let first = random_seed() as usize % aggregators.len().max(1);
        aggregators.rotate_left(first);
        let mut failures = Vec::new();
        for mut aggregator in aggregators {
            aggregator.set_port(self.port.unwrap_or(aggregator.port()));
            match self.ask_at(aggregator, authorities, token).await {
                Ok(()) => return Ok(()),
                Err(error) => failures.push(format!("{aggregator}: {error:#}")),
            }
        }
        Err(failures)
    }

    async fn ask_at(
        &mut self,
        at: SocketAddr,
        authorities: &[u8],
        token: &str,
    ) -> anyhow::Result<()> {
        let issued = enrol(&self.who, authorities, at, token).await?;
        self.certificate.keep(&issued)
    }
}
