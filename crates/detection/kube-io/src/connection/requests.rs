//! Requests whose responses are decoded into swimlet's own slim types.

use kube::Client;
use kube::api::{GetParams, ListParams};
use kube::core::Request;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use swimlet_kube_logic::CALL_TIMEOUT;

use super::fault::{self, Fault};

/// The pages of one list. With 20 slices in each, that is 150,000 pods in two address families and half-full slices,
/// three times over.
const PAGES_MAX: usize = 1_000;

/// One page of a list.
#[derive(Deserialize)]
pub(crate) struct List<T> {
    #[serde(default)]
    pub(crate) metadata: ListMetadata,
    pub(crate) items: Vec<T>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ListMetadata {
    pub(crate) resource_version: String,
    #[serde(rename = "continue")]
    next_page: String,
}

/// Sends a request with the timeout [`CALL_TIMEOUT`].
pub(crate) async fn send<T: DeserializeOwned>(
    client: &Client,
    request: Result<http::Request<Vec<u8>>, impl ToString>,
) -> Result<T, Fault> {
    let request = request.map_err(|error| Fault::Unusable(error.to_string()))?;
    fault::timed(CALL_TIMEOUT, client.request(request)).await
}

/// Reads an object of the collection at `path` live. `None` means that it does not exist, or its CRD does not.
pub(crate) async fn get<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    name: &str,
) -> Result<Option<T>, Fault> {
    match send(client, Request::new(path).get(name, &GetParams::default())).await {
        Err(Fault::NotFound) => Ok(None),
        read => read.map(Some),
    }
}

/// Lists the collection at `path`, and holds only one page at a time. Returns the list's resourceVersion.
pub(crate) async fn for_each<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    mut params: ListParams,
    mut visit: impl FnMut(T),
) -> Result<String, Fault> {
    for _ in 0..PAGES_MAX {
        let page: List<T> = send(client, Request::new(path).list(&params)).await?;
        page.items.into_iter().for_each(&mut visit);
        if page.metadata.next_page.is_empty() {
            return Ok(page.metadata.resource_version);
        }
        params = params.continue_token(&page.metadata.next_page);
    }
    Err(Fault::Unusable(format!(
        "{path} has more than {PAGES_MAX} pages"
    )))
}
