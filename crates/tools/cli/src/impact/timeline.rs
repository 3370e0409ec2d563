//! When a crashed node is marked, tainted and fenced, in seconds after the crash.

use std::collections::BTreeSet;

use swimlet_api::v1::connections::CLOSED_WITHIN;
use swimlet_cluster::Hold;
use swimlet_cluster::writes::pods::WAITING_POD_DELAY;
use swimlet_fence::names::LEASE as FENCER;
use swimlet_policy::{Method, MethodType, Mode, Profile, is_control_plane, resolve};
use swimlet_verdict::constants::{
    ECHO_FLOOR, PERSISTENCE_CAUTIOUS, PERSISTENCE_DEFAULT, PERSISTENCE_FAST, PROBE_PERIOD,
    WITNESSES_MIN,
};

use super::settings::{Cleaner, Installation, Settings, State};
use super::snapshot::Snapshot;
use super::workload::NodeId;
use crate::objects::{Metadata, Node};
use crate::requests::{DETECTION_WITHOUT_REQUESTS_S, SLOW_LEASE_DETECTION_WITHOUT_REQUESTS_S};
use crate::text::as_u64;

// Measured times, from docs/detection-times.md and docs/benchmarks.md.
const TOO_FEW_PEERS_S: u64 = 60;
const HALF_OF_THE_NODES_S: u64 = 35;
const SEVERAL_NODES_S: u64 = 10;
/// The leader may first have to reach another API server, and then changes the endpoints itself. Each
/// takes this long.
const CONTROL_PLANE_STEP_S: u64 = 1;

/// A new controller manager fills its caches before it changes an EndpointSlice.
const CACHE_SYNC_S: u64 = 2;
/// The node lifecycle controller adds the taint in its next pass, which runs every 5 s.
const TAINT_S: u64 = 3;
/// It taints one node of a zone in this time.
const TAINT_SPACING_S: u64 = 10;
/// A cloud's controller checks Nodes this often, and only those that are not Ready.
const CLOUD_CHECK_S: u64 = 5;
/// The pod garbage collector runs every 20 s, and deletes the pods in the first run after it has
/// missed their Node for 40 s.
const COLLECT_S: u64 = CLOUD_CHECK_S + 20 + 40 + 20;
/// Providers that set a `providerID`, but delete no Node when its machine fails.
const NOT_CLOUDS: [&str; 9] = [
    "baremetalhost",
    "docker",
    "eks-hybrid",
    "k3s",
    "kind",
    "kwok",
    "metal3",
    "rke2",
    "talos",
];

const NOT_MARKED: &str = "swimlet does not mark the node";

/// What notices the crash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detector {
    Kubernetes,
    /// swimlet as it is set up now.
    Swimlet,
    /// swimlet once it is installed and in enforce mode.
    Enforced,
}

/// What happens to one crashed node.
#[derive(Clone, Copy)]
pub(super) struct Timeline {
    /// When its pods become NotReady, except those that wait for their Node.
    pub(super) pods_marked_s: u64,
    /// When the last of them leave their EndpointSlices.
    pub(super) endpoints_s: u64,
    /// When their tolerations start to run.
    pub(super) tainted_s: u64,
    /// When the connection cleaner closes the connections to them, or why it does not.
    pub(super) cleaned_s: Result<u64, &'static str>,
    /// When the fencer deletes them, or why it does not.
    pub(super) fenced_s: Result<u64, &'static str>,
    /// When Kubernetes deletes them, should the node's cloud delete the Node.
    pub(super) collected_s: Option<u64>,
}

/// What shows the fencer that a machine is off.
#[derive(Clone, Copy)]
enum Proof {
    Device,
    /// It follows the Node's mark, so it cannot end a node mark delay.
    ShutdownTaint,
}

/// The facts that all nodes of a failure share.
pub(super) struct Crash<'a> {
    snapshot: &'a Snapshot,
    settings: &'a Settings,
    failed: Vec<&'a Metadata>,
    takes_control_plane_node: bool,
    /// When a controller manager leads again.
    controllers_s: u64,
    /// When a fencer leads again; `None` if none is left.
    fencer_s: Option<u64>,
}

