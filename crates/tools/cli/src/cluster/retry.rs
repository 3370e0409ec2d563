//! Repeats a request after the delay in `Retry-After`, as kubectl does.

use std::time::Duration;

use axum::http::{Method, Request, Response, StatusCode, header};
use kube::Client;
use kube::client::Body;
use tokio::time::{Instant, sleep};

/// The shortest delay. With the time limit, it bounds the number of attempts.
const DELAY_MIN: Duration = Duration::from_secs(1);
/// The time that a last attempt must have, so that the caller gets the server's error and not a
/// timeout.
const ATTEMPT_MIN: Duration = Duration::from_secs(1);

/// The extension of a request whose caller does not wait for the default time.
#[derive(Clone, Copy)]
pub(super) struct TimeLimit(pub(super) Duration);

/// Returns a client that repeats each request through `inner` for as long as the time limit allows.
pub(super) fn client(inner: Client, default_limit: Duration) -> Client {
    let namespace = inner.default_namespace().to_owned();
    let service = tower::service_fn(move |request| send(inner.clone(), request, default_limit));
    Client::new(service, namespace)
}

async fn send(
    client: Client,
    request: Request<Body>,
    default_limit: Duration,
) -> kube::Result<Response<Body>> {
    let (parts, mut body) = request.into_parts();
    let limit = parts.extensions.get::<TimeLimit>();
    let limit = limit.map_or(default_limit, |limit| limit.0);
    let start = Instant::now();
    loop {
        let copy = body.try_clone();
        let request = Request::from_parts(parts.clone(), body);
        let response = client.send(request).await?;
        let available = limit.saturating_sub(start.elapsed() + ATTEMPT_MIN);
        let delay = delay(&parts.method, &response).filter(|delay| *delay <= available);
        let Some((delay, copy)) = delay.zip(copy) else {
            return Ok(response);
        };
        body = copy;
        sleep(delay).await;
    }
}

/// Returns `None` unless the server asks for another attempt, and one is safe. A write may have been
/// applied despite a 5xx, and a patch rests on a read that must not grow old.
fn delay(method: &Method, response: &Response<Body>) -> Option<Duration> {
    let is_safe = match response.status() {
        StatusCode::TOO_MANY_REQUESTS => *method != Method::PATCH,
        code => code.is_server_error() && *method == Method::GET,
    };
    let seconds = response.headers().get(header::RETRY_AFTER)?.to_str().ok()?;
    let delay = Duration::from_secs(seconds.trim().parse().ok()?);
    is_safe.then(|| delay.max(DELAY_MIN))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::cluster::{API_TIMEOUT, Cluster};
    use crate::mock_server as server;

    /// A cluster that refuses every request in this way, and the number of requests that it got.
    fn refusing(code: u16, retry_after: &'static str) -> (Cluster, Arc<AtomicUsize>) {
        let attempts = Arc::<AtomicUsize>::default();
        let counter = Arc::clone(&attempts);
        let mut cluster = server::cluster(move |request, body| {
            assert_eq!(body.is_empty(), request.method == Method::GET);
            counter.fetch_add(1, Ordering::Relaxed);
            let mut response = server::refusal(code, "storage is (re)initializing");
            let headers = response.headers_mut();
            headers.insert(header::RETRY_AFTER, retry_after.parse().unwrap());
            response
        });
        cluster.client = client(cluster.client, API_TIMEOUT);
        (cluster, attempts)
    }

    #[tokio::test(start_paused = true)]
    async fn a_lasting_refusal_is_returned_before_the_time_limit() {
        for (retry_after, limit_ms, expected) in [
            ("2", 10_000, 5),
            ("2", 4_000, 2),
            ("0", 4_500, 4),
            ("60", 10_000, 1),
            ("18446744073709551615", 10_000, 1),
            ("soon", 10_000, 1),
        ] {
            let (cluster, attempts) = refusing(429, retry_after);
            let limit = Duration::from_millis(limit_ms);
            let response = cluster.send("/version", None, limit).await.unwrap();
            let attempts = attempts.load(Ordering::Relaxed);
            assert_eq!((response.code, attempts), (429, expected), "{retry_after}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_patch_and_a_write_that_may_have_been_applied_are_not_repeated() {
        for (method, code, is_repeated) in [
            (Method::GET, 503, true),
            (Method::POST, 429, true),
            (Method::POST, 503, false),
            (Method::PATCH, 429, false),
            (Method::GET, 403, false),
        ] {
            let (cluster, attempts) = refusing(code, "5");
            let body = if method == Method::GET { "" } else { "{}" };
            let request = Request::builder().method(&method).uri("/a");
            let request = request.body(Body::from(Vec::from(body))).unwrap();
            cluster.client.send(request).await.unwrap();
            let attempts = attempts.load(Ordering::Relaxed);
            assert_eq!(attempts > 1, is_repeated, "{method} {code}");
        }
    }
}
