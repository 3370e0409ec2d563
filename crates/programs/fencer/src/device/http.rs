//! Reads and switches a device whose JSON API the policy describes, such as a smart plug.

mod digest;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use http::{HeaderValue, Method, Response};
use serde_json::Value;
use swimlet_policy::{self as policy, HttpAuthentication, HttpMethod, HttpTarget, Risk};

use self::digest::Digest;
pub(super) use self::digest::Nonce;
use super::endpoint::{self, DeviceKind, Endpoint, Url};
use super::{Credentials, Device, Problem, READ_TIMEOUT, State, with_timeout};

const DEVICE: DeviceKind = DeviceKind("the device");
/// The smallest load that may be a running machine. Meters show tenths of a watt without any load.
const LOAD_MIN_WATTS: f64 = 1.0;

/// One device. Every reading and every command first checks its identity. It follows no redirect,
/// because that could lead to another outlet.
pub struct Http<'a> {
    settings: &'a policy::Http,
    identity: &'a str,
    endpoint: Endpoint,
    login: Login,
}

enum Login {
    Header(Option<HeaderValue>),
    Digest(Digest),
}

impl<'a> Http<'a> {
    /// Prepares requests to the target's device.
    ///
    /// # Errors
    /// If the URL is invalid, it is http and that risk is not `accepted`, the identity is blank, or
    /// the credentials do not fit the URL and the authentication.
    pub fn new(
        settings: &'a policy::Http,
        target: &'a HttpTarget,
        accepted: &[Risk],
        credentials: &Credentials,
    ) -> Result<Self, Problem> {
        let url = Url::parse(&target.url).ok_or_else(|| {
            Problem::misconfigured("the url must be http[s]://HOST[:PORT][/PATH]")
        })?;
        if !url.is_https && !accepted.contains(&Risk::Unencrypted) {
            return Err(Problem::misconfigured(
                "answers over http can be forged; use https, or list Unencrypted in acceptRisks",
            ));
        }
        if target.identity.trim().is_empty() {
            return Err(Problem::misconfigured("the identity is blank"));
        }
        let login = match settings.authentication {
            HttpAuthentication::Basic => Login::Header(Some(endpoint::basic(credentials)?)),
            HttpAuthentication::Bearer => {
                let header = format!("Bearer {}", credentials.require("token")?);
                Login::Header(Some(endpoint::authorization(&header)?))
            }
            HttpAuthentication::Digest => Login::Digest(Digest::new(credentials)?),
            _ => Login::Header(None),
        };
        Ok(Self {
            settings,
            identity: &target.identity,
            endpoint: Endpoint::new(url, DEVICE, credentials)?,
            login,
        })
    }

    pub(super) fn share_nonce(&mut self, nonce: Arc<Mutex<Option<Nonce>>>) {
        if let Login::Digest(digest) = &mut self.login {
            digest.nonce = nonce;
        }
    }

    /// The device's host and port.
    pub(super) fn address(&self) -> &str {
        self.endpoint.url.address()
    }

