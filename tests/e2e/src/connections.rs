//! Real clients that keep their connections open, and what a node's failure does to them.
//!
//! [`Workload::deploy`] starts the pods. [`Workload::connect`] then begins a [`Trial`], in which every
//! client is connected to a server on the node that is about to fail.

mod app;
mod cleaner;
mod client;
mod trial;

use futures::future::join_all;
use swimlet_rig::Node;

pub use app::{App, Pool};
pub use cleaner::{CLOSED_SOCKETS, cleaner_flags, cleaner_metric, wait_for_cleaners};
pub use client::{Client, Protocol, Route};
pub use trial::{Trial, cut_power};

use crate::World;

/// The applications that outlive a failure.
pub struct Workload {
    /// The server that the clients can reconnect to.
    pub survivor: App,
    /// On each client node, one pod with its own network and one on the host network.
    pub clients: Vec<App>,
    protocols: &'static [Protocol],
    /// Whether a trial's victim is annotated to leave in the first step. Otherwise it waits for its Node, unless
    /// it is a [replica](Self::replicate).
    pub leaves_early: bool,
}

impl Workload {
    /// Starts a server on the node `survivor`, and clients on `client_nodes`. It reuses existing pods.
    pub async fn deploy(
        world: &World,
        protocols: &'static [Protocol],
        survivor: &str,
        client_nodes: &[&str],
    ) -> Self {
        App::load_image(world);
        let clients = client_nodes.iter().flat_map(|node| {
            [false, true].map(|host_network| App::client(world, node, protocols, host_network))
        });
        let (survivor, clients) =
            tokio::join!(App::server(world, survivor, protocols), join_all(clients));
        Self {
            survivor,
            clients,
            protocols,
            leaves_early: false,
        }
    }

    /// Starts the server of each of `victims`, and makes them and the survivor replicas of one workload.
    pub async fn replicate(&self, world: &World, victims: &[Node]) {
        let server = |node| App::server(world, node, self.protocols);
        let servers = join_all(victims.iter().map(|node| server(node.name()))).await;
        let names = servers.iter().chain([&self.survivor]);
        let names = Vec::from_iter(names.map(|server| server.name.clone()));
        world.adopt("server", &names).await;
    }
}
