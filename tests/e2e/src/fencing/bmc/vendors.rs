//! The mocks of `vendors.py`: Proxmox VE, and a Shelly plug for each machine.

use std::net::SocketAddr;
use std::process::Command;

use serde_json::{Value, json};
use swimlet_rig::{eventually, target_dir};

use super::{Bmcs, PASSWORD, script, uuid};
use crate::SOON;

/// How far the port of Proxmox VE is from sushy-tools'. The plugs have the following ones.
const OFFSET: u16 = 200;

impl Bmcs {
    /// Starts Proxmox VE and the plugs.
    pub async fn start_vendors(&self) {
        let address = self.vendor_address(0);
        let mut vendors = Command::new(target_dir().join("sushy/bin/python"));
        vendors.arg(script("vendors.py")).arg(&self.folder);
        vendors.args([address.ip().to_string(), address.port().to_string()]);
        vendors
            .arg(PASSWORD)
            .args((0..self.machines.len()).map(uuid));
        self.host.spawn("vendors", &vendors).unwrap();
        let listens = async || Ok(Some(tokio::net::TcpStream::connect(address).await?));
        eventually(SOON, "the mock Proxmox VE to listen", listens)
            .await
            .unwrap();
    }

    fn vendor_address(&self, index: usize) -> SocketAddr {
        let port = self.address.port() + OFFSET + u16::try_from(index).unwrap();
        (self.address.ip(), port).into()
    }

    /// Points a `Proxmox` or `HTTP` method at the mocks of all machines. Returns its Secret's data.
    #[must_use]
    pub fn use_vendor_mocks(&self, method: &mut Value) -> Value {
        let machines = self.machines.iter().enumerate();
        if let Some(proxmox) = method.get_mut("proxmox") {
            let target = |(index, node)| json!({"node": node, "vmid": 101 + index, "systemUUID": uuid(index)});
            proxmox["urls"] = json!([format!("https://{}", self.vendor_address(0))]);
            proxmox["targets"] = machines.map(target).collect();
            let id = "swimlet@pve!fencer";
            return json!({"tokenID": id, "tokenSecret": PASSWORD, "ca.crt": self.certificate});
        }
        let target = |(index, node): (usize, _)| {
            let url = format!("http://{}", self.vendor_address(1 + index));
            json!({"node": node, "url": url, "identity": format!("{index:012}")})
        };
        method["http"]["targets"] = machines.map(target).collect();
        json!({"username": "admin", "password": PASSWORD})
    }
}
