//! The public handle that starts and controls the server.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use http::{HeaderValue, Uri, header};
use kube::config::AuthInfo;
use kube::{Client, Config};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::access::{self, plain_http};
use crate::error::ApiError;
use crate::faults::{Answer, Faults, Hold, Matcher};
use crate::kubelet::{HollowKubelet, KubeletError, KubeletSpec};
use crate::listen::{self, SeverableListener};
use crate::requests::{RequestLog, RequestRecord};
use crate::resource::Target;
use crate::server::{Shared, handle};
use crate::store::Store;
use crate::upstream::Upstream;
use crate::write::{self, Place};

/// Changes kept per resource. At 100 nodes (10 Lease renewals a second) this covers more than six minutes, which is
/// longer than a kube watch lasts (295 s) or a demo client is disconnected. At 3 KB per object and two objects per
/// change, all five resources together stay below 130 MB even when full of Nodes.
const HISTORY_PER_RESOURCE: usize = 4_096;

/// The limit on open watches. Each aggregator needs a few and a test a few dozen, so reaching it indicates a leak.
const WATCHES_MAX: usize = 1_024;

/// The request log's capacity: an hour of a demo with 12 nodes, or ten minutes with 100. It takes 15 MB.
const REQUESTS_MAX: usize = 65_536;

/// The namespaces that every cluster has.
const NAMESPACES: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];

/// How a [`FakeApi`] starts. [`Options::default`] suits most tests.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where to listen; port 0 takes a free one. Keep it on loopback: nothing is authenticated.
    pub address: SocketAddr,
    /// How often a watch that allows bookmarks gets one; the real server's default is a minute.
    pub bookmark_period: Duration,
    /// Changes kept per resource for watches to catch up; at least 1.
    pub history_per_resource: usize,
    /// Namespaces besides `default`, `kube-node-lease`, `kube-public` and `kube-system`.
    pub namespaces: Vec<String>,
    /// Seeds UIDs, generated names and the kubelets' jitter, so that runs repeat.
    pub seed: u64,
    /// When running [in front of](FakeApi::in_front_of) another server, forwards anonymous requests with the
    /// credentials of that server's configured user. Kubernetes components send no credentials over plain HTTP,
    /// whatever their kubeconfig contains.
    pub lend_credentials: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            bookmark_period: Duration::from_secs(60),
            history_per_resource: HISTORY_PER_RESOURCE,
            namespaces: Vec::new(),
            seed: 1,
            lend_credentials: false,
        }
    }
}

/// Why a [`FakeApi`] could not start or restart.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address could not be listened on.
    #[error(
        "cannot listen on {address}: {source}; choose a free loopback address, or port 0 for any"
    )]
    Listen {
        /// The address asked for.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// A namespace of the options cannot be created.
    #[error(
        "cannot create the namespace {name:?}: give each namespace once, and a DNS label as its name"
    )]
    Namespace {
        /// The name asked for.
        name: String,
    },
    /// A client for the upstream API server could not be built.
    #[error("cannot create a client for the upstream API server: {0}")]
    Upstream(#[source] kube::Error),
}

/// The counters of a [`FakeApi`], including one for each limit that can be hit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The newest resource version.
    pub resource_version: u64,
    /// Writes that changed something.
    pub writes: u64,
    /// Changes that left the history because it was full.
    pub dropped_changes: u64,
    /// Requests that left the request log because it was full.
    pub dropped_requests: u64,
    /// Faults that were evicted because too many were pending.
    pub dropped_faults: u64,
    /// Watches refused because too many were open.
    pub refused_watches: u64,
}

/// A small API server in this process, on a port of its own. It stops when it is dropped.
pub struct FakeApi {
    shared: Arc<Shared>,
    address: SocketAddr,
    uri: Uri,
    presence: Mutex<Presence>,
    tasks: TaskTracker,
    seed: u64,
    /// The credentials that its own clients use for the upstream server.
    auth: AuthInfo,
}

