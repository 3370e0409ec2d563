//! The connection to the API server, with the user's kubeconfig and permissions.

mod port_forward;
mod retry;
mod tls;

use std::time::Duration;

use axum::http::{HeaderMap, Request, header};
use jiff::Timestamp;
use kube::client::Body;
use kube::config::AuthInfo;
use kube::{Client, Config};
use serde::de::DeserializeOwned;
use swimlet_kube_io::{
    Access, Audience, Fault, KubeconfigError, Login, PluginError, load_kubeconfig, missing_access,
};
use tokio::time::timeout;

use super::oidc::Session;
use crate::config::ClientConfig;

/// The timeout for one request to the API server.
pub(super) const API_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between two reads that show whether a leader renews its Lease. A leader renews it
/// every 2 s, and one renewal may fail.
pub(super) const LEASE_RECHECK_DELAY: Duration = Duration::from_secs(5);
/// The largest response that is read. Large lists, such as that of all Nodes, are read in pages.
const BODY_BYTES_MAX: usize = 64 * 1024 * 1024;
/// hyper-util's errors for a SOCKS5 proxy that wants a login. They blame the proxy, but kube offers none.
const SOCKS_LOGIN_ERRORS: [&str; 2] = [
    "server does not support user/pass authentication",
    "server implements authentication incorrectly",
];

/// Why the command cannot connect to the cluster.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    /// The kubeconfig or its context is missing.
    #[error(
        "{0}; specify a kubeconfig with --kubeconfig or KUBECONFIG, and a context with --context"
    )]
    Config(String),
    /// The kubeconfig, one of its keys or a certificate cannot be used, perhaps only by swimlet.
    #[error(
        "{0}. If kubectl works with this kubeconfig, connect through `kubectl proxy`: see \
         docs/operate/plugin.md#kubeconfigs"
    )]
    Unusable(String),
    /// The kubeconfig's credential plugin failed, as it would for kubectl.
    #[error(transparent)]
    Plugin(#[from] PluginError),
    /// The connection failed or timed out.
    #[error("the API server at {server} is not responding: {why}")]
    Unreachable {
        /// Its URL.
        server: String,
        /// What went wrong.
        why: String,
    },
    /// The server, or a proxy in front of it, is overloaded or failing.
    #[error("{server} returned {code}: {why}")]
    Busy {
        /// Its URL.
        server: String,
        /// The HTTP status.
        code: u16,
        /// The start of its error message.
        why: String,
    },
    /// The server responds, but is not a Kubernetes API server.
    #[error(
        "{server} responds, but it is not a Kubernetes API server: it sent {what}. Check for a \
         login page, a proxy or a wrong `server` in the kubeconfig"
    )]
    NotKubernetes {
        /// Its URL.
        server: String,
        /// What it sent.
        what: String,
    },
    /// The API server rejects the credentials.
    #[error("the API server at {server} rejected your credentials: {why}; log in again")]
    Unauthorized {
        /// Its URL.
        server: String,
        /// Its error message.
        why: String,
    },
    /// The OIDC ID token has expired and cannot be refreshed.
    #[error("{0:#}")]
    Refresh(anyhow::Error),
    /// Groups to impersonate were given without a user, which the API server rejects.
    #[error("impersonating a group requires a user; add --as USER")]
    GroupsWithoutUser,
    /// The API server denies the impersonation, with this message.
    #[error("{0}; ask for the `impersonate` permission, or change --as and --as-group")]
    Impersonation(String),
}

impl ConnectError {
    /// Explains an error of TLS or of a SOCKS5 login, and passes any other to `otherwise`.
    fn explain_or(why: String, otherwise: impl FnOnce(String) -> Self) -> Self {
        if SOCKS_LOGIN_ERRORS.iter().any(|error| why.contains(error)) {
            let why = "the SOCKS5 proxy requires a login, and swimlet cannot send one";
            return Self::Unusable(why.to_owned());
        }
        match tls::cause(&why) {
            Some(cause) => Self::Unusable(format!("{cause} ({why})")),
            None => otherwise(why),
        }
    }
}

/// A client for an API server that has responded.
#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) client: Client,
    pub(super) server: String,
    pub(super) version: String,
    pub(super) namespace: String,
    pub(super) lease: String,
    /// How far the API server's clock is ahead of this machine's, in seconds; `None` if it sent no
    /// `Date` header.
    pub(super) ahead_s: Option<i64>,
    /// Whether every request impersonates a user, by `--as` or the kubeconfig.
    pub(super) impersonates: bool,
}

