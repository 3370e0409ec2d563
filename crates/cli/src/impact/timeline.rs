//! When a crashed node is marked, tainted and fenced under the cluster's settings.
//!
//! The times are those of docs/detection-times.md and docs/benchmarks.md, in seconds after the crash.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use swimlet_api::v1;
use swimlet_cluster::Hold;
use swimlet_cluster::regime::Controller;
use swimlet_policy::{Defaults, Method, MethodType, Mode, NodeLivenessPolicy, Profile, resolve};

use super::snapshot::{NodeId, Snapshot};
use crate::aggregators::{Discovery, node_mark_delay};
use crate::cluster::Cluster;
use crate::fencing::{Unreadable, list};
use crate::objects::Metadata;
use crate::text::as_u64;

/// The default `--node-monitor-grace-period`.
const GRACE_S: u64 = 50;
/// The node lifecycle controller adds the taint in its next pass, which runs every 5 s.
const TAINT_S: u64 = 3;
/// It taints one node of a zone in this time.
const TAINT_SPACING_S: u64 = 10;
/// A release needs two readings, and each waits 10 s for a device that fails.
const SILENT_DEVICE_S: u64 = 20;
const CLEANER: &str = "swimlet-connection-cleaner";

pub(super) struct Settings {
    pub(super) namespace: String,
    now: Timestamp,
    /// The controller manager's grace period, where its pods show it.
    grace_s: Option<u64>,
    pub(super) swimlet: Swimlet,
    /// Whether the connection cleaner enforces; `None` if that could not be read.
    pub(super) cleaner: Option<bool>,
}

pub(super) enum Swimlet {
    Absent,
    NotChecked,
    Running(Box<Installation>),
}

pub(super) struct Installation {
    status: v1::Status,
    policies: Vec<NodeLivenessPolicy>,
    /// The nodes whose agent answers.
    monitored: BTreeSet<String>,
    /// The nodes that run an aggregator.
    aggregators: Vec<String>,
}

/// What happens to one crashed node.
#[derive(Clone, Copy)]
pub(super) struct Timeline {
    /// When swimlet marks the Node; `None` if it leaves the node to Kubernetes.
    pub(super) marked_s: Option<u64>,
    /// When its pods' tolerations start to run.
    pub(super) tainted_s: u64,
    /// When the fencer releases its pods, or why it does not.
    pub(super) fenced_s: Result<u64, &'static str>,
}

impl Settings {
    pub(super) async fn gather(cluster: &Cluster, not_checked: &mut Vec<String>) -> Self {
        let pods = Api::<Pod>::namespaced(cluster.client.clone(), "kube-system");
        let managers = ListParams::default().labels("component=kube-controller-manager");
        let sets = Api::<DaemonSet>::namespaced(cluster.client.clone(), &cluster.namespace);
        let (swimlet, managers, cleaner) = tokio::join!(
            Swimlet::gather(cluster),
            cluster.call(pods.list(&managers)),
            cluster.call(sets.get_opt(CLEANER)),
        );
        let swimlet = swimlet.map_err(|why| not_checked.push(format!("swimlet's settings: {why}")));
        let cleaner = cleaner.map_err(|fault| {
            let why = Unreadable::new(format!("get DaemonSet {CLEANER}"), fault);
            not_checked.push(format!("open connections: {why}"));
        });
        let grace = managers.ok().and_then(|it| Controller::of(&it.items).grace);
        Self {
            namespace: cluster.namespace.clone(),
            now: cluster.now(),
            grace_s: grace.map(|it| it.as_secs()),
            swimlet: swimlet.unwrap_or(Swimlet::NotChecked),
            cleaner: cleaner
                .ok()
                .map(|it| it.and_then(cleaner_mode).as_deref() == Some("enforce")),
        }
    }

