//! The cluster as the person who asks reaches it: by his own kubeconfig, with his own rights.

use std::time::Duration;

use axum::http::{HeaderMap, Request, header};
use jiff::Timestamp;
use kube::client::Body;
use kube::config::{AuthInfo, KubeconfigError};
use kube::{Client, Config};
use serde::de::DeserializeOwned;
use swimlet_cluster::access::{self, Access};
use swimlet_cluster::{ClientError, Fault, client_of, kubeconfig};
use tokio::time::timeout;

use super::oidc::Session;
use crate::config::ClientConfig;

/// Longest wait for an answer of the API server itself.
pub(super) const API_TIMEOUT: Duration = Duration::from_secs(10);
/// Most that is read of one answer: 20,000 Nodes with their images are not among it.
const BODY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Why the cluster cannot be asked at all.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoCluster {
    /// There is no kubeconfig, or it cannot be used.
    #[error(
        "{0}; specify a kubeconfig with --kubeconfig or KUBECONFIG, and a context with --context"
    )]
    Config(String),
    /// No client can be made of it.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// Nothing answers, or not in time.
    #[error("the API server at {server} is not responding: {why}")]
    Silent {
        /// Its URL.
        server: String,
        /// What went wrong.
        why: String,
    },
    /// Something answers that is no API server.
    #[error(
        "{server} responds, but it is not a Kubernetes API server: it sent {what}. Check for a \
         login page, a proxy or a wrong `server` in the kubeconfig"
    )]
    Stranger {
        /// Its URL.
        server: String,
        /// What it sent.
        what: String,
    },
    /// The credential is not accepted.
    #[error("the API server at {server} rejected your credentials: {why}; log in again")]
    Unauthorized {
        /// Its URL.
        server: String,
        /// Its words.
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

/// A cluster that answers.
#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) client: Client,
    pub(super) server: String,
    pub(super) version: String,
    pub(super) namespace: String,
    pub(super) lease: String,
    /// How far the API server's clock is ahead of this machine's, in seconds; `None` if it told
    /// no time.
    pub(super) ahead_s: Option<i64>,
    /// Whether every request impersonates a user, by `--as` or the kubeconfig.
    pub(super) impersonates: bool,
}

/// An answer, whatever it is.
pub(super) struct Answer {
    pub(super) code: u16,
    pub(super) headers: HeaderMap,
    pub(super) body: Vec<u8>,
}

impl Cluster {
    /// Reads the kubeconfig and finds out whether a Kubernetes API server answers.
    pub(super) async fn connect(config: &ClientConfig) -> Result<Self, NoCluster> {
        let (mut kube, session) = kube_config(config).await?;
        impersonate(&mut kube.auth_info, config)?;
        let server = kube.cluster_url.to_string();
        let impersonates = kube.auth_info.impersonate.is_some();
        let mut client = client_of(kube)?;
        if let Some(session) = session {
            let authenticated = session.authenticate(client).await;
            client = authenticated.map_err(NoCluster::Refresh)?;
        }
        let mut cluster = Self {
            client,
            server,
            version: String::new(),
            namespace: config.namespace.clone(),
            lease: config.lease.clone(),
            ahead_s: None,
            impersonates,
        };
        cluster.meet().await?;
        Ok(cluster)
    }

    /// Asks for the version, which every caller may read, and looks at who answers.
    async fn meet(&mut self) -> Result<(), NoCluster> {
        let server = || self.server.clone();
        let answer = self.send("/version", None, API_TIMEOUT).await;
        let answer = answer.map_err(|fault| NoCluster::Silent {
            server: server(),
            why: fault.to_string(),
        })?;
        let version = serde_json::from_slice::<Version>(&answer.body).unwrap_or_default();
        match answer.code {
            200 if !version.git_version.is_empty() => {}
            401 if answer.status().is_some() => {
                return Err(NoCluster::Unauthorized {
                    server: server(),
                    why: answer.status().unwrap_or_default(),
                });
            }
            403 if let Some(why) = answer.status()
                && why.contains("cannot impersonate") =>
            {
                return Err(NoCluster::Impersonation(why));
            }
            // A hardened cluster may hide its version from some.
            403 if answer.status().is_some() => {}
            _ => {
                return Err(NoCluster::Stranger {
                    server: server(),
                    what: answer.looks(),
                });
            }
        }
        self.ahead_s = answer.date().map(|date| {
            let ahead = date.duration_since(Timestamp::now());
            ahead.as_secs()
        });
        self.version = version.git_version;
        Ok(())
    }

