//! Reads and switches a machine through its BMC, with the DMTF Redfish API.

mod account;
mod client;

use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use serde_json::{Value, json};

use self::client::{Client, bad_answer, link};
use super::endpoint::BAD_ANSWER;
use super::{
    CHASSIS_ON, Credentials, Device, Problem, READ_TIMEOUT, State, UNAUTHORIZED, uuid, with_timeout,
};
use crate::lock;

const SERVICE_ROOT: &str = "/redfish/v1/";
/// The types of chassis that contain more than one machine, and stay on when it is off.
const SHARED_CHASSIS: [&str; 6] = ["Enclosure", "Pod", "Rack", "RackGroup", "Row", "Zone"];
/// How many chassis are read. A system links to its own, and perhaps to what contains that.
const CHASSIS_MAX: usize = 4;

/// What a system must report to be the node's machine.
#[derive(Clone, Debug)]
pub enum Identity {
    /// Its `UUID`.
    Uuid(String),
    /// Its `SerialNumber`.
    SerialNumber(String),
    /// Its `UUID` and its `SerialNumber`.
    Both(String, String),
}

/// The paths that earlier requests have found. A slow BMC cannot answer all those requests within one
/// reading.
#[derive(Default)]
pub(crate) struct Links {
    systems: Option<String>,
    system: Option<String>,
    account: account::Search,
}

/// One system of a BMC. Every reading and every command first checks the system's identity.
pub struct Redfish {
    client: Client,
    /// The system's path; `None` for the BMC's only system.
    system: Option<String>,
    uuid: Option<u128>,
    serial_number: Option<String>,
    reads_chassis: bool,
    links: Arc<Mutex<Links>>,
}

impl Redfish {
    /// Prepares requests to the system at `url`, which must report `uuid`.
    ///
    /// # Errors
    /// If the URL or the UUID is invalid, or `username`, `password` or `ca.crt` is missing.
    pub fn new(url: &str, uuid: &str, credentials: &Credentials) -> Result<Self, Problem> {
        Self::with_identity(url, Identity::Uuid(uuid.to_owned()), credentials)
    }

    /// Prepares requests to the system at `url`, which must report `identity`.
    ///
    /// # Errors
    /// As for [`new`](Self::new), and if the serial number is blank.
    pub fn with_identity(
        url: &str,
        identity: Identity,
        credentials: &Credentials,
    ) -> Result<Self, Problem> {
        let (uuid, serial_number) = match identity {
            Identity::Uuid(uuid) => (Some(uuid), None),
            Identity::SerialNumber(serial_number) => (None, Some(serial_number)),
            Identity::Both(uuid, serial_number) => (Some(uuid), Some(serial_number)),
        };
        if serial_number
            .as_ref()
            .is_some_and(|serial_number| serial_number.trim().is_empty())
        {
            return Err(Problem::misconfigured("the serialNumber is blank"));
        }
        let (client, path) = Client::new(url, credentials)?;
        Ok(Self {
            client,
            system: Some(path)
                .filter(|path| !matches!(path.trim_end_matches('/'), "" | "/redfish/v1")),
            uuid: uuid.as_deref().map(uuid::expected).transpose()?,
            serial_number,
            reads_chassis: true,
            links: Arc::default(),
        })
    }

    /// Trusts the system's `Off`, whatever its chassis reports.
    pub fn ignore_chassis(&mut self) {
        self.reads_chassis = false;
    }

    pub(super) fn share_links(&mut self, links: Arc<Mutex<Links>>) {
        self.links = links;
    }

    /// The BMC's host and port.
    pub(super) fn address(&self) -> &str {
        self.client.address()
    }

    async fn system_path(&self) -> Result<String, Problem> {
        let (systems, system) = {
            let links = lock(&self.links);
            (links.systems.clone(), links.system.clone())
        };
        if let Some(path) = system.or_else(|| self.system.clone()) {
            return Ok(path);
        }
        let systems = match systems {
            Some(path) => path,
            None => link(&self.client.get(SERVICE_ROOT).await?["Systems"]["@odata.id"])?.to_owned(),
        };
        lock(&self.links).systems = Some(systems.clone());
        let systems = self.client.get(&systems).await?;
        let Some([system]) = systems["Members"].as_array().map(Vec::as_slice) else {
            return Err(Problem::misconfigured(
                "the BMC does not have exactly one system; add the system's path to the url",
            ));
        };
        let path = link(&system["@odata.id"])?.to_owned();
        lock(&self.links).system = Some(path.clone());
        Ok(path)
    }

