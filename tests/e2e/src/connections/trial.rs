//! The connections that are open during one failure.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use serde_json::{Value, json};
use swimlet_rig::{Host, Node};
use tokio::time::{Instant, sleep};

use super::app::{ECHO_PORT, addresses_of};
use super::{App, Client, Pool, Protocol, Route, Workload};
use crate::{SOON, World};

/// The label of a trial's Services and servers.
const LABEL: &str = "example.test/trial";
const FAMILIES: [&str; 2] = ["IPv4", "IPv6"];
const HEALTHY_CONNECTIONS: usize = 1_000;
/// Enough for an idle and a busy one from each of four clients to each of four addresses.
const AFFECTED_CONNECTIONS: usize = 32;
/// The clients record their own times, so this does not limit the resolution.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Clients of every protocol, route and address family, all connected to one server.
pub struct Trial {
    /// That server.
    pub victim: App,
    /// Idle and busy connections to it.
    pub affected: Pool,
    /// 1,000 connections to the surviving server. Half use the same ClusterIP as the clients.
    pub healthy: Pool,
    /// When all clients were connected.
    pub began: Timestamp,
    apps: Vec<App>,
}

impl Workload {
    /// Ends the previous trial, and connects all clients to a server on the node `victim`. The
    /// survivor joins their Services afterwards.
    pub async fn connect(&self, world: &World, victim: &str) -> Trial {
        self.connect_with(world, victim, &[]).await
    }

    /// The same, with further clients that each use the NodePorts of a node.
    pub async fn connect_with(
        &self,
        world: &World,
        victim: &str,
        outside: &[(App, &Node)],
    ) -> Trial {
        // New names keep cached DNS answers out of the trial.
        static TRIALS: AtomicUsize = AtomicUsize::new(0);
        let name = format!("trial-{}", TRIALS.fetch_add(1, Ordering::Relaxed));
        let labels = json!({ LABEL: name });
        let mut apps = self.clients.clone();
        apps.extend(outside.iter().map(|(app, _)| app.clone()));
        join_all(apps.iter().map(App::stop)).await;
        let previous = ListParams::default().labels(LABEL);
        services(world)
            .delete_collection(&DeleteParams::default(), &previous)
            .await
            .unwrap();
        let victim = App::server(world, victim, self.protocols).await;
        victim.label(world, &labels).await;
        victim.set_leaves_early(world, self.leaves_early).await;

        let spec = json!({ "type": "NodePort", "ipFamilyPolicy": "PreferDualStack" });
        let service = self.create_service(world, &name, &labels, spec).await;
        let cluster_ips = service.cluster_ips.iter().flatten();
        let cluster_ips: Vec<IpAddr> = cluster_ips.map(|ip| ip.parse().unwrap()).collect();
        for (address, family) in cluster_ips.iter().zip(FAMILIES) {
            let headless = format!("{name}-{}", family.to_lowercase());
            let spec = json!({ "clusterIP": "None", "ipFamilies": [family] });
            self.create_service(world, &headless, &labels, spec).await;
            self.start_clients(*address, &headless).await;
        }
        for (app, node) in outside {
            for (protocol, port) in self.protocols.iter().zip(service.ports.iter().flatten()) {
                let port = port.node_port.unwrap().try_into().unwrap();
                start_outside_clients(app, *protocol, node, port).await;
            }
        }
        wait_for(&apps, "connected", |client| {
            client.is_served_by(&victim.name)
        })
        .await;

        let open = async |name, count, server: &App| {
            let addresses = [&cluster_ips[..], &server.addresses].concat();
            Pool::open(name, count, &self.clients, &addresses, server).await
        };
        let affected = open("affected", AFFECTED_CONNECTIONS, &victim).await;
        self.survivor.label(world, &labels).await;
        // Opening one connection per client and address first waits for kube-proxy. Otherwise hundreds would retry.
        open("first", 1, &self.survivor).await;
        let healthy = open("healthy", HEALTHY_CONNECTIONS, &self.survivor).await;
        wait_for(&apps, "still connected", |client| {
            client.is_served_by(&victim.name)
        })
        .await;
        Trial {
            victim,
            affected,
            healthy,
            began: Timestamp::now(),
            apps,
        }
    }

