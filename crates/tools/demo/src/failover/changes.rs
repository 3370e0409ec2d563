//! Every change to the failed Node, its fence and the pod. Polling would miss the short phases.

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::serde::de::DeserializeOwned;
use kube::api::{WatchEvent, WatchParams};
use kube::{Api, Client, Resource, ResourceExt};
use swimlet_member::Tasks;
use swimlet_policy::NodeFence;
use tokio::sync::mpsc;

use super::workload::{self, POD};

/// A whole run has about 30 changes. A full queue delays the watches, and drops nothing.
const QUEUED_MAX: usize = 64;

pub(super) enum Change {
    Fence(Box<NodeFence>),
    Node(Box<Node>),
    Pod(Box<Pod>),
}

/// One change, as a watch delivered it.
pub(super) struct Watched {
    /// The fake API server has one version counter for all resources.
    version: u64,
    pub(super) change: Change,
    pub(super) deleted: bool,
}

pub(super) struct Changes(mpsc::Receiver<Watched>);

impl Changes {
    /// Starts the watches. Their task ends if one of them fails.
    pub(super) async fn watch(
        client: &Client,
        node: &str,
        tasks: &mut Tasks,
    ) -> anyhow::Result<Self> {
        let mut all = stream::select_all([
            watch(Api::all(client.clone()), node, Change::Fence).await?,
            watch(Api::all(client.clone()), node, Change::Node).await?,
            watch(workload::pods(client), POD, Change::Pod).await?,
        ]);
        let (sender, receiver) = mpsc::channel(QUEUED_MAX);
        tasks.spawn("watch", async move {
            while let Some(Ok(watched)) = all.next().await
                && sender.send(watched).await.is_ok()
            {}
        });
        Ok(Self(receiver))
    }

    /// Returns the changes since the last call, in the order of their writes.
    pub(super) fn take(&mut self) -> Vec<Watched> {
        let mut changes: Vec<_> = std::iter::from_fn(|| self.0.try_recv().ok()).collect();
        changes.sort_by_key(|change| change.version);
        changes
    }
}

async fn watch<K>(
    api: Api<K>,
    name: &str,
    change: fn(Box<K>) -> Change,
) -> kube::Result<BoxStream<'static, kube::Result<Watched>>>
where
    K: Resource + Clone + DeserializeOwned + std::fmt::Debug + Send + 'static,
{
    let params = WatchParams::default().fields(&format!("metadata.name={name}"));
    let watched = move |event| {
        let (object, deleted): (K, _) = match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) => (object, false),
            WatchEvent::Deleted(object) => (object, true),
            WatchEvent::Bookmark(_) => return Ok(None),
            WatchEvent::Error(status) => return Err(kube::Error::Api(status)),
        };
        let version = object
            .resource_version()
            .and_then(|version| version.parse().ok());
        Ok(Some(Watched {
            version: version.unwrap_or_default(),
            change: change(Box::new(object)),
            deleted,
        }))
    };
    let events = api.watch(&params, "0").await?;
    Ok(events
        .try_filter_map(move |event| std::future::ready(watched(event)))
        .boxed())
}
