//! Sends one HTTP/1.1 request on a connection of its own. It uses no proxy and follows no redirect,
//! so credentials reach only the configured host.

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// The largest response body. A Redfish system or a node report has a few kilobytes.
const BODY_MAX: usize = 1 << 20;

pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;

/// Sends the request and reads the whole response. The caller sets the timeout.
pub(crate) async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
) -> Result<Response<Bytes>, Error> {
    // Some BMCs match header names by case.
    let mut builder = hyper::client::conn::http1::Builder::new();
    let (mut sender, connection) = builder
        .title_case_headers(true)
        .handshake(TokioIo::new(stream))
        .await?;
    let response = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, BODY_MAX).collect().await?;
        Ok(Response::from_parts(head, body.to_bytes()))
    };
    // A connection that ends has already handed the rest of its response, or its error, over.
    let drive = async {
        let _ = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        response = response => response,
        never = drive => never,
    }
}