    async fn start_clients(&self, cluster_ip: IpAddr, headless: &str) {
        for app in &self.clients {
            for protocol in self.protocols {
                let port = protocol.port();
                let address = SocketAddr::new(cluster_ip, port).to_string();
                app.start(*protocol, Route::ClusterIp, &address).await;
                app.start(*protocol, Route::Headless, &format!("{headless}:{port}"))
                    .await;
            }
        }
    }

    /// Its ports are in the order of the protocols.
    async fn create_service(
        &self,
        world: &World,
        name: &str,
        labels: &Value,
        mut spec: Value,
    ) -> ServiceSpec {
        let ports = self
            .protocols
            .iter()
            .map(|protocol| protocol.port())
            .chain([ECHO_PORT]);
        spec["ports"] = ports
            .map(|port| json!({ "name": format!("tcp-{port}"), "port": port }))
            .collect();
        spec["selector"] = labels.clone();
        let service = json!({ "metadata": { "name": name, "labels": labels }, "spec": spec });
        let service = serde_json::from_value(service).unwrap();
        let created = services(world)
            .create(&PostParams::default(), &service)
            .await;
        created.unwrap().spec.unwrap()
    }
}

impl Trial {
    /// Returns all clients once `is_done` holds for each, or after `limit`.
    pub async fn watch(&self, limit: Duration, is_done: impl Fn(&Client) -> bool) -> Vec<Client> {
        watch(&self.apps, limit, is_done).await
    }

    /// Waits until every client has reconnected or got an error, and returns all. A client that
    /// kube-proxy routes must have reconnected; the others depend on when they resolve the name again.
    pub async fn wait_recovered(&self) -> Vec<Client> {
        let has_recovered = |client: &Client| match client.route {
            Route::Headless => client.unblocked(self.began).is_some(),
            Route::ClusterIp | Route::NodePort => client.reconnected(self.began).is_some(),
        };
        wait_for(&self.apps, "recovered", has_recovered).await
    }

    /// Fails if any connection of the trial has ended.
    pub async fn assert_nothing_closed(&self) {
        for client in self.watch(Duration::ZERO, |_| true).await {
            assert_eq!(client.unblocked(self.began), None, "{client:?}");
        }
        self.affected.assert_open().await;
        self.healthy.assert_working().await;
    }
}

/// Cuts a host's power, and returns the time just before its link went down.
pub fn cut_power(host: &Host) -> Timestamp {
    let crashed = Timestamp::now();
    host.cut_power().unwrap();
    crashed
}

async fn start_outside_clients(app: &App, protocol: Protocol, node: &Node, port: u16) {
    for address in addresses_of(node) {
        let address = SocketAddr::new(address, port).to_string();
        app.start(protocol, Route::NodePort, &address).await;
    }
}

async fn watch(apps: &[App], limit: Duration, is_done: impl Fn(&Client) -> bool) -> Vec<Client> {
    let began = Instant::now();
    loop {
        let clients = join_all(apps.iter().map(App::clients)).await;
        assert!(!clients.iter().any(Vec::is_empty), "a client pod restarted");
        if clients.iter().flatten().all(&is_done) || began.elapsed() >= limit {
            return clients.concat();
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn wait_for(apps: &[App], state: &str, is_done: impl Fn(&Client) -> bool) -> Vec<Client> {
    let clients = watch(apps, SOON, &is_done).await;
    let others = clients.iter().filter(|client| !is_done(client));
    let others: Vec<_> = others.map(|client| format!("{client:?}")).collect();
    assert!(
        others.is_empty(),
        "{} of {} clients are not {state}:\n{}",
        others.len(),
        clients.len(),
        others.join("\n")
    );
    clients
}

fn services(world: &World) -> Api<Service> {
    Api::namespaced(world.client.clone(), "default")
}