    /// Reads the system, and checks that it is the expected machine.
    async fn system(&self) -> Result<Value, Problem> {
        let result = async { self.client.get_with_path(&self.system_path().await?).await };
        let result = result.await;
        let mut links = lock(&self.links);
        match &result {
            Ok((_, path)) => links.system = Some(path.clone()),
            // New firmware may have moved the system.
            Err(problem) if problem.reason == BAD_ANSWER => *links = Links::default(),
            Err(_) => {}
        }
        let (system, _) = result?;
        self.identify(&system).map(|()| system)
    }

    fn identify(&self, system: &Value) -> Result<(), Problem> {
        if let Some(expected) = self.uuid {
            let uuid = system["UUID"].as_str().and_then(uuid::parse);
            let uuid = uuid.ok_or_else(|| {
                bad_answer("a system without a valid UUID; set serialNumber in the target")
            })?;
            uuid::check("the BMC's system", uuid, expected)?;
        }
        // Some BMCs pad the serial number with spaces.
        let serial_number = system["SerialNumber"].as_str().map(str::trim);
        match &self.serial_number {
            Some(expected) if serial_number != Some(expected.trim()) => {
                let message =
                    format!("the BMC's system does not have the serial number {expected}");
                Err(Problem::new("SerialNumberMismatch", message))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the system's own chassis reports a power state other than `Off`.
    async fn chassis_has_power(&self, system: &Value) -> Result<bool, Problem> {
        let chassis_links = system["Links"]["Chassis"].as_array();
        let chassis_links = chassis_links
            .filter(|_| self.reads_chassis)
            .map_or(&[][..], Vec::as_slice);
        for entry in chassis_links.iter().take(CHASSIS_MAX) {
            let chassis = self.client.get(link(&entry["@odata.id"])?).await;
            // The account has just read the system, so a refusal is no rejected login.
            let chassis = chassis.map_err(|problem| {
                let reason = match problem.reason {
                    UNAUTHORIZED => "ChassisForbidden",
                    other => other,
                };
                let advice = "see the method's acceptRisks";
                Problem::new(
                    reason,
                    format!("cannot read the chassis: {problem}; {advice}"),
                )
            })?;
            let systems = chassis["Links"]["ComputerSystems"].as_array();
            let is_shared = systems.is_some_and(|systems| systems.len() > 1)
                || SHARED_CHASSIS
                    .iter()
                    .any(|shared_type| chassis["ChassisType"] == *shared_type);
            if !is_shared
                && chassis["PowerState"]
                    .as_str()
                    .is_some_and(|state| state != "Off")
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn state(system: &Value) -> Result<State, Problem> {
    match system["PowerState"].as_str() {
        Some("Off") => Ok(State::Off),
        Some("On" | "PoweringOn" | "PoweringOff" | "Paused") => Ok(State::On),
        _ => Err(bad_answer("an unknown PowerState")),
    }
}

fn reset_action(system: &Value) -> &Value {
    &system["Actions"]["#ComputerSystem.Reset"]
}

impl Device for Redfish {
    fn read(&self) -> BoxFuture<'_, Result<State, Problem>> {
        Box::pin(async {
            let system = self.system().await?;
            let state = state(&system)?;
            // OpenBMC's system is `Off` from the moment that it accepts a command.
            if state == State::Off && self.chassis_has_power(&system).await? {
                let message =
                    "the system is Off, but its chassis is not; see the method's acceptRisks";
                return Err(Problem::new(CHASSIS_ON, message));
            }
            Ok(state)
        })
    }

    fn check(&self, switches: bool) -> BoxFuture<'_, Result<State, Problem>> {
        Box::pin(async move {
            with_timeout(READ_TIMEOUT, self.system_path()).await?;
            // These are the requests of a fence that finds the system off.
            let reading = async {
                let system = self.system().await?;
                self.chassis_has_power(&system).await.map(|_| system)
            };
            let system = with_timeout(READ_TIMEOUT, reading).await?;
            let state = state(&system)?;
            if switches && state == State::On {
                account::check(&self.client, reset_action(&system), &self.links).await?;
            }
            Ok(state)
        })
    }

    fn switch(&self, to: State) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async move {
            let system = self.system().await?;
            let target = link(&reset_action(&system)["target"])?;
            let body = json!({"ResetType": if to == State::On { "On" } else { "ForceOff" }});
            self.client.post(target, &body).await
        })
    }
}
