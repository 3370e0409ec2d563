//! When a crashed node is marked, tainted and fenced, in seconds after the crash.

use std::collections::BTreeSet;

use swimlet_api::v1::connections::CLOSED_WITHIN;
use swimlet_fence::FENCER_LEASE as FENCER;
use swimlet_judge::{ECHO_FLOOR, PROBE_PERIOD, Profile, Step, Timing, WITNESSES_MIN};
use swimlet_kube_io::{Hold, WAITING_POD_DELAY};
use swimlet_policy::{Method, MethodType, Mode, is_control_plane, resolve};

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
/// From a delayed node's first step to its Node's mark. In one second, the fencer polls the leader, reads the
/// power between two reads of the cluster, and reports. In another, the leader reads the Lease and marks.
const PROOF_S: u64 = 2;
/// A fence opens only once the Node is marked. It reads the power again, taints the Node and deletes the pods.
const RELEASE_S: u64 = 1;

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
    /// When its replicas leave their EndpointSlices.
    pub(super) replica_endpoints_s: u64,
    /// When its host has been silent for long enough for the connection cleaner to act on an API server.
    pub(super) silent_s: u64,
    /// When the Node is marked, and its other pods become NotReady.
    pub(super) marked_s: u64,
    /// When those leave their EndpointSlices.
    pub(super) endpoints_s: u64,
    /// When their tolerations start to run.
    pub(super) tainted_s: u64,
    /// When the connection cleaner has closed all connections to them, or why it does not.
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
        if !self.is_marked_by_swimlet(swimlet, &node.metadata, detector) {
            return self.of_kubernetes(node, fence.err().unwrap_or(NOT_MARKED));
        }
        let policy = resolve(&swimlet.policies, &node.metadata.labels);
        let profile = match policy.profile(swimlet.defaults) {
            swimlet_policy::Profile::Fast => Profile::Fast,
            swimlet_policy::Profile::Default => Profile::Default,
            swimlet_policy::Profile::Cautious => Profile::Cautious,
        };
        let mut delay = policy.node_mark_delay(swimlet.node_mark_delay);
        let replicas_marked_s = self.detected_s(swimlet, id, profile.timing(Step::Replicas));
        let silent_s = self.detected_s(swimlet, id, profile.timing(Step::Node));
        // Proof ends the Node's threshold only together with a configured delay.
        let threshold_s = if delay.is_zero() { silent_s } else { 0 };
        if node_workloads.is_delayed {
            delay = delay.max(WAITING_POD_DELAY);
        }
        let delayed_s = silent_s.max(delay.as_secs()).min(self.unknown_s());
        let read_off_s = fence.and_then(|(proof, fence_s)| {
            let fencer_s = self.fencer_s.ok_or("no fencer is left")?;
            let first_reading_s = match proof {
                Proof::Device if delay.is_zero() => silent_s,
                Proof::Device => replicas_marked_s,
                Proof::ShutdownTaint => delayed_s + CLOUD_CHECK_S,
            };
            Ok(first_reading_s.max(fencer_s) + fence_s)
        });
        let marked_s = read_off_s.map_or(delayed_s, |seconds| {
            delayed_s.min(threshold_s.max(seconds + PROOF_S))
        });
        let released_s = read_off_s.map(|seconds| seconds.max(marked_s) + RELEASE_S);
        let endpoints_s = |pods_marked_s: u64| {
            if swimlet.marks_endpoints && is_control_plane(&node.metadata.labels) {
                pods_marked_s + CONTROL_PLANE_STEP_S
            } else {
                pods_marked_s.max(self.controllers_s + CACHE_SYNC_S)
            }
        };
        Timeline {
            replica_endpoints_s: endpoints_s(replicas_marked_s),
            silent_s,
            marked_s,
            endpoints_s: endpoints_s(marked_s),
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
            replica_endpoints_s: noticed_s,
            silent_s: noticed_s,
            marked_s: noticed_s,
            endpoints_s: noticed_s,
            tainted_s: noticed_s + TAINT_S + TAINT_SPACING_S * as_u64(self.failed.len() - 1),
            cleaned_s: Err(why_not_cleaned),
            fenced_s: Err(NOT_MARKED),
            collected_s: is_in_cloud.then_some(noticed_s + COLLECT_S),
        }
    }

    fn is_marked_by_swimlet(
        &self,
        swimlet: &Installation,
        node: &Metadata,
        detector: Detector,
    ) -> bool {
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
        enforces
            && has_leader
            && swimlet.monitored.contains(&node.name)
            && Hold::among(&node.annotations).is_none_or(|hold| !hold.stands(self.settings.now))
    }

    /// Returns when the judge finds the node unreachable with these waits, unless Kubernetes is sooner.
    fn detected_s(&self, swimlet: &Installation, id: NodeId, timing: Timing) -> u64 {
        let threshold = timing.threshold.max(ECHO_FLOOR);
        let threshold_s = (threshold + PROBE_PERIOD).as_millis().div_ceil(1_000);
        let threshold_s = u64::try_from(threshold_s).unwrap_or(u64::MAX)
            + CONTROL_PLANE_STEP_S * u64::from(self.takes_control_plane_node);
        let confirmed_s = match (self.failed.len(), swimlet.monitored.len()) {
            (_, ..=WITNESSES_MIN) => TOO_FEW_PEERS_S,
            (failed, all) if 2 * failed >= all => HALF_OF_THE_NODES_S,
            (1, _) => 0,
            _ => SEVERAL_NODES_S,
        };
        let kubelet_silent_s = match (
            swimlet.can_request_heartbeat(&self.snapshot.nodes[id]),
            self.snapshot.node_workloads[id].has_default_lease,
        ) {
            (true, _) => 0,
            (false, true) => DETECTION_WITHOUT_REQUESTS_S,
            (false, false) => SLOW_LEASE_DETECTION_WITHOUT_REQUESTS_S,
        };
        let detected_s = threshold_s.max(confirmed_s).max(kubelet_silent_s);
        detected_s.min(self.unknown_s())
    }

    /// Returns the earliest proof that a machine is off, and how much later than the first reading it counts.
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
