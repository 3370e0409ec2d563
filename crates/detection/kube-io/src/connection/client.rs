//! The Kubernetes API client that all tasks of this crate use.

mod connect;
mod middleware;
mod pool;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::header::USER_AGENT;
use http::uri::Scheme;
use http::{HeaderValue, Uri};
use kube::config::AuthInfo;
use kube::{Client, Config};

use self::middleware::Middleware;
use self::pool::Pool;
pub(crate) use self::pool::{Aborted, Generation};
use crate::connection::fault::without_credentials;
use crate::connection::kubeconfig;
use crate::connection::login::{Audience, Login, PluginError};
pub(crate) use swimlet_kube_logic::RETRY_AFTER_MAX;
use swimlet_kube_logic::{
    ENDPOINT_REQUESTS_AT_ONCE, NAMESPACES_AT_ONCE, NODES_AT_ONCE, POD_PATCHES_AT_ONCE,
    READS_AT_ONCE, REQUESTS_AT_ONCE, WRITES_AT_ONCE,
};

/// The maximum number of concurrent requests from all tasks: the sum of their limits, plus one each
/// for the Node watch, Events, the permission check and regime detection. No request therefore
/// queues here; a queued patch would be based on an outdated read of its Node.
///
/// Throughput was 660 patches per second with 16 in flight and no higher with 64, so each task
/// has 16. The election has [a client of its own](Clients::election).
pub(crate) const IN_FLIGHT_MAX: usize = WRITES_AT_ONCE
    + READS_AT_ONCE
    + NODES_AT_ONCE * NAMESPACES_AT_ONCE
    + ENDPOINT_REQUESTS_AT_ONCE
    + REQUESTS_AT_ONCE
    + 4;
/// The election's request limit. It sends one request at a time.
const ELECTION_IN_FLIGHT_MAX: usize = 2;
/// The concurrent heartbeat requests, plus one for the agent pod watch.
const HEARTBEATS_IN_FLIGHT_MAX: usize = REQUESTS_AT_ONCE + 1;
/// The timeout for connecting, including the TLS handshake.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The read timeout. It must exceed the 30 s for which a watch may be idle.
pub const READ_TIMEOUT: Duration = Duration::from_secs(40);

/// The source of the API server's address and the client's credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Source {
    /// The pod's own ServiceAccount.
    #[default]
    InCluster,
    /// A kubeconfig file and, if not its current one, the context to use.
    Kubeconfig {
        /// The path of the kubeconfig file.
        path: PathBuf,
        /// The context; `None` takes the file's current one.
        context: Option<String>,
    },
}

impl Source {
    /// The current context of `kubeconfig`, or without one the pod's ServiceAccount.
    pub fn new(kubeconfig: Option<PathBuf>) -> Self {
        kubeconfig.map_or(Self::InCluster, |path| Self::Kubeconfig {
            path,
            context: None,
        })
    }
}

/// The clients for one cluster: four for its API server, and optionally one per controller manager.
///
/// The election has its own connections and request limit, so a backlog of patches never delays a
/// renewal. So do heartbeat requests and the patches of pods, which an admission webhook may stall.
#[derive(Clone)]
pub struct Clients {
    /// The client for all requests except leader election.
    pub main: Client,
    /// The client reserved for leader election.
    pub election: Client,
    /// The controller managers' `/metrics`, if their addresses were given.
    pub controllers: Vec<Client>,
    /// The request counters of the API server clients.
    pub stats: Arc<ClientStats>,
    /// The client for heartbeat requests, the agent pod watch and policies' status.
    pub(crate) heartbeats: Client,
    /// The client for the patches of pods. One that hangs is no sign of a lost API server.
    pub(crate) pods: Client,
    pub(crate) generation: Generation,
    login: Login,
}

/// The labels by which requests are counted: the status codes that an API server returns to
/// swimlet, `none` for no response, and `other`.
pub const CODES: [&str; 15] = [
    "200", "201", "401", "403", "404", "409", "410", "422", "429", "500", "502", "503", "504",
    "none", "other",
];

/// The counters of API requests.
#[derive(Debug, Default)]
pub struct ClientStats {
    /// Requests that had to wait because [`IN_FLIGHT_MAX`] were in flight.
    pub waited: AtomicU64,
    by_code: [AtomicU64; CODES.len()],
}

impl ClientStats {
    /// Returns the number of finished requests for each of [`CODES`]. A watch counts once its
    /// response headers arrive.
    pub fn requests(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.by_code.iter().map(|sum| sum.load(Ordering::Relaxed));
        CODES.into_iter().zip(counts)
    }

