//! What users see when one of three control-plane nodes fails, in a cluster without workers.

mod controller;
mod history;
mod pin;

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node as ApiNode, Service};
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use swimlet_protocol::Role;
use swimlet_rig::{DeadConnections, Node, eventually};
use tokio::time::{Instant, sleep};

use self::controller::Controllers;
pub use self::controller::Recovery;
pub use self::history::{History, Marks};
use crate::traffic::Traffic;
use crate::{SOON, Setup, World};

/// The change to kube-proxy that `swimlet impact` prints for a small cluster.
const SHORT_PINGS: &[(&str, &str)] = &[
    ("HTTP2_READ_IDLE_TIMEOUT_SECONDS", "2"),
    ("HTTP2_PING_TIMEOUT_SECONDS", "3"),
];
/// For this long after a control-plane node's return, the leader allows for kubelets whose watches have stalled.
const WATCH_GRACE: Duration = Duration::from_secs(55);

/// How soon kube-proxy notices a dead API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pings {
    /// After 45 s.
    Default,
    /// After 5 s.
    Short,
}

/// What the victim leads. The survivors lead the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leads {
    /// The controller managers.
    ControllerManager,
    /// The aggregators.
    Swimlet,
    /// etcd.
    Etcd,
    /// All three.
    All,
}

impl Leads {
    /// Whether the victim leads `role`.
    #[must_use]
    pub fn includes(self, role: Self) -> bool {
        self == role || self == Self::All
    }
}

/// Three control-plane nodes behind a load balancer that leaves dead connections open, as the one in kubeadm's guide does.
#[must_use]
pub fn three_servers(pings: Pings) -> Setup {
    let mut setup = Setup::new(3, 3);
    setup.options.dead_connections = DeadConnections::LeftOpen;
    if pings == Pings::Short {
        for node in &mut setup.nodes {
            node.proxy_environment = SHORT_PINGS;
        }
    }
    setup
}

/// One power loss. Times count from the cut, and each is the latest that a survivor saw.
#[derive(Clone, Debug)]
pub struct Loss {
    /// What the victim led.
    pub leads: Leads,
    /// When the API showed the failure.
    pub marks: Marks,
    /// When the Node was not Ready.
    pub node_marked: Duration,
    /// The live nodes whose Node, pod or endpoint was not ready at some time before the clients had recovered.
    pub affected_survivors: Vec<String>,
    /// When the last failed request to the Service was sent.
    pub last_failure: Duration,
    /// One for each survivor's controller that was connected to the victim, if there are controllers.
    pub controllers: Vec<Recovery>,
}

impl fmt::Display for Loss {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            leads,
            marks,
            node_marked,
            last_failure,
            affected_survivors,
            ..
        } = self;
        write!(
            out,
            "{leads:?}: {marks:.1?}, Node {node_marked:.1?}, last failed request {last_failure:.1?}"
        )?;
        for Recovery { watch, kept_lease } in &self.controllers {
            write!(out, ", watch {watch:.1?} (kept its Lease: {kept_lease})")?;
        }
        write!(out, ", affected survivors {affected_survivors:?}")
    }
}

/// A series of power losses in one cluster.
pub struct Series {
    /// The cluster. It has a web server on every node.
    pub world: World,
    service: SocketAddr,
    has_swimlet: bool,
    controllers: Option<Controllers>,
    /// The nodes, starting with the one that has not failed for longest.
    rotation: Vec<Node>,
}

impl Series {
    /// Starts the web servers.
    pub async fn new(world: World) -> Self {
        Self {
            service: world.deploy_web_servers(&world.nodes).await,
            has_swimlet: !world.pods(Role::Agent).await.unwrap().is_empty(),
            controllers: None,
            rotation: world.nodes.clone(),
            world,
        }
    }

    /// Also runs controllers that use client-go, and times their recovery.
    pub async fn with_controllers(mut self) -> Self {
        self.controllers = Some(Controllers::deploy(&self.world).await);
        self
    }

