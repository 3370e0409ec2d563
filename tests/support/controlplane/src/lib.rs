//! Real Kubernetes for tests, on one machine. Nothing in it is a mock.
//!
//! With [`Options::machine`], etcd and an API server run on a loopback address. With
//! [`Options::namespaces`] it is a whole cluster: every node has its own namespaces, kubelet,
//! containerd and kube-proxy, so that power loss, reboots, firewalls and partitions are real.
//!
//! ```no_run
//! # async fn test() -> anyhow::Result<()> {
//! use swimlet_rig::{ControlPlane, NodeSpec, Options};
//!
//! let cluster = ControlPlane::start(Options::namespaces()).await?;
//! let node = cluster.add_node(&NodeSpec::new("a").zone("z1")).await?;
//! node.cut_power()?;
//! node.power_on()?;
//! # Ok(())
//! # }
//! ```

mod audit;
mod binary;
mod cgroup;
mod control_plane;
mod cpu;
mod go;
mod host;
mod http;
mod image;
mod iproute;
mod machine;
mod netns;
mod node;
mod options;
mod pki;
mod process;
mod user;
mod wait;
mod workdir;

pub use audit::{AuditEvent, AuditStage};
pub use binary::{
    Component, apps_binary, controller_binary, coredns_binary, csi_binary, helm_binary,
    kubelet_minor_version,
};
pub use control_plane::{Arguments, CSI_DRIVER, ControlPlane, KUBERNETES_ADDRESS, kubectl_command};
pub use cpu::CpuTimes;
pub use go::GoProgram;
pub use host::{Direction, Host};
pub use http::{http_get, json_of, metric};
pub use image::{BUSYBOX_IMAGE, build_image};
pub use node::{Node, NodeSpec, ProxyMode, VirtualMachine};
pub use options::{DeadConnections, NetworkMode, Options};
pub use process::{Process, output_of};
pub use rustix::process::Signal;
pub use user::{User, kubeconfig_of};
pub use wait::{consistently, eventually};
pub use workdir::{remove_abandoned, repository, target_dir};
