//! The rules that say what one failure takes down, and when it is back.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde::Serialize;
use serde_json::json;

use super::Outage::{NotChecked, Timed, UntilNodeReturns, UntilOperatorActs};
use super::snapshot::{Lease, NodeId, Replica, Snapshot, Webhook, Workload};
use super::timeline::{Settings, Swimlet, Timeline};
use super::{Finding, Outage};
use crate::objects::{Node, TOLERATION_MIN_S, UNREACHABLE};
use crate::webhooks::{sees, selects};

/// The time to schedule and start a pod whose image is on the node.
const START_S: u64 = 3;
/// A kubelet mounts an attached volume after its next status update, which comes every 10 s.
const ATTACH_S: u64 = 8;
/// How long Linux can retransmit to a dead peer.
const RETRANSMIT_S: u64 = 17 * 60;
/// The connection cleaner acts within this time of the Node's mark.
const CLEAN_S: u64 = 2;
/// Kubernetes' default duration of a leader's Lease.
const ELECTION_S: u64 = 15;
/// A controller's first and longest pause before it retries. The pause doubles each time.
const RETRY_FIRST_MS: u64 = 5;
const RETRY_MAX_S: u64 = 1_000;
/// k3s and RKE2 give etcd members this label, and can run them apart from the API servers.
const ETCD_LABEL: &str = "node-role.kubernetes.io/etcd";

/// The outages with Kubernetes alone and with swimlet.
type Outages = [Outage; 2];

/// Why something stays down. Among equal outages, causes that affect other workloads come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) enum Cause {
    ControlPlane,
    Webhook,
    BlockedByWebhook,
    LocalVolume,
    NoOtherNode,
    NoController,
    NeedsFence,
    Toleration,
    Restart,
    UnknownVolume,
    PublishesNotReady,
    LeaderLease,
    OpenConnections,
}

/// When a pod's replacement is Ready, and what it waits for.
struct Recovery {
    outages: Outages,
    cause: Cause,
    detail: String,
}

/// Nodes that fail together.
pub(super) struct Failure<'a> {
    snapshot: &'a Snapshot,
    settings: &'a Settings,
    lost: BTreeMap<NodeId, [Timeline; 2]>,
    /// The webhooks that lose all backends, by index, and when the first is back.
    webhooks: BTreeMap<usize, Outages>,
}

impl Cause {
    const fn change(self) -> &'static str {
        match self {
            Self::ControlPlane => "run three control-plane nodes that do not fail together",
            Self::Webhook | Self::BlockedByWebhook => {
                "run another backend of the webhook elsewhere"
            }
            Self::LocalVolume => "replicate the data, or use a volume that other nodes can attach",
            Self::NoOtherNode => "allow it on more nodes, or run another replica elsewhere",
            Self::NoController => "run it in a Deployment or StatefulSet",
            Self::NeedsFence => "make fencing work for the pod: docs/operate/fencing.md",
            Self::Toleration => "run another replica elsewhere, or shorten the toleration",
            Self::Restart => "run another replica elsewhere",
            Self::UnknownVolume => "run this again with permission to list persistentvolumes",
            Self::PublishesNotReady => "give clients a Service without publishNotReadyAddresses",
            Self::LeaderLease => {
                "run a standby elsewhere, and shorten the Lease if it exceeds 15 s"
            }
            Self::OpenConnections => {
                "run swimlet and its connection cleaner in enforce mode, with a short node mark \
                 delay: docs/operate/connections.md"
            }
        }
    }

    fn lasts(self, outages: Outages, detail: impl Into<String>) -> Recovery {
        Recovery {
            outages,
            cause: self,
            detail: detail.into(),
        }
    }
}

