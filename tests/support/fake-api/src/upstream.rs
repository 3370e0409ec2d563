//! Forwards requests to a real API server.

use axum::body::{Body, to_bytes};
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::{Request, StatusCode, header};
use kube::Client;

/// Slightly above the real server's limit of 3 MB, so that the real server is the one to reject a large body.
const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Forwards requests, with their credentials, and responses unchanged.
pub(crate) struct Upstream {
    /// A client with the server's address and certificate, but no credentials.
    pub(crate) client: Client,
    /// The client for anonymous requests, if the proxy lends its credentials.
    pub(crate) lender: Option<Client>,
}

impl Upstream {
    pub(crate) async fn pass_on(&self, parts: &Parts, body: Body) -> Response {
        let Ok(body) = to_bytes(body, BODY_BYTES_MAX).await else {
            return StatusCode::PAYLOAD_TOO_LARGE.into_response();
        };
        let mut request = Request::new(kube::client::Body::from(body));
        *request.method_mut() = parts.method.clone();
        *request.uri_mut() = parts.uri.clone();
        *request.headers_mut() = parts.headers.clone();
        // These headers apply only to the incoming connection.
        for of_the_hop in [
            header::HOST,
            header::CONNECTION,
            header::CONTENT_LENGTH,
            header::TRANSFER_ENCODING,
        ] {
            request.headers_mut().remove(of_the_hop);
        }
        let brings_some = parts.headers.contains_key(header::AUTHORIZATION);
        let lender = self.lender.as_ref().filter(|_| !brings_some);
        match lender.unwrap_or(&self.client).send(request).await {
            Ok(mut answer) => {
                answer.headers_mut().remove(header::TRANSFER_ENCODING);
                answer.map(Body::new)
            }
            // As a load balancer whose server does not answer.
            Err(error) => (StatusCode::BAD_GATEWAY, format!("{error}\n")).into_response(),
        }
    }
}
