//! Manages network namespaces with the `ip` and `nft` commands.

use std::fs;
use std::io::Write;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::MetadataExt;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};

use anyhow::{Context, Result, bail};

use crate::iproute::{files_of, ip, remove_namespace};
use crate::process::{append, run};
use crate::workdir::{Workdir, machine_lock};

/// The bridge in the control plane's namespace.
const BRIDGE: &str = "br0";
/// The host number of the control plane.
const CONTROL_PLANE: u8 = 1;
/// The host number of the test process' own leg.
const TEST_LEG: u8 = 254;
/// The pod network. Each host has the /24 whose third byte is its host number.
pub(crate) const POD_NETWORK: &str = "10.244.0.0/16";
/// The IPv6 pod network. Each host has the /64 whose third group is its host number.
pub(crate) const POD_NETWORK_V6: &str = "fd00:244::/32";

/// The network of one rig: a bridge in the control plane's namespace, one leg
/// for the test process, one for each host. Its subnet is a 10.x.y.0/24 that no
/// other route of the machine covers.
#[derive(Debug)]
pub(crate) struct Network {
    bridge_namespace: String,
    subnet: [u8; 2],
    dual_stack: bool,
    /// The last host number given out.
    last: AtomicU8,
}

/// A host's place in the network.
#[derive(Debug)]
pub(crate) struct Leg {
    pub(crate) namespace: String,
    pub(crate) address: Ipv4Addr,
    pub(crate) dual_stack: bool,
    /// The end of its cable at the bridge; the bridge's own host has none.
    pub(crate) cable: Option<Cable>,
}

/// A port of the bridge.
#[derive(Debug)]
pub(crate) struct Cable {
    bridge_namespace: String,
    port: String,
}

impl Network {
    /// Makes the control plane's namespace, its bridge and the test's leg.
    pub(crate) fn create(workdir: &Workdir, dual_stack: bool) -> Result<(Self, Leg)> {
        ensure_root()?;
        let namespace = format!("swimlet-{}-control-plane", workdir.id());
        workdir.note_namespace(&namespace)?;
        add(&namespace, "control-plane", None)?;
        // An interface's name has at most 15 bytes, a pid at most 7 digits.
        let leg = format!("sw{}", workdir.id());
        workdir.note_link(&leg)?;
        // Left to itself, a bridge changes its MAC address as ports come and go.
        ip(&format!(
            "-n {namespace} link add {BRIDGE} address 02:00:00:00:00:01 type bridge"
        ))?;
        let network = {
            // Two rigs must not choose one subnet: the route to the winner's
            // must be there before the next one looks.
            let _lock = machine_lock()?;
            let network = Self {
                bridge_namespace: namespace.clone(),
                subnet: free_subnet()?,
                dual_stack,
                last: AtomicU8::new(CONTROL_PLANE),
            };
            ip(&format!(
                "link add {leg} type veth peer name test netns {namespace}"
            ))?;
            ip(&format!(
                "address add {}/24 dev {leg}",
                network.address(TEST_LEG)
            ))?;
            ip(&format!("link set {leg} up"))?;
            network
        };
        ip(&format!("-n {namespace} link set test master {BRIDGE} up"))?;
        let address = network.address(CONTROL_PLANE);
        ip(&format!(
            "-n {namespace} address add {address}/24 dev {BRIDGE}"
        ))?;
        ip(&format!("-n {namespace} link set {BRIDGE} up"))?;
        add_pod_routes(&namespace, address)?;
        let leg = Leg {
            namespace,
            address,
            dual_stack,
            cable: None,
        };
        leg.add_ipv6(BRIDGE)?;
        Ok((network, leg))
    }

    /// Makes a namespace for the host `name` and plugs it into the bridge.
    pub(crate) fn plug(&self, workdir: &Workdir, name: &str) -> Result<Leg> {
        let number = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        if number >= TEST_LEG {
            bail!(
                "a test cluster has room for {} hosts",
                TEST_LEG - CONTROL_PLANE - 1
            );
        }
        let address = self.address(number);
        let namespace = format!("swimlet-{}-{name}", workdir.id());
        workdir.note_namespace(&namespace)?;
        let leg = Leg {
            namespace,
            address,
            dual_stack: self.dual_stack,
            cable: Some(Cable {
                bridge_namespace: self.bridge_namespace.clone(),
                port: format!("port{number}"),
            }),
        };
        leg.wire(name)?;
        Ok(leg)
    }

    fn address(&self, number: u8) -> Ipv4Addr {
        let [x, y] = self.subnet;
        Ipv4Addr::new(10, x, y, number)
    }
}

impl Leg {
    /// Gives the host `name` a new network namespace, as a boot does: it keeps its addresses and
    /// loses its sockets, firewall rules and pod interfaces.
    pub(crate) fn wire(&self, name: &str) -> Result<()> {
        let Self {
            namespace, address, ..
        } = self;
        let cable = self.cable.as_ref().context("the switch has no cable")?;
        let (bridge, port) = (&cable.bridge_namespace, &cable.port);
        let _ = ip(&format!("-n {bridge} link del {port}"));
        remove_namespace(namespace);
        add(namespace, name, Some(*address))?;
        let [a, b, c, number] = address.octets();
        let mac = format!("02:00:00:00:01:{number:02x}");
        ip(&format!(
            "link add eth0 address {mac} netns {namespace} type veth peer name {port} netns {bridge}"
        ))?;
        ip(&format!("-n {bridge} link set {port} master {BRIDGE} up"))?;
        ip(&format!("-n {namespace} address add {address}/24 dev eth0"))?;
        ip(&format!("-n {namespace} link set eth0 up"))?;
        let gateway = Ipv4Addr::new(a, b, c, CONTROL_PLANE);
        ip(&format!("-n {namespace} route add default via {gateway}"))?;
        self.add_ipv6("eth0")?;
        add_pod_routes(namespace, *address)
    }

