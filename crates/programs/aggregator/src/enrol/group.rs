//! Certificates in the trust domain of a group of pods outside the host mesh: this aggregator's
//! own, and enrolment for the pods.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use kube::Client;
use swimlet_member::{CertificateFile, Tasks};
use swimlet_protocol::{Identity, identity_in};
use swimlet_transport::{Credentials, Enrolment};
use tokio::sync::mpsc;

use super::authority::{CaManager, CurrentCa};
use super::registrar::Registrar;

/// How often an endpoint calls [`GroupTrust::renew`]. A clock step can expire a certificate at any
/// time, and the check sends no request.
pub(crate) const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);

/// The pods of an optional DaemonSet.
#[derive(Clone, Copy)]
pub(crate) struct Group {
    /// The prefix of their trust domain.
    name: &'static str,
    /// Their ServiceAccount, in the aggregators' namespace.
    account: &'static str,
}

pub(crate) const PROBES: Group = Group {
    name: swimlet_netprobe::GROUP,
    account: "swimlet-network-probe",
};

pub(crate) const CLEANERS: Group = Group {
    name: swimlet_cleaner::GROUP,
    account: "swimlet-connection-cleaner",
};

/// What the endpoint for a group needs from the CA.
pub(crate) struct GroupTrust {
    pub(crate) identity: Identity,
    pub(crate) enrolments: mpsc::Sender<Enrolment>,
    ca: CurrentCa,
    validity: Duration,
    dir: PathBuf,
    certificate: CertificateFile,
}

impl GroupTrust {
    /// Starts the group's registrar. `host` is this aggregator's identity in the host mesh.
    pub(crate) fn start(
        group: Group,
        ca: &CaManager,
        host: &Identity,
        client: Client,
        (namespace, state_dir): (&str, &Path),
        tasks: &mut Tasks,
    ) -> Self {
        let identity = identity_in(group.name, host);
        let cluster = identity.cluster.clone();
        let (registrar, enrolments) =
            Registrar::for_account(ca, client, cluster, namespace, group.account);
        tasks.spawn_until_stop("group registrar", registrar.run());
        let dir = state_dir.join(group.name);
        Self {
            certificate: CertificateFile::new(identity.clone(), &dir, ca.bundle_path()),
            ca: ca.current(),
            validity: ca.lifetimes().validity,
            identity,
            enrolments,
            dir,
        }
    }

    /// Renews the endpoint's certificate if that is due, and returns its files.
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