impl<'a> Failure<'a> {
    pub(super) fn new(
        snapshot: &'a Snapshot,
        settings: &'a Settings,
        lost: &BTreeSet<NodeId>,
    ) -> Self {
        let timelines = |id: &NodeId| (*id, settings.timelines(snapshot, lost, *id));
        let lost = lost.iter().map(timelines).collect();
        let mut failure = Self {
            snapshot,
            settings,
            lost,
            webhooks: BTreeMap::new(),
        };
        let mut down = Vec::from_iter(snapshot.webhooks.iter().enumerate());
        down.retain(|(_, it)| !it.backends.is_empty() && failure.takes_all(&it.backends));
        // Backends can wait for webhooks too. Each round resolves one link of such a chain, and a
        // cycle keeps this first value.
        failure.webhooks.extend(
            down.iter()
                .map(|(index, _)| (*index, [UntilOperatorActs; 2])),
        );
        for _ in &down {
            for (index, webhook) in &down {
                if let Some(first) = failure.first_back(&webhook.backends) {
                    failure.webhooks.insert(*index, first.outages);
                }
            }
        }
        failure
    }

    /// Returns the findings. A Service or workload can have several, of which the worst counts.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let control_plane = self.control_plane();
        let mut found =
            Vec::from_iter(control_plane.map(|it| self.finding("Control plane".into(), false, it)));
        let mut workloads = BTreeMap::<_, Vec<_>>::new();
        for (node, [_, timeline]) in &self.lost {
            let tenants = &self.snapshot.tenants[*node];
            for replica in &tenants.replicas {
                workloads
                    .entry(replica.workload.id())
                    .or_default()
                    .push(replica);
                found.extend(self.stale_endpoints(replica));
            }
            found.extend(tenants.leases.iter().filter_map(|it| self.leader(it)));
            found.extend(self.connections(timeline));
        }
        for (id, lost) in workloads {
            let all = &self.snapshot.replicas[&id];
            if lost.len() == all.len() {
                found.extend(self.whole_workload(all));
            } else {
                let unique = lost.iter().filter(|it| is_unique(it) || self.is_pinned(it));
                found.extend(unique.map(|it| self.finding(id.clone(), true, self.recovery(it))));
            }
        }
        found.extend(
            self.webhooks
                .iter()
                .map(|(index, outages)| self.webhook(*index, *outages)),
        );
        found
    }

    fn finding(&self, workload: String, partial: bool, recovery: Recovery) -> Finding {
        let Recovery {
            outages: [kubernetes, mut swimlet],
            cause,
            detail,
        } = recovery;
        if matches!(self.settings.swimlet, Swimlet::NotChecked) && swimlet != UntilNodeReturns {
            swimlet = NotChecked;
        }
        Finding {
            workload,
            node: None,
            partial,
            kubernetes,
            swimlet,
            reason: cause,
            cause: detail,
            change: match (cause, swimlet) {
                (Cause::LeaderLease | Cause::OpenConnections, Timed(..=ELECTION_S)) => {
                    "none needed"
                }
                _ => cause.change(),
            },
            command: None,
        }
    }

    fn takes_all(&self, replicas: &[Rc<Replica>]) -> bool {
        replicas.iter().all(|it| self.lost.contains_key(&it.node))
    }

    fn first_back(&self, replicas: &[Rc<Replica>]) -> Option<Recovery> {
        replicas
            .iter()
            .map(|it| self.recovery(it))
            .min_by_key(|it| it.outages[1])
    }

    /// Returns `None` if the control plane survives. Unless labels name the etcd members, all its
    /// nodes are assumed to run etcd.
    fn control_plane(&self) -> Option<Recovery> {
        let (all, nodes) = (&self.snapshot.control_plane, &self.snapshot.nodes);
        all.iter().find(|id| self.lost.contains_key(id))?;
        let is_left = |id: &&NodeId| !self.lost.contains_key(id) && nodes[**id].is_ready();
        let has = |id: &NodeId, label: &str| nodes[*id].metadata.labels.contains_key(label);
        let names_etcd = all.iter().any(|id| has(id, ETCD_LABEL));
        let etcd = all.iter().filter(|id| !names_etcd || has(id, ETCD_LABEL));
        let serves_api = |id| {
            let mut roles = swimlet_policy::CONTROL_PLANE_LABELS.iter();
            roles.any(|role| *role != ETCD_LABEL && has(id, role))
        };
        let detail = if 2 * etcd.clone().filter(is_left).count() <= etcd.count() {
            "no majority of the control-plane nodes is left, so no pod is marked or replaced"
        } else if all.iter().any(serves_api) && !all.iter().filter(is_left).any(serves_api) {
            "no API server is left, so no pod is marked or replaced"
        } else {
            return None;
        };
        Some(Cause::ControlPlane.lasts([UntilNodeReturns; 2], detail))
    }

    fn whole_workload(&self, replicas: &[Rc<Replica>]) -> Option<Finding> {
        let workload = &replicas.first()?.workload;
        let mut finding = self.finding(workload.id(), false, self.first_back(replicas)?);
        finding
            .cause
            .insert_str(0, "it has no Ready replica elsewhere; ");
        if finding.reason == Cause::Toleration {
            finding.command = shorten_toleration(workload);
        }
        Some(finding)
    }

    fn recovery(&self, replica: &Replica) -> Recovery {
        let stuck = self.control_plane().or_else(|| self.immovable(replica));
        self.after_webhooks(replica, stuck.unwrap_or_else(|| self.replacement(replica)))
    }

    fn is_pinned(&self, replica: &Replica) -> bool {
        replica
            .volumes
            .iter()
            .flatten()
            .any(|it| it.affinity.is_some())
            && self
                .immovable(replica)
                .is_some_and(|it| it.cause == Cause::LocalVolume)
    }

    /// Returns why no replacement starts elsewhere, even once the pod is gone.
    fn immovable(&self, replica: &Replica) -> Option<Recovery> {
        let workload = &replica.workload;
        let any_survivor = |fits: &dyn Fn(&Node) -> bool| {
            self.snapshot.nodes.iter().enumerate().any(|(id, node)| {
                fits(node)
                    && !self.lost.contains_key(&id)
                    && !node.spec.unschedulable
                    && node.is_ready()
            })
        };
        let allows = |node: &Node| {
            node.metadata.has_labels(&workload.node_selector)
                && workload.affinity.iter().all(|it| node.matches(it))
        };
        let volumes = Vec::from_iter(replica.volumes.iter().flatten().flat_map(|it| &it.affinity));
        let mounts = |node: &Node| volumes.iter().all(|it| node.matches(it)) && allows(node);
        let (cause, outage, detail) = if workload.kind == "Pod" {
            (
                Cause::NoController,
                UntilOperatorActs,
                "no controller replaces the pod",
            )
        } else if matches!(&*workload.kind, "DaemonSet" | "StaticPod") || !any_survivor(&allows) {
            (
                Cause::NoOtherNode,
                UntilNodeReturns,
                "no other node may run the pod",
            )
        } else if !any_survivor(&mounts) {
            (
                Cause::LocalVolume,
                UntilNodeReturns,
                "no other node can use the pod's volume",
            )
        } else if replica.volumes.is_none() {
            (
                Cause::UnknownVolume,
                NotChecked,
                "the pod's volumes could not be read",
            )
        } else {
            return None;
        };
        Some(cause.lasts([outage; 2], detail))
    }

    /// Returns when the fencer deletes the pod, or why it does not.
    fn released_s(&self, replica: &Replica) -> Result<u64, &'static str> {
        match self.settings.swimlet {
            _ if replica.tolerates_fence => Err("the pod tolerates the fencer's taint"),
            Swimlet::NotChecked => Err("fencing was not checked"),
            _ => self.lost[&replica.node][1].fenced_s,
        }
    }

    fn replacement(&self, replica: &Replica) -> Recovery {
        let toleration = replica.evicted_after_s.filter(|_| !is_unique(replica));
        let evicted = |it: Timeline| {
            toleration
                .map_or(UntilOperatorActs, Timed)
                .plus(it.tainted_s)
        };
        let [alone, mut swimlet] = self.lost[&replica.node].map(evicted);
        let (start_s, what) = if has_exclusive_volume(replica) {
            (START_S + ATTACH_S, "a ReadWriteOnce volume")
        } else {
            (START_S, "a StatefulSet's pod")
        };
        let (cause, detail) = match (self.released_s(replica), toleration) {
            (Ok(seconds), _) if Timed(seconds) < swimlet => {
                swimlet = Timed(seconds);
                (
                    Cause::Restart,
                    "the pod is replaced after the fence".to_owned(),
                )
            }
            (Err(why), _) if is_unique(replica) => (
                Cause::NeedsFence,
                format!("{what} moves only after a fence, and {why}"),
            ),
            (_, None) => (
                Cause::Toleration,
                "the pod tolerates an unreachable node for ever".to_owned(),
            ),
            (_, Some(seconds)) => (
                if seconds > TOLERATION_MIN_S {
                    Cause::Toleration
                } else {
                    Cause::Restart
                },
                format!("the pod tolerates an unreachable node for {seconds} s"),
            ),
        };
        cause.lasts([alone, swimlet].map(|it| it.plus(start_s)), detail)
    }

    /// Delays a recovery until the webhooks that it needs are back.
    fn after_webhooks(&self, replica: &Replica, mut recovery: Recovery) -> Recovery {
        let own = recovery.outages;
        for (index, back) in &self.webhooks {
            let webhook = &self.snapshot.webhooks[*index];
            if replica.workload.webhooks.contains(index)
                || self.blocks_taints(webhook, replica.node)
            {
                let delayed = [0, 1].map(|it| retried(own[it], back[it]).max(recovery.outages[it]));
                if delayed[1] > recovery.outages[1] {
                    let detail =
                        format!("the webhook {} blocks the replacement", webhook.spec.name);
                    recovery = Cause::BlockedByWebhook.lasts(delayed, detail);
                }
                recovery.outages = delayed;
            }
        }
        recovery
    }

    fn blocks_taints(&self, Webhook { spec, .. }: &Webhook, node: NodeId) -> bool {
        ["", "status"]
            .iter()
            .any(|part| sees(spec, "UPDATE", "nodes", part))
            && selects(
                spec.object_selector.as_ref(),
                &self.snapshot.nodes[node].metadata.labels,
            )
    }

    fn webhook(&self, index: usize, outages: Outages) -> Finding {
        let webhook = &self.snapshot.webhooks[index];
        let blocked = if self
            .lost
            .keys()
            .any(|node| self.blocks_taints(webhook, *node))
        {
            "the node's taints, including the fencer's"
        } else if webhook
            .backends
            .iter()
            .all(|it| it.workload.webhooks.contains(&index))
        {
            "the replacement of its own backends"
        } else {
            "every request that it matches"
        };
        let detail =
            format!("it fails closed and has no backend elsewhere, so it blocks {blocked}");
        self.finding(
            format!("Webhook {}", webhook.spec.name),
            false,
            Cause::Webhook.lasts(outages, detail),
        )
    }

    /// An evicted pod stays Terminating while its node is away, and such a Service keeps even that.
    fn stale_endpoints(&self, replica: &Replica) -> impl Iterator<Item = Finding> {
        replica.services.iter().filter(|it| it.publishes_unready).map(move |service| {
            let is_blocked = |index: &usize| self.blocks_taints(&self.snapshot.webhooks[*index], replica.node);
            let can_fence = self.control_plane().is_none() && !self.webhooks.keys().any(is_blocked);
            let released_s = self.released_s(replica).ok().filter(|_| can_fence);
            let outages = [UntilOperatorActs, released_s.map_or(UntilOperatorActs, Timed)];
            let detail = "publishNotReadyAddresses keeps a dead pod's endpoint until a fence deletes the pod";
            let name = format!("Service {}/{}", replica.workload.namespace, service.name);
            self.finding(name, true, Cause::PublishesNotReady.lasts(outages, detail))
        })
    }

    /// Returns `None` for swimlet's own Leases, which are part of the timeline.
    fn leader(&self, lease: &Lease) -> Option<Finding> {
        if lease
            .name
            .starts_with(&format!("{}/swimlet-", self.settings.namespace))
        {
            return None;
        }
        let candidates = lease
            .holder
            .as_ref()
            .map(|it| &self.snapshot.replicas[&it.workload.id()]);
        let replaced = candidates
            .filter(|it| self.takes_all(it))
            .and_then(|it| self.first_back(it));
        let (from, next) = replaced.map_or(([Timed(0); 2], "a standby"), |it| {
            (it.outages, "its replacement")
        });
        let detail = format!(
            "the leader fails, and {next} waits {} s for the Lease",
            lease.duration_s
        );
        let election = Cause::LeaderLease.lasts(from.map(|it| it.plus(lease.duration_s)), detail);
        Some(self.finding(
            format!("Lease {}", lease.name),
            from == [Timed(0); 2] && self.control_plane().is_none(),
            self.control_plane().unwrap_or(election),
        ))
    }

    fn connections(&self, timeline: &Timeline) -> Option<Finding> {
        let cleans = self.settings.cleaner?;
        if cleans && self.control_plane().is_some() {
            // The control plane has a finding of its own, and no change to the cleaner would help.
            return None;
        }
        let (seconds, detail) = match timeline.marked_s.filter(|_| cleans) {
            Some(marked_s) => (
                marked_s + CLEAN_S,
                "the connection cleaner waits for the Node's mark",
            ),
            None => (
                RETRANSMIT_S,
                "a client can retransmit this long unless its connection is closed",
            ),
        };
        let recovery = Cause::OpenConnections.lasts([RETRANSMIT_S, seconds].map(Timed), detail);
        Some(self.finding("Open connections".to_owned(), true, recovery))
    }
}

