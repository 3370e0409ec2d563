//! A certificate that is issued and renewed outside swimlet, for example by cert-manager.

use std::path::PathBuf;

use swimlet_transport::Credentials;

use swimlet_process::{Layers, SettingErrors};

/// The paths of the certificate chain, its key and the CA bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    certificate: PathBuf,
    key: PathBuf,
    authorities: PathBuf,
}

impl CertificateFiles {
    /// Whether the settings name an external certificate.
    #[must_use]
    pub fn are_set(layers: &Layers) -> bool {
        layers.is_set("cert-file") || layers.is_set("key-file")
    }

    /// Parses the three paths, and adds a missing one to `errors`.
    pub fn parse(layers: &Layers, errors: &mut SettingErrors) -> Option<Self> {
        let [certificate, key, authorities] =
            ["cert-file", "key-file", "ca-file"].map(|file| layers.required(file, errors));
        Some(Self {
            certificate: certificate?,
            key: key?,
            authorities: authorities?,
        })
    }

    /// Returns credentials that read these files.
    pub fn credentials(&self) -> Credentials {
        Credentials::from_files(&self.certificate, &self.key, &self.authorities)
    }
}
