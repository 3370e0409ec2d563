//! Builds the devices that a policy's method lists for one node, and reads or switches them together.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::{Node, Secret};
use kube::{Api, ResourceExt};
use swimlet_fence::Evidence;
use swimlet_kube_io::timed;
use swimlet_policy::{
    self as policy, HttpTarget, Method, MethodType, MethodWarning, ProxmoxTarget, RedfishTarget,
    Risk,
};

use super::agent::ADDRESS_PARAMETERS;
use super::agent::table::{self, OffMeans};
use super::{
    Agent, Credentials, Device, Http, Identity, Problem, Proxmox, READ_TIMEOUT, Reading, Redfish,
    State, cloud, with_timeout,
};
use crate::cache::CachedNode;
use crate::{CALL_TIMEOUT, Context};

/// The longest check of one device. The first one of a slow BMC also finds its system and account.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
enum Request {
    Read,
    Check,
    Switch(State),
}

/// One device, as the policy describes it.
enum Target<'a> {
    Bmc(&'a RedfishTarget),
    Vm(&'a [String], &'a ProxmoxTarget),
    Http(&'a policy::Http, &'a HttpTarget),
    Agent(&'a str, BTreeMap<String, String>),
}

/// Returns whether the method may change the power state.
pub(crate) fn can_switch(method: &Method) -> bool {
    !method.read_only && method.type_ != MethodType::CloudShutdownTaint
}

/// Returns whether the method has a device for the node.
pub(crate) fn applies(method: &Method, node: &str) -> bool {
    method.type_ == MethodType::CloudShutdownTaint || !targets(method, node).is_empty()
}

/// Returns what the method's `Off` says about a machine.
pub(crate) fn evidence(method: &Method) -> Evidence {
    if method.type_ == MethodType::CloudShutdownTaint {
        return Evidence::Expiring;
    }
    // The device may be one of several plugs.
    if method.type_ == MethodType::Http {
        return Evidence::Feeds;
    }
    let Some(agent) = &method.fence_agent else {
        return Evidence::Machine;
    };
    match table::lookup(&agent.program).map(|known| known.off) {
        Some(OffMeans::Machine | OffMeans::Nothing) => Evidence::Machine,
        // An unknown agent may switch outlets.
        Some(OffMeans::Outlet) | None => Evidence::Feeds,
        Some(OffMeans::OrSuspended) => Evidence::OffOrSuspended {
            accepted: method.accept_risks.contains(&Risk::Suspended),
        },
    }
}

/// Returns what the method cannot prove about these nodes, even if its devices work.
pub(crate) fn warning<'a>(
    method: &Method,
    mut nodes: impl Iterator<Item = &'a Node>,
) -> Option<MethodWarning> {
    let (reason, message) = match (&method.fence_agent, evidence(method)) {
        (Some(agent), Evidence::OffOrSuspended { accepted: false }) => (
            "Suspended",
            format!(
                "{} reports a suspended machine as off, so a machine that it finds off needs an \
                 operator, unless acceptRisks lists Suspended",
                agent.program
            ),
        ),
        (Some(agent), _) if table::lookup(&agent.program).is_none() => (
            "UnknownAgent",
            format!(
                "swimlet does not know {}; check that it reports off only for a machine that must \
                 boot to run again",
                agent.program
            ),
        ),
        (_, Evidence::Expiring) => {
            let problem = nodes.find_map(|node| cloud::check_provider(method, node).err())?;
            (problem.reason, problem.message)
        }
        _ => return None,
    };
    let mut warning = MethodWarning::default();
    warning.method.clone_from(&method.name);
    (warning.reason, warning.message) = (reason.to_owned(), message);
    Some(warning)
}

/// Reads the machine's power: on if any device is, and off only if all are.
pub(crate) async fn read(
    context: &Context,
    method: &Method,
    node: &Node,
    new_shutdown_taint: bool,
) -> Result<Reading, Problem> {
    if method.type_ == MethodType::CloudShutdownTaint {
        return cloud::read(method, node, new_shutdown_taint).map(Reading::from);
    }
    let results = request_all(context, method, node, Request::Read).await;
    combine(results, State::On)
}

