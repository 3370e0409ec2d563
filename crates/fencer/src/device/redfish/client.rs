//! Authenticated requests to one BMC. They reach no other host, whatever the BMC answers.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, LOCATION};
use http::uri::Authority;
use http::{Method, Request, Response, Uri};
use http_body_util::Full;
use rustls::pki_types::ServerName;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::device::{Credentials, Problem, UNAUTHORIZED, tls};

pub(super) const BAD_ANSWER: &str = "BadAnswer";
/// iLO 4 redirects once, to add a trailing slash.
const REDIRECTS_MAX: usize = 3;

pub(super) struct Client {
    authority: Authority,
    pub(super) username: String,
    authorization: String,
    tls: TlsConnector,
}

impl Client {
    /// Returns a client for the URL's host, and the URL's path.
    pub(super) fn new(url: &str, credentials: &Credentials) -> Result<(Self, String), Problem> {
        let (authority, path) = split(url)
            .ok_or_else(|| Problem::misconfigured("the url must be https://HOST[:PORT][/PATH]"))?;
        let username = credentials.require("username")?.to_owned();
        let login = format!("{username}:{}", credentials.require("password")?);
        let client = Self {
            authority,
            username,
            authorization: format!("Basic {}", STANDARD.encode(login)),
            tls: tls::connector(credentials.require("ca.crt")?)
                .ok_or_else(|| Problem::misconfigured("ca.crt has no valid PEM certificate"))?,
        };
        Ok((client, path))
    }

    pub(super) fn address(&self) -> &str {
        self.authority.as_str()
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, Problem> {
        Ok(self.get_with_path(path).await?.0)
    }

    /// Returns a resource, and its path after redirects.
    pub(super) async fn get_with_path(&self, path: &str) -> Result<(Value, String), Problem> {
        let (body, path) = self.send(Method::GET, path, Bytes::new()).await?;
        let resource = serde_json::from_slice(&body).map_err(|_| bad_answer("invalid JSON"))?;
        Ok((resource, path))
    }

    pub(super) async fn post(&self, path: &str, body: &Value) -> Result<(), Problem> {
        let sent = self.send(Method::POST, path, body.to_string().into());
        sent.await.map(drop)
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<(Bytes, String), Problem> {
        let mut path = path.to_owned();
        for _ in 0..=REDIRECTS_MAX {
            let response = self.exchange(method.clone(), &path, body.clone()).await?;
            match response.status().as_u16() {
                200..=299 => return Ok((response.into_body(), path)),
                301 | 302 | 307 | 308 => path = self.redirect(&response)?,
                403 if method == Method::POST => {
                    return Err(cannot_switch("the BMC forbids it to this account"));
                }
                401 | 403 => {
                    let message = "the BMC rejected the credentials";
                    return Err(Problem::new(UNAUTHORIZED, message));
                }
                code => return Err(bad_answer(&format!("HTTP {code}"))),
            }
        }
        Err(bad_answer("too many redirects"))
    }

    /// Returns the path that a redirect names on this host and port.
    fn redirect(&self, response: &Response<Bytes>) -> Result<String, Problem> {
        let location = response.headers().get(LOCATION);
        let location = location.and_then(|it| it.to_str().ok()).unwrap_or_default();
        match split(location) {
            Some((authority, path)) if endpoint(&authority) == endpoint(&self.authority) => {
                Ok(path)
            }
            None if is_path(location) => Ok(location.to_owned()),
            _ => Err(bad_answer("a redirect to another host, or to none")),
        }
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Bytes>, Problem> {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, self.authority.as_str())
            .header(AUTHORIZATION, &self.authorization)
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(body))
            .map_err(|_| bad_answer("an invalid link"))?;
        let (host, port) = endpoint(&self.authority);
        let name = ServerName::try_from(host.clone());
        let name = name.map_err(|_| Problem::misconfigured("the url has an invalid host"))?;
        let stream = TcpStream::connect((host, port)).await;
        let stream = stream.map_err(|error| no_answer(&error))?;
        let stream = self.tls.connect(name, stream).await;
        let stream = stream.map_err(|error| tls::problem(&error))?;
        let response = crate::http::exchange(stream, request).await;
        response.map_err(|error| no_answer(&*error))
    }
}

/// Returns the authority and the path of an https URL without a user.
fn split(url: &str) -> Option<(Authority, String)> {
    let url = url.parse::<Uri>().ok()?;
    let authority = url.authority().filter(|it| !it.as_str().contains('@'))?;
    (url.scheme_str() == Some("https")).then(|| (authority.clone(), url.path().to_owned()))
}

fn endpoint(authority: &Authority) -> (String, u16) {
    let host = authority.host().trim_matches(['[', ']']);
    (
        host.to_ascii_lowercase(),
        authority.port_u16().unwrap_or(443),
    )
}

fn is_path(text: &str) -> bool {
    text.starts_with('/') && !text.starts_with("//")
}

/// Accepts only a path, so that a BMC cannot direct a request elsewhere.
pub(super) fn link(value: &Value) -> Result<&str, Problem> {
    let path = value.as_str().filter(|path| is_path(path));
    path.ok_or_else(|| bad_answer("a missing or invalid link"))
}

pub(super) fn bad_answer(what: &str) -> Problem {
    Problem::new(BAD_ANSWER, format!("the BMC answered with {what}"))
}

pub(super) fn cannot_switch(why: &str) -> Problem {
    Problem::new("CannotSwitch", format!("cannot switch the power: {why}"))
}

fn no_answer(error: &dyn std::error::Error) -> Problem {
    Problem::new("NoAnswer", format!("cannot reach the BMC: {error}"))
}
