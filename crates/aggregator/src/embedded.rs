//! Parts of an aggregator that shares its process with others, as in the demo and in tests.

use std::path::Path;

use axum::Router;
use swimlet_cluster::{Mode, TrustStore};
use swimlet_member::certificate::Lifetimes;
use swimlet_member::start::Tasks;
use swimlet_protocol::Identity;
use swimlet_transport::{Credentials, Enrolment};
use swimlet_verdict::Profile;
use tokio::sync::mpsc;

use crate::auth::Authorizer;
use crate::enrol::authority::CaManager;
use crate::enrol::registrar::Registrar;
use crate::network::Networks;
use crate::{Aggregator, http};

impl Aggregator {
    /// Starts the CA in `store` and the enrolment of the agents in `namespace`. Returns the aggregator's
    /// credentials, and the channel for its transport's enrolment requests.
    pub async fn start_enrolment(
        identity: &Identity,
        store: TrustStore,
        state_dir: &Path,
        lifetimes: Lifetimes,
        client: kube::Client,
        namespace: &str,
        tasks: &mut Tasks,
    ) -> (Credentials, mpsc::Sender<Enrolment>) {
        let mut ca = CaManager::new(identity.clone(), store, state_dir, lifetimes);
        let credentials = ca.obtain().await;
        let (registrar, enrolments) =
            Registrar::new(&ca, client, identity.cluster.clone(), namespace);
        tasks.spawn_until_stop("registrar", registrar.run());
        tasks.spawn_until_stop("authority", ca.renew_forever());
        (credentials, enrolments)
    }

    /// Returns the `/v1` routes of an enforcing aggregator with the default profile. Callers are
    /// reviewed through `client`, for a permission in `namespace`.
    pub fn routes(
        &self,
        identity: Identity,
        client: kube::Client,
        namespace: &str,
        tasks: &mut Tasks,
    ) -> Router {
        let networks = Networks::start(self, None, tasks).0;
        let sources = http::Sources::new(self, identity, Mode::Enforce, Profile::Default, networks);
        http::router(sources, Authorizer::new(client, namespace.to_owned()))
    }
}