/// Checks the devices of a node that runs: off if any device is.
pub(crate) async fn check(
    context: &Context,
    method: &Method,
    node: &Node,
) -> Result<State, Problem> {
    let results = request_all(context, method, node, Request::Check).await;
    combine(results, State::Off).map(|reading| reading.state)
}

/// Switches every device, even if one fails.
pub(crate) async fn switch(
    context: &Context,
    method: &Method,
    node: &Node,
    to: State,
) -> Result<(), Problem> {
    let results = request_all(context, method, node, Request::Switch(to)).await;
    results.into_iter().try_for_each(|result| result.map(drop))
}

/// Returns `dominant` if one device reports it, or else the first problem, or else the other state.
fn combine(results: Vec<Result<Reading, Problem>>, dominant: State) -> Result<Reading, Problem> {
    if let Some(reading) = results
        .iter()
        .flatten()
        .find(|reading| reading.state == dominant)
    {
        return Ok(*reading);
    }
    let merged = results.into_iter().reduce(|first, next| first.and(next));
    merged.unwrap_or_else(|| Err(no_target()))
}

fn no_target() -> Problem {
    Problem::new("NoTarget", "no method has a target for the node")
}

/// Returns the node's devices, each with the name of its Secret.
fn targets<'a>(method: &'a Method, node: &str) -> Vec<(Target<'a>, Option<&'a String>)> {
    let mut targets = Vec::new();
    if let Some(redfish) = &method.redfish
        && let Some(target) = redfish.targets.iter().find(|target| target.node == node)
    {
        let secret = target.secret_name.as_ref().unwrap_or(&redfish.secret_name);
        targets.push((Target::Bmc(target), Some(secret)));
    }
    if let Some(proxmox) = &method.proxmox
        && let Some(target) = proxmox.targets.iter().find(|target| target.node == node)
    {
        targets.push((
            Target::Vm(&proxmox.urls, target),
            Some(&proxmox.secret_name),
        ));
    }
    if let Some(http) = &method.http
        && let Some(target) = http.targets.iter().find(|target| target.node == node)
    {
        let secret = target.secret_name.as_ref().or(http.secret_name.as_ref());
        targets.push((Target::Http(http, target), secret));
    }
    if let Some(agent) = &method.fence_agent
        && let Some(target) = agent.targets.iter().find(|target| target.node == node)
    {
        let secret = target.secret_name.as_ref().or(agent.secret_name.as_ref());
        let first = overlay(&agent.parameters, &target.parameters);
        targets.push((Target::Agent(&agent.program, first.clone()), secret));
        for device in &target.additional_devices {
            let target = Target::Agent(&agent.program, overlay(&first, &device.parameters));
            targets.push((target, device.secret_name.as_ref().or(secret)));
        }
    }
    targets
}

/// Merges two sets of an agent's parameters. An override replaces a parameter under either of its
/// names, or two devices could be the same one.
fn overlay(
    base: &BTreeMap<String, String>,
    overrides: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut merged = base.clone();
    for names in ADDRESS_PARAMETERS {
        if names.iter().any(|name| overrides.contains_key(*name)) {
            merged.retain(|key, _| !names.contains(&&**key));
        }
    }
    merged.extend(overrides.clone());
    merged
}

/// Sends the request to all devices at once. The result is never empty.
async fn request_all(
    context: &Context,
    method: &Method,
    node: &Node,
    request: Request,
) -> Vec<Result<Reading, Problem>> {
    let timeout = match request {
        Request::Read => READ_TIMEOUT,
        Request::Check => CHECK_TIMEOUT,
        Request::Switch(_) => Duration::from_secs(method.timeout_seconds.into()),
    };
    let targets = targets(method, &node.name_any());
    let count = targets.len();
    let mut requests = Vec::new();
    for (index, (target, secret)) in targets.into_iter().enumerate() {
        requests.push(async move {
            let sent = send(context, method, node, (target, secret), request);
            with_timeout(timeout, sent).await.map_err(|mut problem| {
                if count > 1 {
                    problem.message = format!("device {}: {problem}", index + 1);
                }
                problem
            })
        });
    }
    if requests.is_empty() {
        return vec![Err(no_target())];
    }
    join_all(requests).await
}

