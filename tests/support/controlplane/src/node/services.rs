//! The configuration and command lines of a node's services.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{Node, NodeSpec, ProxyMode};
use crate::binary::{Component, kubelet_minor_version};
use crate::host::Host;
use crate::image::BUSYBOX_IMAGE;
use crate::netns::{POD_NETWORK, POD_NETWORK_V6, address_v6, pod_subnet, pod_subnet_v6};
use crate::process::flag;
use crate::process::{append, run};

/// The address of the cluster's DNS Service.
pub(crate) const DNS_ADDRESS: &str = "10.255.0.10";
/// The kubelet's configuration, in the node's folder.
const KUBELET_CONFIG: &str = "kubelet.json";
/// Where Debian and where upstream put the CNI plugins.
const CNI_FOLDERS: [&str; 2] = ["/usr/lib/cni", "/opt/cni/bin"];

/// The files by which a node's services reach the API server.
pub(crate) struct Access {
    pub(crate) ca_file: PathBuf,
    pub(crate) kubelet: PathBuf,
    pub(crate) proxy: PathBuf,
}

/// Fails with the package's name if a program that nodes need is missing.
pub(crate) fn require_tools() -> Result<()> {
    for tool in ["containerd", "runc", "iptables"] {
        run(Command::new(tool).arg("--version"), tool)?;
    }
    cni_folder().map(drop)
}

pub(super) fn containerd(host: &Host) -> Result<Command> {
    let subnets = host.per_family(pod_subnet(host.address()), pod_subnet_v6(host.address()));
    let ranges = Vec::from_iter(
        subnets
            .split(',')
            .map(|subnet| json!([{ "subnet": subnet }])),
    );
    let network = json!({
        "cniVersion": "0.4.0",
        "name": "rig",
        "plugins": [{
            "type": "bridge",
            "bridge": "cni0",
            "isDefaultGateway": true,
            "hairpinMode": true,
            // Under /run, so that a boot frees the addresses.
            "ipam": { "type": "host-local", "ranges": ranges, "dataDir": "/run/cni-ipam" },
        }],
    });
    write(host, "cni/rig.conflist", &network.to_string())?;
    // A JSON string is a TOML string too.
    let (plugins, networks) = (json!(cni_folder()?), json!(host.folder().join("cni")));
    let config = format!(
        r#"version = 2
# It would create /opt/containerd on the machine.
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{BUSYBOX_IMAGE}"
# The machine may lack CAP_SYS_RESOURCE.
restrict_oom_score_adj = true
disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = {plugins}
conf_dir = {networks}
"#
    );
    let mut command = Command::new("containerd");
    command.arg(flag("config", &write(host, "containerd.toml", &config)?));
    Ok(command)
}

pub(super) fn kubelet(host: &Host, spec: &NodeSpec, access: &Access) -> Result<Command> {
    let mut config = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": { "x509": { "clientCAFile": access.ca_file } },
        "port": Node::KUBELET_PORT,
        "healthzPort": Node::HEALTHZ_PORT,
        "clusterDNS": [DNS_ADDRESS],
        "clusterDomain": "cluster.local",
        "resolvConf": "",
        "nodeLeaseDurationSeconds": spec.lease_duration.as_secs(),
        "nodeStatusReportFrequency": format!("{}s", spec.status_report_frequency.as_secs()),
        // The rest lets a kubelet run on whatever machine runs the tests, without changing it.
        "failCgroupV1": false,
        "failSwapOn": false,
        "oomScoreAdj": 0,
        "imageGCHighThresholdPercent": 100,
        "evictionHard": { "nodefs.available": "0%", "imagefs.available": "0%" },
        "volumePluginDir": "/var/lib/kubelet/volume-plugins",
    });
    // Tests kill a container again and again, and do not wait minutes for its restart. An older
    // kubelet exits on the unknown gate.
    if kubelet_minor_version()? >= 32 {
        config["featureGates"] = json!({ "KubeletCrashLoopBackOffMax": true });
        config["crashLoopBackOff"] = json!({ "maxContainerRestartPeriod": "2s" });
    }
    let config = write(host, KUBELET_CONFIG, &config.to_string())?;
    let zone = spec.zone.iter();
    let zone = zone.map(|zone| format!("topology.kubernetes.io/zone={zone}"));
    let labels = spec.labels.iter();
    let labels: Vec<_> = labels
        .map(|(key, value)| format!("{key}={value}"))
        .chain(zone)
        .collect();
    let addresses = host.per_family(host.address(), address_v6(host.address()));
    let mut command = Component::Kubelet.command()?;
    command
        .arg(flag("config", &config))
        .arg(flag("kubeconfig", &access.kubelet))
        .arg(format!("--node-ip={addresses}"))
        .arg(format!("--node-labels={}", labels.join(",")));
    Ok(after_containerd(&command))
}

