//! Reads the settings of swimlet and Kubernetes that decide how fast a crash is handled.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use swimlet_api::v1::{self, connections::Connections};
use swimlet_judge::{DEFAULT_NODE_MARK_DELAY, IN_TREE_GRACE};
use swimlet_kube_io::{PodSelectors, WAITING_POD_DELAY};
use swimlet_policy::{Defaults, Mode, NodeLivenessPolicy, Profile, resolve};

use super::dns::Ttl;
use super::kube_proxy::{KubeProxy, Route};
use super::report::{Assumption, NEVER_S};
use super::snapshot::Snapshot;
use super::workload::NodeId;
use crate::aggregators::{Discovery, node_mark_delay, pod_selectors};
use crate::backstop::{self, Backstop};
use crate::cluster::Cluster;
use crate::connections::BACKENDS_HIDDEN;
use crate::down::is_cut_off;
use crate::fencing::{Unreadable, list};
use crate::objects::Node;
use crate::requests::cost_without_requests;
use crate::text::{as_u64, count};

pub(super) struct Settings {
    pub(super) namespace: String,
    pub(super) now: Timestamp,
    backstop: Backstop,
    /// `None` if it could not be read.
    pub(super) swimlet: Option<Installation>,
    kube_proxy: Result<Option<KubeProxy>, Unreadable>,
    pub(super) dns_ttl: Ttl,
}

pub(super) struct Installation {
    pub(super) state: State,
    pub(super) defaults: Defaults,
    pub(super) node_mark_delay: Duration,
    /// Whether the leader takes a control-plane node's pods out of their EndpointSlices itself.
    pub(super) marks_endpoints: bool,
    pub(super) cleaner: Cleaner,
    /// Selects the pods that wait for their Node by default.
    waiting_pods: PodSelectors,
    /// Whether heartbeat requests are neither turned off nor failing.
    requests_work: bool,
    /// Whether the aggregators lack a permission for the reads that show which pods are replicas.
    lacks_workload_access: bool,
    pub(super) policies: Vec<NodeLivenessPolicy>,
    /// The nodes whose agent answers.
    pub(super) monitored: BTreeSet<String>,
}

pub(super) enum State {
    /// swimlet is not installed, and the other fields are those of a default installation.
    Absent,
    /// It is paused or has no leader.
    Inactive,
    /// It has a leader, and aggregators on these nodes.
    Active(Vec<String>),
}

/// What the connection cleaners report.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cleaner {
    /// None is connected, or none enforces.
    Off,
    /// A cleaner cannot find the backends of Services.
    MissesServices,
    /// Some node has no cleaner that works and enforces.
    Incomplete,
    Works,
}

impl Settings {
    pub(super) async fn gather(cluster: &Cluster, snapshot: &mut Snapshot) -> Self {
        let pods = Api::<Pod>::namespaced(cluster.client.clone(), "kube-system");
        let managers = ListParams::default().labels("component=kube-controller-manager");
        let installation = async {
            let discovery = Discovery::run(cluster).await;
            let swimlet = Installation::gather(cluster, &discovery, &snapshot.nodes).await;
            (discovery, swimlet)
        };
        let ((discovery, swimlet), managers, kube_proxy, dns_ttl) = tokio::join!(
            installation,
            cluster.call(pods.list(&managers)),
            KubeProxy::gather(cluster, snapshot),
            Ttl::gather(cluster),
        );
        if let Err(why) = &swimlet {
            snapshot
                .not_checked
                .push(format!("swimlet's settings: {why}"));
        }
        let managers = managers.map(|pods| pods.items).unwrap_or_default();
        let (flags, mixed) = (
            swimlet_kube_io::controller_of(&managers),
            backstop::are_mixed(&managers),
        );
        Self {
            namespace: cluster.namespace.clone(),
            now: cluster.now(),
            backstop: backstop::with_flags(discovery.best_status(), flags, mixed),
            swimlet: swimlet.ok(),
            kube_proxy,
            dns_ttl,
        }
    }

    pub(super) fn grace_s(&self) -> u64 {
        match self.backstop {
            Backstop::Kubernetes(grace) => grace.as_secs().min(NEVER_S),
            Backstop::Nothing => NEVER_S,
            _ => IN_TREE_GRACE.as_secs(),
        }
    }