/// Builds one device from its target and Secret, and sends the request unless its logins are paused.
async fn send(
    context: &Context,
    method: &Method,
    node: &Node,
    (target, secret): (Target<'_>, Option<&String>),
    request: Request,
) -> Result<Reading, Problem> {
    let (credentials, version) = credentials(context, secret).await?;
    let (device, address): (Box<dyn Device>, _) = match target {
        Target::Bmc(target) => {
            let identity = identity(context, target, node)?;
            let mut bmc = Redfish::with_identity(&target.url, identity, &credentials)?;
            if method.accept_risks.contains(&Risk::ChassisOn) {
                bmc.ignore_chassis();
            }
            bmc.share_links(
                context
                    .logins
                    .links
                    .get_or_default(format!("{} {version}", target.url)),
            );
            let address = bmc.address().to_owned();
            (Box::new(bmc), address)
        }
        Target::Vm(urls, target) => {
            let uuid = target.system_uuid.clone();
            let uuid = uuid.map_or_else(|| system_uuid(context, node, "systemUUID"), Ok)?;
            let machine = Proxmox::new(urls, target.vmid, &uuid, &credentials)?;
            (Box::new(machine), urls.join(" "))
        }
        Target::Http(settings, target) => {
            let mut device = Http::new(settings, target, &method.accept_risks, &credentials)?;
            let address = format!("{} {:?}", device.address(), settings.authentication);
            device.share_nonce(
                context
                    .logins
                    .nonces
                    .get_or_default(format!("{address} {version}")),
            );
            (Box::new(device), address)
        }
        Target::Agent(program, mut parameters) => {
            let allowed = &context.config.fence_agents;
            let agent = Agent::new(program, allowed, &parameters, &credentials)?;
            // All outlets or virtual machines at one address share the account.
            let [ip, plug] = ADDRESS_PARAMETERS;
            if ip.iter().any(|name| parameters.contains_key(*name)) {
                parameters.retain(|key, _| !plug.contains(&&**key));
            }
            (Box::new(agent), format!("{program} {parameters:?}"))
        }
    };
    let account = format!("{address} {version}");
    context.logins.check_not_paused(&account)?;
    let result = match request {
        Request::Read => device.read_with_uptime().await,
        Request::Check => device.check(can_switch(method)).await.map(Reading::from),
        Request::Switch(to) => device.switch(to).await.map(|()| to.into()),
    };
    result.map_err(|problem| context.logins.record_failure(account, problem))
}

/// Returns the Secret's data, and a text that changes whenever the Secret does.
async fn credentials(
    context: &Context,
    name: Option<&String>,
) -> Result<(Credentials, String), Problem> {
    let Some(name) = name else {
        return Ok(Default::default());
    };
    let secrets = Api::<Secret>::namespaced(context.client.clone(), &context.config.namespace);
    let unusable = |why| Problem::misconfigured(format!("cannot use the Secret {name}: {why}"));
    let secret = timed(CALL_TIMEOUT, secrets.get(name)).await;
    let secret = secret.map_err(|fault| unusable(fault.to_string()))?;
    let version = format!("{name}/{}", secret.resource_version().unwrap_or_default());
    let data = secret.data.into_iter().flatten();
    let text = data.map(|(key, bytes)| match String::from_utf8(bytes.0) {
        Ok(value) => Ok((key, value)),
        Err(_) => Err(unusable(format!("the value of {key} is not UTF-8"))),
    });
    Ok((Credentials(text.collect::<Result<_, _>>()?), version))
}

fn identity(context: &Context, target: &RedfishTarget, node: &Node) -> Result<Identity, Problem> {
    let (uuid, serial_number) = (target.system_uuid.clone(), target.serial_number.clone());
    Ok(match (uuid, serial_number) {
        (Some(uuid), Some(serial_number)) => Identity::Both(uuid, serial_number),
        (None, Some(serial_number)) => Identity::SerialNumber(serial_number),
        (Some(uuid), None) => Identity::Uuid(uuid),
        (None, None) => Identity::Uuid(system_uuid(context, node, "systemUUID or serialNumber")?),
    })
}

/// Returns the UUID that the node's firmware reports, if it identifies the machine. Some boards
/// and cloned virtual machines share one. Then the target's `fields` must identify it.
fn system_uuid(context: &Context, node: &Node, fields: &str) -> Result<String, Problem> {
    fn uuid_of(node: &Node) -> Option<&String> {
        Some(&node.status.as_ref()?.node_info.as_ref()?.system_uuid)
    }
    let has_same_uuid = |other: &CachedNode| {
        other.metadata.name != node.metadata.name && uuid_of(other) == uuid_of(node)
    };
    let uuid = uuid_of(node)
        .filter(|uuid| !uuid.is_empty() && context.nodes.find(has_same_uuid).is_none());
    uuid.cloned().ok_or_else(|| {
        Problem::misconfigured(format!(
            "the Node has no unique systemUUID; set {fields} in the target"
        ))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn agent(program: &str, target: &Value) -> Method {
        let agent = json!({"program": program, "parameters": {"a": "1"}, "targets": [target]});
        from_value(json!({"name": "m", "type": "FenceAgent", "fenceAgent": agent})).unwrap()
    }

    #[test]
    fn an_additional_device_inherits_what_it_does_not_set_under_either_name() {
        let second = json!({"parameters": {"ipaddr": "b"}});
        let first = json!({"ip": "a", "plug": "3"});
        let target = json!({"node": "n", "parameters": first, "additionalDevices": [second]});
        let method = agent("fence_apc_snmp", &target);
        let [_, (Target::Agent(_, second), None)] = &targets(&method, "n")[..] else {
            panic!("expected two devices");
        };
        assert_eq!(json!(second), json!({"a": "1", "ipaddr": "b", "plug": "3"}));
    }

    #[test]
    fn a_plug_is_one_feed_and_a_target_may_have_its_own_secret() {
        let status = json!({"identityField": "/id", "powerField": "/on", "offValue": "false"});
        let shared = json!({"node": "a", "url": "https://a.invalid", "identity": "1"});
        let own =
            json!({"node": "b", "url": "https://b.invalid", "identity": "2", "secretName": "own"});
        let http = json!({"secretName": "shared", "status": status, "targets": [shared, own]});
        let method = from_value(json!({"name": "m", "type": "HTTP", "http": http})).unwrap();
        assert_eq!(evidence(&method), Evidence::Feeds);
        let secret = |node| {
            targets(&method, node)
                .pop()
                .and_then(|(_, secret)| secret)
                .map(String::as_str)
        };
        assert_eq!(
            ["a", "b", "c"].map(secret),
            [Some("shared"), Some("own"), None]
        );
    }

    #[test]
    fn a_warning_names_an_unknown_agent_and_a_risk_that_is_not_accepted() {
        let method = |program| agent(program, &json!({"node": "n", "parameters": {}}));
        let reason = |method: &Method, provider: &str| {
            let node = from_value(json!({"spec": {"providerID": provider}})).unwrap();
            warning(method, [&node].into_iter()).map(|warning| warning.reason)
        };
        let cloud: Method = from_value(json!({"name": "m", "type": "CloudShutdownTaint"})).unwrap();
        assert_eq!(reason(&method("fence_new"), "").unwrap(), "UnknownAgent");
        assert_eq!(reason(&method("fence_ipmilan"), ""), None);
        assert_eq!(reason(&cloud, "aws:///zone/i-1"), None);
        for (mut method, provider, risk) in [
            (method("fence_virsh"), "", Risk::Suspended),
            (cloud.clone(), "vsphere://1", Risk::Suspended),
            (cloud, "azure:///subscriptions/1", Risk::StaleCache),
        ] {
            assert_eq!(reason(&method, provider), Some(format!("{risk:?}")));
            method.accept_risks.push(risk);
            assert_eq!(reason(&method, provider), None);
        }
    }
}
