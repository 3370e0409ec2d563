//! The kinds of clients, and what one has seen.

use std::time::Duration;

use jiff::Timestamp;
use serde::Deserialize;

/// A client and its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// grpc-go, with a deadline of 1 s for each call.
    Grpc,
    /// Go's HTTP/2 over TLS, with a deadline of 1 s for each request.
    Http2,
    /// A Go client that only reads from a TCP connection.
    Stream,
    /// `psql` and PostgreSQL.
    Psql,
    /// `redis-cli` and Redis.
    Redis,
}

impl Protocol {
    /// Every protocol. The pods take the databases and their clients from the node's `/usr`.
    pub const ALL: &[Self] = &[
        Self::Grpc,
        Self::Http2,
        Self::Stream,
        Self::Psql,
        Self::Redis,
    ];
    /// The protocols that need only the image.
    pub const GO: &[Self] = &[Self::Grpc, Self::Http2, Self::Stream];

    /// Its name in `rig/apps` and in reports.
    #[must_use]
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(super) const fn port(self) -> u16 {
        match self {
            Self::Grpc => 8001,
            Self::Http2 => 8002,
            Self::Stream => 8003,
            Self::Psql => 5432,
            Self::Redis => 6379,
        }
    }
}

/// How a client reaches its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum Route {
    /// By a Service's address, which kube-proxy translates.
    ClusterIp,
    /// By the name of a headless Service, which resolves to the pod's address.
    Headless,
    /// From outside the cluster, through another node.
    NodePort,
}

/// The history of one client.
#[derive(Clone, Debug, Deserialize)]
pub struct Client {
    /// The [`App`](super::App) that runs it.
    #[serde(skip)]
    pub app: String,
    /// What it speaks.
    pub protocol: Protocol,
    /// How it reaches its server.
    pub route: Route,
    /// The host and port that it connects to.
    pub address: String,
    events: Vec<Event>,
}

/// A result that differs from the one before it.
#[derive(Clone, Debug, Deserialize)]
struct Event {
    at: Timestamp,
    kind: Kind,
    /// The server's name, or the error.
    detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Answer,
    /// A call missed its deadline, which leaves its connection open.
    Timeout,
    Error,
}

impl Client {
    /// Whether its latest result is an answer from `server`.
    #[must_use]
    pub fn is_served_by(&self, server: &str) -> bool {
        self.events
            .last()
            .is_some_and(|event| event.kind == Kind::Answer && event.detail == server)
    }

    /// The time from `since` until another server than its first one answered.
    #[must_use]
    pub fn reconnected(&self, since: Timestamp) -> Option<Duration> {
        let first = self
            .events
            .iter()
            .find(|event| event.kind == Kind::Answer)?;
        self.until(since, |event| {
            event.kind == Kind::Answer && event.detail != first.detail
        })
    }

    /// The time from `since` until it reconnected or got an error. A missed deadline does not count.
    #[must_use]
    pub fn unblocked(&self, since: Timestamp) -> Option<Duration> {
        let failed = self.until(since, |event| event.kind == Kind::Error);
        failed.into_iter().chain(self.reconnected(since)).min()
    }

    fn until(&self, since: Timestamp, is_wanted: impl Fn(&Event) -> bool) -> Option<Duration> {
        let mut wanted = self.events.iter().filter(|event| is_wanted(event));
        wanted.find_map(|event| event.at.duration_since(since).try_into().ok())
    }
}
