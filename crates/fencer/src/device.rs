//! Fence devices: whatever can tell or change the power state of one machine.

mod agent;
mod redfish;
mod tls;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Node, Secret};
use kube::{Api, ResourceExt};
use swimlet_cluster::fault::timed;
use swimlet_policy::{Method, MethodType};

pub use self::agent::Agent;
pub use self::redfish::Redfish;
use crate::cache::CachedNode;
use crate::{CALL_TIMEOUT, Context};

/// The longest wait for a reading. It must stay below [`swimlet_fence::PROOF_MAX_AGE`], so that a
/// silent device does not void the proof of another.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The power state that a device reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The machine is off.
    Off,
    /// The machine is on, or between two states.
    On,
}

/// Why a device gave no result. The message never contains a credential, or any text from the
/// device, which might repeat one.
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

    fn misconfigured(message: impl Into<String>) -> Self {
        Self::new("Misconfigured", message)
    }
}

/// The power control of one machine. Callers set the timeouts; dropping a future ends its request.
pub trait Device: Send + Sync {
    /// Reads the power state.
    fn read(&self) -> BoxFuture<'_, Result<State, Problem>>;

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

/// The cloud controller manager's taint on a stopped instance. The taint outlives a restart of the
/// instance, so it is proof only shortly after it appeared.
struct ShutdownTaint {
    is_new: bool,
}

impl Device for ShutdownTaint {
    fn read(&self) -> BoxFuture<'_, Result<State, Problem>> {
        let missing = || Problem::new("NoTaint", "no shutdown taint appeared in the last minute");
        Box::pin(std::future::ready(
            self.is_new.then_some(State::Off).ok_or_else(missing),
        ))
    }

    fn switch(&self, _: State) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async { Err(Problem::misconfigured("the method is read-only")) })
    }
}

/// Returns whether the method may change the power state.
pub(crate) fn can_switch(method: &Method) -> bool {
    !method.read_only && method.type_ != MethodType::CloudShutdownTaint
}

/// Returns whether the method has a device for the node.
pub(crate) fn applies(method: &Method, node: &str) -> bool {
    let mut bmcs = method.redfish.iter().flat_map(|it| &it.targets);
    let mut agents = method.fence_agent.iter().flat_map(|it| &it.targets);
    method.type_ == MethodType::CloudShutdownTaint
        || bmcs.any(|target| target.node == node)
        || agents.any(|target| target.node == node)
}

/// Returns the method's device for the node; `None` if the method does not apply to it.
pub(crate) async fn open(
    context: &Context,
    method: &Method,
    node: &Node,
    new_shutdown_taint: bool,
) -> Result<Option<Box<dyn Device>>, Problem> {
    let name = node.name_any();
    if let Some(redfish) = &method.redfish
        && let Some(target) = redfish.targets.iter().find(|target| target.node == name)
    {
        let secret = target.secret_name.as_ref().unwrap_or(&redfish.secret_name);
        let credentials = credentials(context, Some(secret)).await?;
        let uuid = target
            .system_uuid
            .clone()
            .map_or_else(|| system_uuid(context, node), Ok)?;
        return Ok(Some(Box::new(Redfish::new(
            &target.url,
            &uuid,
            &credentials,
        )?)));
    }
    if let Some(agent) = &method.fence_agent
        && let Some(target) = agent.targets.iter().find(|target| target.node == name)
    {
        let secret = target.secret_name.as_ref().or(agent.secret_name.as_ref());
        let credentials = credentials(context, secret).await?;
        let mut parameters = agent.parameters.clone();
        parameters.extend(target.parameters.clone());
        let allowed = &context.config.fence_agents;
        return Ok(Some(Box::new(Agent::new(
            &agent.program,
            allowed,
            &parameters,
            &credentials,
        )?)));
    }
    if method.type_ == MethodType::CloudShutdownTaint {
        return Ok(Some(Box::new(ShutdownTaint {
            is_new: new_shutdown_taint,
        })));
    }
    Ok(None)
}

/// Runs a device's request with a timeout.
pub(crate) async fn within<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    let silent = |_| Problem::new("NoAnswer", format!("no answer in {} s", limit.as_secs()));
    tokio::time::timeout(limit, request).await.map_err(silent)?
}

async fn credentials(context: &Context, name: Option<&String>) -> Result<Credentials, Problem> {
    let Some(name) = name else {
        return Ok(Credentials::default());
    };
    let secrets = Api::<Secret>::namespaced(context.client.clone(), &context.config.namespace);
    let unusable = |why| Problem::misconfigured(format!("cannot use the Secret {name}: {why}"));
    let secret = timed(CALL_TIMEOUT, secrets.get(name)).await;
    let data = secret.map_err(|fault| unusable(fault.to_string()))?.data;
    let text = data
        .into_iter()
        .flatten()
        .map(|(key, bytes)| match String::from_utf8(bytes.0) {
            Ok(value) => Ok((key, value)),
            Err(_) => Err(unusable(format!("the value of {key} is not UTF-8"))),
        });
    text.collect::<Result<_, _>>().map(Credentials)
}

/// Returns the UUID that the node's firmware reports, if it identifies the machine. Some boards
/// and cloned virtual machines share one.
fn system_uuid(context: &Context, node: &Node) -> Result<String, Problem> {
    fn of(node: &Node) -> Option<&String> {
        Some(&node.status.as_ref()?.node_info.as_ref()?.system_uuid)
    }
    let shares =
        |other: &CachedNode| other.metadata.name != node.metadata.name && of(other) == of(node);
    let uuid = of(node).filter(|uuid| !uuid.is_empty() && context.nodes.find(shares).is_none());
    uuid.cloned().ok_or_else(|| {
        Problem::misconfigured("the Node has no unique systemUUID; set systemUUID in the target")
    })
}
