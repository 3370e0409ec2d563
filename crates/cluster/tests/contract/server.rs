//! The two API servers that every case meets, behind one and the same door.

use std::ops::Deref;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, Node, Pod};
use kube::api::{Api, DeleteParams, ListParams};
use kube::config::{AuthInfo, KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use swimlet_rig::{ControlPlane, User};
use swimlet_standin::{Options, Standin};

use swimlet_fixtures::control_plane::aggregator;

/// An empty API server with the namespace `swimlet-system`. Its door stages what no server does on
/// demand: answers of load balancers, lost connections, requests held back until a race is set up.
pub(crate) struct Server {
    door: Standin,
    /// As whom the edge speaks: on the real server with the shipped permissions and no more.
    edge: AuthInfo,
}

impl Server {
    /// The stand-in.
    pub(crate) async fn standin() -> Self {
        let options = Options {
            namespaces: vec!["swimlet-system".to_owned()],
            ..Options::default()
        };
        Self {
            door: Standin::start(options).await.unwrap(),
            edge: AuthInfo::default(),
        }
    }

    /// The real one, without what the last case left on it.
    pub(crate) async fn real(cluster: &ControlPlane) -> Self {
        clean(&cluster.client(&User::Admin).await.unwrap()).await;
        let admin = config(cluster, &User::Admin).await;
        let edge = config(cluster, &aggregator()).await;
        Self {
            door: Standin::in_front_of(admin, Options::default())
                .await
                .unwrap(),
            edge: edge.auth_info,
        }
    }

    /// The edge's configuration. The door's own clients are admins.
    pub(crate) fn config(&self) -> Config {
        let mut config = self.door.config("replaced");
        config.auth_info = self.edge.clone();
        config
    }
}

impl Deref for Server {
    type Target = Standin;

    fn deref(&self) -> &Standin {
        &self.door
    }
}

async fn config(cluster: &ControlPlane, user: &User) -> Config {
    let file = cluster.kubeconfig(user).await.unwrap();
    let file = Kubeconfig::read_from(file).unwrap();
    Config::from_custom_kubeconfig(file, &KubeConfigOptions::default())
        .await
        .unwrap()
}

async fn clean(admin: &Client) {
    let now = DeleteParams::default().grace_period(0);
    let all = ListParams::default();
    let nodes: Api<Node> = Api::all(admin.clone());
    nodes.delete_collection(&now, &all).await.unwrap();
    for namespace in ["default", "kube-node-lease", "swimlet-system"] {
        let pods: Api<Pod> = Api::namespaced(admin.clone(), namespace);
        pods.delete_collection(&now, &all).await.unwrap();
        let leases: Api<Lease> = Api::namespaced(admin.clone(), namespace);
        leases.delete_collection(&now, &all).await.unwrap();
        let events: Api<Event> = Api::namespaced(admin.clone(), namespace);
        events.delete_collection(&now, &all).await.unwrap();
    }
}
