//! Stops a virtual machine that Proxmox HA manages.
//!
//! For such a machine, the API only appends the stop to the HA manager's queue. An entry never expires
//! and cannot be withdrawn, so it could stop a node long after its fence has ended. The fencer
//! therefore queues a stop only while HA is able to carry it out, and waits until HA has taken it.

use serde_json::Value;

use super::{Api, Machine, POLL_INTERVAL, items, safe_word};
use crate::device::Problem;

const STATUS: &str = "/cluster/ha/status/current";

/// What HA is doing with a machine.
enum Service<'a> {
    /// It keeps the machine running. Only in this state does it obey a stop.
    Started,
    /// It is stopping the machine already, or keeps it stopped.
    Stopping,
    /// Anything else, such as a migration or a recovery, with HA's name for it.
    Busy(&'a str),
}

/// Returns once HA has taken the stop. The machine may still run then.
pub(super) async fn stop(api: &Api, machine: &Machine, vmid: u32) -> Result<(), Problem> {
    let status = api.get(STATUS).await?;
    let refusal = |why: &str| Problem::cannot_switch(&format!("Proxmox HA {why}"));
    match service(&status, vmid)? {
        Service::Started => {}
        Service::Stopping => return Ok(()),
        Service::Busy(state) => return Err(refusal(&format!("has the VM in the state {state}"))),
    }
    if !is_active(entry(&status, "master")?) {
        return Err(refusal("has no active manager"));
    }
    let host = machine.host.trim_start_matches("/nodes/");
    if !is_active(entry(&status, &format!("lrm:{host}"))?) {
        return Err(refusal("is not active on the VM's host"));
    }
    api.command(machine, "stop").await?;
    // The manager reads its queue every 10 s. Returning earlier would let the fencer queue another.
    while matches!(service(&api.get(STATUS).await?, vmid)?, Service::Started) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn entry<'a>(status: &'a Value, id: &str) -> Result<Option<&'a Value>, Problem> {
    Ok(items(status)?.find(|entry| entry["id"] == id))
}

fn service(status: &Value, vmid: u32) -> Result<Service<'_>, Problem> {
    let service = entry(status, &format!("service:vm:{vmid}"))?;
    let state = service.and_then(|service| safe_word(&service["crm_state"], "_"));
    Ok(match state {
        Some("started") => Service::Started,
        Some("request_stop" | "stopped") => Service::Stopping,
        // The manager has not seen a new resource yet.
        other => Service::Busy(other.unwrap_or("queued")),
    })
}

/// Returns whether the manager, or a host's HA service, has reported within 30 s and is working. Only
/// the text says so, as `HOST (active, ...)`. The timestamp beside it would need the host's clock.
fn is_active(entry: Option<&Value>) -> bool {
    let text = entry.and_then(|entry| entry["status"].as_str());
    text.is_some_and(|text| text.contains(" (active, "))
}
