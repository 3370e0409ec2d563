//! Answers agents that ask for a certificate: a TokenReview says on which node the asking pod runs,
//! and that node's name is the only one that it gets.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use kube::Client;
use swimlet_cluster::tokens;
use swimlet_protocol::{ClusterId, Identity, Role};
use swimlet_telemetry::Clock;
use swimlet_transport::Enrolment;
use swimlet_transport::ca::Subject;
use swimlet_transport::enrol::Proof;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};
use tracing::{debug, info};

use super::authority::{CaManager, CurrentCa};
use super::spent::SpentTokens;
use super::{AGENT_ACCOUNT, AUDIENCE};

/// Agents that wait here; more are told to come again.
const WAITING_MAX: usize = 64;
/// Tokens under review at a time.
const AT_ONCE: usize = 8;
/// Between two reviews: 5,000 agents that lost their certificates cost the API server 50 reviews a
/// second of each aggregator, and so do strangers who try tokens.
const BETWEEN: Duration = Duration::from_millis(20);

/// Where agents ask.
pub(crate) struct Registrar {
    asked: mpsc::Receiver<Enrolment>,
    signer: Arc<Signer>,
}

struct Signer {
    client: Client,
    cluster: ClusterId,
    account: String,
    ca: CurrentCa,
    validity: Duration,
    spent: SpentTokens,
    clock: Clock,
}

impl Registrar {
    /// One that reviews tokens through `client`, and where the transport sends those who ask.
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
        let (sender, asked) = mpsc::channel(WAITING_MAX);
        let signer = Arc::new(Signer {
            client,
            cluster,
            account: format!("system:serviceaccount:{namespace}:{account}"),
            ca: ca.current(),
            validity: ca.lifetimes().validity,
            spent: SpentTokens::default(),
            clock: Clock::start(),
        });
        (Self { asked, signer }, sender)
    }

    /// Answers until nobody can ask any more.
    pub(crate) async fn run(mut self) {
        let mut turns = interval(BETWEEN);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut under_way = JoinSet::new();
        while let Some(enrolment) = self.asked.recv().await {
            while under_way.len() >= AT_ONCE {
                under_way.join_next().await;
            }
            if !enrolment.is_awaited() {
                continue;
            }
            turns.tick().await;
            let signer = self.signer.clone();
            under_way.spawn(async move { signer.serve(enrolment).await });
        }
    }
}

impl Signer {
    async fn serve(&self, enrolment: Enrolment) {
        let remote = enrolment.remote;
        match self.sign(&enrolment.proof, remote.ip()).await {
            Ok((who, chain)) => {
                info!(identity = %who, %remote, "signed an agent's certificate");
                enrolment.signed(chain);
            }
            Err(error) => {
                // Strangers can fill no log with it: who asked is told, and it is counted.
                let reason = format!("{error:#}");
                debug!(%remote, reason, "refused to sign a certificate");
                enrolment.refused(&reason);
            }
        }
    }

    async fn sign(&self, proof: &Proof, remote: IpAddr) -> anyhow::Result<(Identity, String)> {
        let ca = self.ca.borrow().clone();
        let ca = ca.context("this aggregator has not loaded the CA yet; try again")?;
        let user = tokens::review(&self.client, &proof.token, AUDIENCE).await?;
        let node = tokens::node_of(&user, &self.account)?;
        tokens::is_there(&self.client, &node).await?;
        if !self.spent.spend(&proof.token, remote, self.clock.now()) {
            bail!(
                "another host already used this token to get a certificate; the kubelet issues a \
                 new token within an hour"
            );
        }
        let who = Identity {
            cluster: self.cluster.clone(),
            role: Role::Agent,
            name: node.name,
        };
        let subject = Subject {
            identity: &who,
            node_uid: Some(node.uid.as_str()),
        };
        let chain = ca.sign(subject, &proof.csr, self.validity)?;
        Ok((who, chain))
    }
}
