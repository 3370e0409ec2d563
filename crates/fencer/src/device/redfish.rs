//! A machine's BMC, through the DMTF Redfish API.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST};
use http::uri::Authority;
use http::{Method, Request, Uri};
use http_body_util::Full;
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{Credentials, Device, Problem, State, tls};

const SERVICE_ROOT: &str = "/redfish/v1/";

/// One system of a BMC. Every reading and every command first checks the system's UUID.
pub struct Redfish {
    authority: Authority,
    /// The system's path; `None` for the BMC's only system.
    system: Option<String>,
    uuid: u128,
    authorization: String,
    tls: TlsConnector,
}

impl Redfish {
    /// Prepares requests to the system at `url`, which must report `uuid`.
    ///
    /// # Errors
    /// If the URL or the UUID is invalid, or `username`, `password` or `ca.crt` is missing.
    pub fn new(url: &str, uuid: &str, credentials: &Credentials) -> Result<Self, Problem> {
        let url = url
            .parse::<Uri>()
            .ok()
            .filter(|url| url.scheme_str() == Some("https"));
        let parts = url
            .as_ref()
            .and_then(|url| Some((url.authority()?, url.path())));
        let parts = parts.filter(|(authority, _)| !authority.as_str().contains('@'));
        let (authority, path) = parts
            .ok_or_else(|| Problem::misconfigured("the url must be https://HOST[:PORT][/PATH]"))?;
        let login = [
            credentials.require("username")?,
            credentials.require("password")?,
        ];
        Ok(Self {
            authority: authority.clone(),
            system: (!matches!(path.trim_end_matches('/'), "" | "/redfish/v1"))
                .then(|| path.to_owned()),
            uuid: parse_uuid(uuid)
                .ok_or_else(|| Problem::misconfigured("the systemUUID is invalid"))?,
            authorization: format!("Basic {}", STANDARD.encode(login.join(":"))),
            tls: tls::connector(credentials.require("ca.crt")?)
                .ok_or_else(|| Problem::misconfigured("ca.crt has no valid PEM certificate"))?,
        })
    }

    async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes, Problem> {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, self.authority.as_str())
            .header(AUTHORIZATION, &self.authorization)
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(body))
            .map_err(|_| bad_answer("an invalid link"))?;
        let host = self.authority.host().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned());
        let name = name.map_err(|_| Problem::misconfigured("the url has an invalid host"))?;
        let stream = TcpStream::connect((host, self.authority.port_u16().unwrap_or(443))).await;
        let stream = stream.map_err(|error| no_answer(&error))?;
        let stream = self.tls.connect(name, stream).await;
        let stream =
            stream.map_err(|error| Problem::new("TLSFailed", format!("TLS failed: {error}")))?;
        let response = crate::http::exchange(stream, request).await;
        let response = response.map_err(|error| no_answer(&*error))?;
        match response.status().as_u16() {
            200..300 => Ok(response.into_body()),
            401 | 403 => Err(Problem::new(
                "Unauthorized",
                "the BMC rejected the credentials",
            )),
            code => Err(bad_answer(&format!("HTTP {code}"))),
        }
    }

    async fn get(&self, path: &str) -> Result<Value, Problem> {
        let body = self.send(Method::GET, path, Bytes::new()).await?;
        serde_json::from_slice(&body).map_err(|_| bad_answer("invalid JSON"))
    }

    async fn only_system(&self) -> Result<Value, Problem> {
        let root = self.get(SERVICE_ROOT).await?;
        let systems = self.get(link(&root["Systems"]["@odata.id"])?).await?;
        match systems["Members"].as_array().map(Vec::as_slice) {
            Some([system]) => self.get(link(&system["@odata.id"])?).await,
            _ => Err(Problem::misconfigured(
                "the BMC does not have exactly one system; add the system's path to the url",
            )),
        }
    }

    /// Reads the system, and checks that it is the expected machine.
    async fn system(&self) -> Result<Value, Problem> {
        let system = match &self.system {
            Some(path) => self.get(path).await?,
            None => self.only_system().await?,
        };
        let uuid = system["UUID"].as_str().and_then(parse_uuid);
        let uuid = uuid.ok_or_else(|| bad_answer("a system without a valid UUID"))?;
        if self.uuid != uuid && self.uuid != swap_fields(uuid) {
            let message = format!("the BMC's system is {uuid:032x}, not {:032x}", self.uuid);
            return Err(Problem::new("UUIDMismatch", message));
        }
        Ok(system)
    }
}

impl Device for Redfish {
    fn read(&self) -> BoxFuture<'_, Result<State, Problem>> {
        Box::pin(async {
            match self.system().await?["PowerState"].as_str() {
                Some("Off") => Ok(State::Off),
                Some("On" | "PoweringOn" | "PoweringOff" | "Paused") => Ok(State::On),
                _ => Err(bad_answer("an unknown PowerState")),
            }
        })
    }

    fn switch(&self, to: State) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async move {
            let system = self.system().await?;
            let target = link(&system["Actions"]["#ComputerSystem.Reset"]["target"])?;
            let body = json!({"ResetType": if to == State::On { "On" } else { "ForceOff" }});
            self.send(Method::POST, target, body.to_string().into())
                .await
                .map(drop)
        })
    }
}

fn bad_answer(what: &str) -> Problem {
    Problem::new("BadAnswer", format!("the BMC answered with {what}"))
}

fn no_answer(error: &dyn std::error::Error) -> Problem {
    Problem::new("NoAnswer", format!("cannot reach the BMC: {error}"))
}

/// Accepts only a path, so that a BMC cannot direct a request elsewhere.
fn link(value: &Value) -> Result<&str, Problem> {
    let path = value
        .as_str()
        .filter(|path| path.starts_with('/') && !path.starts_with("//"));
    path.ok_or_else(|| bad_answer("a missing or invalid link"))
}

/// Parses a UUID. All zeros and all ones mean that the firmware has none.
fn parse_uuid(text: &str) -> Option<u128> {
    let digits = text.replace('-', "");
    let uuid = u128::from_str_radix(&digits, 16).ok();
    uuid.filter(|uuid| digits.len() == 32 && ![0, u128::MAX].contains(uuid))
}

/// Reverses the first three fields. SMBIOS stores them little-endian, and firmware and BMCs do not
/// always agree on that.
fn swap_fields(uuid: u128) -> u128 {
    let mut bytes = uuid.to_be_bytes();
    for field in [0..4, 4..6, 6..8] {
        bytes[field].reverse();
    }
    u128::from_be_bytes(bytes)
}