    /// Cuts the power of a node that `leads`, and leaves it off until [`Self::revive`].
    ///
    /// It fails if a controller loses its connection to a live API server.
    pub async fn cut_power(&mut self, leads: Leads) -> Loss {
        let (victim, survivors) = self.prepare_victim(leads).await;
        self.wait_until_served(&survivors).await;
        let history = History::record(&self.world, &survivors).await;
        let clock = self
            .controllers
            .as_ref()
            .map(|_| Controllers::start_clock(&self.world));
        let start = |node| Traffic::start(node, self.service);
        let traffic: Vec<_> = survivors.iter().map(start).collect();
        self.send_watch_events(&survivors[0]).await;

        let (cut, cut_at) = (Instant::now(), Timestamp::now());
        let dying = victim.clone();
        let dying = tokio::task::spawn_blocking(move || dying.cut_power());
        let marks = history.wait_marks(&victim, cut).await;
        dying.await.unwrap().unwrap();
        self.wait_until_served(&survivors).await;
        let requests = traffic.into_iter().flat_map(Traffic::finish);
        let failed = requests.filter(|request| request.failed);
        let last_failure = failed.map(|request| request.sent).max().unwrap();
        let controllers = match &self.controllers {
            Some(controllers) => {
                controllers
                    .recoveries(&self.world, &survivors, cut_at)
                    .await
            }
            None => Vec::new(),
        };
        drop(clock);
        let affected_survivors = history.affected(&survivors);
        Loss {
            leads,
            marks,
            node_marked: history.wait_node_mark(&victim, cut).await,
            affected_survivors,
            last_failure: last_failure - cut,
            controllers,
        }
    }

    /// The node that failed last.
    #[must_use]
    pub fn victim(&self) -> &Node {
        &self.rotation[2]
    }

    /// Boots the last victim, and waits until the cluster is whole again.
    pub async fn revive(&self) {
        self.victim().power_on().unwrap();
        self.world.control_plane.wait_api_servers().await.unwrap();
        sleep(WATCH_GRACE).await;
        for node in &self.world.nodes {
            self.world.wait_ready(node.name(), "True", None).await;
            self.world.wait_endpoint(node, true).await;
        }
        if self.has_swimlet {
            self.world.wait_healthy().await;
        }
    }

    /// Chooses a victim, and gives it its roles and the watches of the other aggregators. Returns it and the survivors.
    /// From now on the admin's client talks to a survivor.
    pub async fn prepare_victim(&mut self, leads: Leads) -> (Node, Vec<Node>) {
        let mut index = 0;
        if self.has_swimlet {
            let leader = self.world.leader().await;
            let is_suitable =
                |node: &Node| (node.name() == leader.name()) == leads.includes(Leads::Swimlet);
            index = self.rotation.iter().position(is_suitable).unwrap();
        }
        let victim = self.rotation.remove(index);
        let survivors = self.rotation.clone();
        self.rotation.push(victim.clone());

        let cluster = &self.world.control_plane;
        self.world.client = cluster.client_at(&survivors[0]).await.unwrap();
        let place = |role, leader: &str| match leads.includes(role) {
            true => &victim,
            false => survivors
                .iter()
                .find(|node| node.name() == leader)
                .unwrap_or(&survivors[0]),
        };
        let leaders = async || {
            let manager = cluster.controller_manager_leader(&victim).await?;
            Ok(Some((manager, cluster.etcd_leader().await?)))
        };
        let (manager, etcd) = eventually(SOON, "the leaders", leaders).await.unwrap();
        let manager = place(Leads::ControllerManager, manager.name());
        cluster.move_controller_manager(manager).await.unwrap();
        cluster
            .move_etcd_leader(place(Leads::Etcd, etcd.name()))
            .await
            .unwrap();

        for node in &survivors {
            if self.has_swimlet {
                pin::aggregator(&self.world, node, &victim).await;
            }
            if let Some(controllers) = &self.controllers {
                controllers.connect(&self.world, node, &victim).await;
            }
        }
        (victim, survivors)
    }

    async fn wait_until_served(&self, clients: &[Node]) {
        let served = |node| Traffic::wait_until_served(node, self.service);
        join_all(clients.iter().map(served)).await;
    }

    /// Restarts the idle timers of the watches of kube-proxy and swimlet, as the events of a busy cluster would.
    async fn send_watch_events(&self, node: &Node) {
        let note = json!({ "example.test/touched": Timestamp::now().to_string() });
        let patch = Patch::Merge(json!({ "metadata": { "annotations": note } }));
        let (client, params) = (&self.world.client, PatchParams::default());
        let nodes = Api::<ApiNode>::all(client.clone());
        nodes.patch(node.name(), &params, &patch).await.unwrap();
        let services = Api::<Service>::namespaced(client.clone(), "default");
        services.patch("web", &params, &patch).await.unwrap();
    }
}
