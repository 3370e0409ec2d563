//! What the Kubernetes client tasks share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use swimlet_verdict::Input;
use tokio::sync::{Notify, mpsc, watch};

use crate::connection::client::Clients;
use crate::election::authority::Authority;
use crate::objects::pod_selectors::PodSelectors;
use crate::objects::pools::Summaries;
use crate::tasks::config::KubeClientConfig;
use crate::watches::store::NodeStore;
use crate::writes::endpoint_queue::EndpointQueue;
use crate::writes::events::EventSink;
use crate::writes::pods::shared::SharedMarks;

/// The context that each module's `task` function builds its task from.
pub(crate) struct Context {
    pub(crate) clients: Clients,
    /// Its mode is only the default. A Node's mode comes from `store`.
    pub(crate) config: KubeClientConfig,
    pub(crate) store: Arc<NodeStore>,
    pub(crate) pod_marks: Arc<SharedMarks>,
    pub(crate) authority: Authority,
    pub(crate) events: EventSink,
    pub(crate) endpoints: Arc<EndpointQueue>,
    /// The number of Nodes that wait for the writer. Pods and Events yield to them.
    pub(crate) backlog: watch::Sender<usize>,
    /// Notified when the Nodes have been listed.
    pub(crate) nodes_listed: Notify,
    /// Whether the API server's revision is lower than one that the Node watch saw earlier.
    pub(crate) is_rolled_back: Arc<AtomicBool>,
    pub(crate) pools: watch::Sender<Summaries>,
    /// Set before the tasks run.
    pub(crate) pod_selectors: watch::Sender<PodSelectors>,
    /// The judge's inputs. The channel closes only when the process is stopping.
    pub(crate) out: mpsc::Sender<Input>,
}

/// The judge's input channel is closed.
pub(crate) struct Closed;

impl Context {
    /// Sends an input to the judge, waiting while its queue is full.
    pub(crate) async fn send(&self, input: Input) -> Result<(), Closed> {
        self.out.send(input).await.map_err(|_| Closed)
    }

    /// Returns the seed for one task's jitter; each task passes its own `offset`.
    pub(crate) const fn seed(&self, offset: u64) -> u64 {
        self.config.seed.wrapping_add(offset)
    }
}
