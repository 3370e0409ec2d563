//! The refresh grant (RFC 6749, section 6) at an OpenID Connect provider.

use anyhow::{Context, bail, ensure};
use axum::http::{Request, StatusCode, Uri, header, request};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use form_urlencoded::{Serializer, byte_serialize};
use kube::Config;
use kube::client::Body;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::Value;
use swimlet_kube_io::{client_of, proxy_to, without_login};

use super::{REFRESH_TOKEN, Settings};

const FORM: &str = "application/x-www-form-urlencoded";
/// The most that is read of a response; real ones have a few kilobytes.
const BODY_BYTES_MAX: usize = 1024 * 1024;
/// The most that is shown of the provider's error message.
const REASON_CHARS_MAX: usize = 200;

/// The tokens of a response. One that the provider left out is empty.
pub(super) struct Tokens {
    pub(super) id_token: String,
    pub(super) refresh_token: String,
}

/// Exchanges the refresh token for new tokens.
pub(super) async fn refresh(settings: &Settings) -> anyhow::Result<Tokens> {
    let client_id = settings.require("client-id")?;
    let refresh_token = settings.require(REFRESH_TOKEN)?;
    let secret = settings.get("client-secret");
    let endpoint = token_endpoint(settings).await?;
    let grant = [
        ("grant_type", "refresh_token"),
        ("refresh_token", refresh_token),
    ];
    let form = |more: &[(&str, &str)]| {
        let pairs = grant.iter().chain(more);
        Serializer::new(String::new()).extend_pairs(pairs).finish()
    };
    let post = || Request::post(&endpoint).header(header::CONTENT_TYPE, FORM);
    let id = ("client_id", client_id);
    let (status, body) = match secret {
        None => send(settings, post(), form(&[id])).await?,
        Some(secret) => {
            let request = post().header(header::AUTHORIZATION, basic(client_id, secret));
            let (status, body) = send(settings, request, form(&[])).await?;
            // Some providers accept the client's credentials only in the body.
            if status.is_client_error() && body["error"] != "invalid_grant" {
                send(settings, post(), form(&[id, ("client_secret", secret)])).await?
            } else {
                (status, body)
            }
        }
    };
    let text = |key: &str| body[key].as_str().unwrap_or_default().to_owned();
    if status.is_client_error() {
        let reason = format!("{status} {} {}", text("error"), text("error_description"));
        // Some providers quote what they reject.
        let sent = [refresh_token].into_iter().chain(secret);
        let reason = sent.fold(reason, |reason, sent| {
            reason.replace(sent, "***").replace(&encode(sent), "***")
        });
        let reason: String = reason.trim().chars().take(REASON_CHARS_MAX).collect();
        bail!("{endpoint} returned {reason}; log in again");
    }
    ensure!(status.is_success(), "{endpoint} returned {status}");
    Ok(Tokens {
        id_token: text("id_token"),
        refresh_token: text("refresh_token"),
    })
}

fn encode(text: &str) -> String {
    byte_serialize(text.as_bytes()).collect()
}

fn basic(client_id: &str, secret: &str) -> String {
    let [user, password] = [client_id, secret].map(encode);
    let encoded = BASE64_STANDARD.encode(format!("{user}:{password}"));
    format!("Basic {encoded}")
}

async fn token_endpoint(settings: &Settings) -> anyhow::Result<Uri> {
    let issuer = without_login(settings.require("idp-issuer-url")?);
    let issuer = issuer.trim_end_matches('/');
    let url = format!("{issuer}/.well-known/openid-configuration");
    let url: Uri = url.parse().context("idp-issuer-url is not a URL")?;
    let (status, body) = send(settings, Request::get(&url), String::new()).await?;
    let endpoint = body["token_endpoint"].as_str();
    let endpoint = endpoint.and_then(|url| url.parse::<Uri>().ok());
    let endpoint = endpoint.with_context(|| {
        format!("{url} returned {status} and no token endpoint; check idp-issuer-url")
    })?;
    ensure!(
        endpoint.scheme_str() == Some("https") || url.scheme_str() == Some("http"),
        "the token endpoint {endpoint} does not use HTTPS"
    );
    Ok(endpoint)
}

/// Sends one request, without any of the cluster's credentials. A response that is not JSON is
/// returned as null.
async fn send(
    settings: &Settings,
    request: request::Builder,
    body: String,
) -> anyhow::Result<(StatusCode, Value)> {
    let request = request.header(header::ACCEPT, "application/json");
    let request = request.body(Body::from(body.into_bytes()))?;
    let url = request.uri().clone();
    let (Some(scheme), Some(authority)) = (url.scheme(), url.authority()) else {
        bail!("{url} is not an absolute URL; check idp-issuer-url");
    };
    // The client takes the scheme and host from its configuration, and the path from the request.
    let mut config = Config::new(format!("{scheme}://{authority}").parse()?);
    config.root_cert = roots(settings)?;
    config.proxy_url = proxy_to(&url);
    let response = client_of(config)?
        .send(request)
        .await
        .map_err(swimlet_kube_io::fault_of);
    let response = response.with_context(|| format!("cannot reach {url}"))?;
    let (parts, body) = response.into_parts();
    let body = axum::body::to_bytes(axum::body::Body::new(body), BODY_BYTES_MAX).await;
    let body = body.with_context(|| format!("cannot read the response of {url}"))?;
    let body = serde_json::from_slice(&body).unwrap_or_default();
    Ok((parts.status, body))
}

/// The provider's CA certificates; `None` selects those of the system.
fn roots(settings: &Settings) -> anyhow::Result<Option<Vec<Vec<u8>>>> {
    let pem = if let Some(data) = settings.get("idp-certificate-authority-data") {
        let decoded = BASE64_STANDARD.decode(data);
        decoded.context("idp-certificate-authority-data is not base64")?
    } else if let Some(path) = settings.get("idp-certificate-authority") {
        std::fs::read(path).with_context(|| format!("cannot read {path}"))?
    } else {
        return Ok(None);
    };
    let roots = CertificateDer::pem_slice_iter(&pem)
        .map(|root| root.map(|certificate| certificate.to_vec()));
    let roots = roots.collect::<Result<Vec<_>, _>>().ok();
    let roots = roots.filter(|roots| !roots.is_empty());
    let roots = roots.context("the identity provider's CA is not a PEM certificate")?;
    Ok(Some(roots))
}
