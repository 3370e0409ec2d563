//! Where a member's certificate comes from: files that somebody else brings, or enrolment.

use std::path::PathBuf;

use swimlet_protocol::NodeName;
use swimlet_transport::Credentials;

use super::layers::{Faults, Layers};

/// Files that somebody else brings and renews.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CertificateFiles {
    certificate: PathBuf,
    key: PathBuf,
    authorities: PathBuf,
}

/// What an agent enrols with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EnrolmentFiles {
    pub(crate) token: PathBuf,
    pub(crate) authorities: PathBuf,
    /// Where the certificate is kept.
    pub(crate) state_dir: PathBuf,
}

/// Where an agent's certificate comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AgentCertificate {
    Files(CertificateFiles),
    /// An aggregator signs it for the token of its pod.
    Enrolled(EnrolmentFiles),
}

/// Where an aggregator's certificate comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AggregatorCertificate {
    Files(CertificateFiles),
    /// It signs its own, and those of agents, with the CA that is kept in the cluster.
    Authority {
        /// Name of the Secret and of the ConfigMap.
        secret: String,
        /// Where the certificate is kept.
        state_dir: PathBuf,
    },
}

impl CertificateFiles {
    /// Whether somebody brings the certificate.
    fn are_set(layers: &Layers) -> bool {
        layers.is_set("cert-file") || layers.is_set("key-file")
    }

    fn parse(layers: &Layers, faults: &mut Faults) -> Option<Self> {
        let [certificate, key, authorities] =
            ["cert-file", "key-file", "ca-file"].map(|file| layers.required(file, faults));
        Some(Self {
            certificate: certificate?,
            key: key?,
            authorities: authorities?,
        })
    }

    /// The credentials in them.
    pub(crate) fn credentials(&self) -> Credentials {
        Credentials::from_files(&self.certificate, &self.key, &self.authorities)
    }
}

impl AgentCertificate {
    /// Parses it; what is wrong goes to `faults`.
    pub(super) fn parse(layers: &Layers, faults: &mut Faults) -> Option<Self> {
        if CertificateFiles::are_set(layers) {
            let files = CertificateFiles::parse(layers, faults)?;
            if layers.is_set("token-file") {
                faults.add("token-file and cert-file are mutually exclusive; remove one".into());
            }
            return Some(Self::Files(files));
        }
        if !layers.is_set("token-file") {
            faults
                .add("either token-file (to enrol) or cert-file and key-file are required".into());
        }
        let [token, authorities, state_dir] = [
            layers.optional("token-file", faults),
            layers.required("ca-file", faults),
            layers.required("state-dir", faults),
        ];
        Some(Self::Enrolled(EnrolmentFiles {
            token: token?,
            authorities: authorities?,
            state_dir: state_dir?,
        }))
    }
}

impl AggregatorCertificate {
    /// Parses it; what is wrong goes to `faults`.
    pub(super) fn parse(layers: &Layers, faults: &mut Faults) -> Option<Self> {
        if CertificateFiles::are_set(layers) {
            return CertificateFiles::parse(layers, faults).map(Self::Files);
        }
        if layers.is_set("ca-file") {
            let fault = "ca-file requires cert-file and key-file; without them the CA is read from \
                         ca-secret";
            faults.add(fault.into());
        }
        let secret = layers.required::<NodeName>("ca-secret", faults);
        let state_dir = layers.required("state-dir", faults);
        Some(Self::Authority {
            secret: secret?.to_string(),
            state_dir: state_dir?,
        })
    }
}
