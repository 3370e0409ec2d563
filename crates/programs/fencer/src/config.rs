//! Parses a fencer's settings.

use std::net::SocketAddr;
use std::path::PathBuf;

use swimlet_process::{Layers, LogFormat, LogLevel, SettingErrors};
use swimlet_protocol::NodeName;

/// A fencer's settings, parsed.
#[derive(Clone, Debug)]
pub struct FencerConfig {
    /// The format of log lines.
    pub log_format: LogFormat,
    /// The log filter.
    pub log_level: LogLevel,
    pub(crate) admin_bind: SocketAddr,
    pub(crate) node_name: String,
    /// `None` for the pod's own ServiceAccount.
    pub(crate) kubeconfig: Option<PathBuf>,
    /// The namespace of the aggregators, the Leases and the Secrets.
    pub(crate) namespace: String,
    /// The aggregators' Lease.
    pub(crate) lease_name: String,
    pub(crate) token_file: PathBuf,
    /// The programs that a policy may run.
    pub(crate) fence_agents: Vec<PathBuf>,
}

impl FencerConfig {
    /// Parses every setting of a fencer.
    ///
    /// # Errors
    /// All invalid settings, and those in `errors`.
    pub fn parse(layers: &Layers, mut errors: SettingErrors) -> Result<Self, SettingErrors> {
        let log_format = layers.plain("log-format", &mut errors);
        let log_level = layers.plain("log-level", &mut errors);
        let admin_bind = layers.required("admin-bind", &mut errors);
        let node_name = layers.optional::<NodeName>("node-name", &mut errors);
        let kubeconfig = layers.optional("kubeconfig", &mut errors);
        let namespace = layers.required::<NodeName>("lease-namespace", &mut errors);
        let lease_name = layers.required::<NodeName>("lease-name", &mut errors);
        let token_file = layers.required("token-file", &mut errors);
        let fence_agents = layers.list::<PathBuf>("fence-agents", &mut errors);
        for path in fence_agents.iter().filter(|path| !path.is_absolute()) {
            errors.add(format!(
                "fence-agents = {}: expected an absolute path",
                path.display()
            ));
        }
        let config = || {
            Some(Self {
                log_format: log_format?,
                log_level: log_level?,
                admin_bind: admin_bind?,
                node_name: node_name.map(|name| name.to_string()).unwrap_or_default(),
                kubeconfig,
                namespace: namespace?.to_string(),
                lease_name: lease_name?.to_string(),
                token_file: token_file?,
                fence_agents,
            })
        };
        config().filter(|_| errors.is_empty()).ok_or(errors)
    }
}
