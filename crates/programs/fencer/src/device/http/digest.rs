//! Implements HTTP Digest authentication (RFC 7616), with SHA-256 and the quality of protection `auth`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use http::header::WWW_AUTHENTICATE;
use http::{Method, Response, StatusCode};
use swimlet_process::random_seed;

use super::DEVICE;
use crate::device::endpoint::{self, Endpoint};
use crate::device::{Credentials, Problem};
use crate::lock;

pub(super) struct Digest {
    username: String,
    password: String,
    /// The nonce of the last request. From firmware 2.0, a Shelly has room for 32 nonces, and then
    /// throttles clients that ask for a new one.
    pub(super) nonce: Arc<Mutex<Option<Nonce>>>,
}

/// A server's challenge, and how often it was answered.
pub(crate) struct Nonce {
    realm: String,
    value: String,
    opaque: Option<String>,
    /// The server rejected the previous nonce, and not the password.
    is_renewal: bool,
    count: u32,
}

impl Digest {
    pub(super) fn new(credentials: &Credentials) -> Result<Self, Problem> {
        let username = credentials.require("username")?;
        if username.contains(['"', '\\']) {
            let message = "a username for Digest cannot contain a quote or a backslash";
            return Err(Problem::misconfigured(message));
        }
        Ok(Self {
            username: username.to_owned(),
            password: credentials.require("password")?.to_owned(),
            nonce: Arc::default(),
        })
    }

    /// Sends the request, and once more if the server challenges it.
    pub(super) async fn send(
        &self,
        endpoint: &Endpoint,
        method: &Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Bytes>, Problem> {
        // A concurrent request gets a nonce of its own, so counts arrive in order.
        let mut nonce = lock(&self.nonce).take();
        for is_retry in [false, true] {
            let client_nonce = format!("{:016x}", random_seed());
            let answer = nonce
                .as_mut()
                .map(|nonce| self.answer(nonce, method, path, &client_nonce));
            let header = answer.as_deref().map(endpoint::authorization).transpose()?;
            let sent = endpoint.send(method, path, header.as_ref(), body.clone());
            let response = sent.await?;
            if response.status() != StatusCode::UNAUTHORIZED {
                if response.status().is_success() {
                    *lock(&self.nonce) = nonce;
                }
                return Ok(response);
            }
            let mut challenges = response.headers().get_all(WWW_AUTHENTICATE).into_iter();
            nonce = challenges.find_map(|header| Nonce::parse(header.to_str().ok()?));
            match &nonce {
                None => return Err(DEVICE.bad_answer("no Digest challenge for SHA-256")),
                Some(nonce) if is_retry && !nonce.is_renewal => return Ok(response),
                Some(_) => {}
            }
        }
        Err(DEVICE.bad_answer("a nonce that expired at once"))
    }

    /// Returns the `Authorization` header.
    fn answer(&self, nonce: &mut Nonce, method: &Method, path: &str, client_nonce: &str) -> String {
        nonce.count = nonce.count.wrapping_add(1);
        let (user, realm, value, count) = (&self.username, &nonce.realm, &nonce.value, nonce.count);
        let account = sha256(&format!("{user}:{realm}:{}", self.password));
        let request = sha256(&format!("{method}:{path}"));
        let response = sha256(&format!(
            "{account}:{value}:{count:08x}:{client_nonce}:auth:{request}"
        ));
        let opaque = nonce
            .opaque
            .as_ref()
            .map(|opaque| format!(", opaque=\"{opaque}\""));
        format!(
            "Digest username=\"{user}\", realm=\"{realm}\", nonce=\"{value}\", uri=\"{path}\", \
             algorithm=SHA-256, qop=auth, nc={count:08x}, cnonce=\"{client_nonce}\", \
             response=\"{response}\"{}",
            opaque.unwrap_or_default()
        )
    }
}

impl Nonce {
    /// Parses a `WWW-Authenticate` header that has one challenge and no escapes.
    fn parse(header: &str) -> Option<Self> {
        let (scheme, list) = header.split_once(' ')?;
        let mut is_quoted = false;
        let parameters = list.split(move |character| {
            is_quoted ^= character == '"';
            character == ',' && !is_quoted
        });
        let mut fields = BTreeMap::new();
        for (name, value) in parameters.filter_map(|parameter| parameter.split_once('=')) {
            let value = value.trim().trim_matches('"');
            if value.contains(['"', '\\']) {
                return None;
            }
            fields.insert(name.trim().to_ascii_lowercase(), value);
        }
        let field_is = |name, value| {
            fields
                .get(name)
                .is_some_and(|actual| actual.eq_ignore_ascii_case(value))
        };
        let is_supported = scheme.eq_ignore_ascii_case("Digest")
            && field_is("algorithm", "SHA-256")
            && fields
                .get("qop")?
                .split(',')
                .any(|qop| qop.trim() == "auth");
        let text = |name| fields.get(name).map(|value| (*value).to_owned());
        is_supported.then_some(Self {
            realm: text("realm")?,
            value: text("nonce")?,
            opaque: text("opaque"),
            is_renewal: field_is("stale", "true"),
            count: 0,
        })
    }
}

fn sha256(text: &str) -> String {
    let hash = digest(&SHA256, text.as_bytes());
    hash.as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_rfc_7616_has_its_response() {
        let challenge = r#"Digest realm="http-auth@example.org", qop="auth, auth-int", algorithm=SHA-256, nonce="7ypf/xlj9XXwfDPEoM4URrv/xwf94BcCAzFZH4GiTo0v", opaque="FQhe""#;
        let account = Digest {
            username: "Mufasa".to_owned(),
            password: "Circle of Life".to_owned(),
            nonce: Arc::default(),
        };
        let client_nonce = "f2/wE4q74E6zIJEtWaHKaf5wv/H5QzzpXusqGemxURZJ";
        let mut nonce = Nonce::parse(challenge).unwrap();
        let header = account.answer(&mut nonce, &Method::GET, "/dir/index.html", client_nonce);
        let response = "753927fa0e85d155564e2e272a28d1802ca10daf4496794697cf8db5856cb6c1";
        let end = format!(r#"response="{response}", opaque="FQhe""#);
        assert!(header.ends_with(&end), "{header}");
        for (from, to) in [
            ("SHA-256", "MD5"),
            ("Digest", "Basic"),
            ("auth, ", ""),
            ("nonce", "other"),
            ("FQhe", r#"a\"b"#),
        ] {
            assert!(Nonce::parse(&challenge.replace(from, to)).is_none(), "{to}");
        }
    }
}
