//! The components' flags, processes and readiness.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::Api;
use swimlet_protocol::lock;

use super::ControlPlane;
use crate::audit;
use crate::binary::Component;
use crate::host::Host;
use crate::process::flag;
use crate::process::{Process, append};
use crate::wait::eventually;

/// Outside the subnets of hosts and pods.
pub(super) const SERVICE_NETWORK: &str = "10.255.0.0/24";
const SERVICE_NETWORK_V6: &str = "fd00:255::/112";
/// The address of the Service `kubernetes`.
pub const KUBERNETES_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 255, 0, 1);
/// Ready in 4 s on an idle machine of 2 cores; this is for a busy one.
const START_DEADLINE: Duration = Duration::from_mins(2);

/// Where the components listen.
#[derive(Clone, Copy)]
pub(super) struct Ports {
    pub(super) etcd: u16,
    pub(super) etcd_peer: u16,
    pub(super) api_server: u16,
}

impl ControlPlane {
    pub(super) fn start_etcd(&self, host: &Host) -> Result<Process> {
        let url = |host: &Host, port: u16| format!("http://{}:{port}", host.address());
        let (client, peer) = (url(host, self.ports.etcd), url(host, self.ports.etcd_peer));
        let member =
            |server: &Host| format!("{}={}", server.name(), url(server, self.ports.etcd_peer));
        let members: Vec<_> = self.servers.iter().map(member).collect();
        let mut command = Component::Etcd.command()?;
        command
            .arg(format!("--name={}", host.name()))
            .arg(flag("data-dir", &host.folder().join("etcd")))
            .arg(format!("--listen-client-urls={client}"))
            .arg(format!("--advertise-client-urls={client}"))
            .arg(format!("--listen-peer-urls={peer}"))
            .arg(format!("--initial-advertise-peer-urls={peer}"))
            .arg(format!("--initial-cluster={}", members.join(",")))
            // A node's power loss leaves the machine's page cache intact.
            .arg("--unsafe-no-fsync");
        host.start_service(Component::Etcd.name(), command)
    }

    pub(super) fn start_api_server(&self, host: &Host) -> Result<Process> {
        let file = |name: &str| self.workdir.path().join(name);
        let address = host.address();
        let names = [
            address,
            self.host.address(),
            KUBERNETES_ADDRESS,
            Ipv4Addr::LOCALHOST,
        ];
        let serving = self
            .authority
            .server("kube-apiserver", &names.map(IpAddr::V4))?;
        let stem = |what: &str| format!("{}/{what}", host.name());
        let (certificate, key) = self.write_credential(&stem("serving"), &serving)?;
        let audit_log = host.folder().join("audit.log");
        lock(&self.audit_logs).push(audit::Log::new(audit_log.clone()));
        let services = host.per_family(SERVICE_NETWORK, SERVICE_NETWORK_V6);
        let mut command = Component::ApiServer.command()?;
        command
            .arg(format!(
                "--etcd-servers=http://{address}:{}",
                self.ports.etcd
            ))
            .arg(format!("--bind-address={address}"))
            .arg(format!("--secure-port={}", self.ports.api_server))
            .arg(flag("cert-dir", &host.folder().join("api-server")))
            .arg(flag("tls-cert-file", &certificate))
            .arg(flag("tls-private-key-file", &key))
            .arg(flag("client-ca-file", &self.ca_file()))
            .arg(flag("token-auth-file", &file("tokens.csv")))
            .arg("--authorization-mode=Node,RBAC")
            .args(["--enable-admission-plugins", self.options.admission_plugins])
            .arg("--service-account-issuer=https://kubernetes.default.svc")
            .arg(flag(
                "service-account-key-file",
                &file("service-accounts.pub"),
            ))
            .arg(flag(
                "service-account-signing-key-file",
                &file("service-accounts.key"),
            ))
            .arg(format!("--service-cluster-ip-range={services}"))
            .arg("--allow-privileged")
            .arg(flag("audit-policy-file", &file("audit-policy.json")))
            .arg(flag("audit-log-path", &audit_log))
            // One file: rotation would hide its beginning.
            .arg("--audit-log-maxsize=10000")
            // An answered request is in the log.
            .arg("--audit-log-mode=blocking");
        if self.is_cluster() {
            let client = self.authority.client("kube-apiserver", "system:masters")?;
            let (certificate, key) = self.write_credential(&stem("kubelet-client"), &client)?;
            command
                .arg(flag("kubelet-client-certificate", &certificate))
                .arg(flag("kubelet-client-key", &key))
                .arg("--kubelet-preferred-address-types=InternalIP");
        } else {
            // The plugin would wait for controllers that do not run, and a Service's endpoint
            // cannot be a loopback address.
            command.args([
                "--disable-admission-plugins=ServiceAccount",
                "--endpoint-reconciler-type=none",
            ]);
        }
        command.args(&self.options.api_server_flags);
        host.start_service(Component::ApiServer.name(), command)
    }

