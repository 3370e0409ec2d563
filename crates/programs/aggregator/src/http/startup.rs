//! Adds `/v1` to a server that is already running, for the kubelet's probes.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use swimlet_api::v1;
use tower::ServiceExt;

/// Routes that answer 503 until they are set.
#[derive(Clone, Default)]
pub(crate) struct LateRoutes(Arc<OnceLock<Router>>);

impl LateRoutes {
    /// Returns `router`, with these routes for every path that it does not know.
    pub(crate) fn behind(&self, router: Router) -> Router {
        let routes = self.clone();
        router.fallback(move |request: Request| routes.respond(request))
    }

    pub(crate) fn set(self, routes: Router) {
        self.0.get_or_init(|| routes);
    }

    async fn respond(self, request: Request) -> Response {
        let Some(routes) = self.0.get().cloned() else {
            let version = [(v1::VERSION_HEADER, env!("CARGO_PKG_VERSION"))];
            let message = "the aggregator is starting, and may be waiting for its certificate\n";
            return (StatusCode::SERVICE_UNAVAILABLE, version, message).into_response();
        };
        routes.oneshot(request).await.into_response()
    }
}
