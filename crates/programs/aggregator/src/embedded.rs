//! `/v1` of an aggregator that shares its process with others, as in the demo.

use axum::Router;
use swimlet_judge::Profile;
use swimlet_member::Tasks;
use swimlet_protocol::Identity;

use crate::auth::Authorizer;
use crate::network::Networks;
use crate::{Aggregator, http};

impl Aggregator {
    /// Returns the `/v1` routes of an aggregator with the default profile. Callers are
    /// reviewed through `client`, for a permission in `namespace`.
    pub fn routes(
        &self,
        identity: Identity,
        client: kube::Client,
        namespace: &str,
        tasks: &mut Tasks,
    ) -> Router {
        let networks = Networks::start(self, None, tasks).0;
        let sources = http::Sources::new(self, identity, Profile::Default, networks);
        crate::record_incidents(&sources, &client, namespace, tasks);
        http::router(sources, Authorizer::new(client, namespace.to_owned()))
    }
}