    fn describe_backstop(&self) -> String {
        let seconds = self.grace_s();
        match self.backstop {
            Backstop::Kubernetes(_) => format!("Kubernetes' grace period is {seconds} s."),
            Backstop::Nothing => {
                "Kubernetes' own detection is off, so a node that swimlet does not \
                                  mark at once counts as never marked."
                    .to_owned()
            }
            _ => format!(
                "Kubernetes' grace period is not visible, so its detection is assumed to be on, \
                 with {seconds} s."
            ),
        }
    }

    /// Returns `None` if swimlet's settings could not be read.
    pub(super) fn cleaner(&self) -> Option<Cleaner> {
        self.swimlet.as_ref().map(|swimlet| swimlet.cleaner)
    }

    pub(super) fn lacks_workload_access(&self) -> bool {
        (self.swimlet.as_ref()).is_some_and(|swimlet| swimlet.lacks_workload_access)
    }

    pub(super) fn waiting_pods(&self) -> PodSelectors {
        let swimlet = self.swimlet.as_ref();
        swimlet.map_or_else(PodSelectors::default, |swimlet| {
            swimlet.waiting_pods.clone()
        })
    }

    pub(super) fn kube_proxy(&self) -> Option<&KubeProxy> {
        self.kube_proxy.as_ref().ok()?.as_ref()
    }

    /// Whether it is known how long Services' routes can depend on a dead API server.
    pub(super) fn knows_proxy(&self, snapshot: &Snapshot) -> bool {
        self.kube_proxy().is_some() && !snapshot.has_cilium
    }

    /// Whether swimlet would do more for the node if it were installed and in enforce mode.
    pub(super) fn only_observes(&self, node: &Node) -> bool {
        self.swimlet.as_ref().is_some_and(|swimlet| {
            let policy = resolve(&swimlet.policies, &node.metadata.labels);
            policy.mode(swimlet.defaults) == Mode::Observe
        })
    }

    /// Whether a pod makes the node's mark later than it is configured.
    fn is_delayed_by_pod(&self, snapshot: &Snapshot, id: NodeId) -> bool {
        let has_short_delay = |swimlet: &Installation| {
            let policy = resolve(&swimlet.policies, &snapshot.nodes[id].metadata.labels);
            policy.node_mark_delay(swimlet.node_mark_delay) < WAITING_POD_DELAY
        };
        snapshot.node_workloads[id].is_delayed && self.swimlet.as_ref().is_some_and(has_short_delay)
    }

    fn describe_state(&self) -> Option<String> {
        self.swimlet.as_ref().map(|swimlet| match swimlet.state {
            State::Absent => format!(
                "swimlet is not installed in namespace {}. The times for enforce mode are what it \
                 would give with default settings, without fencing.",
                self.namespace
            ),
            State::Inactive => "swimlet is paused or has no leader.".to_owned(),
            State::Active(_) if swimlet.defaults.mode == Mode::Enforce => {
                "swimlet is in enforce mode where no policy applies.".to_owned()
            }
            State::Active(_) => "swimlet is in observe mode where no policy applies, and shortens \
                                 no outage there until it enforces."
                .to_owned(),
        })
    }