    pub(super) fn assumptions(&self) -> Vec<String> {
        let swimlet = match &self.swimlet {
            Swimlet::Absent => Some(format!(
                "swimlet is not installed in namespace {}, so both times are those of Kubernetes alone.",
                self.namespace
            )),
            Swimlet::NotChecked => None,
            Swimlet::Running(it) if !it.is_active() => {
                Some("swimlet is paused or has no leader.".to_owned())
            }
            Swimlet::Running(it) => Some(format!(
                "swimlet is in {} mode where no policy applies.",
                it.status.mode
            )),
        };
        let grace = match self.grace_s {
            Some(seconds) => format!("Kubernetes' grace period is {seconds} s."),
            None => format!("Kubernetes' grace period is not visible, so {GRACE_S} s is assumed."),
        };
        let rest = "The machine is assumed to be off, and other nodes to have room. Add the time \
                    that your pods need to pull their images and start.";
        swimlet
            .into_iter()
            .chain([grace, rest.to_owned()])
            .collect()
    }

    /// Returns the timelines of one of the `lost` nodes: with Kubernetes alone, and with swimlet.
    /// Where nodes wait in a queue, it is the last.
    pub(super) fn timelines(
        &self,
        snapshot: &Snapshot,
        lost: &BTreeSet<NodeId>,
        node: NodeId,
    ) -> [Timeline; 2] {
        let election_s = |name: &str| {
            let mut leases = lost.iter().flat_map(|id| &snapshot.tenants[*id].leases);
            leases
                .find(|it| it.name == name)
                .map_or(0, |it| it.duration_s)
        };
        let controllers_s = election_s("kube-system/kube-controller-manager");
        let queue_s = TAINT_S + TAINT_SPACING_S * as_u64(lost.len() - 1);
        // A new controller manager starts the grace period again.
        let unknown_s = controllers_s + self.grace_s.unwrap_or(GRACE_S);
        let alone = Timeline {
            marked_s: None,
            tainted_s: unknown_s + queue_s,
            fenced_s: Err("swimlet does not mark the node"),
        };
        let Swimlet::Running(swimlet) = &self.swimlet else {
            return [alone; 2];
        };
        let node = &snapshot.nodes[node].metadata;
        let failed = Vec::from_iter(lost.iter().map(|id| &snapshot.nodes[*id].metadata));
        let Some(marked_s) = swimlet.marked_s(node, &failed, self.now) else {
            return [alone; 2];
        };
        let marked_s = marked_s.min(unknown_s);
        let fencer = format!("{}/swimlet-fencer", self.namespace);
        let fenced_s = swimlet.fence_s(node, &failed).and_then(|fence_s| {
            let mut fencers = snapshot
                .replicas
                .get(&format!("Deployment {fencer}"))
                .into_iter()
                .flatten();
            fencers
                .find(|it| !lost.contains(&it.node))
                .ok_or("no fencer is left")?;
            Ok(controllers_s.max(marked_s.max(election_s(&fencer)) + fence_s))
        });
        let tainted_s = marked_s.max(controllers_s) + queue_s;
        [
            alone,
            Timeline {
                marked_s: Some(marked_s),
                tainted_s,
                fenced_s,
            },
        ]
    }
}

/// Returns `None` unless a cleaner is Ready.
fn cleaner_mode(set: DaemonSet) -> Option<String> {
    set.status.filter(|it| it.number_ready > 0)?;
    let containers = set.spec?.template.spec?.containers.into_iter();
    let mut variables = containers.filter_map(|it| it.env).flatten();
    variables
        .rfind(|it| it.name == "SWIMLET_CLEANER_MODE")?
        .value
}

impl Swimlet {
    async fn gather(cluster: &Cluster) -> Result<Self, String> {
        let discovery = Discovery::run(cluster).await;
        if discovery.found_no_pods() {
            return Ok(Self::Absent);
        }
        let pods = discovery.aggregators.iter();
        let Some(status) = discovery.best().cloned() else {
            let errors = pods.filter_map(|it| Some(format!("{}: {}", it.pod, it.error.as_ref()?)));
            return Err(Vec::from_iter(discovery.errors.iter().cloned().chain(errors)).join("; "));
        };
        let verdicts: v1::Verdicts = discovery.query_best(cluster, "verdicts").await?;
        let alive = verdicts
            .nodes
            .into_iter()
            .filter(|it| it.verdict == "Alive");
        let mut policies = Vec::new();
        if !status.policies.is_empty() {
            policies = list(cluster).await.map_err(|why| why.to_string())?;
        }
        Ok(Self::Running(Box::new(Installation {
            status,
            policies,
            monitored: alive.map(|it| it.name).collect(),
            aggregators: pods
                .filter(|it| it.status.is_some())
                .map(|it| it.node.clone())
                .collect(),
        })))
    }
}