    /// In a dual-stack cluster, adds the host's IPv6 address and routes to `device`.
    fn add_ipv6(&self, device: &str) -> Result<()> {
        if !self.dual_stack {
            return Ok(());
        }
        let own = address_v6(self.address);
        // kube-proxy translates a Service's address only if the host has some route to it.
        let mut script =
            format!("address add {own}/64 dev {device} nodad\nroute add ::/0 dev {device}\n");
        let route = |peer| {
            format!(
                "route add {} via {}\n",
                pod_subnet_v6(peer),
                address_v6(peer)
            )
        };
        script.extend(other_hosts(self.address).map(route));
        feed(&self.namespace, &["ip", "-batch", "-"], &script)
    }
}

/// The IPv6 address of the host at `address`. All rigs use one subnet, to which the machine has no route.
pub(crate) fn address_v6(address: Ipv4Addr) -> Ipv6Addr {
    Ipv6Addr::new(0xfd00, 0x10, 0, 0, 0, 0, 0, address.octets()[3].into())
}

/// The IPv6 subnet for the pods of the host at `address`.
pub(crate) fn pod_subnet_v6(address: Ipv4Addr) -> String {
    format!("fd00:244:{:x}::/64", address.octets()[3])
}

/// The subnet for the pods of the host at `address`.
pub(crate) fn pod_subnet(address: Ipv4Addr) -> String {
    format!("10.244.{}.0/24", address.octets()[3])
}

/// Routes to the pods of every other host, also of those that are added later.
fn add_pod_routes(namespace: &str, own: Ipv4Addr) -> Result<()> {
    let routes =
        other_hosts(own).map(|host| format!("route add {} via {host}\n", pod_subnet(host)));
    let batch = ["ip", "-batch", "-"];
    feed(namespace, &batch, &routes.collect::<String>())
}

fn other_hosts(own: Ipv4Addr) -> impl Iterator<Item = Ipv4Addr> {
    let [a, b, c, _] = own.octets();
    let hosts = (CONTROL_PLANE + 1..TEST_LEG).map(move |number| Ipv4Addr::new(a, b, c, number));
    hosts.filter(move |host| *host != own)
}

impl Cable {
    /// Pulls the cable out, or puts it in again. Pulled at the bridge's end: the
    /// host keeps its address and routes, as a machine does whose switch died.
    pub(crate) fn set(&self, up: bool) -> Result<()> {
        let state = if up { "up" } else { "down" };
        let Self {
            bridge_namespace,
            port,
        } = self;
        ip(&format!("-n {bridge_namespace} link set {port} {state}"))?;
        Ok(())
    }
}

/// `command`, to be run inside `namespace`, with the files of `/etc/netns`.
pub(crate) fn inside(namespace: &str, command: &Command) -> Command {
    let mut outer = Command::new("ip");
    outer.args(["netns", "exec", namespace]);
    append(&mut outer, command);
    outer
}

/// Feeds `script` to nft inside `namespace`.
pub(crate) fn nft(namespace: &str, script: &str) -> Result<()> {
    run(Command::new("nft").arg("--version"), "nftables")?;
    feed(namespace, &["nft", "-f", "-"], script)
}

/// Runs `command` inside `namespace` with `script` as its input.
fn feed(namespace: &str, command: &[&str], script: &str) -> Result<()> {
    let mut child = Command::new("ip")
        .args(["netns", "exec", namespace])
        .args(command)
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot run ip netns exec")?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(script.as_bytes())?;
    }
    let output = child.wait_with_output()?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        bail!(
            "{command:?} failed in {namespace}: {}\n{script}",
            error.trim()
        );
    }
    Ok(())
}

fn add(namespace: &str, name: &str, address: Option<Ipv4Addr>) -> Result<()> {
    let files = files_of(namespace);
    fs::create_dir_all(&files).with_context(|| format!("cannot create {}", files.display()))?;
    // Without the machine's name here and with a real resolv.conf, a kubelet
    // waits for a DNS server that it cannot reach.
    let machine = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let mut hosts = format!("127.0.0.1 localhost {}\n", machine.trim());
    if let Some(address) = address {
        hosts.push_str(&format!("{address} {name}\n"));
    }
    fs::write(files.join("hosts"), hosts)
        .and_then(|()| fs::write(files.join("resolv.conf"), ""))
        .with_context(|| format!("cannot write into {}", files.display()))?;
    ip(&format!("netns add {namespace}"))?;
    ip(&format!("-n {namespace} link set lo up"))?;
    Ok(())
}

fn ensure_root() -> Result<()> {
    let user = fs::metadata("/proc/self").context("cannot read /proc/self")?;
    if user.uid() != 0 {
        bail!("network namespaces need root: run `tests/run` as root");
    }
    Ok(())
}

/// A 10.x.y.0/24, x in 64..128, that no route of this namespace touches. The
/// first to be tried comes from the pid, so that rigs of several checkouts,
/// which share no lock, start at different ones.
fn free_subnet() -> Result<[u8; 2]> {
    let routes = ip("-4 -o route show table all")?;
    let first = std::process::id();
    for offset in 0..64 * 256 {
        let [.., x, y] = (first.wrapping_add(offset)).to_be_bytes();
        let subnet = [64 | (x & 63), y];
        let prefix = format!("10.{}.{}.", subnet[0], subnet[1]);
        if !routes.contains(&prefix) {
            return Ok(subnet);
        }
    }
    bail!(
        "every 10.64.0.0/10 subnet has a route already: are old test clusters left over (`ip netns`)?"
    )
}
