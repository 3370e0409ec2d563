//! A worker in QEMU, with Debian's kernel, systemd, cgroup v2 and AppArmor. The scripts in `vm/` build
//! and run it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::services::{self, write};
use super::{Access, Node, NodeSpec};
use crate::binary::Component;
use crate::cgroup::CpuWeight;
use crate::host::Host;
use crate::image::BUSYBOX_IMAGE;
use crate::process::{Process, run};
use crate::workdir::target_dir;

/// The name of QEMU's process, whose log is the guest's console and journal.
const QEMU: &str = "qemu";
/// Where `vm/disk` has the guest serve a shell.
const SHELL_PORT: u16 = 23;
const COMMAND_DEADLINE: Duration = Duration::from_mins(1);

/// A node that has its own kernel. Its kubelet has graceful node shutdown enabled.
pub struct VirtualMachine(Node);

impl VirtualMachine {
    /// An emulated CPU needs much more time than a worker's processes.
    pub(crate) const CPU_WEIGHT: CpuWeight = CpuWeight::CONTROL_PLANE;

    /// Builds the disk, and starts QEMU on a host that has booted.
    pub(crate) fn start(
        host: Host,
        spec: &NodeSpec,
        access: &Access,
        images: &[PathBuf],
    ) -> Result<Self> {
        ensure!(
            cfg!(target_arch = "x86_64"),
            "the virtual machine runs this machine's binaries, and exists only for x86-64"
        );
        for (tool, package) in [
            ("qemu-system-x86_64", "qemu-system-x86"),
            ("mmdebstrap", "mmdebstrap"),
        ] {
            run(Command::new(tool).arg("--version"), package)?;
        }
        let debian = run(script("debian").arg(target_dir().join("vm")), "bash")?;
        write_network(&host)?;
        write_runtime(&host, images)?;
        write_kubelet(&host, spec, access)?;

        let mut disk = script("disk");
        disk.arg(debian.trim()).arg(host.folder());
        disk.args(images).arg(&access.ca_file);
        disk.args(["cni", "containerd.toml", "kubelet.json"].map(|name| host.folder().join(name)));
        for (component, kubeconfig) in [
            (Component::Kubelet, &access.kubelet),
            (Component::Proxy, &access.proxy),
        ] {
            disk.arg(component.command()?.get_program());
            disk.args(
                ["kubeconfig", "crt", "key"].map(|extension| kubeconfig.with_extension(extension)),
            );
        }
        run(&mut disk, "bash")?;

        let mut qemu = script("run");
        qemu.arg(host.folder());
        host.start_service(QEMU, qemu)?;
        Ok(Self(Node { host }))
    }

    /// Returns `None` if `node` is not a virtual machine.
    #[must_use]
    pub fn of(node: &Node) -> Option<Self> {
        node.service(QEMU).ok().map(|_| Self(node.clone()))
    }

    /// The node, for its name, address, cable and power. Its processes and firewall are out of reach:
    /// use [`Self::shell`].
    #[must_use]
    pub const fn node(&self) -> &Node {
        &self.0
    }

    /// QEMU's process, as last started. It ends when the guest powers off, but not when it reboots.
    ///
    /// # Errors
    /// Before it was started.
    pub fn qemu(&self) -> Result<Process> {
        self.0.service(QEMU)
    }

    /// Boots the guest, unless it has power.
    ///
    /// # Errors
    /// When QEMU cannot be started.
    pub fn power_on(&self) -> Result<()> {
        if self.qemu()?.is_running() {
            return Ok(());
        }
        self.0.cut_power()?;
        self.0.boot(Self::CPU_WEIGHT)
    }

    /// Runs a shell script as root in the guest, and returns what it prints.
    ///
    /// # Errors
    /// When the script fails, or the guest does not answer within a minute.
    pub async fn shell(&self, script: &str) -> Result<String> {
        let mut output = String::new();
        let exchange = async {
            let mut stream = self.send(&format!("({script}) && echo ok")).await?;
            anyhow::Ok(stream.read_to_string(&mut output).await?)
        };
        let answer = timeout(COMMAND_DEADLINE, exchange).await;
        answer.with_context(|| format!("{script:?} did not end"))??;
        let printed = output.strip_suffix("ok\n").map(str::to_owned);
        printed.with_context(|| format!("{script:?} failed: {output}"))
    }

    /// Starts a shell script that may take the guest down, and does not wait for it.
    ///
    /// # Errors
    /// When the guest does not accept the connection.
    pub async fn start_shell(&self, script: &str) -> Result<()> {
        let logged = format!("({script}) >/dev/console 2>&1");
        self.send(&logged).await.map(drop)
    }

    async fn send(&self, script: &str) -> Result<TcpStream> {
        let mut stream = TcpStream::connect((self.0.address(), SHELL_PORT)).await?;
        stream.write_all(script.as_bytes()).await?;
        stream.shutdown().await?;
        Ok(stream)
    }
}

fn script(name: &str) -> Command {
    Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("vm").join(name))
}

/// Gives the guest the host's IPv4 address and routes.
fn write_network(host: &Host) -> Result<()> {
    let routes = host.run(Command::new("ip").args(["-4", "route", "show", "scope", "global"]))?;
    let routes = routes.replace("linkdown", "");
    let routes = String::from_iter(routes.lines().map(|route| format!("route add {route}\n")));
    let address = format!("address add {}/24 dev eth0", host.address());
    let batch = format!("ip -batch - <<END\n{address}\nlink set eth0 up\n{routes}END\n");
    write(host, "guest/network", &batch).map(drop)
}

fn write_runtime(host: &Host, images: &[PathBuf]) -> Result<()> {
    // This writes the CNI configuration.
    services::containerd(host)?;
    let networks = json!(host.folder().join("cni"));
    let config = format!(
        r#"version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{BUSYBOX_IMAGE}"
cni = {{ bin_dir = "/usr/lib/cni", conf_dir = {networks} }}
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = {{ SystemdCgroup = true }}
"#
    );
    write(host, "guest/containerd.toml", &config)?;
    let once = r#"for archive; do
        test -e "$archive" && ctr --namespace=k8s.io images import "$archive" && rm "$archive"
    done; sync"#;
    let mut import = Command::new("sh");
    write_service(host, "images", import.args(["-c", once, "sh"]).args(images))
}

fn write_kubelet(host: &Host, spec: &NodeSpec, access: &Access) -> Result<()> {
    let config = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "cgroupDriver": "systemd",
        "oomScoreAdj": -999,
        "shutdownGracePeriod": "60s",
        "shutdownGracePeriodCriticalPods": "30s",
    });
    write(host, "guest/kubelet.d/node.conf", &config.to_string())?;
    let mut kubelet = services::kubelet(host, spec, access)?;
    kubelet.arg("--config-dir=/guest/kubelet.d");
    write_service(host, "kubelet", &kubelet)?;
    write_service(host, "kube-proxy", &services::proxy(host, spec, access)?)
}

/// Writes the script of one of the services that `vm/disk` defines.
fn write_service(host: &Host, name: &str, command: &Command) -> Result<()> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let quoted = words.map(|word| format!(" '{}'", word.to_string_lossy().replace('\'', r"'\''")));
    let line = format!("exec{}\n", String::from_iter(quoted));
    write(host, &format!("guest/{name}"), &line).map(drop)
}