    /// `lost` has the nodes of every failure that is estimated.
    pub(super) fn assumptions(&self, snapshot: &Snapshot, lost: &[NodeId]) -> Vec<Assumption> {
        let swimlet = self.swimlet.as_ref();
        let mut nodes = lost.iter().map(|id| &snapshot.nodes[*id]);
        let observes = nodes.clone().any(|node| self.only_observes(node));
        let is_inactive = swimlet.is_some_and(|swimlet| matches!(swimlet.state, State::Inactive));
        let lacks_heartbeat_requests =
            nodes.any(|node| swimlet.is_some_and(|swimlet| swimlet.lacks_heartbeat_requests(node)));
        // Until swimlet enforces, no heartbeat request may have met the webhooks.
        let may_lack_heartbeat_requests =
            lacks_heartbeat_requests || (observes && !snapshot.webhooks.is_empty());
        let is_delayed = lost.iter().any(|id| self.is_delayed_by_pod(snapshot, *id));
        let loses_server = snapshot.control_plane.iter().any(|id| lost.contains(id));
        let knows_grace = matches!(self.backstop, Backstop::Kubernetes(_));
        let delayed = (0..snapshot.nodes.len()).filter(|id| self.is_delayed_by_pod(snapshot, *id));
        let delayed_nodes = as_u64(delayed.count());
        let delayed = (delayed_nodes > 0).then(|| {
            format!(
                "On {}, a database's pod waits {} s for its Node's mark, unless a fence device \
                 proves the machine off; only replicas leave their Services sooner.",
                count(delayed_nodes, "node"),
                WAITING_POD_DELAY.as_secs()
            )
        });
        let rest = "The machine is assumed to be off, and other nodes to have room. Add the time \
                    that your pods need to pull their images and start.";
        let unclosed = "On Cilium, outside clients of a NodePort and connected UDP sockets can hang \
                        even with the connection cleaner.";
        let no_access = self.lacks_workload_access().then(|| {
            "The aggregators lack a permission to find replicas, so pods are assumed to wait for \
             the Node; see `swimlet doctor`."
                .to_owned()
        });
        let requests = swimlet.map(|swimlet| swimlet.describe_requests(&snapshot.nodes));
        let all = [
            (self.describe_state(), observes || is_inactive),
            (delayed, is_delayed),
            (no_access, true),
            (requests, may_lack_heartbeat_requests),
            (Some(self.describe_backstop()), !knows_grace),
            (self.describe_proxy(snapshot), loses_server),
            (self.describe_dns(snapshot, lost), true),
            (Some(unclosed.to_owned()), snapshot.has_cilium),
            (Some(rest.to_owned()), true),
        ];
        let assumption = |(text, is_shown): (Option<String>, bool)| {
            text.map(|text| Assumption { text, is_shown })
        };
        all.into_iter().filter_map(assumption).collect()
    }

    fn describe_dns(&self, snapshot: &Snapshot, lost: &[NodeId]) -> Option<String> {
        let nodes = lost.iter().map(|id| &snapshot.node_workloads[*id]);
        let replicas = nodes.flat_map(|node| &node.replicas);
        let mut services = replicas.flat_map(|replica| &replica.services);
        services
            .any(|service| service.depends_on_dns())
            .then(|| self.dns_ttl.describe())
    }

    fn describe_proxy(&self, snapshot: &Snapshot) -> Option<String> {
        let why = match &self.kube_proxy {
            _ if snapshot.control_plane.len() < 2 => return None,
            _ if snapshot.has_cilium => "Cilium routes Services".to_owned(),
            Ok(Some(KubeProxy { host, route, .. })) => {
                return (*route == Route::Shared).then(|| {
                    format!("New connections to {host} are assumed to reach a live API server.")
                });
            }
            Ok(None) => "kube-proxy does not run as kubeadm sets it up".to_owned(),
            Err(why) => why.to_string(),
        };
        Some(format!(
            "How soon the Service proxy leaves a dead API server is not known, because {why}. It \
             can take 45 s unless you shorten its HTTP/2 pings."
        ))
    }
}

impl Installation {
    /// Whether the node's kubelet can be asked for a heartbeat in enforce mode.
    pub(super) fn can_request_heartbeat(&self, node: &Node) -> bool {
        self.requests_work && !node.has_old_kubelet()
    }

    fn lacks_heartbeat_requests(&self, node: &Node) -> bool {
        self.monitored.contains(&node.metadata.name) && !self.can_request_heartbeat(node)
    }

    fn describe_requests(&self, nodes: &[Node]) -> String {
        let lacks_heartbeat_requests = |node: &&Node| self.lacks_heartbeat_requests(node);
        let premise = match as_u64(nodes.iter().filter(lacks_heartbeat_requests).count()) {
            0 => "Webhooks are assumed to admit heartbeat requests".to_owned(),
            nodes => format!("On {}, the kubelet cannot be asked", count(nodes, "node")),
        };
        format!("{premise}. {}.", cost_without_requests())
    }

