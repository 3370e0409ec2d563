//! Defines fence devices: anything that can read or change the power state of one machine.
//!
//! `method` turns a policy's method into devices, and combines their results. `redfish`, `proxmox`,
//! `http` and `agent` each implement [`Device`], and `cloud` reads the cloud's shutdown taint.
//! `endpoint`, `tls`, `uuid` and `logins` are shared by several of them.

mod agent;
mod cloud;
mod endpoint;
mod http;
mod logins;
pub(crate) mod method;
mod proxmox;
mod redfish;
mod tls;
mod uuid;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use swimlet_fence::READ_TIMEOUT;

pub use self::agent::Agent;
pub use self::http::Http;
pub(crate) use self::logins::Logins;
pub use self::proxmox::Proxmox;
pub use self::redfish::{Identity, Redfish};

/// The reason of a [`Problem`] if the device rejected the account.
const UNAUTHORIZED: &str = "Unauthorized";
/// The reason of a [`Problem`] if an agent does not distinguish a rejected account from other failures.
const LOGIN_FAILED: &str = "LoginFailed";
/// The reason of a [`Problem`] if a system reports `Off` while its chassis has power.
const CHASSIS_ON: &str = "ChassisOn";

/// The power state that a device reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The machine is off.
    Off,
    /// The machine is on, or between two states.
    On,
}

/// A power state, and what else the device reported with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The power state.
    pub state: State,
    /// How long the machine has been on; `None` if it is off, or the device does not say.
    pub uptime: Option<Duration>,
}

impl From<State> for Reading {
    fn from(state: State) -> Self {
        Self {
            state,
            uptime: None,
        }
    }
}

/// Why a device gave no result. The message never contains a credential.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Problem {
    /// The cause, in CamelCase.
    pub reason: &'static str,
    /// The cause, in words.
    pub message: String,
}

impl Problem {
    pub(crate) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: message.into(),
        }
    }

    /// Returns whether the system reported `Off` while its chassis has power.
    pub(crate) fn power_remains(&self) -> bool {
        self.reason == CHASSIS_ON
    }

    fn misconfigured(message: impl Into<String>) -> Self {
        Self::new("Misconfigured", message)
    }

    fn cannot_switch(why: &str) -> Self {
        Self::new("CannotSwitch", format!("cannot switch the power: {why}"))
    }
}

/// The power control of one machine. Callers set the timeouts; dropping a future ends its request.
pub trait Device: Send + Sync {
    /// Reads the power state.
    fn read(&self) -> BoxFuture<'_, Result<State, Problem>>;

    /// Reads the power state, and the uptime if the device has one.
    fn read_with_uptime(&self) -> BoxFuture<'_, Result<Reading, Problem>> {
        Box::pin(async { self.read().await.map(Reading::from) })
    }

    /// Reads the power state of a machine that is known to run, to find a fault before a fence does.
    /// Any outlet that is off makes it `Off`. If `switches`, the device must allow commands too, as
    /// far as it reports that. It fails if a reading would take too long for a fence.
    fn check(&self, switches: bool) -> BoxFuture<'_, Result<State, Problem>> {
        let _ = switches;
        Box::pin(with_timeout(READ_TIMEOUT, self.read()))
    }

    /// Requests a power state. Success is no proof; only a later [`read`](Self::read) is.
    fn switch(&self, to: State) -> BoxFuture<'_, Result<(), Problem>>;
}

/// The keys and values of a Secret.
#[derive(Clone, Default)]
pub struct Credentials(pub BTreeMap<String, String>);

impl Credentials {
    /// Returns the entries without the final newline that a value from a file often has.
    fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let entries = self.0.iter();
        entries.map(|(key, value)| (&**key, value.trim_end_matches(['\r', '\n'])))
    }

    fn require(&self, key: &str) -> Result<&str, Problem> {
        let value = self
            .iter()
            .find_map(|(name, value)| (name == key).then_some(value));
        value.ok_or_else(|| Problem::misconfigured(format!("the Secret has no key {key}")))
    }
}

/// Runs a device's request with a timeout.
async fn with_timeout<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    let no_answer = |_| Problem::new("NoAnswer", format!("no answer in {} s", limit.as_secs()));
    tokio::time::timeout(limit, request)
        .await
        .map_err(no_answer)?
}