    async fn send(
        &self,
        method: &Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Bytes>, Problem> {
        let base = &*self.endpoint.url.path;
        let path = match path.chars().next() {
            Some('/') => format!("{}{path}", base.trim_end_matches('/')),
            Some('?') | None => format!("{base}{path}"),
            Some(_) => return Err(Problem::misconfigured("a path must start with / or ?")),
        };
        if path.parse::<PathAndQuery>().is_err() {
            return Err(Problem::misconfigured("a path needs percent-encoding"));
        }
        match &self.login {
            Login::Header(header) => {
                self.endpoint
                    .send(method, &path, header.as_ref(), body)
                    .await
            }
            Login::Digest(digest) => digest.send(&self.endpoint, method, &path, body).await,
        }
    }

    async fn get(&self, path: &str) -> Result<Value, Problem> {
        DEVICE.fresh_json(self.send(&Method::GET, path, Bytes::new()).await?)
    }

    /// Returns the power state, and the answer that has it and the identity.
    async fn status(&self) -> Result<(State, Value), Problem> {
        let status = &self.settings.status;
        let answer = self.get(&status.path).await?;
        if !field_equals(&answer, &status.identity_field, self.identity)? {
            let message = format!("the device does not have the identity {}", self.identity);
            return Err(Problem::new("IdentityMismatch", message));
        }
        let is_off = field_equals(&answer, &status.power_field, &status.off_value)?;
        Ok((if is_off { State::Off } else { State::On }, answer))
    }

    /// Returns whether the device's meter, if it has one, measures a load.
    fn has_load(&self, status: &Value) -> Result<bool, Problem> {
        let Some(field) = &self.settings.status.watts_field else {
            return Ok(false);
        };
        let watts = status.pointer(field).and_then(Value::as_f64);
        let watts = watts.ok_or_else(|| DEVICE.bad_answer(&format!("no number at {field}")))?;
        // A meter that is wired in reverse reports a negative load.
        Ok(watts.abs() >= LOAD_MIN_WATTS)
    }

    /// Checks the meter and `requiredSettings`, without which a reading of `Off` is no proof. Requests
    /// each path once, because plugs are slow.
    async fn check_settings(&self, status: Value) -> Result<(), Problem> {
        self.has_load(&status)?;
        let mut answers = BTreeMap::from([(&self.settings.status.path, status)]);
        for setting in &self.settings.required_settings {
            let (path, field, value) = (&setting.path, &setting.field, &setting.value);
            let answer = match answers.remove(path) {
                Some(answer) => answer,
                None => self.get(path).await?,
            };
            if !field_equals(&answer, field, value)? {
                let message = format!("the device's setting {field} must be {value}");
                return Err(Problem::new("UnsafeSetting", message));
            }
            answers.insert(path, answer);
        }
        Ok(())
    }
}

/// Returns whether the field has the value. Fails unless it is a string, a number or a boolean.
fn field_equals(answer: &Value, field: &str, value: &str) -> Result<bool, Problem> {
    match answer.pointer(field) {
        Some(Value::String(text)) => Ok(text == value),
        Some(Value::Bool(flag)) => Ok(value.parse() == Ok(*flag)),
        // Shelly writes zero as 0.00. Integers are exact, because they may be long IDs.
        Some(Value::Number(number)) if number.is_f64() => Ok(value.parse().ok() == number.as_f64()),
        Some(Value::Number(number)) => Ok(number.to_string() == value),
        _ => Err(DEVICE.bad_answer(&format!("no value at {field}"))),
    }
}

impl Device for Http<'_> {
    fn read(&self) -> BoxFuture<'_, Result<State, Problem>> {
        Box::pin(async {
            let (state, answer) = self.status().await?;
            if state == State::Off {
                if self.has_load(&answer)? {
                    return Ok(State::On);
                }
                self.check_settings(answer).await?;
            }
            Ok(state)
        })
    }

    fn check(&self, _switches: bool) -> BoxFuture<'_, Result<State, Problem>> {
        Box::pin(with_timeout(READ_TIMEOUT, async {
            let (state, answer) = self.status().await?;
            if state == State::Off && self.has_load(&answer) == Ok(true) {
                let message = "the device reports off, but measures a load; replace it";
                return Err(Problem::new("RelayStuck", message));
            }
            // A setting must not hide that the device is off while its node runs.
            if state == State::On {
                self.check_settings(answer).await?;
            }
            Ok(state)
        }))
    }

    fn switch(&self, to: State) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async move {
            let command = match to {
                State::Off => self.settings.power_off.as_ref(),
                State::On => self.settings.power_on.as_ref(),
            };
            let command =
                command.ok_or_else(|| Problem::cannot_switch("the method has no such request"))?;
            let method = match command.method {
                HttpMethod::Get => Method::GET,
                HttpMethod::Post => Method::POST,
                HttpMethod::Put => Method::PUT,
                HttpMethod::Patch => Method::PATCH,
            };
            let (_, answer) = self.status().await?;
            // With a wrong setting, `Off` would be no proof: the machine would be off, and its pods
            // would never be released.
            if to == State::Off {
                self.check_settings(answer).await?;
            }
            let sent = self.send(&method, &command.path, command.body.clone().into());
            DEVICE.body(&method, sent.await?).map(drop)
        })
    }
}
