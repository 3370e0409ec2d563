//! Connection pools that are discarded when a request hangs.
//!
//! An API server that loses power closes nothing. Each pooled connection to it would cost one more
//! timeout, and each watch on it would stay silent until its own deadline.

use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use kube::client::Body;
use kube::{Client, Config};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tower::{BoxError, Service};

/// A request that is abandoned after this long without a response has hung. It is just below the
/// shortest request timeout.
const HUNG_AFTER: Duration = Duration::from_millis(2_500);

type Streamed = UnsyncBoxBody<Bytes, kube::Error>;

/// The current generation of connections, which the pools for one API server share.
#[derive(Clone, Default)]
pub(super) struct Generation(Arc<Mutex<CancellationToken>>);

impl Generation {
    /// Returns a token that is cancelled when the current connections are discarded.
    fn current(&self) -> CancellationToken {
        let mut token = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if token.is_cancelled() {
            *token = CancellationToken::new();
        }
        token.clone()
    }
}

/// A client that reconnects with each new [`Generation`].
pub(super) struct Pool {
    config: Config,
    client: Client,
    generation: Generation,
    discarded: CancellationToken,
    reports_hangs: bool,
}

impl Pool {
    /// With `reports_hangs`, a hung request of this client ends the generation for all.
    pub(super) fn client(
        config: &Config,
        generation: &Generation,
        reports_hangs: bool,
    ) -> Result<Client, kube::Error> {
        let pool = Self {
            config: config.clone(),
            client: Client::try_from(config.clone())?,
            generation: generation.clone(),
            discarded: generation.current(),
            reports_hangs,
        };
        Ok(Client::new(pool, config.default_namespace.clone()))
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
        if self.discarded.is_cancelled() {
            match Client::try_from(self.config.clone()) {
                Ok(client) => self.client = client,
                Err(error) => return Box::pin(ready(Err(error.into()))),
            }
            self.discarded = self.generation.current();
        }
        let (client, discarded) = (self.client.clone(), self.discarded.clone());
        let mut query = request.uri().query().unwrap_or_default().split('&');
        let is_watch = query.any(|parameter| parameter == "watch=true");
        let mut pending = Pending {
            sent: Instant::now(),
            discard: self.reports_hangs.then(|| discarded.clone()),
        };
        Box::pin(async move {
            let response = client.send(request).await?;
            pending.disarm();
            Ok(response.map(|body| {
                if is_watch {
                    until(body, discarded)
                } else {
                    body.boxed_unsync()
                }
            }))
        })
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

/// Ends a watch between two events once its connection is discarded. To the reader that is a normal
/// end, so it resumes at once and its cache stays fresh.
fn until(body: Body, discarded: CancellationToken) -> Streamed {
    let start = (body.into_data_stream(), discarded, true);
    let chunks = stream::unfold(start, |(mut body, discarded, complete)| async move {
        let chunk = tokio::select! {
            biased;
            () = discarded.cancelled(), if complete => None,
            chunk = body.next() => chunk,
        }?;
        let complete = chunk.as_ref().is_ok_and(|bytes| bytes.ends_with(b"\n"));
        Some((chunk.map(Frame::data), (body, discarded, complete)))
    });
    StreamBody::new(chunks).boxed_unsync()
}

#[cfg(test)]
mod tests;
