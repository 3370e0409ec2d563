//! Sends requests to one device's host and port, and to no other, whatever the device answers.
//!
//! No message quotes a path, a header or an answer, because each may contain a credential.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{ACCEPT, AGE, AUTHORIZATION, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, HOST};
use http::uri::Authority;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::Full;
use rustls::pki_types::ServerName;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{Credentials, Problem, UNAUTHORIZED, tls};

pub(super) const BAD_ANSWER: &str = "BadAnswer";

/// A URL without a user.
pub(super) struct Url {
    pub(super) is_https: bool,
    authority: Authority,
    pub(super) path: String,
}

impl Url {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let url = text.parse::<Uri>().ok()?;
        let authority = url
            .authority()
            .filter(|authority| !authority.as_str().contains('@'))?;
        let scheme = url
            .scheme_str()
            .filter(|scheme| ["http", "https"].contains(scheme))?;
        Some(Self {
            is_https: scheme == "https",
            authority: authority.clone(),
            path: url.path().to_owned(),
        })
    }

    pub(super) fn https(text: &str) -> Result<Self, Problem> {
        let url = Self::parse(text).filter(|url| url.is_https);
        url.ok_or_else(|| Problem::misconfigured("the url must be https://HOST[:PORT][/PATH]"))
    }

    pub(super) fn address(&self) -> &str {
        self.authority.as_str()
    }

    pub(super) fn has_origin_of(&self, other: &Self) -> bool {
        self.is_https == other.is_https && self.host_and_port() == other.host_and_port()
    }

    fn host_and_port(&self) -> (String, u16) {
        let host = self.authority.host().trim_matches(['[', ']']);
        let default = if self.is_https { 443 } else { 80 };
        let port = self.authority.port_u16().unwrap_or(default);
        (host.to_ascii_lowercase(), port)
    }
}

/// What messages call a kind of device, such as "the BMC".
#[derive(Clone, Copy)]
pub(super) struct DeviceKind(pub(super) &'static str);

impl DeviceKind {
    pub(super) fn bad_answer(self, what: &str) -> Problem {
        Problem::new(BAD_ANSWER, format!("{} answered with {what}", self.0))
    }

    /// Returns the body of a successful response to a request with this method.
    pub(super) fn body(self, method: &Method, response: Response<Bytes>) -> Result<Bytes, Problem> {
        match response.status().as_u16() {
            200..=299 => Ok(response.into_body()),
            403 if method != Method::GET => {
                let why = format!("{} forbids it to this account", self.0);
                Err(Problem::cannot_switch(&why))
            }
            401 | 403 => {
                let message = format!("{} rejected the credentials", self.0);
                Err(Problem::new(UNAUTHORIZED, message))
            }
            code => Err(self.bad_answer(&format!("HTTP {code}"))),
        }
    }

    /// Returns the JSON of a response to a GET, if it is complete and not from a cache.
    pub(super) fn fresh_json(self, response: Response<Bytes>) -> Result<Value, Problem> {
        let status = response.status();
        let is_cached = response.headers().get(AGE).is_some_and(|age| age != "0");
        let body = self.body(&Method::GET, response)?;
        if status != StatusCode::OK {
            return Err(self.bad_answer(&format!("HTTP {}", status.as_u16())));
        }
        if is_cached {
            return Err(self.bad_answer("a cached response"));
        }
        self.json(&body)
    }

    pub(super) fn json(self, body: &[u8]) -> Result<Value, Problem> {
        serde_json::from_slice(body).map_err(|_| self.bad_answer("invalid JSON"))
    }
}

/// One device's URL, and the certificates that the fencer trusts for it.
pub(super) struct Endpoint {
    pub(super) url: Url,
    kind: DeviceKind,
    /// `None` for http.
    tls: Option<TlsConnector>,
}

impl Endpoint {
    /// A Secret with `ca.crt` is used only for hosts that it certifies. Otherwise a policy could send a
    /// BMC's password to any address.
    pub(super) fn new(
        url: Url,
        kind: DeviceKind,
        credentials: &Credentials,
    ) -> Result<Self, Problem> {
        let tls = match (url.is_https, credentials.require("ca.crt")) {
            (true, bundle) => Some(
                tls::connector(bundle?)
                    .ok_or_else(|| Problem::misconfigured("ca.crt has no valid PEM certificate"))?,
            ),
            (false, Ok(_)) => {
                let message = "a Secret with ca.crt is never used for http";
                return Err(Problem::misconfigured(message));
            }
            (false, Err(_)) => None,
        };
        Ok(Self { url, kind, tls })
    }

    /// Sends one request, and follows no redirect.
    pub(super) async fn send(
        &self,
        method: &Method,
        path: &str,
        authorization: Option<&HeaderValue>,
        body: Bytes,
    ) -> Result<Response<Bytes>, Problem> {
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, self.url.address())
            .header(ACCEPT, "application/json")
            .header(CACHE_CONTROL, "no-cache")
            .header(CONTENT_TYPE, "application/json");
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        // hyper omits the length of an empty body, which some servers answer with 411.
        if method != Method::GET {
            request = request.header(CONTENT_LENGTH, body.len());
        }
        let request = request.body(Full::new(body));
        let request = request.map_err(|_| self.kind.bad_answer("an invalid link"))?;
        let (host, port) = self.url.host_and_port();
        let name = ServerName::try_from(host.clone());
        let name = name.map_err(|_| Problem::misconfigured("the url has an invalid host"))?;
        let stream = TcpStream::connect((host, port)).await;
        let stream = stream.map_err(|error| self.no_answer(&error))?;
        let response = match &self.tls {
            Some(connector) => {
                let stream = connector.connect(name, stream).await;
                let stream = stream.map_err(|error| tls::problem(&error))?;
                crate::http::exchange(stream, request).await
            }
            None => crate::http::exchange(stream, request).await,
        };
        response.map_err(|error| self.no_answer(&*error))
    }

    fn no_answer(&self, error: &dyn std::error::Error) -> Problem {
        Problem::new("NoAnswer", format!("cannot reach {}: {error}", self.kind.0))
    }
}

/// Returns the value of an `Authorization` header.
pub(super) fn authorization(text: &str) -> Result<HeaderValue, Problem> {
    let invalid = |_| Problem::misconfigured("a credential contains a control character");
    let mut value = HeaderValue::from_str(text).map_err(invalid)?;
    value.set_sensitive(true);
    Ok(value)
}

/// Returns the `Authorization` header for the Secret's `username` and `password`.
pub(super) fn basic(credentials: &Credentials) -> Result<HeaderValue, Problem> {
    let username = credentials.require("username")?;
    let login = format!("{username}:{}", credentials.require("password")?);
    authorization(&format!("Basic {}", STANDARD.encode(login)))
}