pub(super) fn enable_node_lease(host: &Host, enabled: bool) -> Result<()> {
    let mut config: Value = serde_json::from_slice(&fs::read(host.folder().join(KUBELET_CONFIG))?)?;
    config["enableNodeLease"] = enabled.into();
    config["featureGates"]["ExternalNodeLivenessDetection"] = (!enabled).into();
    write(host, KUBELET_CONFIG, &config.to_string()).map(drop)
}

/// Supervises the kubelet of a kubeadm node, as systemd would.
pub(super) fn kubelet_unit() -> Command {
    after_containerd(login_shell().arg("exec systemctl supervise"))
}

/// A shell that takes its script as a further argument. It does not inherit the environment, because
/// kubeadm copies proxy settings into its pods.
pub(crate) fn login_shell() -> Command {
    const PATH: &str = "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
    let mut shell = Command::new("env");
    shell.args(["-i", PATH, "bash", "-c"]);
    shell
}

pub(super) fn proxy(host: &Host, spec: &NodeSpec, access: &Access) -> Result<Command> {
    // It exits when its Node's addresses change, as they do if the kubelet registers more than 30 s
    // after its start. A real one is then restarted as a pod.
    const RESTART: &str = r#"while :; do "$@"; sleep 1; done"#;
    let pods = host.per_family(POD_NETWORK, POD_NETWORK_V6);
    let mut command = Component::Proxy.command()?;
    command
        .envs(spec.proxy_environment.iter().copied())
        .arg(flag("kubeconfig", &access.proxy))
        .arg(format!("--cluster-cidr={pods}"))
        .arg(match spec.proxy_mode {
            ProxyMode::Iptables => "--proxy-mode=iptables",
            ProxyMode::Nftables => "--proxy-mode=nftables",
        })
        // The size of the conntrack table is a setting of the whole machine.
        .args(["--conntrack-max-per-core=0", "--oom-score-adj=0"]);
    let mut outer = Command::new("sh");
    append(outer.args(["-c", RESTART, "sh"]), &command);
    Ok(outer)
}

pub(super) fn import(archive: &Path) -> Command {
    let mut import = Command::new("ctr");
    import.args(["--namespace=k8s.io", "images", "import"]);
    after_containerd(import.arg(archive))
}

/// `command`, delayed until containerd listens, or for a minute at most.
fn after_containerd(command: &Command) -> Command {
    const WAIT: &str = r#"
        for _ in $(seq 600); do test -S /run/containerd/containerd.sock && break; sleep 0.1; done
        exec "$@"
    "#;
    let mut outer = Command::new("sh");
    append(outer.args(["-c", WAIT, "sh"]), command);
    outer
}

fn cni_folder() -> Result<&'static str> {
    let has_bridge = |folder: &&str| Path::new(folder).join("bridge").exists();
    let found = CNI_FOLDERS.into_iter().find(has_bridge);
    found.context("the CNI plugins are missing: install the package containernetworking-plugins")
}

pub(super) fn write(host: &Host, name: &str, content: &str) -> Result<PathBuf> {
    let path = host.folder().join(name);
    fs::create_dir_all(path.parent().unwrap_or(host.folder()))?;
    fs::write(&path, content).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}