fn has_exclusive_volume(replica: &Replica) -> bool {
    replica.volumes.iter().flatten().any(|it| it.is_exclusive)
}

/// Whether the pod must be gone before its replacement can start.
fn is_unique(replica: &Replica) -> bool {
    replica.workload.kind == "StatefulSet" || has_exclusive_volume(replica)
}

/// Returns when a pod is Ready that would have been at `own`, if it is refused until `back`.
fn retried(own: Outage, back: Outage) -> Outage {
    let (Timed(own_s), Timed(back_s)) = (own, back) else {
        return own.max(back);
    };
    let refused_s = back_s.saturating_sub(own_s.saturating_sub(START_S));
    if refused_s > RETRY_MAX_S {
        return back.plus(RETRY_MAX_S);
    }
    own.plus((refused_s * 1_000 / RETRY_FIRST_MS).next_power_of_two() * RETRY_FIRST_MS / 1_000)
}

/// The command of docs/operate/shorten-outage.md. It replaces the whole list of tolerations.
fn shorten_toleration(workload: &Workload) -> Option<String> {
    let Workload {
        kind,
        namespace,
        name,
        ..
    } = workload;
    // The API server does not validate the name in an owner reference.
    let is_plain = |text: &str| {
        text.chars()
            .all(|c| c.is_ascii_alphanumeric() || "-.".contains(c))
    };
    let is_safe = kind == "Deployment"
        && !workload.has_own_tolerations
        && is_plain(namespace)
        && is_plain(name);
    let toleration = json!({
        "effect": "NoExecute", "key": UNREACHABLE, "operator": "Exists",
        "tolerationSeconds": TOLERATION_MIN_S,
    });
    let patch = json!({"spec": {"template": {"spec": {"tolerations": [toleration]}}}});
    is_safe.then(|| format!("kubectl -n {namespace} patch deployment/{name} -p '{patch}'"))
}
