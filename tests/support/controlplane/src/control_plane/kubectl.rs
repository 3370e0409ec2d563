//! Runs kubectl against the test cluster.

use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;
use tokio::process::Command;

use super::ControlPlane;
use crate::binary::Component;
use crate::user::User;

/// No kubectl command of a test takes longer.
const DEADLINE: Duration = Duration::from_mins(1);

/// A command's arguments: a line that is split at each space, or a list whose items may contain spaces.
pub trait Arguments: Sync {
    /// The single arguments.
    fn to_list(&self) -> Vec<&str>;
}

impl Arguments for str {
    fn to_list(&self) -> Vec<&str> {
        self.split(' ').collect()
    }
}

impl Arguments for String {
    fn to_list(&self) -> Vec<&str> {
        self.as_str().to_list()
    }
}

impl<S: AsRef<str> + Sync, const N: usize> Arguments for [S; N] {
    fn to_list(&self) -> Vec<&str> {
        self.iter().map(S::as_ref).collect()
    }
}

impl<S: AsRef<str> + Sync> Arguments for [S] {
    fn to_list(&self) -> Vec<&str> {
        self.iter().map(S::as_ref).collect()
    }
}

impl<S: AsRef<str> + Sync> Arguments for Vec<S> {
    fn to_list(&self) -> Vec<&str> {
        self.as_slice().to_list()
    }
}

/// A kubectl command that uses `kubeconfig`. Dropping its process kills it.
///
/// # Errors
/// As for [`Component::command`].
pub fn kubectl_command(kubeconfig: &Path) -> Result<Command> {
    let mut command = Command::from(Component::Kubectl.command()?);
    command.arg("--kubeconfig").arg(kubeconfig);
    command.kill_on_drop(true);
    Ok(command)
}

impl ControlPlane {
    /// Runs kubectl as the admin, and returns its standard output.
    ///
    /// # Panics
    /// When [`Self::try_kubectl`] returns an error.
    pub async fn kubectl(&self, arguments: &(impl Arguments + ?Sized)) -> String {
        let output = self.try_kubectl(arguments).await;
        output.unwrap_or_else(|error| panic!("{error:#}"))
    }

    /// Like [`Self::kubectl`], for a command that may fail.
    ///
    /// # Errors
    /// When it fails, with its standard error, or takes longer than a minute.
    pub async fn try_kubectl(&self, arguments: &(impl Arguments + ?Sized)) -> Result<String> {
        let arguments = arguments.to_list();
        let mut command = kubectl_command(&self.kubeconfig(&User::Admin).await?)?;
        command.args(&arguments).stdin(Stdio::null());
        let output = tokio::time::timeout(DEADLINE, command.output())
            .await
            .with_context(|| format!("kubectl {arguments:?} took longer than a minute"))??;
        if !output.status.success() {
            let error = String::from_utf8_lossy(&output.stderr);
            bail!("kubectl {arguments:?} failed: {}", error.trim());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs `kubectl apply` on `object`.
    ///
    /// # Errors
    /// As for [`Self::try_kubectl`].
    pub async fn apply(&self, object: &Value) -> Result<String> {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let name = format!("object-{}.json", NEXT.fetch_add(1, Ordering::Relaxed));
        let file = self.folder().join(name);
        std::fs::write(&file, object.to_string())?;
        self.try_kubectl(&["apply", "-f", &file.to_string_lossy()])
            .await
    }
}