impl<'a> Crash<'a> {
    pub(super) fn new(
        snapshot: &'a Snapshot,
        settings: &'a Settings,
        lost: &BTreeSet<NodeId>,
    ) -> Self {
        let failed = Vec::from_iter(lost.iter().map(|id| &snapshot.nodes[*id].metadata));
        let fencer = format!("{}/{FENCER}", settings.namespace);
        let fencers = snapshot.replicas.get(&format!("Deployment {fencer}"));
        let mut fencers = fencers.into_iter().flatten();
        Self {
            snapshot,
            settings,
            takes_control_plane_node: failed.iter().any(|node| is_control_plane(&node.labels)),
            failed,
            controllers_s: snapshot.election_s(lost, "kube-system/kube-controller-manager"),
            fencer_s: fencers
                .any(|pod| !lost.contains(&pod.node))
                .then(|| snapshot.election_s(lost, &fencer)),
        }
    }

    /// Returns the timeline of one of the failed nodes. Where nodes wait in a queue, it is the last.
    pub(super) fn timeline(&self, id: NodeId, detector: Detector) -> Timeline {
        let (node, node_workloads) = (&self.snapshot.nodes[id], &self.snapshot.node_workloads[id]);
        let Some(swimlet) = &self.settings.swimlet else {
            return self.of_kubernetes(node, "fencing was not checked");
        };
        let fence = self.fence(swimlet, &node.metadata);
        let Some(detected_s) = self.detected_s(swimlet, &node.metadata, detector) else {
            return self.of_kubernetes(node, fence.err().unwrap_or(NOT_MARKED));
        };
        let detected_s = match (
            swimlet.can_request_heartbeat(node),
            node_workloads.has_default_lease,
        ) {
            (true, _) => detected_s,
            (false, true) => detected_s.max(DETECTION_WITHOUT_REQUESTS_S),
            (false, false) => detected_s.max(SLOW_LEASE_DETECTION_WITHOUT_REQUESTS_S),
        };
        let policy = resolve(&swimlet.policies, &node.metadata.labels);
        let mut delay = policy.node_mark_delay(swimlet.node_mark_delay);
        if node_workloads.is_delayed {
            delay = delay.max(WAITING_POD_DELAY);
        }
        let pods_marked_s = detected_s.min(self.unknown_s());
        let delayed_s = detected_s.max(delay.as_secs()).min(self.unknown_s());
        let released_s = fence.and_then(|(proof, fence_s)| {
            let fencer_s = self.fencer_s.ok_or("no fencer is left")?;
            let first_reading_s = match proof {
                Proof::Device if swimlet.proof_ends_delay => pods_marked_s,
                Proof::Device => delayed_s,
                Proof::ShutdownTaint => delayed_s + CLOUD_CHECK_S,
            };
            Ok(first_reading_s.max(fencer_s) + fence_s)
        });
        let marked_s = delayed_s.min(released_s.unwrap_or(u64::MAX));
        let last_pod_s = if node_workloads.has_waiting_pod {
            marked_s
        } else {
            pods_marked_s
        };
        let endpoints_s = if swimlet.marks_endpoints && is_control_plane(&node.metadata.labels) {
            last_pod_s + CONTROL_PLANE_STEP_S
        } else {
            last_pod_s.max(self.controllers_s + CACHE_SYNC_S)
        };
        Timeline {
            pods_marked_s,
            endpoints_s,
            cleaned_s: (swimlet.cleaner.works()).map(|()| marked_s + CLOSED_WITHIN.as_secs()),
            fenced_s: released_s.map(|seconds| seconds.max(self.controllers_s)),
            ..self.after_mark(node, marked_s)
        }
    }

    /// When Kubernetes marks the Node. A new controller manager starts the grace period again.
    fn unknown_s(&self) -> u64 {
        self.controllers_s + self.settings.grace_s()
    }

    fn of_kubernetes(&self, node: &Node, why_no_fence: &'static str) -> Timeline {
        Timeline {
            fenced_s: Err(why_no_fence),
            ..self.after_mark(node, self.unknown_s())
        }
    }

    /// Returns what Kubernetes does once the Node is `Ready=Unknown`.
    fn after_mark(&self, node: &Node, marked_s: u64) -> Timeline {
        let noticed_s = marked_s.max(self.controllers_s);
        let provider = node.spec.provider_id.split(':').next().unwrap_or_default();
        let is_in_cloud = !provider.is_empty() && !NOT_CLOUDS.contains(&provider);
        let why_not_cleaned = match self.settings.cleaner().map(Cleaner::works) {
            Some(Err(why)) => why,
            Some(Ok(())) | None => NOT_MARKED,
        };
        Timeline {
            pods_marked_s: noticed_s,
            endpoints_s: noticed_s,
            tainted_s: noticed_s + TAINT_S + TAINT_SPACING_S * as_u64(self.failed.len() - 1),
            cleaned_s: Err(why_not_cleaned),
            fenced_s: Err(NOT_MARKED),
            collected_s: is_in_cloud.then_some(noticed_s + COLLECT_S),
        }
    }