    /// `more` are flags beside the options'; the last one of a name counts.
    pub(super) fn start_controller_manager(&self, host: &Host, more: &[String]) -> Result<Process> {
        let file = |name: &str| self.workdir.path().join(name);
        let seconds = |flag: &str, duration: Duration| format!("--{flag}={}s", duration.as_secs());
        let options = &self.options;
        let mut command = self.elected(Component::ControllerManager, host)?;
        command
            .arg(format!(
                "--use-service-account-credentials={}",
                self.is_cluster()
            ))
            .arg(flag(
                "flex-volume-plugin-dir",
                &host.folder().join("plugins"),
            ))
            .arg(format!("--controllers={}", options.controllers.join(",")))
            .arg(seconds(
                "node-monitor-grace-period",
                options.node_monitor_grace_period,
            ))
            .arg(seconds(
                "node-startup-grace-period",
                options.node_startup_grace_period,
            ));
        if self.is_cluster() {
            command.arg(flag("root-ca-file", &self.ca_file())).arg(flag(
                "service-account-private-key-file",
                &file("service-accounts.key"),
            ));
        }
        if options.controller_metrics {
            self.serve_controller_metrics(host, &mut command)?;
        }
        command.args(&options.controller_manager_flags).args(more);
        host.start_service(Component::ControllerManager.name(), command)
    }

    /// As in a real cluster, the API server authenticates and authorizes each reader.
    fn serve_controller_metrics(&self, host: &Host, command: &mut Command) -> Result<()> {
        let name = Component::ControllerManager.name();
        let serving = self.authority.server(name, &[host.address().into()])?;
        let stem = format!("{}/{name}-serving", host.name());
        let (certificate, key) = self.write_credential(&stem, &serving)?;
        let kubeconfig = self.component_kubeconfig(Component::ControllerManager, host)?;
        command
            .args(["--secure-port=10257", "--authentication-skip-lookup"])
            .arg(flag("tls-cert-file", &certificate))
            .arg(flag("tls-private-key-file", &key))
            .arg(flag("authentication-kubeconfig", &kubeconfig))
            .arg(flag("authorization-kubeconfig", &kubeconfig));
        Ok(())
    }

    /// The kubeconfig of a control-plane component, which talks to its host's API server.
    fn component_kubeconfig(&self, component: Component, host: &Host) -> Result<PathBuf> {
        let name = component.name();
        // Without ServiceAccounts of their own, the controllers need the admin's permissions.
        let group = if self.is_cluster() {
            "rig"
        } else {
            "system:masters"
        };
        let stem = format!("{}/{name}", host.name());
        let user = format!("system:{name}");
        self.named_kubeconfig(&stem, &user, group, self.address_of(host))
    }

    /// The command of a component of which one instance is active.
    pub(super) fn elected(&self, component: Component, host: &Host) -> Result<Command> {
        let kubeconfig = self.component_kubeconfig(component, host)?;
        let has_rivals = self.servers.len() > 1;
        let mut command = component.command()?;
        if has_rivals {
            // It exits when it loses its Lease, and a kubelet would restart it.
            let again = r#"while :; do setpriv --pdeathsig KILL -- "$@"; sleep 1; done"#;
            let once = std::mem::replace(&mut command, Command::new("sh"));
            append(command.args(["-c", again, "sh"]), &once);
        }
        command
            .arg(flag("kubeconfig", &kubeconfig))
            .arg(format!("--leader-elect={has_rivals}"))
            // Few tests read its own port.
            .arg("--secure-port=0");
        Ok(command)
    }

    pub(super) fn address_of(&self, server: &Host) -> SocketAddr {
        (server.address(), self.ports.api_server).into()
    }

    /// Waits for one API server's `/readyz`, and for the namespaces that it makes after that.
    pub(super) async fn wait_ready(&self, server: &Host) -> Result<()> {
        let client = self.client_at(server).await?;
        let namespaces: Api<Namespace> = Api::all(client.clone());
        eventually(START_DEADLINE, "the API server to be ready", async || {
            for component in [Component::Etcd, Component::ApiServer] {
                if let Err(ended) = server.service(component.name())?.ensure_running() {
                    return Ok(Some(Err(ended)));
                }
            }
            let request = http_get("/readyz")?;
            client.request_text(request).await?;
            for name in ["default", "kube-system", "kube-node-lease"] {
                namespaces.get(name).await?;
            }
            Ok(Some(Ok(())))
        })
        .await?
    }
}

impl Ports {
    /// In a namespace of its own, nothing else listens.
    pub(super) const USUAL: Self = Self {
        etcd: 2379,
        etcd_peer: 2380,
        api_server: 6443,
    };
}

/// A loopback address that only this process uses, and ports that only this rig
/// of it does: nothing has to be probed for being free, and nothing can take it
/// in between. The ports are below those that the kernel gives to clients.
pub(super) fn machine_place() -> (Ipv4Addr, Ports) {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let [_, x, y, z] = std::process::id().to_be_bytes();
    // A pid has at most 22 bits.
    let address = Ipv4Addr::new(127, 128 | x, y, z);
    let first = 20_000 + 3 * (NEXT.fetch_add(1, Ordering::Relaxed) % 1_000);
    let ports = Ports {
        etcd: first,
        etcd_peer: first + 1,
        api_server: first + 2,
    };
    (address, ports)
}

fn http_get(path: &str) -> Result<http::Request<Vec<u8>>> {
    http::Request::get(path)
        .body(Vec::new())
        .context("cannot build a request")
}
