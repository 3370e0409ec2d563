//! Reads and switches a virtual machine through the Proxmox VE API.
//!
//! The cluster's listing only locates the machine: its `status` comes from statistics that the hosts
//! broadcast every 10 s. The power state comes from the host that owns the machine, which looks for
//! the QEMU process.

mod ha;

use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all, select_ok};
use http::{HeaderValue, Method, StatusCode};
use serde_json::Value;

use super::endpoint::{self, DeviceKind, Endpoint, Url};
use super::{Credentials, Device, Problem, READ_TIMEOUT, Reading, State, uuid, with_timeout};

const PROXMOX: DeviceKind = DeviceKind("Proxmox VE");
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// One QEMU virtual machine. Every reading and every command first locates and identifies it.
pub struct Proxmox {
    /// Never empty.
    apis: Vec<Api>,
    vmid: u32,
    uuid: u128,
}

/// The API of one host, which forwards requests to the other hosts.
struct Api {
    endpoint: Endpoint,
    token: HeaderValue,
}

/// An identified virtual machine.
#[derive(PartialEq)]
struct Machine {
    /// The path of the host that owns it.
    host: String,
    path: String,
    config: Value,
}

impl Proxmox {
    /// Prepares requests about the virtual machine `vmid`, which must have `uuid`, to the hosts of one
    /// cluster.
    ///
    /// # Errors
    /// If there is no URL, a URL or the UUID is invalid, or `tokenID`, `tokenSecret` or `ca.crt` is
    /// missing.
    pub fn new(
        urls: &[String],
        vmid: u32,
        uuid: &str,
        credentials: &Credentials,
    ) -> Result<Self, Problem> {
        if urls.is_empty() {
            return Err(Problem::misconfigured("the method has no urls"));
        }
        let id = credentials.require("tokenID")?;
        let token = format!("PVEAPIToken={id}={}", credentials.require("tokenSecret")?);
        let api = |url: &String| {
            Ok(Api {
                endpoint: Endpoint::new(Url::https(url)?, PROXMOX, credentials)?,
                token: endpoint::authorization(&token)?,
            })
        };
        Ok(Self {
            apis: urls.iter().map(api).collect::<Result<_, Problem>>()?,
            vmid,
            uuid: uuid::expected(uuid)?,
        })
    }

    /// Returns the first host that has quorum. Queries all at once, so that a dead one costs no time.
    async fn quorate_api(&self) -> Result<&Api, Problem> {
        let checks = Vec::from_iter(self.apis.iter().map(Api::with_quorum));
        Ok(select_ok(checks).await?.0)
    }

    /// Locates the machine, and checks its UUID.
    async fn locate(&self, api: &Api) -> Result<Machine, Problem> {
        let vmid = self.vmid;
        let listing = api.get("/cluster/resources?type=vm").await?;
        let Some(entry) =
            items(&listing)?.find(|entry| entry["type"] == "qemu" && entry["vmid"] == vmid)
        else {
            let message = format!("Proxmox VE lists no VM {vmid}, or the token lacks VM.Audit");
            return Err(Problem::new("NotFound", message));
        };
        let host = safe_word(&entry["node"], "-");
        let host = host.ok_or_else(|| PROXMOX.bad_answer("an invalid host name"))?;
        let host = format!("/nodes/{host}");
        let path = format!("{host}/qemu/{vmid}");
        // Without `current`, the answer includes changes that take effect at the next start.
        let config = api.get(&format!("{path}/config?current=1")).await?;
        let mut smbios = config["smbios1"].as_str().unwrap_or_default().split(',');
        let found = smbios.find_map(|field| field.strip_prefix("uuid=").and_then(uuid::parse));
        let found = found.ok_or_else(|| PROXMOX.bad_answer("a VM without a UUID in smbios1"))?;
        uuid::check(&format!("the UUID of VM {vmid}"), found, self.uuid)?;
        Ok(Machine { host, path, config })
    }

    /// Reads the power state. `Off` needs a machine that is stopped, cannot resume, and did not change
    /// during the reading.
    async fn state(&self, api: &Api) -> Result<Reading, Problem> {
        let machine = self.locate(api).await?;
        let status = api.get(&format!("{}/status/current", machine.path)).await?;
        match status["status"].as_str() {
            // A backup starts QEMU for a stopped machine without booting it, and ends it afterwards.
            Some("running") if status["lock"] == "backup" && status["qmpstatus"] == "prelaunch" => {
            }
            // That includes a paused machine, and one that sleeps in RAM.
            Some("running") => {
                let uptime = status["uptime"].as_u64().map(Duration::from_secs);
                return Ok(Reading {
                    state: State::On,
                    uptime,
                });
            }
            Some("stopped") => {}
            _ => return Err(PROXMOX.bad_answer("an unknown status")),
        }
        check_cannot_resume(&machine.config)?;
        check_cannot_resume(&status)?;
        // The machine may have migrated, hibernated or been replaced between the requests.
        if self.locate(api.with_quorum().await?).await? != machine {
            let message = "the VM moved or changed during the reading";
            return Err(Problem::new("Changed", message));
        }
        Ok(State::Off.into())
    }
}

/// Fails if the machine may continue without booting. A hibernated one is `stopped`, and keeps its
/// `vmstate` even after `qm unlock`. A migration or a rollback resumes one under its lock. A token
/// cannot switch a locked machine either.
fn check_cannot_resume(machine: &Value) -> Result<(), Problem> {
    let lock = &machine["lock"];
    if !machine["vmstate"].is_null() || lock == "suspended" {
        let message = "the VM is hibernated, and would resume its pods; delete its saved state";
        return Err(Problem::new("Hibernated", message));
    }
    if lock.is_null() {
        return Ok(());
    }
    let lock = safe_word(lock, "-").unwrap_or("unknown");
    Err(Problem::new("Locked", format!("the VM is locked ({lock})")))
}