/// An HTTP response with any status code.
pub(super) struct Response {
    pub(super) code: u16,
    pub(super) headers: HeaderMap,
    pub(super) body: Vec<u8>,
}

impl Cluster {
    /// Loads the kubeconfig, and checks that a Kubernetes API server responds.
    pub(super) async fn connect(config: &ClientConfig) -> Result<Self, ConnectError> {
        let (mut kube, session) = kube_config(config).await?;
        impersonate(&mut kube.auth_info, config)?;
        let server = kube.cluster_url.to_string();
        let impersonates = kube.auth_info.impersonate.is_some();
        let login = Login::new(kube, Audience::User).await?;
        let mut client = login
            .client(tls::client)
            .map_err(|error| ConnectError::explain_or(error.to_string(), ConnectError::Unusable))?;
        if let Some(session) = session {
            let authenticated = session.authenticate(client).await;
            client = authenticated.map_err(ConnectError::Refresh)?;
        }
        let mut cluster = Self {
            client: retry::client(client, API_TIMEOUT),
            server,
            version: String::new(),
            namespace: config.namespace.clone(),
            lease: config.lease.clone(),
            ahead_s: None,
            impersonates,
        };
        cluster.check_server().await?;
        Ok(cluster)
    }

    /// Gets `/version`, which every user may read, to identify the server and read its clock.
    async fn check_server(&mut self) -> Result<(), ConnectError> {
        let server = || self.server.clone();
        let response = self.send("/version", None, API_TIMEOUT).await;
        let response = response.map_err(|fault| {
            ConnectError::explain_or(fault.to_string(), |why| ConnectError::Unreachable {
                server: server(),
                why,
            })
        })?;
        let version = serde_json::from_slice::<Version>(&response.body).unwrap_or_default();
        match response.code {
            200 if !version.git_version.is_empty() => {}
            401 if response.status().is_some() => {
                return Err(ConnectError::Unauthorized {
                    server: server(),
                    why: response.status().unwrap_or_default(),
                });
            }
            403 if let Some(why) = response.status()
                && why.contains("cannot impersonate") =>
            {
                return Err(ConnectError::Impersonation(why));
            }
            // A hardened cluster may deny access to its version.
            403 if response.status().is_some() => {}
            code @ (429 | 500..) => {
                let why = response.status().unwrap_or_else(|| response.text());
                return Err(ConnectError::Busy {
                    server: server(),
                    code,
                    why: format!("{why:.300}"),
                });
            }
            _ => {
                return Err(ConnectError::NotKubernetes {
                    server: server(),
                    what: response.describe(),
                });
            }
        }
        self.ahead_s = response.date().map(|date| {
            let ahead = date.duration_since(Timestamp::now());
            ahead.as_secs()
        });
        self.version = version.git_version;
        Ok(())
    }

    /// Returns the current time by the API server's clock.
    pub(super) fn now(&self) -> Timestamp {
        let ahead = jiff::SignedDuration::from_secs(self.ahead_s.unwrap_or_default());
        Timestamp::now()
            .checked_add(ahead)
            .unwrap_or(Timestamp::MAX)
    }

