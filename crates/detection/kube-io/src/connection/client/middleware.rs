//! A tower service that limits concurrent requests, counts them by status code, and exposes
//! Retry-After.
//!
//! kube returns the `Status` of a failed request without its headers. A 429 from API Priority and
//! Fairness is plain text with the delay only in a header, so this service rewrites such responses
//! to a `Status` with `details.retryAfterSeconds`.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use http::header::{CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use kube::Client;
use kube::client::Body;
use kube::core::Status;
use kube::core::response::{StatusDetails, StatusSummary};
use tokio::sync::{Semaphore, TryAcquireError};
use tower::{BoxError, Service};

use super::ClientStats;
use crate::connection::fault::without_credentials;
use swimlet_kube_logic::RETRY_AFTER_MAX;

pub(super) struct Middleware {
    inner: Client,
    permits: Arc<Semaphore>,
    stats: Arc<ClientStats>,
}

impl Middleware {
    pub(super) fn new(inner: Client, in_flight_max: usize, stats: Arc<ClientStats>) -> Self {
        Self {
            inner,
            permits: Arc::new(Semaphore::new(in_flight_max)),
            stats,
        }
    }
}

impl Service<Request<Body>> for Middleware {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let inner = self.inner.clone();
        let permits = Arc::clone(&self.permits);
        let stats = Arc::clone(&self.stats);
        Box::pin(async move {
            // Held only until the response headers arrive, so that open watches use no permits.
            let _permit = match Arc::clone(&permits).try_acquire_owned() {
                Ok(permit) => permit,
                Err(TryAcquireError::NoPermits) => {
                    stats.waited.fetch_add(1, Ordering::Relaxed);
                    permits.acquire_owned().await?
                }
                Err(closed @ TryAcquireError::Closed) => return Err(closed.into()),
            };
            let mut counter = RequestCounter {
                stats: &stats,
                code: None,
            };
            let response = inner.send(request).await.map_err(without_credentials)?;
            let code = response.status();
            counter.code = Some(code);
            if code == StatusCode::TOO_MANY_REQUESTS || code.is_server_error() {
                return Ok(with_retry_after(response).await?);
            }
            Ok(response)
        })
    }
}

/// Counts a request when dropped, so that cancelled requests are counted too.
struct RequestCounter<'a> {
    stats: &'a ClientStats,
    code: Option<StatusCode>,
}

impl Drop for RequestCounter<'_> {
    fn drop(&mut self) {
        let code = self.code.as_ref().map_or("none", StatusCode::as_str);
        self.stats.count(code);
    }
}

/// Rewrites an error response to a `Status` that carries its Retry-After header.
async fn with_retry_after(response: Response<Body>) -> Result<Response<Body>, kube::Error> {
    let (mut parts, body) = response.into_parts();
    // The body is not bounded, as in kube's own error handling.
    let text = body.collect_bytes().await?;
    let code = parts.status;
    let mut status = serde_json::from_slice::<Status>(&text).unwrap_or_else(|_| Status {
        status: Some(StatusSummary::Failure),
        message: String::from_utf8_lossy(&text).trim().to_owned(),
        reason: code
            .canonical_reason()
            .unwrap_or("Unknown")
            .replace(' ', ""),
        ..Status::default()
    });
    status.code = code.as_u16();
    let after = retry_after_seconds(&parts.headers)
        .or(status
            .details
            .as_ref()
            .map(|details| details.retry_after_seconds))
        .unwrap_or_default()
        .min(u32::try_from(RETRY_AFTER_MAX.as_secs()).unwrap_or(u32::MAX));
    if after > 0 {
        status
            .details
            .get_or_insert_with(|| StatusDetails {
                name: String::new(),
                group: String::new(),
                kind: String::new(),
                uid: String::new(),
                causes: Vec::new(),
                retry_after_seconds: 0,
            })
            .retry_after_seconds = after;
    }
    // Serializing strings and numbers cannot fail.
    let json = serde_json::to_vec(&status).unwrap_or_default();
    parts.headers.remove(CONTENT_LENGTH);
    parts.headers.remove(TRANSFER_ENCODING);
    let json_type = HeaderValue::from_static("application/json");
    parts.headers.insert(CONTENT_TYPE, json_type);
    Ok(Response::from_parts(parts, Body::from(json)))
}

/// Parses Retry-After as seconds, the only form that Kubernetes sends.
fn retry_after_seconds(headers: &HeaderMap) -> Option<u32> {
    headers.get(RETRY_AFTER)?.to_str().ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests;
