//! Forwards requests to a real API server.

use axum::body::{Body, to_bytes};
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::{Request, StatusCode, header};
use kube::Client;

/// The real server takes 3 MB; what is larger is its to refuse, and a little more shows it that.
const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Passes requests on as they came, credentials included, and answers back as they are given.
pub(crate) struct Upstream {
    /// Knows the way and the server's certificate, and nobody's credentials.
    pub(crate) client: Client,
    /// Speaks for who brings no credentials, if anybody does.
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
        // They belong to the connection that the request came over.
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
