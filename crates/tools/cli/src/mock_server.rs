//! A mock API server made from one function. The fake API server has no pagination, webhooks or dry
//! runs.

use std::io::Write as _;
use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{Request, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use kube::client::Body;
use serde_json::{Value, json};

use crate::cluster::Cluster;

/// kube-apiserver compresses larger responses, if the client accepts that.
const GZIP_ABOVE: usize = 128 * 1024;

pub(super) fn cluster(
    serve: impl Fn(&Parts, &[u8]) -> Response<Vec<u8>> + Send + Sync + 'static,
) -> Cluster {
    let serve = Arc::new(serve);
    let service = tower::service_fn(move |request: Request<Body>| {
        let serve = Arc::clone(&serve);
        async move {
            let (parts, body) = request.into_parts();
            let body = body.collect_bytes().await.unwrap();
            Ok::<_, !>(serve(&parts, &body).map(Body::from))
        }
    });
    Cluster {
        client: kube::Client::new(service, "default"),
        server: String::new(),
        version: String::new(),
        namespace: "swimlet-system".to_owned(),
        lease: String::new(),
        ahead_s: None,
        impersonates: false,
    }
}

pub(super) fn ok(object: &Value) -> Response<Vec<u8>> {
    Response::new(object.to_string().into_bytes())
}

pub(super) fn refusal(code: u16, message: &str) -> Response<Vec<u8>> {
    let mut status =
        json!({ "kind": "Status", "status": "Failure", "code": code, "message": message });
    if code == 404 {
        status["reason"] = json!("NotFound");
    }
    let mut response = ok(&status);
    *response.status_mut() = code.try_into().unwrap();
    response
}

/// The requested page of a list of `total` objects.
pub(super) fn page(
    request: &Parts,
    total: usize,
    item: impl Fn(usize) -> String,
) -> Response<Vec<u8>> {
    let number = |key: &str| {
        let mut pairs = form_urlencoded::parse(request.uri.query()?.as_bytes());
        let (_, value) = pairs.find(|(name, _)| name == key)?;
        value.parse::<usize>().ok()
    };
    let from = number("continue").unwrap_or(0);
    let to = number("limit").map_or(total, |limit| total.min(from + limit));
    let metadata = json!({ "continue": (to < total).then(|| to.to_string()) });
    let items = (from..to).map(item).collect::<Vec<_>>().join(",");
    let text = format!(r#"{{"metadata":{metadata},"items":[{items}]}}"#);
    let accepted = request.headers.get("accept-encoding");
    if text.len() <= GZIP_ABOVE || accepted.is_none_or(|encoding| encoding != "gzip") {
        return Response::new(text.into_bytes());
    }
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(text.as_bytes()).unwrap();
    let response = Response::builder().header("content-encoding", "gzip");
    response.body(packed.finish().unwrap()).unwrap()
}

/// A cluster in which every list has these objects.
pub(super) fn listing(items: Vec<Value>) -> Cluster {
    cluster(move |request, _| page(request, items.len(), |index| items[index].to_string()))
}
