//! An API server that records who calls, and an OIDC provider with single-use refresh tokens.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::routing::{get, post};
use axum::serve::Listener;
use axum::{Json, Router};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// A client secret with characters that must be escaped.
pub(crate) const SECRET: &str = "s3 cr+t&";
/// The user that nobody may impersonate.
pub(crate) const FORBIDDEN_USER: &str = "root";
/// Expiry times in 2001 and in 2100.
pub(crate) const PAST: u64 = 1_000_000_000;
pub(crate) const FUTURE: u64 = 4_102_444_800;

/// How the provider expects a client to authenticate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ClientAuth {
    #[default]
    Basic,
    Body,
    Public,
}

/// What the servers do, and what they saw.
#[derive(Default)]
pub(crate) struct Script {
    /// The headers of each request to the API server.
    pub(crate) requests: Vec<HeaderMap>,
    /// A file and its new text, written while the API server handles the next request.
    pub(crate) rewrite: Option<(PathBuf, String)>,
    /// What the API server returns for any Lease, instead of 404.
    pub(crate) lease: Option<Value>,
    pub(crate) client_auth: ClientAuth,
    pub(crate) token_endpoint: String,
    /// The expiry of the next ID tokens; later ones expire in [`FUTURE`].
    pub(crate) expiries: VecDeque<u64>,
    /// A field that token responses leave out.
    pub(crate) omit: &'static str,
    /// The number of successful refreshes. Only [`refresh_token`] of this number is valid.
    pub(crate) refreshes: u32,
}

type Shared = Arc<Mutex<Script>>;

pub(crate) struct Servers {
    pub(crate) api: String,
    pub(crate) issuer: String,
    /// The provider's certificate, in PEM.
    pub(crate) ca: String,
    script: Shared,
    _tasks: JoinSet<std::io::Result<()>>,
}

impl Servers {
    pub(crate) async fn start() -> Self {
        let script = Shared::default();
        let mut tasks = JoinSet::new();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let api = format!("http://{}", listener.local_addr().unwrap());
        let router = Router::new().fallback(serve_api).with_state(script.clone());
        tasks.spawn(axum::serve(listener, router).into_future());

        let (listener, ca) = Tls::bind().await;
        let issuer = format!("https://{}/realm", listener.local_addr().unwrap());
        script.lock().unwrap().token_endpoint = format!("{issuer}/token");
        let router = Router::new()
            .route("/realm/.well-known/openid-configuration", get(discover))
            .route("/realm/token", post(grant))
            .with_state(script.clone());
        tasks.spawn(axum::serve(listener, router).into_future());
        Self {
            api,
            issuer,
            ca,
            script,
            _tasks: tasks,
        }
    }

    pub(crate) fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock().unwrap()
    }

    /// The values of a header in each request to the API server, joined by `|`, without repeats.
    pub(crate) fn seen(&self, name: &str) -> Vec<String> {
        let values = |headers: &HeaderMap| {
            let values = headers.get_all(name).iter().map(|it| it.to_str().unwrap());
            values.collect::<Vec<_>>().join("|")
        };
        let mut seen: Vec<_> = self.script().requests.iter().map(values).collect();
        seen.dedup();
        seen
    }
}

pub(crate) fn id_token(number: u32, expiry: u64) -> String {
    let claims = json!({ "jti": number, "exp": expiry }).to_string();
    let signature = "x".repeat(100);
    format!("e30.{}.{signature}", BASE64_URL_SAFE_NO_PAD.encode(claims))
}

pub(crate) fn refresh_token(number: u32) -> String {
    format!("refresh+/={number}")
}

async fn serve_api(
    State(script): State<Shared>,
    uri: Uri,
    headers: HeaderMap,
) -> (StatusCode, Json<Value>) {
    let mut script = script.lock().unwrap();
    if let Some((file, text)) = script.rewrite.take() {
        std::fs::write(file, text).unwrap();
    }
    script.requests.push(headers.clone());
    let failure = |code: StatusCode, message: &str| {
        let status = json!({ "status": "Failure", "code": code.as_u16(), "message": message });
        (code, Json(status))
    };
    let user = headers.get("impersonate-user");
    if user.is_some_and(|user| user == FORBIDDEN_USER) {
        let message = "users \"root\" is forbidden: User \"me\" cannot impersonate resource \
                       \"users\" in API group \"\" at the cluster scope";
        failure(StatusCode::FORBIDDEN, message)
    } else if uri.path() == "/version" {
        (StatusCode::OK, Json(json!({ "gitVersion": "v1.37.0" })))
    } else if let Some(lease) = &script.lease
        && uri.path().contains("/leases/")
    {
        (StatusCode::OK, Json(lease.clone()))
    } else {
        failure(StatusCode::NOT_FOUND, "not found")
    }
}

async fn discover(State(script): State<Shared>) -> Json<Value> {
    Json(json!({ "token_endpoint": script.lock().unwrap().token_endpoint }))
}

async fn grant(
    State(script): State<Shared>,
    headers: HeaderMap,
    body: String,
) -> (StatusCode, Json<Value>) {
    let form: HashMap<_, _> = form_urlencoded::parse(body.as_bytes()).collect();
    let field = |key: &str| form.get(key).map(AsRef::as_ref);
    let mut script = script.lock().unwrap();
    let basic = format!("Basic {}", BASE64_STANDARD.encode("cli:s3+cr%2Bt%26"));
    let expected = match script.client_auth {
        ClientAuth::Basic => (Some(basic.as_str()), None, None),
        ClientAuth::Body => (None, Some("cli"), Some(SECRET)),
        ClientAuth::Public => (None, Some("cli"), None),
    };
    let sent = headers.get(header::AUTHORIZATION);
    let sent = sent.map(|it| it.to_str().unwrap());
    if (sent, field("client_id"), field("client_secret")) != expected
        || headers.contains_key("impersonate-user")
    {
        let error = json!({ "error": "invalid_client" });
        return (StatusCode::UNAUTHORIZED, Json(error));
    }
    if field("grant_type") != Some("refresh_token")
        || field("refresh_token") != Some(&refresh_token(script.refreshes))
    {
        let why = format!(
            "{} is already used",
            field("refresh_token").unwrap_or_default()
        );
        let error = json!({ "error": "invalid_grant", "error_description": why });
        return (StatusCode::BAD_REQUEST, Json(error));
    }
    script.refreshes += 1;
    let expiry = script.expiries.pop_front().unwrap_or(FUTURE);
    let mut tokens = json!({
        "id_token": id_token(script.refreshes, expiry),
        "refresh_token": refresh_token(script.refreshes),
    });
    tokens.as_object_mut().unwrap().remove(script.omit);
    (StatusCode::OK, Json(tokens))
}

struct Tls(TcpListener, TlsAcceptor);

impl Tls {
    async fn bind() -> (Self, String) {
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
        let config = ServerConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key.into());
        let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        (Self(listener, acceptor), own.cert.pem())
    }
}

impl Listener for Tls {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        loop {
            let (stream, peer) = Listener::accept(&mut self.0).await;
            if let Ok(stream) = self.1.accept(stream).await {
                return (stream, peer);
            }
        }
    }

    fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