impl FakeApi {
    /// Starts a server.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the address cannot be listened on or a namespace cannot be created.
    pub async fn start(options: Options) -> Result<Self, StartError> {
        Self::open(options, None, AuthInfo::default()).await
    }

    /// Starts a proxy in front of another API server. It forwards requests, with their credentials, and responses,
    /// unless an injected fault matches.
    ///
    /// Clients created here authenticate by token as the user of `server`. The proxy adds no credentials unless it
    /// [lends](Options::lend_credentials) that user's. The store's [`Options`], [`compact`](Self::compact) and most
    /// [`Counters`] do not apply to a proxy.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the address cannot be listened on or the configuration is invalid.
    pub async fn in_front_of(mut server: Config, options: Options) -> Result<Self, StartError> {
        // Disable retries, so that a test sees every response.
        server.default_retry = false;
        let lender = options.lend_credentials.then(|| server.clone());
        let auth = std::mem::take(&mut server.auth_info);
        let client = |config| Client::try_from(config).map_err(StartError::Upstream);
        let upstream = Upstream {
            client: client(server)?,
            lender: lender.map(client).transpose()?,
        };
        Self::open(options, Some(upstream), auth).await
    }

    #[expect(clippy::disallowed_methods, reason = "a fake for tests")]
    async fn open(
        options: Options,
        upstream: Option<Upstream>,
        auth: AuthInfo,
    ) -> Result<Self, StartError> {
        let fail = |source| StartError::Listen {
            address: options.address,
            source,
        };
        let listener = listen::reserve(options.address)
            .and_then(listen::listen)
            .map_err(fail)?;
        let address = listener.local_addr().map_err(fail)?;
        let uri = Uri::builder()
            .scheme("http")
            .authority(address.to_string())
            .path_and_query("/")
            .build();
        let uri = uri.map_err(|error| fail(io::Error::other(error)))?;
        let store = Arc::new(Store::new(
            options.seed,
            options.history_per_resource.max(1),
        ));
        for name in NAMESPACES
            .into_iter()
            .chain(options.namespaces.iter().map(String::as_str))
        {
            create_namespace(&store, name)
                .map_err(|_| StartError::Namespace { name: name.into() })?;
        }
        let shared = Arc::new(Shared {
            store,
            faults: Faults::default(),
            requests: RequestLog::new(REQUESTS_MAX),
            tokens: access::Tokens::default(),
            bookmark_period: options.bookmark_period,
            watches: Arc::new(Semaphore::new(WATCHES_MAX)),
            watches_refused: AtomicU64::new(0),
            has_crds: AtomicBool::new(false),
            stopping: CancellationToken::new(),
            upstream,
        });
        let tasks = TaskTracker::new();
        let present = Present::begin(&shared, &tasks, listener);
        let presence = Mutex::new(Presence::Here(present));
        Ok(Self {
            shared,
            address,
            uri,
            presence,
            tasks,
            seed: options.seed,
            auth,
        })
    }

    /// The address it listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The base URL for a client.
    pub fn url(&self) -> Uri {
        self.uri.clone()
    }

    /// A client configuration with plain HTTP and no credentials of the fake API server's own. It disables kube 5's
    /// default retry layer, which would silently retry 429, 503 and 504.
    pub fn config(&self, user_agent: &str) -> Config {
        let mut config = plain_http(self.url());
        config.auth_info = self.auth.clone();
        // A name that is not a valid header value appears as empty in the request log.
        config.headers.extend(
            HeaderValue::from_str(user_agent)
                .ok()
                .map(|value| (header::USER_AGENT, value)),
        );
        config
    }

    /// A client without a name of its own. See [`client_named`](Self::client_named).
    ///
    /// # Errors
    ///
    /// As [`kube::Client::try_from`].
    pub fn client(&self) -> Result<Client, kube::Error> {
        self.client_named("fake-api-client")
    }

