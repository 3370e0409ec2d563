//! Sends authenticated requests to one BMC, and follows its links and redirects on the same host.

use bytes::Bytes;
use http::header::LOCATION;
use http::{HeaderValue, Method, Response};
use serde_json::Value;

use crate::device::endpoint::{self, DeviceKind, Endpoint, Url};
use crate::device::{Credentials, Problem};

const BMC: DeviceKind = DeviceKind("the BMC");
/// iLO 4 redirects once, to add a trailing slash.
const REDIRECTS_MAX: usize = 3;

pub(super) struct Client {
    endpoint: Endpoint,
    pub(super) username: String,
    authorization: HeaderValue,
}

impl Client {
    /// Returns a client for the URL's host, and the URL's path.
    pub(super) fn new(url: &str, credentials: &Credentials) -> Result<(Self, String), Problem> {
        let url = Url::https(url)?;
        let path = url.path.clone();
        let client = Self {
            username: credentials.require("username")?.to_owned(),
            authorization: endpoint::basic(credentials)?,
            endpoint: Endpoint::new(url, BMC, credentials)?,
        };
        Ok((client, path))
    }

    pub(super) fn address(&self) -> &str {
        self.endpoint.url.address()
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, Problem> {
        Ok(self.get_with_path(path).await?.0)
    }

    /// Returns a resource, and its path after redirects.
    pub(super) async fn get_with_path(&self, path: &str) -> Result<(Value, String), Problem> {
        let (body, path) = self.send(Method::GET, path, Bytes::new()).await?;
        Ok((BMC.json(&body)?, path))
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
        let (mut path, login) = (path.to_owned(), Some(&self.authorization));
        for _ in 0..=REDIRECTS_MAX {
            let sent = self.endpoint.send(&method, &path, login, body.clone());
            let response = sent.await?;
            match response.status().as_u16() {
                301 | 302 | 307 | 308 => path = self.redirect(&response)?,
                _ => return Ok((BMC.body(&method, response)?, path)),
            }
        }
        Err(bad_answer("too many redirects"))
    }

    /// Returns the path that a redirect names on this host and port.
    fn redirect(&self, response: &Response<Bytes>) -> Result<String, Problem> {
        let location = response.headers().get(LOCATION);
        let location = location
            .and_then(|header| header.to_str().ok())
            .unwrap_or_default();
        match Url::parse(location) {
            Some(url) if url.has_origin_of(&self.endpoint.url) => Ok(url.path),
            None if is_path(location) => Ok(location.to_owned()),
            _ => Err(bad_answer("a redirect to another host, or to none")),
        }
    }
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
    BMC.bad_answer(what)
}
