//! A cluster that kubeadm sets up, with static pods and its own certificates.

use std::fmt::Write;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::json;
use swimlet_protocol::lock;

use super::ControlPlane;
use super::services::SERVICE_NETWORK;
use crate::audit;
use crate::binary::{Component, coredns_binary, kubeadm_release};
use crate::cgroup::CpuWeight;
use crate::image;
use crate::netns::POD_NETWORK;
use crate::node::{Node, NodeSpec, login_shell};
use crate::process::output_of;

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/kubeadm");
/// kubeadm's own needs an upstream server, and plugins that the test cluster's CoreDNS lacks.
const COREFILE: &str =
    ".:53 {\n  health\n  ready\n  kubernetes cluster.local in-addr.arpa ip6.arpa\n}\n";

impl ControlPlane {
    /// Writes a program `ssh` into `folder`. `ssh NODE COMMAND` then runs a command as root on one of
    /// the nodes that have power now, until its next boot.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn write_ssh(&self, folder: &Path) -> Result<()> {
        let mut script = String::from("#!/bin/sh\nnode=$1\nshift\ncase $node in\n");
        for node in self.nodes() {
            let Some(shell) = node.inside_node(&login_shell()) else {
                continue;
            };
            write!(script, "{}) exec", node.name())?;
            for word in std::iter::once(shell.get_program()).chain(shell.get_args()) {
                let word = word.to_string_lossy().replace('\'', r"'\''");
                write!(script, " '{word}'")?;
            }
            script.push_str(" \"$*\" ;;\n");
        }
        script.push_str("esac\necho \"ssh: $node is unreachable\" >&2\nexit 255\n");
        write_program(&folder.join("ssh"), &script)
    }

    /// Runs `kubeadm init` on the only control-plane node.
    pub(super) async fn kubeadm_init(&mut self) -> Result<()> {
        let [spec] = &self.options.control_plane_nodes[..] else {
            bail!("a kubeadm cluster has one control-plane node");
        };
        let images = self.build_kubeadm_images()?;
        self.load_image(&image::busybox(&self.workdir.folder("busybox")?)?)?;
        self.load_image(&images.join("node.tar"))?;
        let node = self.boot_for_kubeadm(spec, CpuWeight::CONTROL_PLANE)?;
        node.import(&images.join("control-plane.tar"))?;
        self.servers = vec![(*node).clone()];
        self.start_load_balancer()?;

        let folder = node.folder();
        for name in ["tokens.csv", "audit-policy.json"] {
            fs::copy(self.folder().join(name), folder.join(name))?;
        }
        lock(&self.audit_logs).push(audit::Log::new(folder.join("audit.log")));
        let config = fs::read_to_string(Path::new(FILES).join("init.yaml"))?
            .replace("VERSION", node.shell("kubeadm version -o short")?.trim())
            .replace("ENDPOINT", &self.address().to_string())
            .replace("SERVICE_NETWORK", SERVICE_NETWORK)
            .replace("POD_NETWORK", POD_NETWORK)
            .replace("FOLDER", &json!(folder).to_string());
        fs::write(folder.join("disk/lib/init.yaml"), config)?;
        node.shell("kubeadm init --config /var/lib/init.yaml")?;
        let authority = node.shell("cat /etc/kubernetes/pki/ca.crt")?;
        fs::write(self.ca_file(), authority)?;

        let patch = format!("--patch={}", json!({ "data": { "Corefile": COREFILE } }));
        self.try_kubectl(&["-n=kube-system", "patch", "configmap/coredns", &patch])
            .await?;
        self.wait_node_ready(&node).await
    }

    /// Runs `kubeadm join` on a new worker.
    pub(super) fn kubeadm_join(&self, spec: &NodeSpec) -> Result<Node> {
        let join = self.nodes()[0].shell("kubeadm token create --print-join-command")?;
        let node = self.boot_for_kubeadm(spec, CpuWeight::WORKER)?;
        node.shell(&join)?;
        Ok(node)
    }

    fn build_kubeadm_images(&self) -> Result<PathBuf> {
        let folder = self.workdir.folder("images")?;
        let mut build = Command::new(Path::new(FILES).join("images"));
        build.arg(kubeadm_release()?);
        build.arg(Component::Etcd.command()?.get_program());
        output_of(build.arg(coredns_binary()?).arg(&folder))?;
        Ok(folder)
    }

    /// Boots a host with what Kubernetes' packages would install.
    fn boot_for_kubeadm(&self, spec: &NodeSpec, weight: CpuWeight) -> Result<Node> {
        let host = self.add_host(&spec.name)?;
        // `node/machine` overlays /etc and /usr with these.
        let programs = host.folder().join("disk/usr/local/bin");
        fs::create_dir_all(host.folder().join("disk/etc"))?;
        fs::create_dir_all(&programs)?;
        let release = kubeadm_release()?;
        for name in ["kubeadm", "kubelet"] {
            symlink(release.join(name), programs.join(name))?;
        }
        let systemctl = Path::new(FILES).join("systemctl");
        fs::copy(systemctl, programs.join("systemctl"))?;
        write_program(&programs.join("sudo"), "#!/bin/sh\nexec \"$@\"\n")?;
        host.boot(weight)?;
        let images = lock(&self.images).clone();
        let node = Node::start_for_kubeadm(host, &images)?;
        lock(&self.nodes).push(node.clone());
        Ok(node)
    }
}

fn write_program(path: &Path, script: &str) -> Result<()> {
    fs::write(path, script)
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o755)))
        .with_context(|| format!("cannot write {}", path.display()))
}
