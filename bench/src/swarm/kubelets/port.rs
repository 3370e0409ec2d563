//! The kubelets' HTTPS port, with webhook authentication and authorization.
//!
//! One listener on the loopback device serves all nodes, which saves an open file for each. A dead node gets a
//! listener of its own, which Linux prefers. Its accept queue is full, so the kernel drops every SYN.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, atomic::Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Result, bail};
use http::StatusCode;
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::{Kubelet, Kubelets};

const TOKEN_REVIEWS: &str = "/apis/authentication.k8s.io/v1/tokenreviews";
const ACCESS_REVIEWS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
/// The defaults of `authentication.webhook.cacheTTL` and `authorization.webhook.cacheUnauthorizedTTL`.
const TOKEN_TTL: Duration = Duration::from_mins(2);
const DENIAL_TTL: Duration = Duration::from_secs(30);
/// The default of `net.core.somaxconn`.
const BACKLOG: u32 = 4_096;
/// A proof check sends about 1,300 bytes.
const HEAD_BYTES_MAX: usize = 8_192;
/// A connect on loopback that takes this long was dropped.
const DROPPED_AFTER: Duration = Duration::from_millis(100);
/// An accept fails for lack of open files, so an immediate retry would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// One kubelet's port.
pub(super) struct Port {
    pub(super) address: SocketAddr,
    acceptor: TlsAcceptor,
    /// The listener that drops new connections while the node is dead.
    blocker: watch::Sender<Option<TcpListener>>,
    cache: Mutex<Cache>,
}

/// The reviews of the latest token, with their expiry. Only the node's agent sends one.
#[derive(Default)]
struct Cache {
    token: String,
    user: Value,
    authenticated_until: Option<Instant>,
    denied_until: Option<Instant>,
}

impl Port {
    pub(super) fn new(node: &str, address: SocketAddr) -> Result<Self> {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = rcgen::CertificateParams::new([node.to_owned()])?.self_signed(&key)?;
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let mut config = ServerConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key.into())?;
        // No check resumes a session.
        config.send_tls13_tickets = 0;
        Ok(Self {
            address,
            acceptor: Arc::new(config).into(),
            blocker: watch::Sender::new(None),
            cache: Mutex::default(),
        })
    }

    pub(super) fn is_silent(&self) -> bool {
        self.blocker.borrow().is_some()
    }

    pub(super) async fn silence(&self) -> Result<()> {
        self.blocker.send_replace(Some(listen(self.address, 0)?));
        // One connection fills the queue, and stays there when it is closed.
        for _ in 0..3 {
            match timeout(DROPPED_AFTER, TcpStream::connect(self.address)).await {
                Ok(connected) => drop(connected?),
                Err(_) => return Ok(()),
            }
        }
        bail!(
            "the dead kubelet at {} still accepts connections",
            self.address
        )
    }

    pub(super) async fn reopen(&self) {
        self.blocker.send_replace(None);
        *self.cache.lock().await = Cache::default();
    }
}

pub(super) fn listen_for_all() -> Result<TcpListener> {
    listen((Ipv4Addr::UNSPECIFIED, 0).into(), BACKLOG)
}

fn listen(address: SocketAddr, backlog: u32) -> Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.bind_device(Some(b"lo"))?;
    socket.set_reuseport(true)?;
    socket.bind(address)?;
    Ok(socket.listen(backlog)?)
}

/// Serves all kubelets. The open file limit bounds the connections.
pub(super) async fn serve(kubelets: Arc<Kubelets>, listener: TcpListener) {
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(connections.spawn(route(kubelets.clone(), stream))),
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
        while connections.try_join_next().is_some() {}
    }
}

/// Serves a connection as the kubelet that has its address. After a crash it stays open and mute until the boot.
async fn route(kubelets: Arc<Kubelets>, mut stream: TcpStream) -> Result<()> {
    let IpAddr::V4(address) = stream.local_addr()?.ip() else {
        bail!("nodes have only IPv4 addresses");
    };
    // The last two bytes are the host's number, from 1.
    let kubelet = kubelets.get(usize::from(address.to_bits() as u16).wrapping_sub(1))?;
    let mut blocker = kubelet.port.blocker.subscribe();
    tokio::select! {
        biased;
        _ = blocker.wait_for(Option::is_some) => {}
        _ = respond(kubelet, &kubelets, &mut stream) => return Ok(()),
    }
    blocker.wait_for(Option::is_none).await?;
    Ok(())
}

/// Every port check ends in an error here. With `RUST_BACKTRACE` set, an `anyhow` error would capture a backtrace,
/// which takes milliseconds in a static build.
async fn respond(kubelet: &Kubelet, kubelets: &Kubelets, stream: &mut TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = kubelet.port.acceptor.accept(stream).await?;
    let mut head = Vec::new();
    while head.len() < HEAD_BYTES_MAX && stream.read_buf(&mut head).await? > 0 {
        if !head.ends_with(b"\r\n\r\n") {
            continue;
        }
        let mut headers = str::from_utf8(&head).map_err(io::Error::other)?.lines();
        let status = match headers.find_map(|line| line.strip_prefix("authorization: Bearer ")) {
            Some(token) => review(kubelet, kubelets, token).await,
            None => Ok(StatusCode::UNAUTHORIZED),
        };
        let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let response = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n");
        stream.write_all(response.as_bytes()).await?;
        stream.flush().await?;
        head.clear();
    }
    Ok(())
}

/// Returns the status of `GET /stats/` with this token.
async fn review(kubelet: &Kubelet, kubelets: &Kubelets, token: &str) -> Result<StatusCode> {
    let reviewer = &kubelets.reviewer;
    let is_due = |until: &mut Option<Instant>, ttl| {
        let now = Instant::now();
        if kubelets.is_starting.load(Relaxed) && until.is_some_and(|until| until <= now) {
            // Otherwise all reviews would be due together after the start.
            *until = Some(now + ttl);
        }
        until.is_none_or(|until| until <= now)
    };
    let mut cache = kubelet.port.cache.lock().await;
    if cache.token != token {
        *cache = Cache {
            token: token.to_owned(),
            ..Cache::default()
        };
    }
    if is_due(&mut cache.authenticated_until, TOKEN_TTL) {
        let mut review = reviewer
            .create(TOKEN_REVIEWS, json!({"spec": {"token": token}}))
            .await?;
        if review["status"]["authenticated"] != true {
            return Ok(StatusCode::UNAUTHORIZED);
        }
        cache.user = review["status"]["user"].take();
        cache.authenticated_until = Some(Instant::now() + TOKEN_TTL);
    }
    if is_due(&mut cache.denied_until, DENIAL_TTL) {
        let user = &cache.user;
        let review = json!({"spec": {
            "user": user["username"], "uid": user["uid"], "groups": user["groups"], "extra": user["extra"],
            "resourceAttributes": {
                "verb": "get", "version": "v1", "resource": "nodes", "subresource": "stats", "name": kubelet.name,
            },
        }});
        if reviewer.create(ACCESS_REVIEWS, review).await?["status"]["allowed"] == true {
            return Ok(StatusCode::NOT_FOUND);
        }
        cache.denied_until = Some(Instant::now() + DENIAL_TTL);
    }
    Ok(StatusCode::FORBIDDEN)
}
