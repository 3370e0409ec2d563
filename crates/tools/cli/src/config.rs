//! The settings that all client commands share.

use std::path::PathBuf;
use std::str::FromStr;

use swimlet_protocol::NodeName;

use swimlet_process::{Layers, SettingErrors};

/// The cluster to query and the output format.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// `None` selects the same file as kubectl.
    pub(crate) kubeconfig: Option<PathBuf>,
    /// `None` selects the kubeconfig's current context.
    pub(crate) context: Option<String>,
    /// The user to impersonate; `None` keeps the kubeconfig's `as`.
    pub(crate) as_user: Option<String>,
    /// The groups to impersonate; empty keeps the kubeconfig's `as-groups`.
    pub(crate) as_groups: Vec<String>,
    pub(crate) namespace: String,
    pub(crate) lease: String,
    pub(crate) output: Output,
}

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Human-readable text, at most 80 columns wide.
    Text,
    /// One JSON document.
    Json,
}

/// The error for an unknown output format.
#[derive(Debug, thiserror::Error)]
#[error("use text or json")]
pub(crate) struct OutputError;

impl ClientConfig {
    /// Parses every setting, or returns all errors.
    pub fn parse(layers: &Layers, mut errors: SettingErrors) -> Result<Self, SettingErrors> {
        let kubeconfig = layers.optional("kubeconfig", &mut errors);
        let context = layers.optional("context", &mut errors);
        let as_user = layers.optional("as", &mut errors);
        // Validated as Kubernetes object names, because both become part of a URL.
        let namespace = layers.required::<NodeName>("namespace", &mut errors);
        let lease = layers.required::<NodeName>("lease", &mut errors);
        let output = layers.required("output", &mut errors);
        match (namespace, lease, output) {
            (Some(namespace), Some(lease), Some(output)) if errors.is_empty() => Ok(Self {
                kubeconfig,
                context,
                as_user,
                as_groups: layers.repeated("as-group"),
                namespace: namespace.to_string(),
                lease: lease.to_string(),
                output,
            }),
            _ => Err(errors),
        }
    }
}

impl FromStr for Output {
    type Err = OutputError;

    fn from_str(text: &str) -> Result<Self, OutputError> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err(OutputError),
        }
    }
}
