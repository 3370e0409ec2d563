//! Connection pools that are replaced at any sign that an API server was lost.
//!
//! A server that loses power closes nothing, and behind a Service or a load balancer any connection may
//! lead to it. Each pooled one would cost a timeout, and each watch would stay silent. So all are
//! replaced, and watches resume on new ones.
//!
//! There are two signs. A hung request is the weaker, because an overloaded server causes it too, and so
//! it leaves other requests alone. After [`Generation::server_lost`] they stop waiting as well.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, stream};
use http::{Method, Request, Response};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use kube::client::Body;
use kube::{Client, Config};
use swimlet_kube_logic::{FINISH_WITHIN, HUNG_AFTER};
use swimlet_protocol::lock;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tower::{BoxError, Service};

use super::connect;

/// The most copies of one read in flight. One loss is reported twice: when it is suspected, and when it
/// is confirmed.
const READ_COPIES_MAX: usize = 3;

type Streamed = UnsyncBoxBody<Bytes, kube::Error>;

/// The error of a write that [`Generation::server_lost`] has ended. It may still be applied.
#[derive(Debug, thiserror::Error)]
#[error("gave up, because a control-plane node is silent")]
pub(crate) struct Aborted;

/// The current generation of connections, which the pools for one cluster share.
#[derive(Clone, Default)]
pub(crate) struct Generation(Arc<Mutex<Signs>>);

/// What ends a generation.
#[derive(Clone, Default)]
struct Signs {
    /// Cancelled when the connections are replaced, for either reason.
    replaced: CancellationToken,
    /// Cancelled by [`Generation::server_lost`]. It outlasts generations that a hung request ends.
    server_lost: CancellationToken,
}

impl Generation {
    /// Replaces all connections. A read in flight is repeated on a new one. A write fails with
    /// [`Aborted`] once it is [`FINISH_WITHIN`] old.
    pub(crate) fn server_lost(&self) {
        let mut signs = lock(&self.0);
        let ended = std::mem::take(&mut *signs);
        ended.replaced.cancel();
        ended.server_lost.cancel();
    }

    fn current(&self) -> Signs {
        let mut signs = lock(&self.0);
        if signs.replaced.is_cancelled() {
            signs.replaced = CancellationToken::new();
        }
        signs.clone()
    }
}

/// A client that reconnects with each new [`Generation`].
#[derive(Clone)]
pub(super) struct Pool {
    config: Arc<Config>,
    current: Arc<Mutex<Connections>>,
    generation: Generation,
    reports_hangs: bool,
}

/// One generation of one pool.
#[derive(Clone)]
struct Connections {
    client: Client,
    signs: Signs,
}

impl Pool {
    /// With `reports_hangs`, a hung request of this client ends the generation for all.
    pub(super) fn client(
        config: &Config,
        generation: &Generation,
        reports_hangs: bool,
    ) -> Result<Client, kube::Error> {
        let pool = Self {
            config: Arc::new(config.clone()),
            current: Arc::new(Mutex::new(Connections::new(config, generation)?)),
            generation: generation.clone(),
            reports_hangs,
        };
        Ok(Client::new(pool, config.default_namespace.clone()))
    }

    fn connections(&self) -> Result<Connections, kube::Error> {
        let mut current = lock(&self.current);
        if current.signs.replaced.is_cancelled() {
            *current = Connections::new(&self.config, &self.generation)?;
        }
        Ok(current.clone())
    }

    async fn send(self, request: Request<Body>) -> Result<Response<Streamed>, BoxError> {
        let connections = self.connections()?;
        let signs = connections.signs.clone();
        let mut pending = Pending {
            sent: Instant::now(),
            discard: self.reports_hangs.then_some(signs.replaced),
        };
        let response = if request.method() == Method::GET {
            self.read(connections, request.map(drop)).await?
        } else {
            let deadline = pending.sent + FINISH_WITHIN;
            let abandoned = async {
                signs.server_lost.cancelled().await;
                sleep_until(deadline).await;
            };
            tokio::select! {
                biased;
                response = connections.send(request) => response?,
                () = abandoned => return Err(Aborted.into()),
            }
        };
        pending.disarm();
        Ok(response)
    }

    /// Returns the first response. Earlier copies keep running, so a slow server still gets to answer.
    async fn read(
        &self,
        mut connections: Connections,
        request: Request<()>,
    ) -> Result<Response<Streamed>, kube::Error> {
        let mut copies = FuturesUnordered::new();
        loop {
            let server_lost = connections.signs.server_lost.clone();
            copies.push(connections.send(request.clone().map(|()| Body::empty())));
            let may_repeat = copies.len() < READ_COPIES_MAX;
            tokio::select! {
                biased;
                response = copies.select_next_some() => return response,
                () = server_lost.cancelled(), if may_repeat => connections = self.connections()?,
            }
        }
    }
}

impl Connections {
    fn new(config: &Config, generation: &Generation) -> Result<Self, kube::Error> {
        Ok(Self {
            client: connect::client(config)?,
            signs: generation.current(),
        })
    }

    async fn send(self, request: Request<Body>) -> Result<Response<Streamed>, kube::Error> {
        let query = request.uri().query().unwrap_or_default();
        let is_watch = query.split('&').any(|parameter| parameter == "watch=true");
        let response = self.client.send(request).await?;
        Ok(response.map(|body| {
            if is_watch {
                until(body, self.signs.replaced)
            } else {
                body.boxed_unsync()
            }
        }))
    }
}

impl Service<Request<Body>> for Pool {
    type Response = Response<Streamed>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.clone().send(request))
    }
}

/// A request without a response so far.
struct Pending {
    sent: Instant,
    discard: Option<CancellationToken>,
}

impl Pending {
    fn disarm(&mut self) {
        self.discard = None;
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if let Some(discard) = self.discard.take_if(|_| self.sent.elapsed() >= HUNG_AFTER) {
            discard.cancel();
        }
    }
}

/// Ends a watch between two events once its connection is replaced. To the reader that is a normal
/// end, so it resumes at once and its cache stays fresh. If the rest of an event does not arrive, the
/// reader finds it cut off.
fn until(body: Body, replaced: CancellationToken) -> Streamed {
    let start = (body.into_data_stream(), replaced, true);
    let chunks = stream::unfold(start, |(mut body, replaced, complete)| async move {
        let ended = async {
            replaced.cancelled().await;
            if !complete {
                sleep(FINISH_WITHIN).await;
            }
        };
        let chunk = tokio::select! {
            biased;
            () = ended => None,
            chunk = body.next() => chunk,
        }?;
        let complete = chunk.as_ref().is_ok_and(|bytes| bytes.ends_with(b"\n"));
        Some((chunk.map(Frame::data), (body, replaced, complete)))
    });
    StreamBody::new(chunks).boxed_unsync()
}

#[cfg(test)]
mod tests;
