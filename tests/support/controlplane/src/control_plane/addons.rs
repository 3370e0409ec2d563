//! The cluster's components other than etcd, API servers and controller managers.

use std::process::Command;

use anyhow::Result;
use serde_json::json;

use super::ControlPlane;
use crate::binary::{Component, coredns_binary};
use crate::image::{self, BUSYBOX_IMAGE};
use crate::node::DNS_ADDRESS;
use crate::options::DeadConnections;
use crate::process::run;

/// The label of the nodes that run CoreDNS.
pub(super) const DNS_LABEL: &str = "example.test/dns";

impl ControlPlane {
    /// Starts the schedulers and installs CoreDNS.
    pub(super) async fn start_addons(&self) -> Result<()> {
        for server in &self.servers {
            let scheduler = self.elected(Component::Scheduler, server)?;
            server.start_service(Component::Scheduler.name(), scheduler)?;
        }
        self.load_image(&image::busybox(&self.workdir.folder("busybox")?)?)?;
        let manifest = include_str!("../../node/coredns.yaml")
            .replace("DNS_LABEL", DNS_LABEL)
            .replace("DNS_ADDRESS", DNS_ADDRESS)
            .replace("BUSYBOX_IMAGE", BUSYBOX_IMAGE)
            .replace("COREDNS_PROGRAM", &json!(coredns_binary()?).to_string());
        let manifest = self.workdir.file("coredns.yaml", &manifest)?;
        let manifest = manifest.to_string_lossy();
        let server = format!("--server=https://{}", self.address_of(self.first_server()));
        let create = ["create", "--validate=false", &server, "-f", &manifest];
        self.try_kubectl(&create).await.map(drop)
    }

    /// Starts HAProxy in front of the API servers.
    pub(super) fn start_load_balancer(&self) -> Result<()> {
        let on_death = match self.options.dead_connections {
            DeadConnections::Closed => "on-marked-down shutdown-sessions",
            DeadConnections::LeftOpen => "",
        };
        // A failed check of the only server would turn a slow answer into an outage.
        let check = match self.servers.len() {
            1 => "no-check",
            _ => "check",
        };
        let servers = self.servers.iter();
        let servers: String = servers
            .map(|server| format!("  server {} {}\n", server.name(), self.address_of(server)))
            .collect();
        let address = self.address();
        let config = format!(
            "global
  maxconn 2000
  nbthread 1
listen api
  bind {address}
  mode tcp
  timeout connect 1s
  timeout check 10s
  timeout client 1h
  timeout server 1h
  retries 2
  option redispatch 1
  option httpchk GET /readyz
  default-server {check} check-ssl verify none inter 2s downinter 500ms fall 3 rise 1 {on_death}
{servers}"
        );
        run(Command::new("haproxy").arg("-v"), "haproxy")?;
        let mut command = Command::new("haproxy");
        command
            .arg("-f")
            .arg(self.workdir.file("haproxy.cfg", &config)?);
        self.host.start_service("haproxy", command).map(drop)
    }
}
