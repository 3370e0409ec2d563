//! The API server's storage: Node objects with their Ready condition, node Leases, and the
//! leader election's Lease.

use std::net::IpAddr;
use std::time::Duration;

use swimlet_judge::{
    Decision, LeaseRead, Lifecycle, NodeRef, NodeSeen, NodeUid, ReadyCondition, ReadyStatus,
    WriteOutcome,
};
use swimlet_kube_logic::{ElectionAction, LeaseRecord, LeaseSeen, Look, Timing};
use swimlet_protocol::{ClusterId, MemberKey, Moment, NodeName, Role, Zone};

use crate::fault_count::FaultCount;
use crate::host::{KUBELET_PORT, wall_clock, zone_name};
use crate::record::NodeId;

/// The time after which client-go has replaced a dead connection.
const WATCH_STALL_MAX: Duration = Duration::from_secs(45);
/// The reason that the node lifecycle controller sets with `Ready=Unknown`.
const IN_TREE_REASON: &str = "NodeStatusUnknown";

/// The stored objects.
#[derive(Debug, Default)]
pub(crate) struct Store {
    /// Indexed by node.
    objects: Vec<Option<StoredNode>>,
    /// The latest resourceVersion.
    version: u64,
    election: Option<(LeaseRecord, u64)>,
    /// The number of updates of the leader Lease. It stands in for the Lease's timestamps.
    renewals: i64,
}

/// A Node object and its Lease.
#[derive(Clone, Debug)]
struct StoredNode {
    node: NodeRef,
    key: MemberKey,
    zone: Zone,
    address: IpAddr,
    version: u64,
    ready: Option<ReadyCondition>,
    holds: FaultCount,
    deleting: bool,
    agentless: bool,
    /// The number of Lease renewals; 0 if there is no Lease.
    renewed: u64,
    /// The Lease's `renewTime`, in µs on the node's wall clock.
    renewed_us: i64,
    /// `nodeLeaseDurationSeconds`.
    lease: Option<Duration>,
    /// When the kubelet last wrote the Node's status.
    kubelet_wrote: Option<Moment>,
    /// When an aggregator last read the Node, and `kubelet_wrote` as it was then.
    last_read: Option<(Moment, Option<Moment>)>,
    /// When the kubelet last renewed its Lease or wrote its status.
    last_heartbeat: Moment,
    /// From when the kubelet's watch can show the heartbeat request in the status, if there is one.
    request_visible_at: Option<Moment>,
}

/// The result of a kubelet's status patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reported {
    /// The status was stored. If it reverted `Ready=Unknown`, `reverted` says whether swimlet had
    /// set that.
    Stored { reverted: Option<bool> },
    /// There is no such Node.
    Gone,
}

/// The UID of the `instance`th Node object with this name.
fn uid(name: &NodeName, instance: u32) -> NodeUid {
    NodeUid::from(format!("{name}-{instance}"))
}

/// The status and reason in a kubelet's Ready condition.
const fn kubelet_status(shutting_down: bool) -> (ReadyStatus, &'static str) {
    if shutting_down {
        (ReadyStatus::False, "KubeletNotReady")
    } else {
        (ReadyStatus::True, "KubeletReady")
    }
}

impl StoredNode {
    /// Only a shutdown makes a simulated kubelet NotReady.
    fn announces_shutdown(&self) -> bool {
        self.ready
            .as_ref()
            .is_some_and(|it| it.status == ReadyStatus::False)
    }

    /// Returns the Node as a watch or a read returns it.
    fn seen(&self) -> NodeSeen {
        let shutdown = Lifecycle::GracefulNodeShutdownInProgress;
        NodeSeen {
            node: self.node.clone(),
            key: self.key,
            zone: self.zone.clone(),
            addresses: vec![self.address],
            kubelet_port: if self.ready.is_some() {
                KUBELET_PORT
            } else {
                0
            },
            ready: self.ready.clone(),
            hold: self.holds.is_active(),
            cordoned: false,
            deleting: self.deleting,
            reclaimed: false,
            lifecycle: Vec::from_iter(self.announces_shutdown().then_some(shutdown)),
            agentless: self.agentless,
        }
    }
}

