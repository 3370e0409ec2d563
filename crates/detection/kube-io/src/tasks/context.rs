//! What nearly every Kubernetes client task uses. A task takes anything else as an argument.

use std::sync::Arc;

use swimlet_judge::Input;
use tokio::sync::{mpsc, watch};

use crate::connection::client::Clients;
use crate::election::authority::Authority;
use crate::tasks::config::KubeClientConfig;
use crate::watches::store::NodeStore;

/// The context that each module's `task` function builds its task from.
pub(crate) struct Context {
    pub(crate) clients: Clients,
    /// Its mode is only the default. A Node's mode comes from `store`.
    pub(crate) config: KubeClientConfig,
    pub(crate) store: Arc<NodeStore>,
    pub(crate) authority: Authority,
    /// The number of Nodes that wait for the writer. Events yield to them.
    pub(crate) backlog: watch::Sender<usize>,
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