    fn count(&self, code: &str) {
        let [.., other] = &self.by_code;
        let mut counters = CODES.into_iter().zip(&self.by_code);
        let counter = counters.find(|(known, _)| *known == code);
        let counter = counter.map_or(other, |(_, counter)| counter);
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

/// An error creating a Kubernetes client.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The process is not in a pod, or the pod has no ServiceAccount token.
    #[error("no in-cluster configuration: {0}; outside a cluster, specify a kubeconfig file")]
    InCluster(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The kubeconfig cannot be used.
    #[error(transparent)]
    Kubeconfig(#[from] kubeconfig::Error),
    /// The kubeconfig's credential plugin failed.
    #[error(transparent)]
    Plugin(#[from] PluginError),
    /// The configuration was read, but building a client from it failed.
    #[error("cannot create a Kubernetes client: {0}")]
    Build(#[source] Box<kube::Error>),
}

impl Clients {
    /// Reads the configuration and builds the clients, without sending a request.
    ///
    /// # Errors
    /// If the configuration is missing, unreadable or invalid.
    pub async fn connect(source: &Source) -> Result<Self, ClientError> {
        let config = match source {
            Source::InCluster => {
                Config::incluster().map_err(|error| ClientError::InCluster(Box::new(error)))?
            }
            Source::Kubeconfig { path, context } => {
                kubeconfig::read(Some(path), context.clone()).await?
            }
        };
        Self::from_login(Login::new(with_overrides(config), Audience::Log).await?)
    }

    /// Builds the clients from a kube configuration, and overrides its retries, timeouts and user
    /// agent.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub fn from_config(config: Config) -> Result<Self, ClientError> {
        Self::from_login(with_overrides(config).into())
    }

    fn from_login(login: Login) -> Result<Self, ClientError> {
        let stats = Arc::new(ClientStats::default());
        let generation = Generation::default();
        let client = |in_flight, reports_hangs| {
            build(pool(&login, &generation, reports_hangs), in_flight, &stats)
        };
        Ok(Self {
            main: client(IN_FLIGHT_MAX, true)?,
            election: client(ELECTION_IN_FLIGHT_MAX, true)?,
            heartbeats: client(HEARTBEATS_IN_FLIGHT_MAX, false)?,
            pods: client(POD_PATCHES_AT_ONCE, false)?,
            controllers: Vec::new(),
            stats,
            generation,
            login,
        })
    }

    /// Builds one more client with its own connections and request limit, so that its requests delay
    /// no others. It leaves a dead API server together with these clients.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub fn separate(&self) -> Result<Client, ClientError> {
        let pool = pool(&self.login, &self.generation, false);
        build(pool, IN_FLIGHT_MAX, &Arc::default())
    }

    /// Adds clients for the controller managers at these addresses. Over HTTPS they are verified
    /// with the API server's CA and receive this client's credentials; over plain HTTP they receive
    /// none.
    ///
    /// # Errors
    /// If a client cannot be built for an address.
    pub fn with_controllers(mut self, addresses: &[Uri]) -> Result<Self, ClientError> {
        let controller = |address: &Uri| {
            let address = address.clone();
            let client = self.login.client(move |mut config| {
                config.tls_server_name = None;
                config.proxy_url = None;
                if address.scheme() != Some(&Scheme::HTTPS) {
                    config.auth_info = AuthInfo::default();
                }
                config.cluster_url = address.clone();
                Client::try_from(config)
            });
            build(client, IN_FLIGHT_MAX, &Arc::default())
        };
        self.controllers = addresses.iter().map(controller).collect::<Result<_, _>>()?;
        Ok(self)
    }
}

/// Builds a single client, for command-line use. A configuration with a credential plugin goes
/// through [`Login`].
///
/// # Errors
/// If the configuration is invalid.
pub fn client_of(config: Config) -> Result<Client, ClientError> {
    build(
        Client::try_from(with_overrides(config)),
        IN_FLIGHT_MAX,
        &Arc::default(),
    )
}

fn pool(login: &Login, generation: &Generation, reports_hangs: bool) -> kube::Result<Client> {
    let generation = generation.clone();
    login.client(move |config| Pool::client(&config, &generation, reports_hangs))
}

fn with_overrides(mut config: Config) -> Config {
    // kube's own retry layer replays a 429, 503 or 504 up to 15 times: a decision would be
    // applied long after it was made.
    config.default_retry = false;
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    config.read_timeout = Some(READ_TIMEOUT);
    config.reset_reader_on_write = true;
    config.write_timeout = Some(CONNECT_TIMEOUT);
    config.headers.retain(|(name, _)| name != USER_AGENT);
    config.headers.push((
        USER_AGENT,
        HeaderValue::from_static(concat!("swimlet/", env!("CARGO_PKG_VERSION"))),
    ));
    config
}

fn build(
    inner: Result<Client, kube::Error>,
    in_flight: usize,
    stats: &Arc<ClientStats>,
) -> Result<Client, ClientError> {
    let inner = inner.map_err(|error| ClientError::Build(Box::new(without_credentials(error))))?;
    let namespace = inner.default_namespace().to_owned();
    let service = Middleware::new(inner, in_flight, Arc::clone(stats));
    Ok(Client::new(service, namespace))
}