    /// A client whose requests have `user_agent` in the request log. Must be called within a Tokio runtime.
    ///
    /// # Errors
    ///
    /// As [`kube::Client::try_from`].
    pub fn client_named(&self, user_agent: &str) -> Result<Client, kube::Error> {
        Client::try_from(self.config(user_agent))
    }

    /// Serves `NodeLivenessPolicy` and `NodeFence` from now on, without their schemas. Until then they are 404.
    pub fn install_crds(&self) {
        self.shared.has_crds.store(true, Ordering::Relaxed);
    }

    /// The requests answered so far, oldest first, up to the newest 65,536.
    pub fn requests(&self) -> Vec<RequestRecord> {
        self.shared.requests.records()
    }

    /// Returns a snapshot of the server's counters.
    pub fn counters(&self) -> Counters {
        Counters {
            resource_version: self.shared.store.version(),
            writes: self.shared.store.writes(),
            dropped_changes: self.shared.store.dropped_changes(),
            dropped_requests: self.shared.requests.dropped(),
            dropped_faults: self.shared.faults.dropped(),
            refused_watches: self.shared.watches_refused.load(Ordering::Relaxed),
        }
    }

    /// Blocks the next matching request before it reaches the store, until the [`Hold`] is released or dropped.
    ///
    /// Faults are matched in the order in which they were set.
    pub fn hold(&self, matcher: Matcher) -> Hold {
        self.shared.faults.hold(matcher)
    }

    /// Gives the next `count` matching requests this answer; none of them touches the store.
    pub fn answer_next(&self, count: usize, matcher: Matcher, answer: Answer) {
        self.shared.faults.answer(matcher, answer, count);
    }

    /// Gives every matching request this answer, until [`clear_answers`](Self::clear_answers).
    pub fn answer_all(&self, matcher: Matcher, answer: Answer) {
        self.shared.faults.answer(matcher, answer, usize::MAX);
    }

    /// Makes every matching request wait this long before it touches the store, as a slow server does, until
    /// [`clear_answers`](Self::clear_answers).
    pub fn delay_all(&self, matcher: Matcher, delay: Duration) {
        self.shared.faults.delay(matcher, delay);
    }

    /// Carries out the next matching request, and never responds to it.
    pub fn lose_response(&self, matcher: Matcher) {
        self.shared.faults.lose_response(matcher);
    }

    /// Removes all injected answers and delays; holds remain.
    pub fn clear_answers(&self) {
        self.shared.faults.clear_answers();
    }

    /// Forgets the history, as etcd does when it compacts: every open watch ends with an `ERROR` event of code 410, and
    /// so does every new one from a version given out before.
    pub fn compact(&self) {
        self.shared.store.compact();
    }

    /// Simulates an outage: resets every connection and refuses new ones until [`back`](Self::back). Stored objects are
    /// kept.
    ///
    /// # Errors
    ///
    /// [`StartError::Listen`] if another socket took the port. The server is stopped even then.
    pub async fn away(&self) -> Result<(), StartError> {
        let mut presence = self.presence.lock().await;
        let Presence::Here(present) = std::mem::replace(&mut *presence, Presence::Away(None))
        else {
            return Ok(());
        };
        present.end().await;
        let reserved = listen::reserve_again(self.address).await;
        let reserved = reserved.map_err(|source| self.listen_error(source))?;
        *presence = Presence::Away(Some(reserved));
        Ok(())
    }

    /// Simulates a router that drops every packet: connections stay open and new ones are accepted, but none gets a
    /// response. [`away`](Self::away) and [`back`](Self::back) end this state.
    pub async fn swallow(&self) {
        if let Presence::Here(present) = &*self.presence.lock().await {
            present.swallowed.cancel();
        }
    }

