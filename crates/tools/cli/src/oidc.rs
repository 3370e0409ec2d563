//! The kubeconfig's `oidc` auth provider: refreshes an expired ID token, as kubectl does.
//!
//! kube's own `oidc` feature keeps a rotated refresh token only in memory. With a provider whose
//! refresh tokens are single-use, it would end kubectl's login. It also ignores the provider's CA
//! and needs a client secret.

mod provider;
mod store;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::http::{HeaderValue, Request, header};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jiff::Timestamp;
use kube::Client;
use kube::client::Body;
use kube::config::AuthInfo;
use swimlet_kube_io::LoadedKubeconfig;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tower::BoxError;

use store::Store;

const ID_TOKEN: &str = "id-token";
const REFRESH_TOKEN: &str = "refresh-token";
/// A token is refreshed this many seconds before it expires, so that it outlives the request.
const EXPIRY_MARGIN_S: f64 = 10.0;
/// The limit for discovery and the token request together.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(20);

/// The `config` of an `oidc` auth provider.
#[derive(Clone)]
struct Settings(HashMap<String, String>);

/// A login that can be refreshed.
pub(super) struct Session {
    store: Store,
    /// Locked during a refresh, so that concurrent requests use a refresh token only once.
    id_token: Arc<Mutex<String>>,
}

impl Session {
    /// Takes over authentication if the user has an OIDC refresh token. Any other user is left to
    /// kube, which sends an ID token as it is.
    pub(super) fn take(loaded: &mut LoadedKubeconfig) -> Option<Self> {
        let auth = &mut loaded.config.auth_info;
        let settings = Settings::of(auth)?;
        settings.get(REFRESH_TOKEN)?;
        let store = Store::new(loaded.files.clone(), loaded.user.clone()?);
        // The auth provider has precedence over these, and kube would overwrite our header.
        (auth.auth_provider, auth.exec, auth.username) = (None, None, None);
        (auth.token, auth.token_file) = (None, None);
        let id_token = settings.get(ID_TOKEN).unwrap_or_default().to_owned();
        Some(Self {
            store,
            id_token: Arc::new(Mutex::new(id_token)),
        })
    }

    /// Returns a client that sends each request through `inner` with a current ID token. Fails if
    /// there is no such token now.
    pub(super) async fn authenticate(self, inner: Client) -> anyhow::Result<Client> {
        self.header().await?;
        let session = Arc::new(self);
        let namespace = inner.default_namespace().to_owned();
        let service = tower::service_fn(move |mut request: Request<Body>| {
            let (session, inner) = (session.clone(), inner.clone());
            async move {
                let value = session.header().await?;
                request.headers_mut().insert(header::AUTHORIZATION, value);
                Ok::<_, BoxError>(inner.send(request).await?)
            }
        });
        Ok(Client::new(service, namespace))
    }

    async fn header(&self) -> anyhow::Result<HeaderValue> {
        let mut token = self.id_token.clone().lock_owned().await;
        if has_expired(&token, Timestamp::now()) {
            let store = self.store.clone();
            #[expect(
                clippy::disallowed_methods,
                reason = "a request that times out must not cancel the refresh and lose its tokens"
            )]
            let refreshed = tokio::spawn(async move {
                *token = refresh(&store).await?;
                anyhow::Ok(token)
            });
            token = refreshed.await?.context("cannot refresh the OIDC token")?;
        }
        let value = HeaderValue::try_from(format!("Bearer {}", *token));
        let mut value = value.context("the OIDC ID token is malformed; log in again")?;
        value.set_sensitive(true);
        Ok(value)
    }
}

impl Settings {
    fn of(auth: &AuthInfo) -> Option<Self> {
        let provider = auth.auth_provider.as_ref()?;
        (provider.name == "oidc").then(|| Self(provider.config.clone()))
    }

    fn get(&self, key: &str) -> Option<&str> {
        let value = self.0.get(key).map(String::as_str);
        value.filter(|value| !value.is_empty())
    }

    fn require(&self, key: &str) -> anyhow::Result<&str> {
        self.get(key)
            .with_context(|| format!("the kubeconfig's auth provider has no {key}"))
    }
}

/// Returns a new ID token, and leaves it in the kubeconfig with the new refresh token.
async fn refresh(store: &Store) -> anyhow::Result<String> {
    // kubectl may have refreshed the tokens since they were read.
    let (file, settings) = store.read()?;
    let stored = settings.get(ID_TOKEN).unwrap_or_default();
    if !has_expired(stored, Timestamp::now()) {
        return Ok(stored.to_owned());
    }
    // Do not use up the refresh token unless its successor can be saved.
    store.write(file, &[]).await?;
    let tokens = timeout(PROVIDER_TIMEOUT, provider::refresh(&settings)).await;
    let tokens = tokens.ok().with_context(|| {
        format!("the identity provider did not respond within {PROVIDER_TIMEOUT:?}")
    })??;
    let new = [
        (ID_TOKEN, tokens.id_token.as_str()),
        (REFRESH_TOKEN, tokens.refresh_token.as_str()),
    ];
    let new: Vec<_> = new
        .into_iter()
        .filter(|(_, token)| !token.is_empty())
        .collect();
    store.write(file, &new).await?;
    anyhow::ensure!(
        !tokens.id_token.is_empty(),
        "the identity provider returned no ID token; log in again with the scope `openid`"
    );
    Ok(tokens.id_token)
}

/// Whether `token` is missing or about to expire. A token with an unreadable expiry is left
/// to the API server.
fn has_expired(token: &str, now: Timestamp) -> bool {
    let expiry = || {
        let claims = token.split('.').nth(1)?.trim_end_matches('=');
        let claims = BASE64_URL_SAFE_NO_PAD.decode(claims).ok()?;
        let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
        claims.get("exp")?.as_f64()
    };
    let now = now.as_duration().as_secs_f64();
    token.is_empty() || expiry().is_some_and(|expiry| expiry <= now + EXPIRY_MARGIN_S)
}
