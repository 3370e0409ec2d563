//! The settings of whoever asks.

use std::path::PathBuf;
use std::str::FromStr;

use swimlet_protocol::NodeName;

use super::layers::{Faults, Layers};

/// How and where to ask, parsed.
#[derive(Clone, Debug)]
pub(crate) struct PersonConfig {
    /// `None` for the file that kubectl takes.
    pub(crate) kubeconfig: Option<PathBuf>,
    /// `None` for the file's current one.
    pub(crate) context: Option<String>,
    /// The user to impersonate; `None` keeps the kubeconfig's `as`.
    pub(crate) as_user: Option<String>,
    /// The groups to impersonate; empty keeps the kubeconfig's `as-groups`.
    pub(crate) as_groups: Vec<String>,
    pub(crate) namespace: String,
    pub(crate) lease: String,
    pub(crate) output: Output,
}

/// What is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// For people, at most 80 columns.
    Text,
    /// One JSON document.
    Json,
}

/// A text that names no output.
#[derive(Debug, thiserror::Error)]
#[error("use text or json")]
pub(crate) struct OutputError;

impl PersonConfig {
    /// Parses every setting, or says everything that is wrong.
    pub(crate) fn parse(layers: &Layers, mut faults: Faults) -> Result<Self, Faults> {
        let kubeconfig = layers.optional("kubeconfig", &mut faults);
        let context = layers.optional("context", &mut faults);
        let as_user = layers.optional("as", &mut faults);
        // Both are names of Kubernetes objects, and become parts of a URL.
        let namespace = layers.required::<NodeName>("namespace", &mut faults);
        let lease = layers.required::<NodeName>("lease", &mut faults);
        let output = layers.required("output", &mut faults);
        match (namespace, lease, output) {
            (Some(namespace), Some(lease), Some(output)) if faults.is_empty() => Ok(Self {
                kubeconfig,
                context,
                as_user,
                as_groups: layers.repeated("as-group"),
                namespace: namespace.to_string(),
                lease: lease.to_string(),
                output,
            }),
            _ => Err(faults),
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
