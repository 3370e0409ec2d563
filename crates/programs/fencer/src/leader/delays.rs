//! Reads the leader's running node mark delays, and ends one with proof.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use http::Request;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kube::{Api, ResourceExt};
use swimlet_api::v1::delays::{Delays, ProvenOff};
use tokio::time::{Instant, timeout};

use super::{LEADER_TIMEOUT, LeaderEndpoint, get, send};
use crate::Context;

/// The timeout of a poll. It is short for the same reason as [`LEADER_TIMEOUT`].
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// Polls the leader. It costs the API server nothing while the same aggregator answers.
#[derive(Default)]
pub(crate) struct Poller(Option<LeaderEndpoint>);

impl Poller {
    /// Returns the names of the unreachable nodes whose mark is delayed.
    pub(crate) async fn poll(&mut self, context: &Context) -> anyhow::Result<Vec<String>> {
        let leader = match self.0.take() {
            Some(leader) => leader,
            None => timeout(LEADER_TIMEOUT, find_leader(context)).await??,
        };
        let delays = timeout(POLL_TIMEOUT, get(leader.address, &leader.token, "delays")).await;
        let delays: Delays = delays.context("the leading aggregator did not answer")??;
        ensure!(delays.leads, "the aggregator {} does not lead", leader.name);
        self.0 = Some(leader);
        Ok(delays.nodes)
    }
}

/// Reports that the node's machine was off in the reading that began at `read_at`.
pub(crate) async fn report_off(
    context: &Context,
    node: &Node,
    read_at: Instant,
) -> anyhow::Result<()> {
    let report = async {
        let leader = find_leader(context).await?;
        let age_ms = read_at.elapsed().as_millis().try_into()?;
        let proof = ProvenOff {
            uid: node.uid().unwrap_or_default(),
            age_ms,
        };
        let request = Request::post(format!("/v1/delays/{}", node.name_any()))
            .header(http::header::CONTENT_TYPE, "application/json");
        send(
            leader.address,
            &leader.token,
            request,
            serde_json::to_vec(&proof)?,
        )
        .await
    };
    timeout(LEADER_TIMEOUT, report).await?.map(drop)
}

async fn find_leader(context: &Context) -> anyhow::Result<LeaderEndpoint> {
    let leases = Api::<Lease>::namespaced(context.client.clone(), &context.config.namespace);
    LeaderEndpoint::of(context, &leases.get(&context.config.lease_name).await?).await
}
