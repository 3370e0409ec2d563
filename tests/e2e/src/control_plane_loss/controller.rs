//! Pods of `tests/support/controlplane/rig/controller`, which watch a ConfigMap and hold a Lease.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{Api, LogParams, Patch, PatchParams};
use serde_json::json;
use swimlet_rig::{BUSYBOX_IMAGE, Node, User, controller_binary, eventually};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};

use super::pin;
use crate::{SOON, World};

/// The resolution of [`Recovery::watch`].
const CLOCK_INTERVAL: Duration = Duration::from_millis(250);
/// A controller that cannot renew its Lease has given up by then: after a retry period and the renew deadline.
const LEASE_DECIDED: Duration = Duration::from_secs(20);
/// Each node has one controller that is connected to the victim, and one that is connected to its own host.
const KINDS: [&str; 2] = [ON_VICTIM, ON_SURVIVOR];
const ON_VICTIM: &str = "on-victim";
const ON_SURVIVOR: &str = "on-survivor";

/// How a controller fared whose API server died.
#[derive(Clone, Copy, Debug)]
pub struct Recovery {
    /// Until its watch received an event from after the cut.
    pub watch: Duration,
    /// Whether it kept its Lease. A real controller would have exited otherwise.
    pub kept_lease: bool,
}

/// The controllers of all nodes.
pub(super) struct Controllers(());

impl Controllers {
    pub(super) async fn deploy(world: &World) -> Self {
        for command in [
            "create configmap clock",
            "create role controller --verb=get,list,watch,create,update --resource=configmaps,leases",
            "create rolebinding controller --role=controller --group=system:serviceaccounts:default",
        ] {
            world.kubectl(command).await;
        }
        for (node, kind) in world
            .nodes
            .iter()
            .flat_map(|node| KINDS.map(|kind| (node, kind)))
        {
            let name = pod_name(node, kind);
            // With an account of its own, the audit log tells its watch from those of the others.
            let account = ["create", "serviceaccount", &name];
            world.kubectl(&account).await;
            let pod = json!({
                "metadata": { "name": name },
                "spec": {
                    "nodeName": node.name(),
                    "serviceAccountName": name,
                    "containers": [{
                        "name": "controller",
                        "image": BUSYBOX_IMAGE,
                        "command": ["/controller", name],
                        "volumeMounts": [{ "name": "program", "mountPath": "/controller", "readOnly": true }],
                    }],
                    "volumes": [{ "name": "program", "hostPath": { "path": controller_binary().unwrap() } }],
                },
            });
            let pod = serde_json::from_value(pod).unwrap();
            pods(world).create(&Default::default(), &pod).await.unwrap();
        }
        Self(())
    }

    /// Connects the two controllers of `node` to `victim` and to their own host, once they lead.
    pub(super) async fn connect(&self, world: &World, node: &Node, victim: &Node) {
        for (kind, server) in [(ON_VICTIM, victim), (ON_SURVIVOR, node)] {
            let name = pod_name(node, kind);
            let account = User::service_account("default", &name).username();
            let leads = async || {
                let pid = node.pid_of(&["/controller", &name])?;
                let mut events = events(world, &name).await?.into_iter();
                let last = events.rfind(|(_, event)| event == "leading" || event == "lost");
                Ok(last.filter(|(_, event)| event == "leading").map(|_| pid))
            };
            let pid = eventually(SOON, &name, leads).await.unwrap();
            pin::reconnect(world, node, pid, server, &account, &["configmaps"]).await;
        }
    }

    /// Writes the time to the watched ConfigMap until the result is dropped.
    pub(super) fn start_clock(world: &World) -> JoinSet<()> {
        let maps = Api::<ConfigMap>::namespaced(world.client.clone(), "default");
        let mut clock = JoinSet::new();
        clock.spawn(async move {
            // A write that etcd forwarded to its dead leader hangs, and must not hold up the next.
            let (mut writes, mut ticks) = (JoinSet::new(), interval(CLOCK_INTERVAL));
            loop {
                ticks.tick().await;
                let maps = maps.clone();
                let now = Patch::Merge(json!({ "data": { "now": Timestamp::now().to_string() } }));
                writes
                    .spawn(async move { maps.patch("clock", &PatchParams::default(), &now).await });
            }
        });
        clock
    }

    /// Waits until the controllers that were connected to the victim have recovered. Fails if one of the others
    /// lost its connection.
    pub(super) async fn recoveries(
        &self,
        world: &World,
        survivors: &[Node],
        cut: Timestamp,
    ) -> Vec<Recovery> {
        let elapsed = Timestamp::now().duration_since(cut).unsigned_abs();
        sleep(LEASE_DECIDED.saturating_sub(elapsed)).await;
        let mut recoveries = Vec::new();
        for node in survivors {
            let name = pod_name(node, ON_VICTIM);
            let recovered = async || recovery(&events(world, &name).await?, cut).map(Some);
            recoveries.push(eventually(2 * SOON, &name, recovered).await.unwrap());
            let name = pod_name(node, ON_SURVIVOR);
            let events = events(world, &name).await.unwrap();
            assert!(
                !happened(&events, "dial", cut),
                "{name} lost its connection to a live API server"
            );
        }
        recoveries
    }
}

fn recovery(events: &[(Timestamp, String)], cut: Timestamp) -> Result<Recovery> {
    let is_new = |event: &str| {
        let written = event
            .strip_prefix("clock ")
            .and_then(|time| time.parse::<Timestamp>().ok());
        // The cut itself takes a moment.
        written.is_some_and(|written| written > cut + Duration::from_secs(1))
    };
    let (received, _) = events
        .iter()
        .find(|(_, event)| is_new(event))
        .context("no event yet")?;
    ensure!(
        happened(events, "dial", cut),
        "it was not connected to the victim"
    );
    Ok(Recovery {
        watch: received.duration_since(cut).unsigned_abs(),
        kept_lease: !happened(events, "lost", cut),
    })
}

fn happened(events: &[(Timestamp, String)], wanted: &str, since: Timestamp) -> bool {
    events
        .iter()
        .any(|(at, event)| *at > since && event == wanted)
}

/// The controller's own lines, without client-go's log.
async fn events(world: &World, pod: &str) -> Result<Vec<(Timestamp, String)>> {
    let log = pods(world).logs(pod, &LogParams::default()).await?;
    let parse = |line: &str| {
        let (at, event) = line.split_once(' ')?;
        Some((at.parse().ok()?, event.to_owned()))
    };
    Ok(log.lines().filter_map(parse).collect())
}

fn pod_name(node: &Node, kind: &str) -> String {
    format!("controller-{}-{kind}", node.name())
}

fn pods(world: &World) -> Api<Pod> {
    Api::namespaced(world.client.clone(), "default")
}
