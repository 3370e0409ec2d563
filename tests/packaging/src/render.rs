//! Renders the Kubernetes objects with kustomize and Helm.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::Value;
use swimlet_rig::{Component, helm_binary, repository};

/// What `kubectl apply -k FOLDER` sends; the folder is one of the repository.
///
/// # Errors
/// When kustomize refuses.
pub fn kustomize(folder: &str) -> Result<Vec<Value>> {
    let mut command = Component::Kubectl.command()?;
    command.arg("kustomize").arg(repository().join(folder));
    objects(&run(command)?)
}

/// What `helm install -n swimlet-system` sends with these values, in YAML.
///
/// # Errors
/// When Helm refuses, with its words.
pub fn template(values: &str) -> Result<Vec<Value>> {
    let values = format!("--set-json={values}");
    let arguments = [
        "--namespace=swimlet-system",
        "--kube-version=1.37.0",
        &values,
    ];
    render(&repository().join("daemonset"), &arguments)
}

/// What `helm template CHART` prints with these arguments.
///
/// # Errors
/// When Helm refuses, with its message.
pub fn render(chart: &Path, arguments: &[&str]) -> Result<Vec<Value>> {
    let mut command = helm()?;
    // The developer's current context must not choose the namespace.
    command.env_clear();
    command.arg("template").arg(chart).args(arguments);
    objects(&run(command)?)
}

/// Helm, built from the rig's Go module.
///
/// # Errors
/// When it cannot be built.
pub fn helm() -> Result<Command> {
    Ok(Command::new(helm_binary()?))
}

fn run(mut command: Command) -> Result<String> {
    let output = command
        .output()
        .with_context(|| format!("cannot run {command:?}"))?;
    if !output.status.success() {
        bail!("{}", String::from_utf8_lossy(&output.stderr).trim());
    }
    String::from_utf8(output.stdout).context("the output is not UTF-8")
}

fn objects(text: &str) -> Result<Vec<Value>> {
    let documents: Vec<Value> = serde_saphyr::from_multiple(text)?;
    Ok(documents
        .into_iter()
        .filter(|document| !document.is_null())
        .collect())
}