impl Installation {
    const fn is_active(&self) -> bool {
        self.status.leads && self.status.paused.is_none()
    }

    fn marked_s(&self, node: &Metadata, failed: &[&Metadata], now: Timestamp) -> Option<u64> {
        let defaults = Defaults {
            mode: if self.status.mode == "enforce" {
                Mode::Enforce
            } else {
                Mode::Observe
            },
            profile: match self.status.profile.as_str() {
                "fast" => Profile::Fast,
                "cautious" => Profile::Cautious,
                _ => Profile::Default,
            },
        };
        let policy = resolve(&self.policies, &node.labels);
        let profile_s = match policy.profile(defaults) {
            Profile::Fast => 3,
            Profile::Default => 5,
            Profile::Cautious => 16,
        };
        let confirmed_s = match (failed.len(), self.monitored.len()) {
            (_, ..3) => 60,
            (failed, all) if 2 * failed >= all => 35,
            (1, _) => 0,
            _ => 10,
        };
        let (_, delay) = node_mark_delay(&self.status).unwrap_or_default();
        let survives = |host: &String| failed.iter().all(|it| it.name != *host);
        let marks = self.is_active()
            && policy.mode(defaults) == Mode::Enforce
            && self.monitored.contains(&node.name)
            && Hold::among(&node.annotations).is_none_or(|it| !it.stands(now))
            && self.aggregators.iter().any(survives);
        marks.then(|| {
            policy
                .node_mark_delay(delay)
                .as_secs()
                .max(profile_s)
                .max(confirmed_s)
        })
    }

    /// Returns the time from the mark to the release of a machine that is off.
    fn fence_s(&self, node: &Metadata, failed: &[&Metadata]) -> Result<u64, &'static str> {
        let fencing = resolve(&self.policies, &node.labels).fencing();
        let fencing = fencing.filter(|(_, it)| it.mode == Mode::Enforce);
        let (policy, fencing) = fencing.ok_or("no policy enforces fencing for the node")?;
        let status = policy.status.as_ref();
        let check = status.and_then(|it| it.fencing.as_ref());
        let check = check.filter(|it| Some(it.observed_generation) == policy.metadata.generation);
        let check = check.ok_or("the fencer has not checked the node's devices")?;
        let mut problems = check.problems.iter().filter(|it| it.node == node.name);
        let limits = check
            .warnings
            .iter()
            .filter(|it| it.reason != "UnknownAgent");
        let works = |method: &Method| {
            covers(method, &node.name)
                && problems.clone().all(|it| it.method != method.name)
                && limits.clone().all(|it| it.method != method.name)
        };
        if !fencing.methods.iter().any(works) {
            return Err("no fence method works for the node");
        }
        let pool = status.and_then(|it| it.selected_nodes?.try_into().ok());
        let in_pool = |it: &&&Metadata| policy.spec.node_selector.matches(&it.labels);
        let fences = failed.iter().filter(in_pool).count();
        if fences > fencing.max_fenced.of(pool.unwrap_or(fences)) {
            return Err("the failed nodes exceed the policy's maxFenced");
        }
        let cooldown_s = u64::from(fencing.cooldown_seconds) * as_u64(fences - 1);
        Ok(cooldown_s + problems.next().map_or(0, |_| SILENT_DEVICE_S))
    }
}

fn covers(method: &Method, node: &str) -> bool {
    macro_rules! lists {
        ($($device:ident),+) => {
            $(method.$device.iter().flat_map(|it| &it.targets).any(|it| it.node == node))||+
        };
    }
    method.type_ == MethodType::CloudShutdownTaint || lists!(redfish, fence_agent, proxmox, http)
}
