//! Signs agents' certificate requests. A TokenReview identifies the node of the requesting pod, and
//! the certificate is issued for that node only.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use kube::Client;
use swimlet_kube_io::{node_exists, node_of_token, review_token};
use swimlet_process::Clock;
use swimlet_protocol::{ClusterId, Identity, Role};
use swimlet_transport::{EnrolProof, Enrolment, Subject};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};
use tracing::{debug, info};

use super::authority::{CaManager, CurrentCa};
use super::used_tokens::UsedTokens;
use super::{AGENT_ACCOUNT, AUDIENCE};

/// The maximum number of queued requests. Further agents must retry.
const QUEUED_MAX: usize = 64;
/// The maximum number of concurrent TokenReviews.
const CONCURRENCY: usize = 8;
/// Limits each aggregator to 50 TokenReviews a second, even if 5,000 agents enrol at once or an
/// unauthenticated peer guesses tokens.
const REVIEW_INTERVAL: Duration = Duration::from_millis(20);

/// The task that serves certificate requests.
pub(crate) struct Registrar {
    requests: mpsc::Receiver<Enrolment>,
    signer: Arc<Signer>,
}

struct Signer {
    client: Client,
    cluster: ClusterId,
    account: String,
    ca: CurrentCa,
    validity: Duration,
    used_tokens: UsedTokens,
    clock: Clock,
}

impl Registrar {
    /// Returns a registrar for agents, and the channel on which the transport passes it requests.
    pub(crate) fn new(
        ca: &CaManager,
        client: Client,
        cluster: ClusterId,
        namespace: &str,
    ) -> (Self, mpsc::Sender<Enrolment>) {
        Self::for_account(ca, client, cluster, namespace, AGENT_ACCOUNT)
    }

    /// Like [`Self::new`], for the pods of another ServiceAccount.
    pub(super) fn for_account(
        ca: &CaManager,
        client: Client,
        cluster: ClusterId,
        namespace: &str,
        account: &str,
    ) -> (Self, mpsc::Sender<Enrolment>) {
        let (sender, requests) = mpsc::channel(QUEUED_MAX);
        let signer = Arc::new(Signer {
            client,
            cluster,
            account: format!("system:serviceaccount:{namespace}:{account}"),
            ca: ca.current(),
            validity: ca.lifetimes().validity,
            used_tokens: UsedTokens::default(),
            clock: Clock::start(),
        });
        (Self { requests, signer }, sender)
    }

    /// Serves requests until the channel closes.
    pub(crate) async fn run(mut self) {
        let mut ticks = interval(REVIEW_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut in_flight = JoinSet::new();
        while let Some(enrolment) = self.requests.recv().await {
            while in_flight.len() >= CONCURRENCY {
                in_flight.join_next().await;
            }
            if !enrolment.is_awaited() {
                continue;
            }
            ticks.tick().await;
            let signer = self.signer.clone();
            in_flight.spawn(async move { signer.serve(enrolment).await });
        }
    }
}

impl Signer {
    async fn serve(&self, enrolment: Enrolment) {
        let remote = enrolment.remote;
        match self.sign(&enrolment.proof, remote.ip()).await {
            Ok((identity, chain)) => {
                info!(%identity, %remote, "signed an agent's certificate");
                enrolment.signed(chain);
            }
            Err(error) => {
                // Debug level, so that unauthenticated peers cannot flood the log. The requester
                // receives the reason, and the refusal is counted.
                let reason = format!("{error:#}");
                debug!(%remote, reason, "refused to sign a certificate");
                enrolment.refused(&reason);
            }
        }
    }

    async fn sign(&self, proof: &EnrolProof, remote: IpAddr) -> anyhow::Result<(Identity, String)> {
        let ca = self.ca.borrow().clone();
        let ca = ca.context("this aggregator has not loaded the CA yet; try again")?;
        let user = review_token(&self.client, &proof.token, AUDIENCE).await?;
        let node = node_of_token(&user, &self.account)?;
        node_exists(&self.client, &node).await?;
        if !self
            .used_tokens
            .try_use(&proof.token, remote, self.clock.now())
        {
            bail!(
                "another host already used this token to get a certificate; the kubelet issues a \
                 new token within an hour"
            );
        }
        let identity = Identity {
            cluster: self.cluster.clone(),
            role: Role::Agent,
            name: node.name,
        };
        let subject = Subject {
            identity: &identity,
            node_uid: Some(node.uid.as_str()),
        };
        let chain = ca.sign(subject, &proof.csr, self.validity)?;
        Ok((identity, chain))
    }
}