fn items(list: &Value) -> Result<std::slice::Iter<'_, Value>, Problem> {
    let items = list.as_array().map(|items| items.iter());
    items.ok_or_else(|| PROXMOX.bad_answer("something other than a list"))
}

/// Returns a string of letters, digits and `punctuation`, which is safe in a path and in a message.
fn safe_word<'a>(value: &'a Value, punctuation: &str) -> Option<&'a str> {
    let is_allowed =
        |character: char| character.is_ascii_alphanumeric() || punctuation.contains(character);
    let text = value.as_str()?;
    ((1..=256).contains(&text.len()) && text.chars().all(is_allowed)).then_some(text)
}

impl Api {
    async fn get(&self, path: &str) -> Result<Value, Problem> {
        self.request(Method::GET, path, "").await
    }

    /// Returns the answer's `data`.
    async fn request(
        &self,
        method: Method,
        path: &str,
        body: &'static str,
    ) -> Result<Value, Problem> {
        let (path, token) = (format!("/api2/json{path}"), Some(&self.token));
        let sent = self.endpoint.send(&method, &path, token, Bytes::from(body));
        let response = sent.await?;
        let mut answer = match response.status() {
            // The token is valid, so this must not pause its logins.
            StatusCode::FORBIDDEN => {
                let message = "the token needs Sys.Audit on /, and VM.Audit and VM.PowerMgmt";
                return Err(Problem::new("Forbidden", message));
            }
            // The errors of Proxmox VE's own HTTP client.
            code if code.as_u16() >= 595 => {
                let message = "Proxmox VE cannot reach the VM's host";
                return Err(Problem::new("NoAnswer", message));
            }
            _ => PROXMOX.fresh_json(response)?,
        };
        Ok(answer.get_mut("data").map(Value::take).unwrap_or_default())
    }

    /// Fails unless the host knows the cluster's current state. Without quorum, it may still list as
    /// its own, and as stopped, a machine that HA has started elsewhere.
    fn with_quorum(&self) -> BoxFuture<'_, Result<&Self, Problem>> {
        Box::pin(async move {
            let status = self.get("/cluster/status").await?;
            let has_quorum = match items(&status)?.find(|entry| entry["type"] == "cluster") {
                Some(cluster) => cluster["quorate"] == 1,
                // A member whose corosync has not started looks like a single host.
                None => items(&self.get("/cluster/config/nodes").await?)?.len() == 0,
            };
            let problem = || Problem::new("NoQuorum", "the Proxmox VE host has no quorum");
            has_quorum.then_some(self).ok_or_else(problem)
        })
    }

    /// Sends `start` or `stop`, and waits for its task to end.
    async fn command(&self, machine: &Machine, command: &str) -> Result<(), Problem> {
        let (host, path) = (&machine.host, format!("{}/status/{command}", machine.path));
        let upid = self.request(Method::POST, &path, "{}").await?;
        let upid = safe_word(&upid, ":@!._-").filter(|upid| upid.starts_with("UPID:"));
        let upid = upid.ok_or_else(|| PROXMOX.bad_answer("an invalid task ID"))?;
        loop {
            let task = self.get(&format!("{host}/tasks/{upid}/status")).await?;
            if task["status"] != "running" {
                let exit = task["exitstatus"].as_str().unwrap_or_default();
                let succeeded = exit == "OK" || exit.starts_with("WARNINGS");
                let failed =
                    || Problem::cannot_switch("the task failed; see the VM's task history");
                return succeeded.then_some(()).ok_or_else(failed);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl Device for Proxmox {
    fn read(&self) -> BoxFuture<'_, Result<State, Problem>> {
        Box::pin(async { Ok(self.read_with_uptime().await?.state) })
    }

    fn read_with_uptime(&self) -> BoxFuture<'_, Result<Reading, Problem>> {
        Box::pin(async { self.state(self.quorate_api().await?).await })
    }

    fn check(&self, switches: bool) -> BoxFuture<'_, Result<State, Problem>> {
        Box::pin(async move {
            if with_timeout(READ_TIMEOUT, self.read()).await? == State::Off {
                return Ok(State::Off);
            }
            let checks = self.apis.iter().map(Api::with_quorum);
            let checks = Vec::from_iter(checks.map(|check| with_timeout(READ_TIMEOUT, check)));
            for (api, result) in self.apis.iter().zip(join_all(checks).await) {
                let address = api.endpoint.url.address();
                // One host's rejection must not pause the logins at the others.
                result.map_err(|problem| {
                    Problem::new("HostUnusable", format!("{address}: {problem}"))
                })?;
            }
            if switches {
                let path = format!("/vms/{}", self.vmid);
                let query = format!("/access/permissions?path={path}");
                if self.quorate_api().await?.get(&query).await?[&path]["VM.PowerMgmt"].is_null() {
                    let why = "the token lacks VM.PowerMgmt; grant it, or set readOnly";
                    return Err(Problem::cannot_switch(why));
                }
            }
            Ok(State::On)
        })
    }

    fn switch(&self, to: State) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async move {
            let api = self.quorate_api().await?;
            let machine = self.locate(api).await?;
            check_cannot_resume(&machine.config)?;
            if to == State::On {
                return api.command(&machine, "start").await;
            }
            let status = api.get(&format!("{}/status/current", machine.path)).await?;
            if status["ha"]["managed"] == 1 {
                ha::stop(api, &machine, self.vmid).await
            } else {
                api.command(&machine, "stop").await
            }
        })
    }
}