    /// Comes back on the same address.
    ///
    /// # Errors
    ///
    /// [`StartError::Listen`] if the port was lost; the server stays away, and may try again.
    pub async fn back(&self) -> Result<(), StartError> {
        let mut presence = self.presence.lock().await;
        let Presence::Away(reserved) = &mut *presence else {
            return Ok(());
        };
        let socket = match reserved.take() {
            Some(socket) => Ok(socket),
            None => listen::reserve(self.address),
        };
        let listener = socket
            .and_then(listen::listen)
            .map_err(|source| self.listen_error(source))?;
        *presence = Presence::Here(Present::begin(&self.shared, &self.tasks, listener));
        Ok(())
    }

    /// Starts a hollow kubelet and returns once its Node and its Lease are there. It lives until it is stopped, or
    /// dropped, or the server stops.
    ///
    /// # Errors
    ///
    /// [`KubeletError`] if its port is unavailable or the server rejects its Node.
    pub async fn kubelet(&self, spec: KubeletSpec) -> Result<HollowKubelet, KubeletError> {
        let client = self
            .client_named(&format!("kubelet/{}", spec.name))
            .map_err(KubeletError::Client)?;
        self.kubelet_through(client, spec).await
    }

    /// Like [`kubelet`](Self::kubelet), with a client that kubelets can share, so that thousands of them do not need a
    /// connection each. The request log shows the client's name for all of them.
    ///
    /// # Errors
    ///
    /// As [`kubelet`](Self::kubelet).
    pub async fn kubelet_through(
        &self,
        client: Client,
        spec: KubeletSpec,
    ) -> Result<HollowKubelet, KubeletError> {
        HollowKubelet::start(
            spec,
            client,
            self.seed,
            &self.tasks,
            self.shared.stopping.child_token(),
        )
        .await
    }

    /// Stops: every connection is severed, every hollow kubelet ends, and all tasks are gone when this returns.
    pub async fn shutdown(self) {
        self.shared.stopping.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    fn listen_error(&self, source: io::Error) -> StartError {
        StartError::Listen {
            address: self.address,
            source,
        }
    }
}

impl Drop for FakeApi {
    fn drop(&mut self) {
        self.shared.stopping.cancel();
    }
}

enum Presence {
    Here(Present),
    /// Keeps the port reserved, unless another socket took it.
    Away(Option<tokio::net::TcpSocket>),
}

/// The server's state from one start to the next outage.
struct Present {
    severed: CancellationToken,
    swallowed: CancellationToken,
    accepting: JoinHandle<()>,
}

impl Present {
    fn begin(shared: &Arc<Shared>, tasks: &TaskTracker, listener: TcpListener) -> Self {
        let severed = shared.stopping.child_token();
        let swallowed = CancellationToken::new();
        let app = Router::new()
            .fallback(handle)
            .with_state(Arc::clone(shared));
        let listener = SeverableListener {
            listener,
            severed: severed.clone(),
            swallowed: swallowed.clone(),
        };
        let end = severed.clone();
        let accepting = tasks.spawn(async move {
            tokio::select! {
                ended = axum::serve(listener, app).into_future() => {
                    if let Err(error) = ended {
                        tracing::error!(%error, "the fake API server no longer accepts connections; restart it");
                    }
                }
                () = end.cancelled() => {}
            }
        });
        Self {
            severed,
            swallowed,
            accepting,
        }
    }

    /// Returns once the listener is closed and every connection has been cancelled.
    async fn end(self) {
        self.severed.cancel();
        if let Err(error) = self.accepting.await {
            tracing::error!(%error, "the listener task failed");
        }
    }
}

fn create_namespace(store: &Store, name: &str) -> Result<(), ApiError> {
    let target = Target::parse("/api/v1/namespaces").and_then(|target| target.endpoint());
    let endpoint = target.ok_or_else(ApiError::path_not_found)?;
    let place = Place {
        endpoint,
        namespace: String::new(),
        name: String::new(),
        status: false,
        manager: String::new(),
    };
    write::create(store, place, json!({"metadata": {"name": name}})).map(drop)
}