    /// What time it is by the API server's clock.
    pub(super) fn now(&self) -> Timestamp {
        let ahead = jiff::SignedDuration::from_secs(self.ahead_s.unwrap_or_default());
        Timestamp::now()
            .checked_add(ahead)
            .unwrap_or(Timestamp::MAX)
    }

    /// Gets a path as it is, with one more header.
    pub(super) async fn send(
        &self,
        path: &str,
        more: Option<(&'static str, &str)>,
        limit: Duration,
    ) -> Result<Answer, Fault> {
        let request = Request::get(path).header(header::ACCEPT, "application/json");
        let request = match more {
            Some((name, value)) => request.header(name, value),
            None => request,
        };
        let request = request.body(Body::empty());
        let request = request.map_err(|error| Fault::Transport(error.to_string()))?;
        let exchange = async {
            let answer = self.client.send(request).await?;
            let (parts, body) = answer.into_parts();
            let body = axum::body::to_bytes(axum::body::Body::new(body), BODY_BYTES_MAX).await;
            let body = body.map_err(|error| Fault::Transport(error.to_string()))?;
            Ok::<_, Fault>(Answer {
                code: parts.status.as_u16(),
                headers: parts.headers,
                body: body.to_vec(),
            })
        };
        timeout(limit, exchange)
            .await
            .unwrap_or(Err(Fault::Timeout(limit)))
    }

    /// Waits for a call to the API server.
    pub(super) async fn call<T>(
        &self,
        call: impl Future<Output = kube::Result<T>>,
    ) -> Result<T, Fault> {
        match timeout(API_TIMEOUT, call).await {
            Ok(answer) => answer.map_err(Fault::from),
            Err(_) => Err(Fault::Timeout(API_TIMEOUT)),
        }
    }

    /// Which of these the person may not do, each in the words of RBAC. Empty if nobody says.
    pub(super) async fn missing(&self, needed: Vec<Access>) -> Vec<String> {
        let missing = timeout(API_TIMEOUT, access::missing(&self.client, needed)).await;
        let missing = missing.ok().and_then(Result::ok).unwrap_or_default();
        missing.iter().map(ToString::to_string).collect()
    }
}

impl Answer {
    /// The answer's document, if it is one of that kind.
    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        serde_json::from_slice(&self.body)
    }

    /// The message of the `Status` that a Kubernetes API server refuses with.
    pub(super) fn status(&self) -> Option<String> {
        let status: Status = self.json().ok()?;
        // Our own client rewrites some refusals, and leaves the kind out.
        (status.status == "Failure").then_some(status.message)
    }

    /// The beginning of a text.
    pub(super) fn text(&self) -> String {
        let text = String::from_utf8_lossy(&self.body);
        text.trim().chars().take(300).collect()
    }

    fn looks(&self) -> String {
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
fn impersonate(auth: &mut AuthInfo, config: &ClientConfig) -> Result<(), NoCluster> {
    if config.as_user.is_some() {
        auth.impersonate.clone_from(&config.as_user);
    }
    if !config.as_groups.is_empty() {
        if auth.impersonate.as_deref().is_none_or(str::is_empty) {
            return Err(NoCluster::GroupsWithoutUser);
        }
        auth.impersonate_groups = Some(config.as_groups.clone());
    }
    Ok(())
}

/// What kubectl would use; in a pod without a kubeconfig, the pod's own account.
async fn kube_config(config: &ClientConfig) -> Result<(Config, Option<Session>), NoCluster> {
    let read = kubeconfig::load(config.kubeconfig.as_deref(), config.context.clone()).await;
    let read = read.map(|mut loaded| {
        let session = Session::take(&mut loaded);
        (loaded.config, session)
    });
    read.or_else(|error| {
        let is_named = config.kubeconfig.is_some() || config.context.is_some();
        // One that is there and wrong is not passed over: another cluster would answer.
        let is_missing = matches!(
            error,
            KubeconfigError::CurrentContextNotSet
                | KubeconfigError::FindPath
                | KubeconfigError::ReadConfig(..)
        );
        if !is_named
            && is_missing
            && let Ok(own) = Config::incluster()
        {
            return Ok((own, None));
        }
        // With its causes, which say what file or variable is meant.
        let error = anyhow::Error::from(error);
        Err(NoCluster::Config(format!("{error:#}")))
    })
}
