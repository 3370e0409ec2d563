//! Emulated BMCs that report and switch the power of the test's nodes.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use swimlet_e2e::{SOON, World};
use swimlet_rig::{Host, Node, Process, eventually, target_dir};

pub(super) const PASSWORD: &str = "bmc-password";
const REDFISH_PORT: u16 = 8443;
const IPMI_PORT: usize = 9000;

/// sushy-tools for all workers, and one `ipmi_sim` each, on a host of their own.
pub(super) struct Bmcs {
    folder: PathBuf,
    address: Ipv4Addr,
    machines: Vec<Node>,
    pub(super) certificate: String,
    pub(super) redfish: Process,
    /// While set, commands are accepted and have no effect.
    pub(super) stuck: AtomicBool,
    host: Host,
}

fn uuid(index: usize) -> String {
    format!("5e1f0000-0000-4000-8000-{index:012}")
}

impl Bmcs {
    pub(super) async fn start(world: &World, name: &str, machines: &[Node]) -> Self {
        let host = world.control_plane.add_host(name).unwrap();
        let (folder, address) = (host.folder().to_owned(), host.address().to_string());
        let key = rcgen::generate_simple_self_signed([address.clone()]).unwrap();
        fs::write(folder.join("tls.crt"), key.cert.pem()).unwrap();
        fs::write(folder.join("tls.key"), key.signing_key.serialize_pem()).unwrap();
        let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("bmc");
        for index in 0..machines.len() {
            let machine = folder.join(uuid(index));
            fs::write(machine.with_extension("power"), "1").unwrap();
            let mut ipmi = Command::new(scripts.join("ipmi"));
            ipmi.arg("serve").arg(machine).arg(&address);
            ipmi.arg((IPMI_PORT + index).to_string()).arg(PASSWORD);
            host.spawn("ipmi_sim", &ipmi).unwrap();
        }
        let mut sushy = Command::new(target_dir().join("sushy/bin/python"));
        sushy
            .arg(scripts.join("redfish.py"))
            .arg(&folder)
            .args([&address, PASSWORD]);
        let redfish = host.spawn("sushy", &sushy).unwrap();
        eventually(SOON, "sushy-tools to listen", async || {
            Ok(Some(
                tokio::net::TcpStream::connect((host.address(), REDFISH_PORT)).await?,
            ))
        })
        .await
        .unwrap();
        Self {
            folder,
            address: host.address(),
            machines: machines.to_vec(),
            certificate: key.cert.pem(),
            redfish,
            stuck: AtomicBool::new(false),
            host,
        }
    }

    /// A Redfish method. With a `shift`, each node gets another machine's BMC.
    pub(super) fn redfish_method(&self, shift: usize) -> Value {
        let target = |(index, node): (usize, &Node)| {
            let system = uuid((index + shift) % self.machines.len());
            let url = format!(
                "https://{}:{REDFISH_PORT}/redfish/v1/Systems/{system}",
                self.address
            );
            json!({"node": node.name(), "url": url, "systemUUID": uuid(index)})
        };
        let targets: Vec<_> = self.machines.iter().enumerate().map(target).collect();
        let redfish = json!({"secretName": "swimlet-fencing", "targets": targets});
        json!({"name": "bmc", "type": "Redfish", "timeoutSeconds": 5, "redfish": redfish})
    }

    pub(super) fn ipmi_method(&self) -> Value {
        let target = |(index, node): (usize, &Node)| json!({"node": node.name(), "parameters": {"ipport": (IPMI_PORT + index).to_string()}});
        json!({"name": "ipmi", "type": "FenceAgent", "fenceAgent": {
            "program": "fence_ipmilan",
            "secretName": "ipmi",
            "parameters": {"ip": self.address, "lanplus": "1", "cipher": "3"},
            "targets": self.machines.iter().enumerate().map(target).collect::<Vec<_>>(),
        }})
    }

    fn file(&self, node: &Node, extension: &str) -> PathBuf {
        let index = self.machines.iter().position(|it| it.name() == node.name());
        self.folder
            .join(uuid(index.unwrap()))
            .with_extension(extension)
    }

    pub(super) fn is_on(&self, node: &Node) -> bool {
        fs::read_to_string(self.file(node, "power")).unwrap() == "1"
    }

    /// Switches the machine. The BMC reports `Off` only while none of its processes runs.
    pub(super) fn switch(&self, node: &Node, on: bool) {
        if self.is_on(node) == on {
            return;
        }
        if !on {
            node.die().unwrap();
        }
        self.report(node, on);
        if on {
            node.power_on().unwrap();
        }
    }

    /// Changes only what the BMC reports.
    pub(super) fn report(&self, node: &Node, on: bool) {
        let new = self.file(node, "new");
        fs::write(&new, if on { "1" } else { "0" }).unwrap();
        fs::rename(new, self.file(node, "power")).unwrap();
    }

    /// Runs `test` while the BMCs' commands are carried out.
    pub(super) async fn serve(&self, test: impl Future<Output = ()>) {
        let commands = async {
            loop {
                for node in &self.machines {
                    let file = self.file(node, "request");
                    let request = fs::read_to_string(&file).unwrap_or_default();
                    if !request.is_empty() {
                        fs::remove_file(file).unwrap();
                        if !self.stuck.load(Ordering::Relaxed) {
                            self.switch(node, request == "1");
                        }
                    }
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            () = test => self.host.kill_all().unwrap(),
            () = commands => {}
        }
    }
}