    /// Returns when the judge finds the node unreachable; `None` if swimlet leaves it to Kubernetes.
    fn detected_s(
        &self,
        swimlet: &Installation,
        node: &Metadata,
        detector: Detector,
    ) -> Option<u64> {
        let policy = resolve(&swimlet.policies, &node.labels);
        let enforces = match detector {
            Detector::Kubernetes => false,
            Detector::Swimlet => policy.mode(swimlet.defaults) == Mode::Enforce,
            Detector::Enforced => true,
        };
        let survives = |host: &String| self.failed.iter().all(|node| node.name != *host);
        let has_leader = match &swimlet.state {
            State::Absent => true,
            State::Inactive => false,
            State::Active(hosts) => hosts.iter().any(survives),
        };
        let threshold = match policy.profile(swimlet.defaults) {
            Profile::Fast => PERSISTENCE_FAST.max(ECHO_FLOOR),
            Profile::Default => PERSISTENCE_DEFAULT,
            Profile::Cautious => PERSISTENCE_CAUTIOUS,
        };
        let threshold_s = (threshold + PROBE_PERIOD).as_millis().div_ceil(1_000);
        let threshold_s = u64::try_from(threshold_s).unwrap_or(u64::MAX)
            + CONTROL_PLANE_STEP_S * u64::from(self.takes_control_plane_node);
        let confirmed_s = match (self.failed.len(), swimlet.monitored.len()) {
            (_, ..=WITNESSES_MIN) => TOO_FEW_PEERS_S,
            (failed, all) if 2 * failed >= all => HALF_OF_THE_NODES_S,
            (1, _) => 0,
            _ => SEVERAL_NODES_S,
        };
        let marks = enforces
            && has_leader
            && swimlet.monitored.contains(&node.name)
            && Hold::among(&node.annotations).is_none_or(|hold| !hold.stands(self.settings.now));
        marks.then_some(threshold_s.max(confirmed_s))
    }

    /// Returns the earliest proof that a machine is off, and the time from it to the release.
    fn fence(&self, swimlet: &Installation, node: &Metadata) -> Result<(Proof, u64), &'static str> {
        let fencing = resolve(&swimlet.policies, &node.labels).fencing();
        let fencing = fencing.filter(|(_, fencing)| fencing.mode == Mode::Enforce);
        let (policy, fencing) = fencing.ok_or("no policy enforces fencing for the node")?;
        let status = policy.status.as_ref();
        let check = status.and_then(|status| status.fencing.as_ref());
        let check =
            check.filter(|check| Some(check.observed_generation) == policy.metadata.generation);
        let check = check.ok_or("the fencer has not checked the node's devices")?;
        let problems = check.problems.iter();
        let mut problems = problems.filter(|problem| problem.node == node.name);
        let limits = check.warnings.iter();
        let limits = limits.filter(|warning| warning.reason != "UnknownAgent");
        let works = |method: &Method| {
            covers(method, &node.name)
                && problems
                    .clone()
                    .all(|problem| problem.method != method.name)
                && limits.clone().all(|limit| limit.method != method.name)
        };
        let is_device = |method: &Method| method.type_ != MethodType::CloudShutdownTaint;
        let mut methods = fencing.methods.iter();
        let proof = if methods
            .clone()
            .any(|method| is_device(method) && works(method))
        {
            Proof::Device
        } else if methods.any(works) {
            Proof::ShutdownTaint
        } else {
            return Err("no fence method works for the node");
        };
        let pool = status.and_then(|status| status.selected_nodes?.try_into().ok());
        let in_pool = |node: &&&Metadata| policy.spec.node_selector.matches(&node.labels);
        let fences = self.failed.iter().filter(in_pool).count();
        if fences > fencing.max_fenced.of(pool.unwrap_or(fences)) {
            return Err("the failed nodes exceed the policy's maxFenced");
        }
        let cooldown_s = u64::from(fencing.cooldown_seconds) * as_u64(fences - 1);
        // A release needs two readings, and each waits for a device that fails.
        let failed_readings_s = match problems.next() {
            Some(_) => 2 * swimlet_fence::READ_TIMEOUT.as_secs(),
            None => 0,
        };
        Ok((proof, cooldown_s + failed_readings_s))
    }
}

fn covers(method: &Method, node: &str) -> bool {
    macro_rules! lists {
        ($($device:ident),+) => {
            $(method.$device.iter().flat_map(|device| &device.targets).any(|target| target.node == node))||+
        };
    }
    method.type_ == MethodType::CloudShutdownTaint || lists!(redfish, fence_agent, proxmox, http)
}
