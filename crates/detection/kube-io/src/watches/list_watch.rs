//! Lists a collection in pages and then watches it, forever.
//!
//! `kube::runtime::watcher` is not used because it hides bookmarks and reconnects, so a quiet
//! cluster looks like a dead connection. `kube::Api::watch` reports a cut connection as a normal
//! end.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{AsyncBufReadExt, StreamExt};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use kube::api::{ListParams, WatchEvent, WatchParams};
use kube::core::{Request, Status};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use swimlet_kube_logic::{RECONNECT_DELAYS, STALE_AFTER};
use tokio::time::{Instant, sleep, timeout};

use crate::connection::fault::{self, Fault};
use swimlet_protocol::Backoff;

/// How long the server is asked to keep a watch open. Its cache sends a bookmark once a minute
/// and 2 s before this timeout (`cacher.go`), so every watch delivers something.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30);
/// Objects per page: about 5 MB of JSON for pods, or for Nodes with many images.
const PAGE_SIZE: u32 = 500;
/// The timeout for one page.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for a watch's response headers.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// A watch that ends sooner is followed by a back-off, which prevents a busy loop.
const SHORT_WATCH: Duration = Duration::from_secs(1);
/// The longest Retry-After that is honoured, before jitter. It is shorter than [`STALE_AFTER`], and
/// one request in 20 s overloads no server. Errors inside a watch bypass the client's own limit.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(20);
/// The delay before the new list that follows an undecodable event.
const UNDECODABLE_DELAY: Duration = Duration::from_secs(10);

/// An object that a watch can deliver.
pub(crate) trait Watched: DeserializeOwned + Send + 'static {
    /// Returns the resourceVersion; empty if the server sent none.
    fn resource_version(&self) -> &str;
}

/// The objects under one API path that match a label selector.
#[derive(Clone)]
pub(crate) struct Collection {
    pub(crate) client: kube::Client,
    pub(crate) requests: Request,
    pub(crate) selector: Option<&'static str>,
    /// Restricts it to one object, which RBAC can then grant by name.
    pub(crate) name: Option<String>,
}

/// One page of a list.
#[derive(Deserialize)]
#[serde(bound = "K: DeserializeOwned")]
pub(crate) struct Page<K> {
    #[serde(default)]
    metadata: ListMeta,
    /// May be null but not absent, so that arbitrary JSON is not read as an empty list.
    #[serde(deserialize_with = "Option::deserialize")]
    items: Option<Vec<K>>,
}

/// What a [`ListWatch`] reports.
pub(crate) enum Event<K> {
    /// A list begins. An unfinished earlier list is void.
    ListStarted,
    /// The next page of the list.
    Page(Vec<K>),
    /// The list is complete: an object that was on none of its pages no longer matches.
    Listed,
    /// A watch was opened, or delivered a bookmark.
    Alive,
    /// An object was created or changed.
    Applied(K),
    /// An object was deleted, or no longer matches.
    Deleted(K),
    /// The server no longer has the history that the watch needs. A new list follows.
    Expired,
    /// The server's data is older than the last event, as after a restore of etcd. A new list
    /// follows.
    RolledBack,
    /// A request failed and will be retried.
    Failed(Failure),
}

/// A failed list or watch.
pub(crate) struct Failure {
    /// `list` or `watch`.
    pub(crate) verb: &'static str,
    pub(crate) fault: Fault,
    /// Whether the connection of an open watch broke or went silent.
    pub(crate) disconnected: bool,
    pub(crate) retry_in: Duration,
}

/// The list-and-watch loop.
pub(crate) struct ListWatch {
    collection: Collection,
    state: State,
    /// The resourceVersion from which the next watch continues.
    version: String,
    /// The highest resourceVersion so far.
    highest_version: u64,
    is_rolled_back: Arc<AtomicBool>,
    listed_at: Instant,
    /// The delay before the next step.
    delay: Option<Duration>,
    backoff: Backoff,
    reconnect_backoff: Backoff,
    unavailable_backoff: Option<Backoff>,
}

enum State {
    StartList,
    /// The continue token of the next page.
    List(Option<String>),
    EndList,
    OpenWatch,
    Watch(Watch),
}

struct Watch {
    lines: BoxStream<'static, io::Result<String>>,
    began: Instant,
    is_empty: bool,
}

impl Collection {
    /// Returns the objects at an API path that match the label selector, if there is one.
    pub(crate) fn new(client: &kube::Client, path: &str, selector: Option<&'static str>) -> Self {
        Self {
            client: client.clone(),
            requests: Request::new(path),
            selector,
            name: None,
        }
    }

    /// Returns the collection of all Nodes.
    pub(crate) fn nodes(client: &kube::Client) -> Self {
        Self::new(client, "/api/v1/nodes", None)
    }

    fn field_selector(&self) -> Option<String> {
        Some(format!("metadata.name={}", self.name.as_ref()?))
    }