    async fn gather(
        cluster: &Cluster,
        discovery: &Discovery,
        nodes: &[Node],
    ) -> Result<Self, String> {
        if discovery.found_no_pods() {
            return Ok(Self::absent(nodes));
        }
        let pods = discovery.aggregators.iter();
        let Some(status) = discovery.best_status() else {
            let errors =
                pods.filter_map(|pod| Some(format!("{}: {}", pod.pod, pod.error.as_ref()?)));
            return Err(Vec::from_iter(discovery.errors.iter().cloned().chain(errors)).join("; "));
        };
        let verdicts: v1::Verdicts = discovery.query_best(cluster, "verdicts").await?;
        let alive = verdicts.nodes.into_iter();
        let alive = alive.filter(|node| node.verdict == "Alive" && !is_cut_off(node));
        let mut policies = Vec::new();
        if !status.policies.is_empty() {
            policies = list(cluster).await.map_err(|why| why.to_string())?;
        }
        let monitored = alive.map(|node| node.name).collect();
        let mut connections = Connections::default();
        if crate::connections::is_enabled(discovery) {
            connections = discovery.query_best(cluster, "connections").await?;
        }
        // An older release has no such path, and needs no such permission.
        let access = discovery.query_best::<v1::workloads::Workloads>(cluster, "workloads");
        let missing_rights = access.await.ok().and_then(|access| access.missing_rights);
        let running = pods.filter(|pod| pod.status.is_some());
        Ok(Self {
            state: if status.leads && status.paused.is_none() {
                State::Active(running.map(|pod| pod.node.clone()).collect())
            } else {
                State::Inactive
            },
            defaults: defaults(&status.mode, &status.profile),
            node_mark_delay: node_mark_delay(status).map_or(Duration::ZERO, |(_, delay)| delay),
            marks_endpoints: status.settings["mark-endpoints"]["value"] == "true",
            waiting_pods: pod_selectors(status),
            requests_work: status.settings["heartbeat-requests"]["value"] != "never"
                && !status.heartbeat_requests.failing,
            lacks_workload_access: missing_rights.is_some_and(|missing| !missing.is_empty()),
            cleaner: Cleaner::of(&connections, &monitored),
            policies,
            monitored,
        })
    }

    fn absent(nodes: &[Node]) -> Self {
        let gets_agent = |node: &&Node| {
            let mut labels = swimlet_kube_io::AGENTLESS_LABELS.iter();
            node.is_ready() && labels.all(|(key, value)| node.metadata.label(key) != *value)
        };
        let monitored = nodes.iter().filter(gets_agent);
        Self {
            state: State::Absent,
            defaults: defaults("observe", "default"),
            node_mark_delay: DEFAULT_NODE_MARK_DELAY,
            marks_endpoints: true,
            cleaner: Cleaner::Off,
            waiting_pods: PodSelectors::shipped(),
            requests_work: true,
            lacks_workload_access: false,
            policies: Vec::new(),
            monitored: monitored.map(|node| node.metadata.name.clone()).collect(),
        }
    }
}

impl Cleaner {
    fn of(connections: &Connections, nodes: &BTreeSet<String>) -> Self {
        let mut cleaners = connections.cleaners.iter();
        let working = cleaners.clone();
        let working = working.filter(|cleaner| cleaner.enforces && cleaner.problem.is_none());
        let working = BTreeSet::from_iter(working.map(|cleaner| &cleaner.node));
        if connections.misses_services() {
            Self::MissesServices
        } else if !cleaners.clone().any(|cleaner| cleaner.enforces) {
            Self::Off
        } else if nodes.iter().all(|node| working.contains(node))
            && cleaners.any(|cleaner| cleaner.sees_pods)
        {
            Self::Works
        } else {
            Self::Incomplete
        }
    }

    /// Returns why connections to a marked node's pods stay open.
    pub(super) const fn works(self) -> Result<(), &'static str> {
        match self {
            Self::Off => Err("no connection cleaner enforces"),
            Self::MissesServices => Err(BACKENDS_HIDDEN),
            Self::Incomplete => Err(
                "some nodes have no connection cleaner that works and enforces; see `swimlet doctor`",
            ),
            Self::Works => Ok(()),
        }
    }
}

fn defaults(mode: &str, profile: &str) -> Defaults {
    Defaults {
        mode: match mode {
            "enforce" => Mode::Enforce,
            _ => Mode::Observe,
        },
        profile: match profile {
            "fast" => Profile::Fast,
            "cautious" => Profile::Cautious,
            _ => Profile::Default,
        },
    }
}
