//! An agent's settings.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;

use swimlet_member::{CertificateFiles, MemberConfig, Seed};
use swimlet_netprobe::Ports;
use swimlet_process::{Layers, SettingErrors};

/// The files that an agent needs to enrol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnrolmentFiles {
    /// The pod's ServiceAccount token.
    pub token: PathBuf,
    /// The CA bundle.
    pub authorities: PathBuf,
    /// The directory that stores the certificate.
    pub state_dir: PathBuf,
}

/// The source of an agent's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AgentCertificate {
    Files(CertificateFiles),
    /// An aggregator signs it in exchange for the pod's token.
    Enrolled(EnrolmentFiles),
}

/// An agent's settings, parsed.
#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// The settings that all members have.
    pub member: MemberConfig,
    pub(crate) certificate: AgentCertificate,
    /// The file with the aggregators' addresses.
    pub(crate) seeds_file: Option<PathBuf>,
    /// The port this node's kubelet serves on.
    pub(crate) kubelet_port: NonZeroU16,
    /// Where the kubelet serves `/healthz` in the clear.
    pub(crate) kubelet_healthz: SocketAddr,
    /// The token that the proof check sends to this node's kubelet.
    pub(crate) proof_token: Option<PathBuf>,
    /// The API server, for a bare TCP connect.
    pub(crate) api_server: Option<Seed>,
    /// Set if it relays for a network probe.
    pub(crate) pod_network: Option<Ports>,
}

impl AgentConfig {
    /// Parses every setting of an agent, or returns all errors.
    pub fn parse(layers: &Layers, mut errors: SettingErrors) -> Result<Self, SettingErrors> {
        let member = MemberConfig::parse(layers, &mut errors);
        let certificate = AgentCertificate::parse(layers, &mut errors);
        let seeds_file = layers.optional("seeds-file", &mut errors);
        let kubelet_port = layers.required("kubelet-port", &mut errors);
        let kubelet_healthz = layers.required("kubelet-healthz", &mut errors);
        let proof_token = layers.optional("proof-token-file", &mut errors);
        let api_server = layers.optional("api-server", &mut errors);
        let pod_network = Ports::if_enabled(layers, &mut errors);
        match (member, certificate, kubelet_port, kubelet_healthz) {
            (Some(member), Some(certificate), Some(kubelet_port), Some(kubelet_healthz))
                if errors.is_empty() =>
            {
                Ok(Self {
                    member,
                    certificate,
                    seeds_file,
                    kubelet_port,
                    kubelet_healthz,
                    proof_token,
                    api_server,
                    pod_network,
                })
            }
            _ => Err(errors),
        }
    }
}

impl AgentCertificate {
    fn parse(layers: &Layers, errors: &mut SettingErrors) -> Option<Self> {
        if CertificateFiles::are_set(layers) {
            let files = CertificateFiles::parse(layers, errors)?;
            if layers.is_set("token-file") {
                errors.add("token-file and cert-file are mutually exclusive; remove one".into());
            }
            return Some(Self::Files(files));
        }
        if !layers.is_set("token-file") {
            errors
                .add("either token-file (to enrol) or cert-file and key-file are required".into());
        }
        let [token, authorities, state_dir] = [
            layers.optional("token-file", errors),
            layers.required("ca-file", errors),
            layers.required("state-dir", errors),
        ];
        Some(Self::Enrolled(EnrolmentFiles {
            token: token?,
            authorities: authorities?,
            state_dir: state_dir?,
        }))
    }
}

#[cfg(test)]
mod tests;
