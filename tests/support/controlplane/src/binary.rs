//! Locates the Kubernetes binaries. They come from the folder that `KUBEBUILDER_ASSETS` names, or are
//! built once from the Go module beside this crate.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::go::GoProgram;
use crate::process::run;
use crate::workdir::repository;

/// A Kubernetes component that the rig runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    /// The store beneath the API server.
    Etcd,
    /// `kube-apiserver`.
    ApiServer,
    /// `kube-controller-manager`.
    ControllerManager,
    /// `kube-scheduler`.
    Scheduler,
    /// The kubelet.
    Kubelet,
    /// `kube-proxy`.
    Proxy,
    /// `kubectl`.
    Kubectl,
}

impl Component {
    /// The name of its program, and of its applet in the multi-call binary.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::ApiServer => "kube-apiserver",
            Self::ControllerManager => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
            Self::Kubelet => "kubelet",
            Self::Proxy => "kube-proxy",
            Self::Kubectl => "kubectl",
        }
    }

    /// A command that runs it, without its flags.
    ///
    /// A program in `KUBEBUILDER_ASSETS` wins, as in every suite that uses
    /// envtest; what is not there is built from the Go module.
    ///
    /// # Errors
    /// When Go is missing or the build fails.
    pub fn command(self) -> Result<Command> {
        if let Some(program) = prebuilt(self.name()) {
            return Ok(Command::new(program));
        }
        // A program of its own, because conda-forge's etcd is too old for its Kubernetes.
        if self == Self::Etcd {
            return built("etcd", "go.etcd.io/etcd/server/v3", "").map(Command::new);
        }
        let mut command = Command::new(controlplane_binary()?);
        command.arg(self.name());
        Ok(command)
    }
}

/// The minor version of the kubelet that the nodes run.
///
/// # Errors
/// When the kubelet cannot be run, or prints no version.
pub fn kubelet_minor_version() -> Result<u32> {
    let version = run(Component::Kubelet.command()?.arg("--version"), "kubelet")?;
    let minor = version
        .split('.')
        .nth(1)
        .and_then(|minor| minor.parse().ok());
    minor.with_context(|| format!("the kubelet's version is {version:?}"))
}

/// The multi-call binary of the real components, built if it is not there yet.
fn controlplane_binary() -> Result<PathBuf> {
    // A release's build sets these; without them the components call themselves v0.0.0.
    let version = kubernetes_version()?;
    let minor = version.split('.').nth(1).unwrap_or_default();
    let flags = [
        ("gitVersion", version),
        ("gitMajor", "1"),
        ("gitMinor", minor),
    ]
    .map(|(name, value)| format!("-X k8s.io/component-base/version.{name}={value}"));
    let built = built("controlplane", ".", &flags.join(" "));
    built.context("cannot build Kubernetes; KUBEBUILDER_ASSETS can supply prebuilt binaries")
}

/// The folder of a release with kubeadm: `KUBEBUILDER_ASSETS`, or else conda-forge's, which is installed
/// if it is not there yet.
pub(crate) fn kubeadm_release() -> Result<PathBuf> {
    const INSTALL: &str = r#"set -e; source tests/support/controlplane/prebuilt >&2; printf %s "$KUBEBUILDER_ASSETS""#;
    if let Some(mut kubeadm) = prebuilt("kubeadm") {
        kubeadm.pop();
        return Ok(std::path::absolute(kubeadm)?);
    }
    let mut install = Command::new("bash");
    install.args(["-c", INSTALL]).current_dir(repository());
    let folder = run(install.env_remove("KUBEBUILDER_ASSETS"), "bash")?;
    ensure!(
        !folder.is_empty(),
        "kubeadm is missing: install micromamba (x86-64 only), or set KUBEBUILDER_ASSETS to a \
         folder with kubeadm and the other programs of its release"
    );
    Ok(folder.into())
}

/// Helm from `KUBEBUILDER_ASSETS`, or else built if it is not there yet.
///
/// # Errors
/// When Go is missing or the build fails.
pub fn helm_binary() -> Result<PathBuf> {
    prebuilt("helm").map_or_else(|| built("helm", "helm.sh/helm/v4/cmd/helm", ""), Ok)
}

/// CoreDNS, built if it is not there yet.
///
/// # Errors
/// When Go is missing or the build fails.
pub fn coredns_binary() -> Result<PathBuf> {
    built("coredns", "./coredns", "")
}

/// The CSI driver for tests, built if it is not there yet.
///
/// # Errors
/// When Go is missing or the build fails.
pub fn csi_binary() -> Result<PathBuf> {
    built("csi", "./csi", "")
}

/// The clients and servers that keep connections open, built if they are not there yet.
///
/// # Errors
/// When Go is missing or the build fails.
pub fn apps_binary() -> Result<PathBuf> {
    built("apps", "./apps", "")
}

/// A controller that uses client-go, built if it is not there yet.
///
/// # Errors
/// When Go is missing or the build fails.
pub fn controller_binary() -> Result<PathBuf> {
    built("controller", "./controller", "")
}

/// All programs come from one module, so that they share the compiled Kubernetes libraries.
fn built(name: &str, package: &str, link_flags: &str) -> Result<PathBuf> {
    let program = GoProgram {
        name,
        module: &Path::new(env!("CARGO_MANIFEST_DIR")).join("rig"),
        package,
        takes: "up to 10 minutes on 2 cores with an empty Go cache",
    };
    program.linked_with(link_flags)
}

fn kubernetes_version() -> Result<&'static str> {
    let mut lines = include_str!("../rig/go.mod").lines();
    let version = lines.find_map(|line| line.trim().strip_prefix("k8s.io/kubernetes "));
    version.context("rig/go.mod does not require k8s.io/kubernetes")
}

fn prebuilt(name: &str) -> Option<PathBuf> {
    let assets = std::env::var_os("KUBEBUILDER_ASSETS").filter(|assets| !assets.is_empty())?;
    Some(Path::new(&assets).join(name)).filter(|program| program.is_file())
}