    /// Reads one page of at most `size` objects; the first if `token` is `None`.
    pub(crate) async fn page<K: DeserializeOwned>(
        &self,
        size: u32,
        limit: Duration,
        token: Option<String>,
    ) -> Result<Page<K>, Fault> {
        let params = ListParams {
            label_selector: self.selector.map(str::to_owned),
            field_selector: self.field_selector(),
            continue_token: token,
            ..ListParams::default().limit(size)
        };
        let request = self.requests.list(&params);
        let request = request
            .map_err(kube::Error::BuildRequest)
            .map_err(fault::fault_of)?;
        fault::timed(limit, self.client.request(request)).await
    }

    async fn watch(&self, version: &str) -> Result<Watch, Fault> {
        let began = Instant::now();
        let seconds = u32::try_from(WATCH_TIMEOUT.as_secs()).unwrap_or(u32::MAX);
        let params = WatchParams {
            label_selector: self.selector.map(str::to_owned),
            field_selector: self.field_selector(),
            ..WatchParams::default().timeout(seconds)
        };
        let request = self.requests.watch(&params, version);
        let request = request
            .map_err(kube::Error::BuildRequest)
            .map_err(fault::fault_of)?;
        let body = fault::timed(OPEN_TIMEOUT, self.client.request_stream(request)).await?;
        Ok(Watch {
            lines: body.lines().boxed(),
            began,
            is_empty: true,
        })
    }

    /// Returns whether the server has yet to reach `version`. It accepts a watch from such a
    /// version, and sends nothing on it.
    async fn is_behind(&self, version: &str) -> Result<bool, Fault> {
        let page: Page<IgnoredAny> = self.page(1, LIST_TIMEOUT, None).await?;
        let newest = page.metadata.resource_version.unwrap_or_default();
        // Versions that are not numbers cannot be compared.
        let versions = newest.parse::<u64>().ok().zip(version.parse::<u64>().ok());
        Ok(versions.is_some_and(|(newest, version)| newest < version))
    }
}

impl<K> Page<K> {
    /// Returns the objects, and the token of the next page unless this is the last.
    pub(crate) fn into_parts(self) -> (Vec<K>, Option<String>) {
        let token = self.metadata.continue_.filter(|token| !token.is_empty());
        (self.items.unwrap_or_default(), token)
    }
}

impl ListWatch {
    pub(crate) fn new(collection: Collection, seed: u64) -> Self {
        Self {
            collection,
            state: State::StartList,
            version: String::new(),
            highest_version: 0,
            is_rolled_back: Arc::default(),
            listed_at: Instant::now(),
            delay: None,
            backoff: Backoff::new(Duration::from_millis(500), Duration::from_secs(10), seed),
            reconnect_backoff: Backoff::new(RECONNECT_DELAYS[0], RECONNECT_DELAYS[1], seed),
            unavailable_backoff: None,
        }
    }

    /// After a 403 or 404, waits by `backoff` and starts over with a list. For a collection that swimlet
    /// can do without.
    pub(crate) fn when_unavailable(mut self, backoff: Backoff) -> Self {
        self.unavailable_backoff = Some(backoff);
        self
    }

    /// Sets `flag` from a list that is older than earlier data until the server has caught up. For so
    /// long, the watches of clients that do not list again, such as kubelets, deliver nothing.
    pub(crate) fn reporting_rollbacks(mut self, flag: Arc<AtomicBool>) -> Self {
        self.is_rolled_back = flag;
        self
    }

