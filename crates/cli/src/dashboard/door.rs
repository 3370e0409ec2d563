//! Whom the page is served to, and what it is made of.

use std::fmt;
use std::sync::Arc;

use axum::extract::{Path, Query, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde::Deserialize;
use swimlet_protocol::NodeName;

use super::way::{Fences, Silence, Way};

/// The page loads nothing from elsewhere, sends nothing elsewhere, stands in no other page, and
/// makes no text into HTML or a script, whatever a node is called.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// Headers of every answer.
const HEADERS: [(header::HeaderName, &str); 5] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    // The address is a secret.
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
    (
        header::HeaderName::from_static("cross-origin-resource-policy"),
        "same-origin",
    ),
];

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The page's parts, by their path after the key.
const PARTS: &[(&str, &str, &str)] = &[
    ("", HTML, include_str!("page/index.html")),
    ("page.css", CSS, include_str!("page/page.css")),
    ("page.js", SCRIPT, include_str!("page/page.js")),
    ("cluster.js", SCRIPT, include_str!("page/cluster.js")),
    ("fences.js", SCRIPT, include_str!("page/fences.js")),
    ("grid.js", SCRIPT, include_str!("page/grid.js")),
    ("lists.js", SCRIPT, include_str!("page/lists.js")),
    ("network.js", SCRIPT, include_str!("page/network.js")),
    ("node.js", SCRIPT, include_str!("page/node.js")),
    ("say.js", SCRIPT, include_str!("page/say.js")),
];

/// The secret in the page's address. Loopback is no identity: every user of this machine reaches
/// it. A cookie would not do, because browsers send it to every port.
#[derive(Clone)]
pub(super) struct Key([u8; 16]);

/// What the query for news may say.
#[derive(Deserialize)]
struct After {
    after: Option<String>,
}

impl Key {
    /// A fresh one; `None` if the operating system gives no randomness.
    pub(super) fn new() -> Option<Self> {
        let mut key = [0; 16];
        let random = rustls::crypto::ring::default_provider().secure_random;
        random.fill(&mut key).ok()?;
        Some(Self(key))
    }

    /// Whether a path begins with it, in a time that tells nothing of where it differs.
    fn opens(&self, path: &str) -> bool {
        let key = self.to_string();
        let given = path.split('/').nth(1).unwrap_or_default();
        let differ = key
            .bytes()
            .zip(given.bytes())
            .fold(0, |d, (a, b)| d | (a ^ b));
        given.len() == key.len() && differ == 0
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The page, its news and its nodes, for whoever has the key.
pub(super) fn router(way: Arc<Way>, key: Key) -> Router {
    let parts = PARTS
        .iter()
        .fold(Router::new(), |router, (name, kind, text)| {
            let part = move || async move { ([(header::CONTENT_TYPE, *kind)], *text) };
            router.route(&format!("/{{key}}/{name}"), get(part))
        });
    parts
        .route("/{key}/fences", get(fences))
        .route("/{key}/live", get(news))
        .route("/{key}/nodes/{name}", get(node))
        .route("/{key}/network", get(network))
        .with_state(way)
        .layer(middleware::from_fn_with_state(Arc::new(key), admit))
}

/// Lets those in who have the key, and came by this machine's own name: a page elsewhere can have
/// a name of its own lead here (DNS rebinding).
async fn admit(State(key): State<Arc<Key>>, request: Request, next: Next) -> Response {
    let mut response = if !is_from_here(request.headers()) {
        (
            StatusCode::MISDIRECTED_REQUEST,
            "use 127.0.0.1 as the host name\n",
        )
            .into_response()
    } else if !key.opens(request.uri().path()) {
        let told = "Not found. Use the full URL that `swimlet dashboard` printed.\n";
        (StatusCode::NOT_FOUND, told).into_response()
    } else {
        next.run(request).await
    };
    for (name, value) in HEADERS {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Whether the name asked for is this machine's loopback. Its port may be another's, by `ssh -L`.
fn is_from_here(headers: &HeaderMap) -> bool {
    let host = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    let name = host.map(|host| host.rsplit_once(':').map_or(host, |(name, _)| name));
    matches!(name, Some("127.0.0.1" | "localhost"))
}

async fn news(State(way): State<Arc<Way>>, Query(After { after }): Query<After>) -> Response {
    // It becomes part of another address.
    let is_revision = |after: &String| {
        after
            .bytes()
            .all(|b| b == b'-' || b.is_ascii_alphanumeric())
    };
    told(way.news(after.filter(is_revision).as_deref()).await)
}

async fn fences(State(way): State<Arc<Way>>) -> Json<Fences> {
    Json(way.fences().await)
}

async fn node(State(way): State<Arc<Way>>, Path((_, name)): Path<(String, String)>) -> Response {
    match name.parse::<NodeName>() {
        Ok(name) => told(way.node(name.as_str()).await),
        Err(error) => (StatusCode::BAD_REQUEST, format!("{error}\n")).into_response(),
    }
}

async fn network(State(way): State<Arc<Way>>) -> Response {
    Json(way.network().await).into_response()
}

fn told(answer: Result<Vec<u8>, Silence>) -> Response {
    match answer {
        Ok(json) => ([(header::CONTENT_TYPE, "application/json")], json).into_response(),
        Err(silence) => (StatusCode::BAD_GATEWAY, Json(silence)).into_response(),
    }
}
