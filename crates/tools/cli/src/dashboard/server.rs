//! The status page's HTTP server: its files, its data routes and its access control.

use std::fmt;
use std::sync::Arc;

use axum::extract::{Path, Query, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde::Deserialize;
use swimlet_protocol::NodeName;

use super::upstream::{Fences, Upstream, UpstreamError};

/// The Content Security Policy: the page cannot contact another origin, be framed, or turn text
/// such as a node name into HTML or a script.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// The headers of every response.
const HEADERS: [(header::HeaderName, &str); 5] = [
    (header::CONTENT_SECURITY_POLICY, CSP),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    // The URL contains the secret.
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

/// Each file's path after the secret, its content type and its content.
const ASSETS: &[(&str, &str, &str)] = &[
    ("", HTML, include_str!("page/index.html")),
    ("page.css", CSS, include_str!("page/page.css")),
    ("page.js", SCRIPT, include_str!("page/page.js")),
    ("cluster.js", SCRIPT, include_str!("page/cluster.js")),
    ("fences.js", SCRIPT, include_str!("page/fences.js")),
    ("grid.js", SCRIPT, include_str!("page/grid.js")),
    ("incidents.js", SCRIPT, include_str!("page/incidents.js")),
    ("lists.js", SCRIPT, include_str!("page/lists.js")),
    ("network.js", SCRIPT, include_str!("page/network.js")),
    ("node.js", SCRIPT, include_str!("page/node.js")),
    ("request.js", SCRIPT, include_str!("page/request.js")),
    ("text.js", SCRIPT, include_str!("page/text.js")),
];

/// The secret in the page's URL. Every local user can reach the loopback port. A cookie would not
/// work, because browsers send it to every port of a host.
#[derive(Clone)]
pub(super) struct UrlSecret([u8; 16]);

/// The query string of `/live`.
#[derive(Deserialize)]
struct LiveParams {
    after: Option<String>,
}

impl UrlSecret {
    /// Generates a secret; `None` if the operating system provides no random bytes.
    pub(super) fn new() -> Option<Self> {
        let mut secret = [0; 16];
        let random = rustls::crypto::aws_lc_rs::default_provider().secure_random;
        random.fill(&mut secret).ok()?;
        Some(Self(secret))
    }

    /// Whether the first segment of `path` is the secret. Compares in constant time.
    fn matches_path(&self, path: &str) -> bool {
        let secret = self.to_string();
        let given = path.split('/').nth(1).unwrap_or_default();
        let difference = secret
            .bytes()
            .zip(given.bytes())
            .fold(0, |bits, (expected, actual)| bits | (expected ^ actual));
        given.len() == secret.len() && difference == 0
    }
}

impl fmt::Display for UrlSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Returns the routes, which all require the secret.
pub(super) fn router(upstream: Arc<Upstream>, secret: UrlSecret) -> Router {
    let assets = ASSETS
        .iter()
        .fold(Router::new(), |router, (name, kind, text)| {
            let asset = move || async move { ([(header::CONTENT_TYPE, *kind)], *text) };
            router.route(&format!("/{{key}}/{name}"), get(asset))
        });
    assets
        .route(
            "/{key}",
            get(async |Path(key): Path<String>| Redirect::temporary(&format!("/{key}/"))),
        )
        .route("/{key}/command.js", get(command_script))
        .route("/{key}/fences", get(fences))
        .route("/{key}/history", get(history))
        .route("/{key}/live", get(live))
        .route("/{key}/nodes/{name}", get(node))
        .route("/{key}/network", get(network))
        .with_state(upstream)
        .layer(middleware::from_fn_with_state(Arc::new(secret), authorize))
}

/// Requires the secret and a loopback `Host` header, and adds the security headers. The host check
/// prevents DNS rebinding.
async fn authorize(State(secret): State<Arc<UrlSecret>>, request: Request, next: Next) -> Response {
    let mut response = if !has_loopback_host(request.headers()) {
        (
            StatusCode::MISDIRECTED_REQUEST,
            "use 127.0.0.1 as the host name\n",
        )
            .into_response()
    } else if !secret.matches_path(request.uri().path()) {
        let message = "Not found. Use the full URL that the command printed.\n";
        (StatusCode::NOT_FOUND, message).into_response()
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

/// Ignores the port, which differs behind `ssh -L`.
fn has_loopback_host(headers: &HeaderMap) -> bool {
    let host = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    let name = host.map(|host| host.rsplit_once(':').map_or(host, |(name, _)| name));
    matches!(name, Some("127.0.0.1" | "localhost"))
}

/// Lets the page print commands as the plugin does.
async fn command_script() -> impl IntoResponse {
    let command = crate::caller::command("swimlet \0");
    let parts = serde_json::json!(command.split_once('\0'));
    let script = format!("export const command = (words) => {parts}.join(words);\n");
    ([(header::CONTENT_TYPE, SCRIPT)], script)
}

async fn live(
    State(upstream): State<Arc<Upstream>>,
    Query(LiveParams { after }): Query<LiveParams>,
) -> Response {
    // Validated, because it becomes part of the aggregator's URL.
    let is_revision = |after: &String| {
        after
            .bytes()
            .all(|byte| byte == b'-' || byte.is_ascii_alphanumeric())
    };
    to_response(upstream.live(after.filter(is_revision).as_deref()).await)
}

async fn fences(State(upstream): State<Arc<Upstream>>) -> Json<Fences> {
    Json(upstream.fences().await)
}

async fn history(State(upstream): State<Arc<Upstream>>) -> Response {
    Json(upstream.history().await).into_response()
}

async fn node(
    State(upstream): State<Arc<Upstream>>,
    Path((_, name)): Path<(String, String)>,
) -> Response {
    match name.parse::<NodeName>() {
        Ok(name) => to_response(upstream.node(name.as_str()).await),
        Err(error) => (StatusCode::BAD_REQUEST, format!("{error}\n")).into_response(),
    }
}

async fn network(State(upstream): State<Arc<Upstream>>) -> Response {
    Json(upstream.network().await).into_response()
}

fn to_response(result: Result<Vec<u8>, UpstreamError>) -> Response {
    match result {
        Ok(json) => ([(header::CONTENT_TYPE, "application/json")], json).into_response(),
        Err(error) => (StatusCode::BAD_GATEWAY, Json(error)).into_response(),
    }
}
