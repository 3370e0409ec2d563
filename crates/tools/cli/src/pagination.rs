//! Reads a list page by page, so that at most two pages are in memory.

use std::io::Read as _;
use std::time::Duration;

use axum::http::header::CONTENT_ENCODING;
use flate2::read::GzDecoder;
use futures::future::OptionFuture;
use indicatif::ProgressBar;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use swimlet_kube_io::Fault;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::cluster::{API_TIMEOUT, Cluster, Response};
use crate::text::as_u64;

/// Objects per page: about 5 MB of JSON for pods, and 20 MB for Nodes with many images.
const PAGE_SIZE: usize = 500;
/// The largest page after decompression.
const PAGE_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// The start of a page, with room for the longest continue token.
const HEAD_BYTES: usize = 1_024;
/// The time limit of a whole list. A continue token is valid for 5 minutes or more.
const LIST_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Deserialize)]
struct ListPage<T> {
    #[serde(default)]
    metadata: ListMeta,
    items: Vec<T>,
}

/// Passes each object under `path` that matches the field selector `fields` to `visit`. After an
/// error, `visit` has seen only a part of them.
pub(super) async fn for_each<T: DeserializeOwned + Send + 'static>(
    cluster: &Cluster,
    path: &str,
    fields: Option<&str>,
    visit: impl FnMut(T),
) -> Result<(), Fault> {
    let selector = fields.map(|fields| ("fieldSelector", fields));
    let bar = ProgressBar::hidden();
    for_each_within(cluster, path, selector, LIST_TIMEOUT, &bar, visit).await
}

/// Like [`for_each`], with any query parameter as the selector, a time limit and a progress bar. The API
/// server reports the length of a list only without a selector.
pub(super) async fn for_each_within<T: DeserializeOwned + Send + 'static>(
    cluster: &Cluster,
    path: &str,
    selector: Option<(&str, &str)>,
    limit: Duration,
    bar: &ProgressBar,
    mut visit: impl FnMut(T),
) -> Result<(), Fault> {
    let fetch = async |token: Option<String>| {
        let query = form_urlencoded::Serializer::new(String::new())
            .append_pair("limit", &PAGE_SIZE.to_string())
            .extend_pairs(selector)
            .extend_pairs(token.map(|token| ("continue", token)))
            .finish();
        let (url, gzip) = (format!("{path}?{query}"), ("accept-encoding", "gzip"));
        cluster.send(&url, Some(gzip), API_TIMEOUT).await
    };
    let read_all = async {
        let mut response = fetch(None).await?;
        loop {
            // The API server encodes the next page while this one is decoded.
            let guessed_token = peek_token(&response);
            let next = OptionFuture::from(
                guessed_token
                    .is_some()
                    .then(|| fetch(guessed_token.clone())),
            );
            let current = async {
                let page = spawn_blocking(move || decode::<ListPage<T>>(response)).await;
                let page = page.map_err(|error| Fault::Unusable(error.to_string()))??;
                let read = bar.position() + as_u64(page.items.len());
                let remaining = page.metadata.remaining_item_count.unwrap_or_default();
                bar.set_length(read.saturating_add_signed(remaining));
                bar.set_position(read);
                page.items.into_iter().for_each(&mut visit);
                Ok::<_, Fault>(page.metadata.continue_.filter(|token| !token.is_empty()))
            };
            let (next, token) = tokio::join!(next, current);
            response = match (token?, next) {
                (None, _) => return Ok(()),
                (token, Some(next)) if token == guessed_token => next?,
                (token, _) => fetch(token).await?,
            };
        }
    };
    timeout(limit, read_all)
        .await
        .unwrap_or(Err(Fault::Timeout(limit)))
}

/// Reads one object, or a list that needs no pages.
pub(super) async fn get(cluster: &Cluster, path: &str, limit: Duration) -> Result<Value, Fault> {
    decode(cluster.send(path, None, limit).await?)
}

/// Guesses the continue token from the start of a compressed page. Other pages are small.
fn peek_token(response: &Response) -> Option<String> {
    let mut head = [0; HEAD_BYTES];
    GzDecoder::new(response.body.as_slice())
        .read_exact(&mut head)
        .ok()?;
    let head = String::from_utf8_lossy(&head);
    let (_, rest) = head.split_once(r#""continue":""#)?;
    Some(rest.split_once('"')?.0.to_owned())
}

fn decode<T: DeserializeOwned>(mut response: Response) -> Result<T, Fault> {
    let encoding = response.headers.get(CONTENT_ENCODING);
    if encoding.is_some_and(|encoding| encoding == "gzip") {
        let compressed = std::mem::take(&mut response.body);
        let mut text = GzDecoder::new(compressed.as_slice()).take(PAGE_BYTES_MAX);
        let read = text.read_to_end(&mut response.body);
        read.map_err(|error| Fault::Unusable(error.to_string()))?;
    }
    let message = || response.status().unwrap_or_else(|| response.text());
    match response.code {
        200 => response
            .json()
            .map_err(|error| Fault::Unusable(error.to_string())),
        403 => Err(Fault::Forbidden { message: message() }),
        code => Err(Fault::Refused {
            code,
            message: message(),
        }),
    }
}
