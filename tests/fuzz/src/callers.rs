//! Fuzzes HTTP requests to `/v1`.

use axum::body::Body;
use http::{Request, Response, StatusCode};
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use kube::Client;
use tokio::runtime::Builder;
use tower::{ServiceExt, service_fn};

/// Sends a request to `/v1`. The input has one line each for the path, the token, and the API server's responses to the
/// TokenReview and the SubjectAccessReview.
///
/// # Panics
/// If a request succeeds although the API server did not authorize it.
pub fn callers(bytes: &[u8]) {
    let mut lines = bytes.splitn(4, |&byte| byte == b'\n').map(<[u8]>::to_vec);
    let [path, token, whose, may] = [(); 4].map(|()| lines.next().unwrap_or_default());
    let request = Request::builder()
        .uri(&path[..])
        .header("swimlet-token", &token[..]);
    let (Ok(request), Ok(runtime)) = (
        request.body(Body::empty()),
        Builder::new_current_thread().enable_time().build(),
    ) else {
        return;
    };
    let allowed = serde_json::from_slice::<SubjectAccessReview>(&may)
        .is_ok_and(|review| review.status.is_some_and(|status| status.allowed));
    let answer = runtime.block_on(async {
        let door = swimlet_aggregator::authentication_only(api_server(whose, may));
        let answer: Result<_, !> = door.oneshot(request).await;
        answer
    });
    let Ok(answer) = answer;
    assert!(allowed || answer.status() != StatusCode::OK);
}

/// A fake API server that answers a TokenReview with `whose`, and any other request with `may`.
fn api_server(whose: Vec<u8>, may: Vec<u8>) -> Client {
    let answer = move |request: Request<kube::client::Body>| {
        let is_first = request.uri().path().ends_with("/tokenreviews");
        let body = if is_first { whose.clone() } else { may.clone() };
        async move { Ok::<_, !>(Response::new(kube::client::Body::from(body))) }
    };
    Client::new(service_fn(answer), "default")
}
