//! Records when API servers report Nodes, pods and endpoints as ready or not.

use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::{Node as ApiNode, Pod};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use swimlet_rig::{Node, eventually};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::{SOON, World, is_ready, ready_of};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Node,
    /// A pod of the Service.
    Pod,
    /// An endpoint of that Service.
    Endpoint,
}

#[derive(Debug)]
struct Sighting {
    at: Instant,
    /// The index of the API server.
    server: usize,
    kind: Kind,
    node: String,
    is_ready: bool,
}

/// How long after a failure every watched API server showed it.
#[derive(Clone, Copy, Debug)]
pub struct Marks {
    /// The node's pod was not Ready.
    pub pod: Duration,
    /// That pod's endpoint was neither ready nor serving.
    pub endpoint: Duration,
}

/// Watches that run until it is dropped.
pub struct History {
    servers: usize,
    sightings: Arc<Mutex<Vec<Sighting>>>,
    watches: JoinSet<()>,
}

impl History {
    /// Watches through the API server of each of `servers`.
    pub async fn record(world: &World, servers: &[Node]) -> Self {
        Self::of_service(world, servers, "default", "web", "app=web").await
    }

    /// Like [`Self::record`], for another Service than `web`. `labels` select its pod on every node.
    pub async fn of_service(
        world: &World,
        servers: &[Node],
        namespace: &str,
        service: &str,
        labels: &str,
    ) -> Self {
        let mut history = Self {
            servers: servers.len(),
            sightings: Arc::default(),
            watches: JoinSet::new(),
        };
        for (index, server) in servers.iter().enumerate() {
            let client = world.control_plane.client_at(server).await.unwrap();
            history.watch(index, Kind::Node, Api::all(client.clone()), "", node_state);
            let pods = Api::namespaced(client.clone(), namespace);
            history.watch(index, Kind::Pod, pods, labels, pod_state);
            let slices = Api::namespaced(client, namespace);
            let of_service = format!("kubernetes.io/service-name={service}");
            history.watch(index, Kind::Endpoint, slices, &of_service, endpoint_states);
        }
        let listed = servers.len() * 3 * world.nodes.len();
        let have_begun =
            async || Ok((history.sightings.lock().unwrap().len() >= listed).then_some(()));
        eventually(SOON, "the watches", have_begun).await.unwrap();
        history
    }

    /// Waits until the pod and the endpoint of `victim` are not ready.
    pub async fn wait_marks(&self, victim: &Node, failed: Instant) -> Marks {
        Marks {
            pod: self.wait_unready(Kind::Pod, victim).await - failed,
            endpoint: self.wait_unready(Kind::Endpoint, victim).await - failed,
        }
    }

    /// Waits until the Node is not Ready, and returns how long after the failure every API server showed that.
    pub async fn wait_node_mark(&self, victim: &Node, failed: Instant) -> Duration {
        self.wait_unready(Kind::Node, victim).await - failed
    }

    async fn wait_unready(&self, kind: Kind, victim: &Node) -> Instant {
        let seen_by = |server| {
            let sightings = self.sightings.lock().unwrap();
            let mark = sightings.iter().find(|seen| {
                (seen.server, seen.kind, seen.is_ready) == (server, kind, false)
                    && seen.node == victim.name()
            });
            mark.map(|seen| seen.at)
        };
        let seen_by_all = async || {
            let times: Option<Vec<_>> = (0..self.servers).map(seen_by).collect();
            Ok(times.and_then(|times| times.into_iter().max()))
        };
        let what = format!("the mark of the {kind:?}");
        eventually(2 * SOON, &what, seen_by_all).await.unwrap()
    }

    /// Those of `nodes` whose Node, pod or endpoint was ever not ready.
    #[must_use]
    pub fn affected(&self, nodes: &[Node]) -> Vec<String> {
        let sightings = self.sightings.lock().unwrap();
        let was_unready = |name: &String| {
            sightings
                .iter()
                .any(|seen| !seen.is_ready && seen.node == *name)
        };
        let names = nodes.iter().map(|node| node.name().to_owned());
        names.filter(was_unready).collect()
    }

    fn watch<K>(
        &mut self,
        server: usize,
        kind: Kind,
        api: Api<K>,
        labels: &str,
        states: fn(K) -> Vec<(String, bool)>,
    ) where
        K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
    {
        let sightings = Arc::clone(&self.sightings);
        let events = watcher(api, watcher::Config::default().labels(labels));
        let mut objects = events.default_backoff().applied_objects().boxed();
        self.watches.spawn(async move {
            while let Some(object) = objects.next().await {
                let at = Instant::now();
                for (node, is_ready) in object.into_iter().flat_map(states) {
                    sightings.lock().unwrap().push(Sighting {
                        at,
                        server,
                        kind,
                        node,
                        is_ready,
                    });
                }
            }
        });
    }
}

fn node_state(node: ApiNode) -> Vec<(String, bool)> {
    vec![(node.name_any(), ready_of(&node).unwrap().status == "True")]
}

fn pod_state(pod: Pod) -> Vec<(String, bool)> {
    let is_ready = is_ready(&pod);
    vec![(pod.spec.unwrap().node_name.unwrap(), is_ready)]
}

fn endpoint_states(slice: EndpointSlice) -> Vec<(String, bool)> {
    let states = slice.endpoints.into_iter().map(|endpoint| {
        let conditions = endpoint.conditions.unwrap();
        let takes_traffic = conditions.ready == Some(true) || conditions.serving == Some(true);
        (endpoint.node_name.unwrap(), takes_traffic)
    });
    states.collect()
}
