//! `/v1` of an aggregator that shares its process with others, as in the demo.

use std::sync::Arc;

use axum::Router;
use serde_json::json;
use swimlet_cluster::Mode;
use swimlet_member::start::Tasks;
use swimlet_protocol::Identity;
use swimlet_verdict::Profile;
use tokio::sync::watch;

use crate::live::Board;
use crate::network::Networks;
use crate::reviews::Reviews;
use crate::{Aggregator, http};

impl Aggregator {
    /// Returns the `/v1` routes of an enforcing aggregator with the default profile. Callers are
    /// reviewed through `client`, for a permission in `namespace`.
    pub fn routes(
        &self,
        identity: Identity,
        client: kube::Client,
        namespace: &str,
        tasks: &mut Tasks,
    ) -> Router {
        let sources = http::Sources {
            identity,
            mode: Mode::Enforce,
            profile: Profile::Default,
            member: self.member.clone(),
            transport: self.transport.clone(),
            edge: self.edge.clone(),
            questions: self.questions.clone(),
            ca_rotation: watch::Sender::new(None).subscribe(),
            settings: json!({}),
            board: Arc::new(Board::new(self.member.clock())),
            networks: Networks::start(self, None, tasks).0,
        };
        http::router(sources, Reviews::new(client, namespace.to_owned()))
    }
}
