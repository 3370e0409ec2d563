//! The one stream of inputs from the Kubernetes client to the judge.
//!
//! Several tasks change a node's routes and policy. Only this one reads and sends them, so an older value
//! cannot overtake a newer one.

use std::sync::Arc;

use swimlet_judge::{Input, NodeRef, WaitingPods};
use swimlet_protocol::NodeName;
use tokio::sync::mpsc::error::SendError;
use tokio::sync::{mpsc, watch};

use crate::heartbeats::{RequestQueue, Router};
use crate::watches::store::NodeStore;

pub(super) struct Inputs {
    pub(super) from_tasks: mpsc::Receiver<Input>,
    pub(super) to_judge: mpsc::Sender<Input>,
    pub(super) store: Arc<NodeStore>,
    pub(super) router: Router,
    pub(super) requests: RequestQueue,
    pub(super) waiting_pods: watch::Receiver<Arc<WaitingPods>>,
}

type Sent = Result<(), SendError<()>>;

impl Inputs {
    /// Runs until the judge's channel closes.
    pub(super) async fn run(mut self) -> Sent {
        self.send_waiting_pods().await?;
        let mut has_backlog = None;
        loop {
            let now = Some(!self.requests.is_empty());
            if std::mem::replace(&mut has_backlog, now) != now {
                self.send(Input::RequestBacklog(now == Some(true))).await?;
            }
            tokio::select! {
                biased;
                () = self.store.policy_changed.notified() => {
                    for node in self.store.take_policy_changes() {
                        // The routes go first, because a change to enforce mode can cause a mark at once.
                        self.send_routes(node.name.clone()).await?;
                        self.send_policy(node).await?;
                    }
                }
                Ok(()) = self.waiting_pods.changed() => self.send_waiting_pods().await?,
                Some(input) = self.from_tasks.recv() => self.forward(input).await?,
                () = self.requests.changed.notified() => {}
            }
        }
    }

    async fn send(&self, input: Input) -> Sent {
        self.to_judge.reserve().await?.send(input);
        Ok(())
    }

    async fn forward(&self, input: Input) -> Sent {
        let (rerouted, node) = match &input {
            Input::Node(seen) => (Some(seen.node.name.clone()), Some(seen.node.clone())),
            Input::AgentPod { node, .. } => (Some(node.clone()), None),
            _ => (None, None),
        };
        self.send(input).await?;
        if let Some(name) = rerouted {
            self.send_routes(name).await?;
        }
        // The judge has ignored the policy of a Node that it did not know yet.
        match node.filter(|node| self.store.policy(node).is_some()) {
            Some(node) => self.send_policy(node).await,
            None => Ok(()),
        }
    }

    async fn send_routes(&self, node: NodeName) -> Sent {
        let routes = self.router.routes(&node);
        self.send(Input::Routes { node, routes }).await
    }

    async fn send_policy(&self, node: NodeRef) -> Sent {
        let policy = self.store.policy(&node);
        self.send(Input::Policy { node, policy }).await
    }

    async fn send_waiting_pods(&mut self) -> Sent {
        let pods = Arc::clone(&self.waiting_pods.borrow_and_update());
        self.send(Input::WaitingPods(pods)).await
    }
}
