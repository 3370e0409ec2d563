//! The proof check: an authenticated request to this node's own kubelet (ADR 42).
//!
//! A kubelet with webhook authorization answers 403 to a token without permissions only while it
//! can ask the API server about that token. This is the only code that sends the token. It connects
//! only to an address of this host, and knows neither redirects nor proxies.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, HOST, USER_AGENT};
use http::{HeaderValue, Request, StatusCode, Uri};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

use super::{handshake, is_local};

/// The kubelet authorizes this path with one SubjectAccessReview, and has no handler for it. So
/// even a kubelet that allows everything only answers 404, and collects no statistics.
const PATH: &str = "/stats/";
/// The longest token file. A pod's token has about 1,200 bytes.
const TOKEN_BYTES_MAX: usize = 16 * 1024;
/// The longest response head, and the longest body. A denial is one line; hyper allows no less.
const RESPONSE_BYTES_MAX: usize = 8 * 1024;

/// Why a proof check failed.
#[derive(Debug, thiserror::Error)]
pub enum ProofError {
    /// The token file is missing, unreadable or holds no token.
    #[error("cannot read a token from {}: {reason}", path.display())]
    Token {
        /// The token file.
        path: PathBuf,
        /// What is wrong with it.
        reason: io::Error,
    },
    /// The token was not sent, because it would have left this host.
    #[error("the kubelet's address {0} is not assigned to this host")]
    NotLocal(SocketAddr),
    /// TCP, TLS or HTTP failed.
    #[error("cannot query the kubelet: {0}")]
    Connection(#[from] io::Error),
    /// The kubelet hangs, or waits for the API server.
    #[error("the kubelet did not answer in time; it hangs, or waits for the API server")]
    TimedOut,
    /// The kubelet answered with another HTTP status than 403.
    #[error("the kubelet answered {} instead of 403: {}", .0, meaning(*.0))]
    Status(u16),
}

const fn meaning(status: u16) -> &'static str {
    match status {
        401 => {
            "it cannot reach the API server, the token is invalid, or webhook authentication is off"
        }
        404 => "its authorization mode is AlwaysAllow, or the token may get nodes/stats",
        500 => "it cannot reach the API server",
        _ => "check what listens on its port",
    }
}

/// Runs proof checks against one kubelet, over a connection that stays open between them.
#[derive(Debug)]
pub struct ProofClient {
    kubelet: SocketAddr,
    token_file: PathBuf,
    connection: Option<Connection>,
}

#[derive(Debug)]
struct Connection {
    requests: http1::SendRequest<Empty<Bytes>>,
    /// Polled only during a request, so that an idle connection needs no task.
    driver: Box<http1::Connection<TokioIo<TlsStream<TcpStream>>, Empty<Bytes>>>,
}

impl ProofClient {
    /// Creates a client that sends the token in `token_file` to `kubelet`. It does no I/O yet.
    #[must_use]
    pub const fn new(kubelet: SocketAddr, token_file: PathBuf) -> Self {
        Self {
            kubelet,
            token_file,
            connection: None,
        }
    }

    /// Runs one check, which takes at most `limit`. It reads the token file again each time, because
    /// the kubelet rotates the token.
    ///
    /// # Errors
    /// Unless the kubelet answers 403.
    pub async fn check(&mut self, limit: Duration) -> Result<(), ProofError> {
        match timeout(limit, self.status()).await {
            Ok(Ok(StatusCode::FORBIDDEN)) => Ok(()),
            Ok(Ok(status)) => Err(ProofError::Status(status.as_u16())),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(ProofError::TimedOut),
        }
    }

    /// Closes the connection. The next check opens a new one.
    pub fn disconnect(&mut self) {
        self.connection = None;
    }

    async fn status(&mut self) -> Result<StatusCode, ProofError> {
        let token = read_token(&self.token_file).await;
        let token = token.map_err(|reason| ProofError::Token {
            path: self.token_file.clone(),
            reason,
        })?;
        // A timeout drops the connection with this future, so a late answer cannot pass the next
        // check. A connection that fails may be one that a restarted kubelet has closed.
        if let Some(kept) = self.connection.take()
            && let Ok(status) = self.send(kept, &token).await
        {
            return Ok(status);
        }
        if !is_local(self.kubelet) {
            return Err(ProofError::NotLocal(self.kubelet));
        }
        let connection = Connection::open(self.kubelet).await?;
        Ok(self.send(connection, &token).await?)
    }

    /// Sends the request, and keeps the connection if it can carry another.
    async fn send(&mut self, over: Connection, token: &HeaderValue) -> io::Result<StatusCode> {
        let mut request = Request::new(Empty::new());
        *request.uri_mut() = Uri::from_static(PATH);
        request.headers_mut().extend([
            (HOST, HeaderValue::from_static("localhost")),
            (USER_AGENT, HeaderValue::from_static("swimlet")),
            (AUTHORIZATION, token.clone()),
        ]);
        let Connection {
            mut requests,
            driver,
        } = over;
        let mut driver = Some(driver);
        let exchange = async {
            requests.ready().await?;
            let (head, body) = requests.send_request(request).await?.into_parts();
            let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
            Ok::<_, hyper::Error>((head.status, body.is_ok()))
        };
        let drive = async {
            if let Some(running) = &mut driver {
                // The exchange gets the same error.
                let _ = running.await;
            }
            // Dropping it fails a request that is still queued.
            driver = None;
            std::future::pending().await
        };
        let result = tokio::select! {
            result = exchange => result,
            never = drive => never,
        };
        let (status, is_read) = result.map_err(io::Error::other)?;
        let driver = driver.filter(|_| is_read);
        self.connection = driver.map(|driver| Connection { requests, driver });
        Ok(status)
    }
}

impl Connection {
    async fn open(kubelet: SocketAddr) -> io::Result<Self> {
        let socket = match kubelet {
            SocketAddr::V4(_) => TcpSocket::new_v4()?,
            SocketAddr::V6(_) => TcpSocket::new_v6()?,
        };
        // If the address has just moved to another host, no connection from it can be completed.
        let mut source = kubelet;
        source.set_port(0);
        socket.bind(source)?;
        let stream = handshake(socket.connect(kubelet).await?, Arc::default()).await?;
        let mut http = http1::Builder::new();
        http.max_buf_size(RESPONSE_BYTES_MAX);
        let http = http.handshake(TokioIo::new(stream));
        let (requests, driver) = http.await.map_err(io::Error::other)?;
        let driver = Box::new(driver);
        Ok(Self { requests, driver })
    }
}

/// Returns the `Authorization` header for the token in a file.
async fn read_token(path: &Path) -> io::Result<HeaderValue> {
    let mut text = String::new();
    let file = tokio::fs::File::open(path).await?;
    let mut file = file.take(TOKEN_BYTES_MAX as u64 + 1);
    file.read_to_string(&mut text).await?;
    let token = text.trim();
    let is_token = token.bytes().all(|byte| byte.is_ascii_graphic());
    if token.is_empty() || text.len() > TOKEN_BYTES_MAX || !is_token {
        let reason = "expected one word of ASCII characters, at most 16 KiB long";
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    let mut header = HeaderValue::try_from(format!("Bearer {token}")).map_err(io::Error::other)?;
    header.set_sensitive(true);
    Ok(header)
}

#[cfg(test)]
mod tests;