impl Store {
    fn next_version(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    fn object(&self, node: NodeId) -> Option<&StoredNode> {
        self.objects.get(node.0 as usize)?.as_ref()
    }

    fn object_mut(&mut self, node: NodeId) -> Option<&mut StoredNode> {
        self.objects.get_mut(node.0 as usize)?.as_mut()
    }

    /// Changes a Node and gives it a new resourceVersion.
    fn update(&mut self, node: NodeId, change: impl FnOnce(&mut StoredNode)) {
        let version = self.next_version();
        if let Some(object) = self.object_mut(node) {
            change(object);
            object.version = version;
        }
    }

    pub(crate) fn exists(&self, node: NodeId) -> bool {
        self.object(node).is_some()
    }

    /// Returns a Node and its resourceVersion.
    pub(crate) fn get(&self, node: NodeId) -> Option<(Box<NodeSeen>, u64)> {
        let object = self.object(node)?;
        Some((Box::new(object.seen()), object.version))
    }

    pub(crate) fn list(&self) -> Vec<(NodeId, NodeSeen)> {
        let objects = (0..).map(NodeId).zip(&self.objects);
        objects
            .filter_map(|(node, object)| Some((node, object.as_ref()?.seen())))
            .collect()
    }

    pub(crate) fn ready(&self, node: NodeId) -> Option<&ReadyCondition> {
        self.object(node)?.ready.as_ref()
    }

    pub(crate) fn announces_shutdown(&self, node: NodeId) -> bool {
        self.object(node)
            .is_some_and(StoredNode::announces_shutdown)
    }

    /// When the kubelet last wrote the Node's status.
    pub(crate) fn kubelet_wrote(&self, node: NodeId) -> Option<Moment> {
        self.object(node)?.kubelet_wrote
    }

    pub(crate) fn record_read(&mut self, node: NodeId, now: Moment) {
        if let Some(object) = self.object_mut(node) {
            object.last_read = Some((now, object.kubelet_wrote));
        }
    }

    /// Like [`Self::kubelet_wrote`], as of the latest read if there was one after `since`.
    pub(crate) fn kubelet_wrote_as_read(&self, node: NodeId, since: Moment) -> Option<Moment> {
        let object = self.object(node)?;
        let read = object.last_read.filter(|(read_at, _)| *read_at > since);
        read.map_or(object.kubelet_wrote, |(_, wrote)| wrote)
    }

    pub(crate) fn request_visible_at(&self, node: NodeId) -> Option<Moment> {
        self.object(node)?.request_visible_at
    }

    /// Whether the kubelet sent a heartbeat long after a request that it has still not answered.
    pub(crate) fn has_outlived_request(&self, node: NodeId) -> bool {
        self.object(node).is_some_and(|object| {
            let is_outlived = |visible_at| object.last_heartbeat > visible_at + WATCH_STALL_MAX;
            object.request_visible_at.is_some_and(is_outlived)
        })
    }

    /// Stores a heartbeat request, or resets it with `None`.
    pub(crate) fn set_request(&mut self, node: NodeId, visible_at: Option<Moment>) {
        self.update(node, |object| object.request_visible_at = visible_at);
    }

    /// Adds the autoscaler's deletion taint.
    pub(crate) fn taint_for_deletion(&mut self, node: NodeId) {
        self.update(node, |object| object.deleting = true);
    }

    /// Adds or removes one hold. A Node that was replaced meanwhile has none to remove.
    pub(crate) fn set_hold(&mut self, node: NodeId, on: bool) {
        self.update(node, |object| object.holds.set(on));
    }

    pub(crate) fn create(&mut self, node: NodeId, now: Moment, new: NewNode<'_>) {
        let object = StoredNode {
            node: NodeRef {
                name: new.name.clone(),
                uid: uid(new.name, new.instance),
            },
            key: MemberKey::of(new.cluster, Role::Agent, new.name),
            zone: zone_name(new.zone),
            address: new.address,
            version: self.next_version(),
            ready: None,
            holds: FaultCount::default(),
            deleting: false,
            agentless: new.agentless,
            renewed: 0,
            renewed_us: 0,
            lease: new.lease,
            kubelet_wrote: None,
            last_read: None,
            last_heartbeat: now,
            request_visible_at: None,
        };
        let index = node.0 as usize;
        if self.objects.len() <= index {
            self.objects.resize(index + 1, None);
        }
        self.objects[index] = Some(object);
    }

    /// Renews a node's Lease.
    pub(crate) fn renew(&mut self, node: NodeId, now: Moment, clock_us: i64) {
        self.update(node, |object| {
            object.renewed += 1;
            object.renewed_us = clock_us;
            object.last_heartbeat = now;
        });
    }

    /// Replaces the Ready condition with a kubelet's, without a precondition.
    pub(crate) fn report(
        &mut self,
        node: NodeId,
        now: Moment,
        address: IpAddr,
        clock_us: i64,
        shutting_down: bool,
    ) -> Reported {
        let (status, reason) = kubelet_status(shutting_down);
        let version = self.next_version();
        let Some(object) = self.object_mut(node) else {
            return Reported::Gone;
        };
        let before = object.ready.take();
        let second = clock_us - clock_us.rem_euclid(1_000_000);
        let changed = before.as_ref().is_none_or(|ready| ready.status != status);
        let transition = match &before {
            Some(ready) if !changed => ready.transition,
            _ => Some(second),
        };
        object.ready = Some(ReadyCondition {
            status,
            reason: reason.to_owned(),
            heartbeat: Some(second),
            transition,
            ours: false,
        });
        object.address = address;
        object.version = version;
        object.kubelet_wrote = Some(now);
        object.last_heartbeat = now;
        let reverted = before
            .filter(|ready| ready.status == ReadyStatus::Unknown)
            .map(|ready| ready.ours);
        Reported::Stored { reverted }
    }

    /// The address that the Node lists.
    pub(crate) fn address(&self, node: NodeId) -> Option<IpAddr> {
        Some(self.object(node)?.address)
    }

    /// Whether the stored status differs from what a kubelet at `address` reports.
    pub(crate) fn differs(&self, node: NodeId, address: IpAddr, shutting_down: bool) -> bool {
        let (status, _) = kubelet_status(shutting_down);
        self.object(node).is_some_and(|object| {
            let ready = object.ready.as_ref();
            object.address != address || ready.is_none_or(|ready| ready.status != status)
        })
    }

    pub(crate) fn delete(&mut self, node: NodeId) -> Option<NodeRef> {
        self.next_version();
        let object = self.objects.get_mut(node.0 as usize)?.take()?;
        Some(object.node)
    }

    /// Sets `Ready=Unknown` if the last heartbeat is older than `grace`, as the node lifecycle
    /// controller does. Returns whether the Node changed.
    pub(crate) fn mark_if_expired(&mut self, node: NodeId, now: Moment, grace: Duration) -> bool {
        let Some(object) = self.object(node) else {
            return false;
        };
        let due = now.since(object.last_heartbeat) > grace
            && object
                .ready
                .as_ref()
                .is_some_and(|ready| ready.status != ReadyStatus::Unknown);
        if due {
            let second = wall_clock(now, 0);
            self.update(node, |object| {
                if let Some(ready) = &mut object.ready {
                    ready.status = ReadyStatus::Unknown;
                    ready.reason = IN_TREE_REASON.to_owned();
                    ready.transition = Some(second - second.rem_euclid(1_000_000));
                    ready.ours = false;
                }
            });
        }
        due
    }

    /// Applies swimlet's `Ready=Unknown` patch, with the UID and resourceVersion as preconditions.
    pub(crate) fn patch(
        &mut self,
        node: NodeId,
        now: Moment,
        decision: &Decision,
        version: u64,
    ) -> WriteOutcome {
        let Some(object) = self.object(node) else {
            return WriteOutcome::Gone;
        };
        if object.node.uid != decision.node.uid {
            return WriteOutcome::Conflict;
        }
        if object.version != version {
            return WriteOutcome::Conflict;
        }
        let Some(reason) = decision.verdict.reason() else {
            return WriteOutcome::Superseded;
        };
        let second = wall_clock(now, 0);
        self.update(node, |object| {
            if let Some(ready) = &mut object.ready {
                ready.status = ReadyStatus::Unknown;
                ready.reason = reason.to_owned();
                ready.transition = Some(second - second.rem_euclid(1_000_000));
                ready.ours = true;
            }
        });
        WriteOutcome::Written
    }

    /// Reads a node's Lease. Leases are found by name, so a replaced Node has the new object's
    /// Lease. A deleted Node's Lease is garbage-collected with it.
    pub(crate) fn lease(&self, node: NodeId) -> LeaseRead {
        match self.object(node) {
            Some(object) if object.renewed > 0 => LeaseRead::Renewed {
                fingerprint: object.renewed ^ fingerprint(object.node.uid.as_str()),
                duration: object.lease,
                // Simulated kubelets never stop renewing on purpose.
                may_have_ended: false,
            },
            _ => LeaseRead::None,
        }
    }

    /// Reads a node's Lease for the observer that measures how often it is renewed.
    pub(crate) fn sample_lease(&self, node: NodeId) -> Look {
        match self.object(node) {
            Some(object) if object.renewed > 0 => Look::Lease {
                renewed: object.renewed_us,
                duration: object.lease,
            },
            _ => Look::None,
        }
    }

    /// Handles a leader election call whose precondition is the version `base`. Returns the result
    /// and the version for the caller's next update.
    pub(crate) fn elect(
        &mut self,
        me: &str,
        timing: Timing,
        action: ElectionAction,
        base: u64,
    ) -> (LeaseSeen, u64) {
        match (action, &self.election) {
            (ElectionAction::Read, Some((record, version))) => {
                (LeaseSeen::Record(record.clone()), *version)
            }
            (ElectionAction::Read, None) => (LeaseSeen::Absent, 0),
            (ElectionAction::Create, Some(_)) => (LeaseSeen::Conflict, base),
            (ElectionAction::Create, None) => {
                self.store_election(me, timing, None, ElectionAction::Acquire)
            }
            (ElectionAction::Sleep(_) | ElectionAction::Stopped, _) => {
                (LeaseSeen::Failed { after: None }, base)
            }
            (_, None) => (LeaseSeen::Absent, 0),
            (_, Some((_, version))) if *version != base => (LeaseSeen::Conflict, base),
            (_, Some((record, _))) => {
                let old = record.clone();
                self.store_election(me, timing, Some(old), action)
            }
        }
    }

    fn store_election(
        &mut self,
        me: &str,
        timing: Timing,
        old: Option<LeaseRecord>,
        action: ElectionAction,
    ) -> (LeaseSeen, u64) {
        self.renewals += 1;
        let now = Some(self.renewals);
        let transitions = old.as_ref().map_or(0, |old| old.transitions);
        let released = action == ElectionAction::Release;
        let record = LeaseRecord {
            holder: if released {
                String::new()
            } else {
                me.to_owned()
            },
            duration: if released {
                Duration::from_secs(1)
            } else {
                timing.lease
            },
            renewed: now,
            acquired: match (&old, action) {
                (Some(old), ElectionAction::Renew) => old.acquired,
                _ => now,
            },
            transitions: transitions + i32::from(action == ElectionAction::Acquire),
        };
        let version = self.next_version();
        self.election = Some((record.clone(), version));
        (LeaseSeen::Record(record), version)
    }
}

/// The initial values of a Node object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewNode<'a> {
    pub(crate) cluster: &'a ClusterId,
    pub(crate) name: &'a NodeName,
    pub(crate) instance: u32,
    pub(crate) zone: u16,
    pub(crate) address: IpAddr,
    pub(crate) agentless: bool,
    pub(crate) lease: Option<Duration>,
}

fn fingerprint(uid: &str) -> u64 {
    let mut trace = crate::trace::Trace::new(0);
    trace.text(uid);
    trace.value()
}
