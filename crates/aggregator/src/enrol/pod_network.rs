//! Certificates in the probes' trust domain: the leader's own, and enrolment for the probes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use kube::Client;
use swimlet_member::certificate::CertificateFile;
use swimlet_member::start::Tasks;
use swimlet_netprobe::identity_for;
use swimlet_protocol::Identity;
use swimlet_transport::{Credentials, Enrolment};
use tokio::sync::mpsc;

use super::authority::{CaManager, CurrentCa};
use super::registrar::Registrar;

/// The probes' ServiceAccount, in the aggregators' namespace.
const PROBE_ACCOUNT: &str = "swimlet-network-probe";

/// What the leader's endpoint for probes needs from the CA.
pub(crate) struct NetworkTrust {
    pub(crate) identity: Identity,
    pub(crate) enrolments: mpsc::Sender<Enrolment>,
    ca: CurrentCa,
    validity: Duration,
    dir: PathBuf,
    certificate: CertificateFile,
}

impl NetworkTrust {
    /// Starts the registrar for probes. `host` is this aggregator's identity in the host mesh.
    pub(crate) fn start(
        ca: &CaManager,
        host: &Identity,
        client: Client,
        (namespace, state_dir): (&str, &Path),
        tasks: &mut Tasks,
    ) -> Self {
        let identity = identity_for(host);
        let cluster = identity.cluster.clone();
        let (registrar, enrolments) =
            Registrar::for_account(ca, client, cluster, namespace, PROBE_ACCOUNT);
        tasks.spawn_until_stop("probe registrar", registrar.run());
        let dir = state_dir.join("pod-network");
        Self {
            certificate: CertificateFile::new(identity.clone(), &dir, ca.bundle_path()),
            ca: ca.current(),
            validity: ca.lifetimes().validity,
            identity,
            enrolments,
            dir,
        }
    }

    /// Renews the leader's certificate if that is due, and returns its files.
    pub(crate) fn renew(&mut self) -> anyhow::Result<Credentials> {
        if self.certificate.is_due() {
            let ca = self
                .ca
                .borrow()
                .clone()
                .context("the CA is not loaded yet")?;
            std::fs::create_dir_all(&self.dir)
                .with_context(|| format!("cannot create {}", self.dir.display()))?;
            self.certificate
                .keep(&ca.issue(&self.identity, self.validity)?)?;
        }
        Ok(self.certificate.credentials())
    }
}
