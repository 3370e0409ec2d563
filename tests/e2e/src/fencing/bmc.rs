//! Emulated BMCs. They report a machine's power state from a file, and leave commands in another.

mod vendors;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};
use swimlet_rig::{Host, Node, Process, eventually, target_dir};

use crate::{NAMESPACE, SOON};

/// The password of every BMC.
pub const PASSWORD: &str = "bmc-password";

/// How far the ports of `devices.py` are from sushy-tools'.
const DEVICES_OFFSET: u16 = 90;

/// sushy-tools for all machines, and on request one `ipmi_sim` each and the mocks of `devices.py`.
pub struct Bmcs {
    host: Host,
    folder: PathBuf,
    /// sushy-tools' address. The following UDP ports are those of `ipmi_sim`.
    address: SocketAddr,
    machines: Vec<String>,
    certificate: String,
    redfish: Process,
}

fn uuid(index: usize) -> String {
    format!("5e1f0000-0000-4000-8000-{index:012}")
}

fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("bmc").join(name)
}

impl Bmcs {
    /// Starts sushy-tools on `host`, with the named machines on.
    pub async fn start(host: &Host, port: u16, machines: Vec<String>) -> Self {
        let (folder, address) = (host.folder().join("bmc"), (host.address(), port).into());
        let ip = host.address().to_string();
        let key = rcgen::generate_simple_self_signed([ip.clone()]).unwrap();
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("tls.crt"), key.cert.pem()).unwrap();
        fs::write(folder.join("tls.key"), key.signing_key.serialize_pem()).unwrap();
        for index in 0..machines.len() {
            fs::write(folder.join(uuid(index)).with_extension("power"), "1").unwrap();
        }
        let mut sushy = Command::new(target_dir().join("sushy/bin/python"));
        sushy.arg(script("redfish.py")).arg(&folder);
        sushy.args([&ip, &port.to_string(), PASSWORD]);
        let redfish = host.spawn("sushy", &sushy).unwrap();
        let listens = async || Ok(Some(tokio::net::TcpStream::connect(address).await?));
        eventually(SOON, "sushy-tools to listen", listens)
            .await
            .unwrap();
        Self {
            host: host.clone(),
            folder,
            address,
            machines,
            certificate: key.cert.pem(),
            redfish,
        }
    }

    /// Starts `ipmi_sim` for one machine.
    pub fn start_ipmi(&self, machine: &str) -> Process {
        let mut ipmi = Command::new(script("ipmi"));
        ipmi.arg("serve").arg(self.file(machine, ""));
        ipmi.arg(self.address.ip().to_string());
        ipmi.args([&self.ipmi_port(machine), PASSWORD]);
        self.host.spawn("ipmi_sim", &ipmi).unwrap()
    }

    /// Starts the PDUs, the vCenter and the OpenBMCs of `devices.py`.
    pub async fn start_devices(&self) {
        let address = self.devices_address();
        let mut devices = Command::new(target_dir().join("sushy/bin/python"));
        devices.arg(script("devices.py")).arg(&self.folder);
        devices.args([
            &address.ip().to_string(),
            &address.port().to_string(),
            PASSWORD,
        ]);
        devices.args((0..self.machines.len()).map(uuid));
        self.host.spawn("devices", &devices).unwrap();
        let listens = async || Ok(Some(tokio::net::TcpStream::connect(address).await?));
        eventually(SOON, "the mock devices to listen", listens)
            .await
            .unwrap();
    }

    fn devices_address(&self) -> SocketAddr {
        (self.address.ip(), self.address.port() + DEVICES_OFFSET).into()
    }

    /// The parameters of `fence_apc_snmp` for a machine's `feeds` (1, 2 or both) on PDU 0 or 1.
    #[must_use]
    pub fn outlets(&self, machine: &str, pdu: u16, feeds: &[usize]) -> Value {
        let outlet = |feed: &usize| (2 * self.index(machine) + feed).to_string();
        let plug = Vec::from_iter(feeds.iter().map(outlet)).join(",");
        let address = self.devices_address();
        json!({"ip": address.ip(), "ipport": (address.port() + pdu).to_string(), "plug": plug})
    }

    /// The parameters of `fence_vmware_rest` for a machine.
    #[must_use]
    pub fn virtual_machine(&self, machine: &str) -> Value {
        let address = self.devices_address();
        json!({
            "ip": address.ip(),
            "ipport": address.port().to_string(),
            "ssl_insecure": "1",
            "api_path": "/rest",
            "plug": uuid(self.index(machine)),
        })
    }

    /// A Redfish target for a machine's OpenBMC, whose system has no UUID.
    #[must_use]
    pub fn openbmc(&self, machine: &str) -> Value {
        let id = uuid(self.index(machine));
        let url = format!("https://{}/redfish/v1/Systems/{id}", self.devices_address());
        json!({"node": machine, "url": url, "serialNumber": id})
    }

    /// The parameters of `fence_redfish` for a machine's OpenBMC.
    #[must_use]
    pub fn openbmc_parameters(&self, machine: &str) -> Value {
        let address = self.devices_address();
        json!({
            "ip": address.ip(),
            "ipport": address.port().to_string(),
            "ssl_insecure": "1",
            "systems_uri": format!("/redfish/v1/Systems/{}", uuid(self.index(machine))),
        })
    }

    /// The lines that `devices.py` has logged about a machine.
    #[must_use]
    pub fn device_log(&self, machine: &str) -> Vec<String> {
        let log = fs::read_to_string(self.file(machine, "log")).unwrap_or_default();
        log.lines().map(str::to_owned).collect()
    }

    /// Leaves a command to cut the power, as an operator would at the BMC.
    pub fn request_power_off(&self, machine: &str) {
        self.write(machine, "request", "0");
    }

    /// Ends sushy-tools.
    pub fn stop_redfish(&self) {
        self.redfish.kill().unwrap();
    }

    /// Stores the Secrets `swimlet-fencing` and `ipmi`, with `suffix` after their names.
    pub async fn store_secrets(&self, client: &Client, suffix: &str, password: &str) {
        let ipmi = json!({"username": "admin", "password": password});
        let mut redfish = ipmi.clone();
        redfish["ca.crt"] = json!(self.certificate);
        let secrets = Api::<Secret>::namespaced(client.clone(), NAMESPACE);
        for (name, data) in [("ipmi", ipmi), ("swimlet-fencing", redfish)] {
            let (name, params) = (format!("{name}{suffix}"), PatchParams::apply("test"));
            let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "stringData": data});
            secret["metadata"] = json!({"name": name});
            let stored = secrets.patch(&name, &params, &Patch::Apply(secret)).await;
            stored.unwrap();
        }
    }

    /// A Redfish method for all machines. With a `shift`, each gets the BMC of a later one.
    #[must_use]
    pub fn redfish_method(&self, shift: usize) -> Value {
        let target = |(index, node): (usize, &String)| {
            let system = uuid((index + shift) % self.machines.len());
            let url = format!("https://{}/redfish/v1/Systems/{system}", self.address);
            json!({"node": node, "url": url, "systemUUID": uuid(index)})
        };
        let targets: Vec<_> = self.machines.iter().enumerate().map(target).collect();
        let redfish = json!({"secretName": "swimlet-fencing", "targets": targets});
        json!({"name": "bmc", "type": "Redfish", "timeoutSeconds": 5, "redfish": redfish})
    }

    /// A method for all machines that runs `fence_ipmilan`.
    #[must_use]
    pub fn ipmi_method(&self) -> Value {
        let target =
            |node: &String| json!({"node": node, "parameters": {"ipport": self.ipmi_port(node)}});
        json!({"name": "ipmi", "type": "FenceAgent", "fenceAgent": {
            "program": "fence_ipmilan",
            "secretName": "ipmi",
            "parameters": {"ip": self.address.ip(), "lanplus": "1", "cipher": "3"},
            "targets": self.machines.iter().map(target).collect::<Vec<_>>(),
        }})
    }

    fn index(&self, machine: &str) -> usize {
        self.machines
            .iter()
            .position(|name| name == machine)
            .unwrap()
    }

    fn ipmi_port(&self, machine: &str) -> String {
        (usize::from(self.address.port()) + 1 + self.index(machine)).to_string()
    }

    fn file(&self, machine: &str, extension: &str) -> PathBuf {
        let stem = self.folder.join(uuid(self.index(machine)));
        stem.with_extension(extension)
    }

    fn write(&self, machine: &str, extension: &str, content: &str) {
        let new = self.file(machine, &format!("{extension}-new"));
        fs::write(&new, content).unwrap();
        fs::rename(new, self.file(machine, extension)).unwrap();
    }

    /// Whether the BMC reports the machine as on.
    #[must_use]
    pub fn is_on(&self, machine: &str) -> bool {
        fs::read_to_string(self.file(machine, "power")).unwrap() == "1"
    }

    /// Changes only what the BMC reports.
    pub fn report(&self, machine: &str, on: bool) {
        self.write(machine, "power", if on { "1" } else { "0" });
    }

    /// Gives the machine's devices a fault that `redfish.py` or `devices.py` lists; `""` is none.
    pub fn set_fault(&self, machine: &str, fault: &str) {
        self.write(machine, "fault", fault);
    }

    /// Removes the BMC's latest command, and returns whether it is to power on.
    #[must_use]
    pub fn take_command(&self, machine: &str) -> Option<bool> {
        let file = self.file(machine, "request");
        let request = fs::read_to_string(&file)
            .ok()
            .filter(|text| !text.is_empty())?;
        fs::remove_file(file).unwrap();
        Some(request == "1")
    }

    /// Switches a node. The BMC reports `Off` only while none of its processes runs.
    pub fn switch(&self, node: &Node, on: bool) {
        if self.is_on(node.name()) == on {
            return;
        }
        if !on {
            node.cut_power().unwrap();
        }
        self.report(node.name(), on);
        if on {
            node.power_on().unwrap();
        }
    }

    /// Runs `test` while the BMCs' commands switch `nodes`. Then it ends all on the BMCs' host.
    pub async fn control_power_during<T>(
        &self,
        nodes: &[Node],
        test: impl Future<Output = T>,
    ) -> T {
        let commands = async {
            loop {
                for node in nodes {
                    if let Some(on) = self.take_command(node.name()) {
                        self.switch(node, on);
                    }
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let result = tokio::select! {
            result = test => result,
            never = commands => never,
        };
        self.host.kill_all().unwrap();
        result
    }
}
