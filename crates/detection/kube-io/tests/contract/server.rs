//! The API server of a case, fake or real, behind a fault-injecting proxy.

use std::ops::Deref;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, DeleteParams, ListParams};
use kube::config::{AuthInfo, KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use swimlet_fake_api::{FakeApi, Options};
use swimlet_rig::{ControlPlane, User};

use swimlet_fixtures::control_plane::aggregator;

/// The label by which the real server's Services and slices are deleted after a case.
pub(crate) const TEST_LABEL: &str = "swimlet.dev/test";

/// An empty API server with the namespace `swimlet-system`. Its proxy can replace responses, cut
/// connections, and hold a request to set up a race.
pub(crate) struct Server {
    proxy: FakeApi,
    /// swimlet's credentials. On the real server they have only the shipped permissions.
    aggregator: AuthInfo,
}

impl Server {
    /// Starts the fake API server.
    pub(crate) async fn fake_api() -> Self {
        let options = Options {
            namespaces: vec!["swimlet-system".to_owned()],
            ..Options::default()
        };
        Self {
            proxy: FakeApi::start(options).await.unwrap(),
            aggregator: AuthInfo::default(),
        }
    }

    /// Deletes the previous case's objects from the real API server, and starts a proxy for it.
    pub(crate) async fn real(cluster: &ControlPlane) -> Self {
        clean(&cluster.client(&User::Admin).await.unwrap()).await;
        let admin = config(cluster, &User::Admin).await;
        let aggregator = config(cluster, &aggregator()).await;
        Self {
            proxy: FakeApi::in_front_of(admin, Options::default())
                .await
                .unwrap(),
            aggregator: aggregator.auth_info,
        }
    }

    /// Returns swimlet's client configuration. The proxy's own clients are administrators.
    pub(crate) fn config(&self) -> Config {
        let mut config = self.proxy.config("replaced");
        config.auth_info = self.aggregator.clone();
        config
    }
}

impl Deref for Server {
    type Target = FakeApi;

    fn deref(&self) -> &FakeApi {
        &self.proxy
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
    // The label spares the `kubernetes` Service.
    let ours = ListParams::default().labels(TEST_LABEL);
    let services: Api<Service> = Api::default_namespaced(admin.clone());
    services.delete_collection(&now, &ours).await.unwrap();
    let slices: Api<EndpointSlice> = Api::default_namespaced(admin.clone());
    slices.delete_collection(&now, &ours).await.unwrap();
    let sets: Api<DaemonSet> = Api::default_namespaced(admin.clone());
    sets.delete_collection(&now, &ours).await.unwrap();
    for namespace in ["default", "kube-node-lease", "swimlet-system"] {
        let pods: Api<Pod> = Api::namespaced(admin.clone(), namespace);
        pods.delete_collection(&now, &all).await.unwrap();
        let leases: Api<Lease> = Api::namespaced(admin.clone(), namespace);
        leases.delete_collection(&now, &all).await.unwrap();
        let events: Api<Event> = Api::namespaced(admin.clone(), namespace);
        events.delete_collection(&now, &all).await.unwrap();
    }
}