    /// Returns the events. The stream never ends, and makes requests only while it is polled.
    pub(crate) fn events<K: Watched>(self) -> BoxStream<'static, Event<K>> {
        let events = stream::unfold(self, |mut this| async move {
            loop {
                if let Some(event) = this.step().await {
                    this.compare_version(&event);
                    return Some((event, this));
                }
            }
        });
        events.boxed()
    }

    fn compare_version<K>(&mut self, event: &Event<K>) {
        let Ok(version) = self.version.parse::<u64>() else {
            return;
        };
        if version >= self.highest_version {
            self.highest_version = version;
            self.is_rolled_back.store(false, Ordering::Relaxed);
        } else if matches!(event, Event::Page(_)) {
            // Only a list is a consistent read.
            self.is_rolled_back.store(true, Ordering::Relaxed);
        }
    }

    async fn step<K: Watched>(&mut self) -> Option<Event<K>> {
        if let Some(delay) = self.delay.take() {
            sleep(delay).await;
        }
        match std::mem::replace(&mut self.state, State::OpenWatch) {
            State::StartList => {
                self.state = State::List(None);
                Some(Event::ListStarted)
            }
            State::List(token) => Some(self.list(token).await),
            State::EndList => {
                self.listed_at = Instant::now();
                self.backoff.reset();
                Some(Event::Listed)
            }
            State::OpenWatch => Some(self.open().await),
            State::Watch(watch) => self.read(watch).await,
        }
    }

    async fn list<K: Watched>(&mut self, token: Option<String>) -> Event<K> {
        match self.collection.page(PAGE_SIZE, LIST_TIMEOUT, token).await {
            Ok(mut page) => {
                self.version = page.metadata.resource_version.take().unwrap_or_default();
                let (items, token) = page.into_parts();
                self.state = token.map_or(State::EndList, |token| State::List(Some(token)));
                Event::Page(items)
            }
            Err(fault) => {
                self.state = State::StartList;
                Event::Failed(self.back_off("list", fault))
            }
        }
    }

    async fn open<K>(&mut self) -> Event<K> {
        match self.collection.watch(&self.version).await {
            Ok(watch) => {
                self.unavailable_backoff.iter_mut().for_each(Backoff::reset);
                self.state = State::Watch(watch);
                Event::Alive
            }
            Err(fault) => self.watch_failed(fault),
        }
    }

    /// Reads one line. Unless that yields an object or a bookmark, the watch is closed.
    async fn read<K: Watched>(&mut self, mut watch: Watch) -> Option<Event<K>> {
        // A black-holed connection reports no error.
        let line = match timeout(STALE_AFTER, watch.lines.next()).await {
            Ok(Some(Ok(line))) => line,
            Ok(Some(Err(error))) => return self.disconnected(Fault::Transport(error.to_string())),
            Ok(None) => return self.ended(watch.began, watch.is_empty).await,
            Err(_) => return self.disconnected(Fault::Timeout(STALE_AFTER)),
        };
        if line.trim().is_empty() {
            self.state = State::Watch(watch);
            return None;
        }
        let event = match decode::<K>(&line) {
            Ok(event) => event,
            Err(fault @ Fault::Transport(_)) => return self.disconnected(fault),
            Err(fault) => return Some(self.watch_failed(fault)),
        };
        self.backoff.reset();
        self.reconnect_backoff.reset();
        let event = match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                object.resource_version().clone_into(&mut self.version);
                Event::Applied(object)
            }
            WatchEvent::Deleted(object) => {
                object.resource_version().clone_into(&mut self.version);
                Event::Deleted(object)
            }
            WatchEvent::Bookmark(bookmark) => {
                self.version = bookmark.metadata.resource_version;
                Event::Alive
            }
            WatchEvent::Error(status) => {
                return Some(self.watch_failed(fault::fault_of_status(*status)));
            }
        };
        watch.is_empty = false;
        self.state = State::Watch(watch);
        Some(event)
    }

    /// Handles the normal end of a watch.
    async fn ended<K>(&mut self, began: Instant, is_empty: bool) -> Option<Event<K>> {
        if began.elapsed() < SHORT_WATCH {
            self.delay = Some(self.backoff.next(None));
        }
        if !is_empty || began.elapsed() < WATCH_TIMEOUT {
            return None;
        }
        match self.collection.is_behind(&self.version).await {
            Ok(false) => {
                self.backoff.reset();
                None
            }
            Ok(true) => {
                self.state = State::StartList;
                Some(Event::RolledBack)
            }
            Err(fault) => Some(self.watch_failed(fault)),
        }
    }

    fn disconnected<K>(&mut self, fault: Fault) -> Option<Event<K>> {
        Some(Event::Failed(Failure {
            disconnected: true,
            ..self.back_off("watch", fault)
        }))
    }

    fn watch_failed<K>(&mut self, fault: Fault) -> Event<K> {
        match fault {
            Fault::Expired => {
                if self.listed_at.elapsed() < SHORT_WATCH {
                    self.delay = Some(self.backoff.next(None));
                }
                self.state = State::StartList;
                return Event::Expired;
            }
            // A watch from the same version would deliver the same event again.
            Fault::Unusable(_) => self.state = State::StartList,
            _ => {}
        }
        Event::Failed(self.back_off("watch", fault))
    }

    fn back_off(&mut self, verb: &'static str, fault: Fault) -> Failure {
        let retry_in = match (&fault, &mut self.unavailable_backoff) {
            (Fault::Forbidden { .. } | Fault::NotFound, Some(backoff)) => {
                self.state = State::StartList;
                backoff.next(None)
            }
            _ if !fault.is_answer() => self.reconnect_backoff.next(None),
            _ => self.backoff.next(least_delay(&fault)),
        };
        self.delay = Some(retry_in);
        Failure {
            verb,
            fault,
            disconnected: false,
            retry_in,
        }
    }
}

/// Decodes one line of a watch. A line that ends early means that the connection was cut.
fn decode<K: DeserializeOwned>(line: &str) -> Result<WatchEvent<K>, Fault> {
    serde_json::from_str(line).or_else(|error| match serde_json::from_str::<Status>(line) {
        Ok(status) if status.code != 0 => Ok(WatchEvent::Error(Box::new(status))),
        _ if error.is_eof() => Err(Fault::Transport("a watch event was cut off".to_owned())),
        _ => Err(Fault::Unusable(error.to_string())),
    })
}

/// Returns the least delay before a retry.
fn least_delay(fault: &Fault) -> Option<Duration> {
    match fault {
        Fault::Unusable(_) => Some(UNDECODABLE_DELAY),
        fault => fault.retry_after().map(|delay| delay.min(RETRY_AFTER_MAX)),
    }
}

#[cfg(test)]
mod tests;