    /// Sends a GET request for `path`, and returns the raw response.
    pub(super) async fn send(
        &self,
        path: &str,
        extra_header: Option<(&'static str, &str)>,
        limit: Duration,
    ) -> Result<Response, Fault> {
        let mut request = get(path, extra_header)?;
        request.extensions_mut().insert(retry::TimeLimit(limit));
        let exchange = async {
            let response = self
                .client
                .send(request)
                .await
                .map_err(swimlet_kube_io::fault_of)?;
            Response::read(response.map(axum::body::Body::new)).await
        };
        timeout(limit, exchange)
            .await
            .unwrap_or(Err(Fault::Timeout(limit)))
    }

    /// Applies [`API_TIMEOUT`] to a request.
    pub(super) async fn call<T>(
        &self,
        call: impl Future<Output = kube::Result<T>>,
    ) -> Result<T, Fault> {
        match timeout(API_TIMEOUT, call).await {
            Ok(response) => response.map_err(swimlet_kube_io::fault_of),
            Err(_) => Err(Fault::Timeout(API_TIMEOUT)),
        }
    }

    /// Returns those of the permissions that the user lacks, in RBAC terms. Empty if the access
    /// review fails.
    pub(super) async fn missing_permissions(&self, needed: Vec<Access>) -> Vec<String> {
        let missing = timeout(API_TIMEOUT, missing_access(&self.client, needed)).await;
        let missing = missing.ok().and_then(Result::ok).unwrap_or_default();
        missing.iter().map(ToString::to_string).collect()
    }
}

fn get(path: &str, extra_header: Option<(&'static str, &str)>) -> Result<Request<Body>, Fault> {
    let request = Request::get(path).header(header::ACCEPT, "application/json");
    let request = match extra_header {
        Some((name, value)) => request.header(name, value),
        None => request,
    };
    request.body(Body::empty()).map_err(transport_fault)
}

fn transport_fault(error: impl ToString) -> Fault {
    Fault::Transport(error.to_string())
}

impl Response {
    async fn read(response: axum::response::Response) -> Result<Self, Fault> {
        let (parts, body) = response.into_parts();
        let body = axum::body::to_bytes(body, BODY_BYTES_MAX).await;
        Ok(Self {
            code: parts.status.as_u16(),
            headers: parts.headers,
            body: body.map_err(transport_fault)?.to_vec(),
        })
    }

    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        serde_json::from_slice(&self.body)
    }

    /// Returns the message, if the body is a Kubernetes `Status` that reports a failure.
    pub(super) fn status(&self) -> Option<String> {
        let status: Status = self.json().ok()?;
        // `kind` is not checked, because swimlet's client rewrites some errors without it.
        (status.status == "Failure").then_some(status.message)
    }

    /// Returns the first 300 characters of the body.
    pub(super) fn text(&self) -> String {
        let text = String::from_utf8_lossy(&self.body);
        text.trim().chars().take(300).collect()
    }

    fn describe(&self) -> String {
        let code = self.code;
        let kind = self.headers.get(header::CONTENT_TYPE);
        let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
        if kind.starts_with("text/html") || self.body.trim_ascii_start().starts_with(b"<") {
            format!("a web page (HTML) with status {code}")
        } else {
            let text: String = self.text().chars().take(60).collect();
            format!("status {code} and {text:?}")
        }
    }

    fn date(&self) -> Option<Timestamp> {
        let date = self.headers.get(header::DATE)?.to_str().ok()?;
        let date = jiff::fmt::rfc2822::parse(date).ok()?;
        Some(date.timestamp())
    }
}

#[derive(Default, serde::Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Version {
    git_version: String,
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct Status {
    status: String,
    message: String,
}

/// Applies `--as` and `--as-group`. As in kubectl, each overrides only its own kubeconfig field.
fn impersonate(auth: &mut AuthInfo, config: &ClientConfig) -> Result<(), ConnectError> {
    if config.as_user.is_some() {
        auth.impersonate.clone_from(&config.as_user);
    }
    if !config.as_groups.is_empty() {
        if auth.impersonate.as_deref().is_none_or(str::is_empty) {
            return Err(ConnectError::GroupsWithoutUser);
        }
        auth.impersonate_groups = Some(config.as_groups.clone());
    }
    Ok(())
}

/// Loads the kubeconfig as kubectl does. In a pod without one, uses the pod's ServiceAccount.
async fn kube_config(config: &ClientConfig) -> Result<(Config, Option<Session>), ConnectError> {
    let read = load_kubeconfig(config.kubeconfig.as_deref(), config.context.clone()).await;
    let read = read.map(|mut loaded| {
        let session = Session::take(&mut loaded);
        (loaded.config, session)
    });
    read.or_else(|error| {
        let is_named = config.kubeconfig.is_some() || config.context.is_some();
        // An invalid kubeconfig must not fall back to the ServiceAccount, which may belong to
        // another cluster.
        let is_missing = matches!(
            error,
            KubeconfigError::NoCurrentContext | KubeconfigError::NoHome | KubeconfigError::Read(..)
        );
        if !is_named
            && is_missing
            && let Ok(in_cluster) = Config::incluster()
        {
            return Ok((in_cluster, None));
        }
        let is_absent = is_missing || matches!(error, KubeconfigError::NoContext(_));
        let why = error.to_string();
        Err(if is_absent {
            ConnectError::Config(why)
        } else {
            ConnectError::Unusable(why)
        })
    })
}
