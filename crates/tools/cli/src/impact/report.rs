//! The findings, their groups and their order. [`Report`] is the JSON output.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use serde::{Serialize, Serializer};

/// Kubernetes' default duration of a leader's Lease. No change is worth a shorter wait than that.
pub(super) const BRIEF_S: u64 = 15;
/// Less than the error of an estimate.
const CLOSE_S: u64 = 5;

/// Orders outages by the one with swimlet first.
type Severity = (Outage, Outage, Option<Outage>);

#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// The groups, worst first, each with its main finding first.
    pub(super) findings: Vec<Finding>,
    /// One entry for each distinct result, shortest first.
    pub(super) new_requests: Vec<NewRequests>,
    pub(super) not_checked: Vec<String>,
    pub(super) assumptions: Vec<Assumption>,
}

/// An assumption behind the estimates.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct Assumption {
    pub(super) text: String,
    /// Whether the text output has it. By default, only if it limits these estimates or cannot be checked.
    #[serde(skip)]
    pub(super) is_shown: bool,
}

/// How long Services keep sending new requests to the lost pods.
#[derive(Debug, Serialize)]
pub(super) struct NewRequests {
    /// The number of failures with this result.
    pub(super) count: u64,
    /// The node of the first, in a ranking.
    pub(super) node: Option<String>,
    #[serde(flatten)]
    pub(super) steps: Steps,
}

/// When the lost pods get no new requests, and the two steps that lead there.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Steps {
    /// For the last of the lost pods that are in a Service.
    #[serde(flatten)]
    pub(super) outages: Compared<Outage>,
    /// For replicas alone.
    pub(super) replicas: Compared<Outage>,
    /// When the Node is marked, which all other pods wait for.
    pub(super) node_marked: Compared<Outage>,
}

#[derive(Debug, Serialize)]
pub(super) struct Finding {
    /// Such as `Deployment kube-system/coredns`.
    pub(super) workload: String,
    /// The workload whose loss causes this finding; often its own.
    pub(super) group: String,
    /// The node whose failure costs it most, in a ranking.
    pub(super) node: Option<String>,
    /// Whether other replicas or connections keep working.
    pub(super) partial: bool,
    #[serde(skip)]
    pub(super) blast_radius: BlastRadius,
    #[serde(flatten)]
    pub(super) outages: Compared<Outage>,
    /// The outages if the cloud deletes the Node, where they differ.
    pub(super) node_deleted: Option<Compared<Outage>>,
    #[serde(rename = "reason")]
    pub(super) cause: Cause,
    /// The cause as a sentence.
    #[serde(rename = "cause")]
    pub(super) detail: String,
    /// `None` if the user cannot or need not change anything.
    #[serde(serialize_with = "or_none_needed")]
    pub(super) change: Option<&'static str>,
    /// A command that makes the change, where one is safe.
    pub(super) command: Option<String>,
}

/// A value without and with swimlet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Compared<T> {
    pub(super) kubernetes: T,
    /// With swimlet as it is set up now.
    pub(super) swimlet: T,
    /// In enforce mode, if swimlet is not installed or only observes.
    pub(super) enforced: Option<T>,
}

/// The time of a mark that nothing makes. It is later than any real one, and sums do not overflow.
pub(super) const NEVER_S: u64 = 1 << 40;

/// How long something stays down after the crash, from shortest to longest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(tag = "kind", content = "seconds", rename_all = "kebab-case")]
pub(super) enum Outage {
    Timed(u64),
    /// Software that `impact` cannot see decides. The JSON output has a fixed set of kinds.
    #[serde(rename = "not-checked")]
    DependsOnOperator,
    /// A Service proxy whose settings `impact` cannot read decides.
    #[serde(rename = "not-checked")]
    DependsOnProxy,
    NotChecked,
    UntilOperatorActs,
    UntilNodeReturns,
}

/// What a finding takes down, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BlastRadius {
    /// Some replicas or connections.
    Part,
    Workload,
    /// The creation or eviction of other pods.
    Pods,
    /// A share of the requests to every Service that loses a pod.
    Services,
    OutsideTraffic,
    Dns,
    ControlPlane,
}

/// Why something stays down. Among equal outages, causes that affect other workloads come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) enum Cause {
    ControlPlane,
    OneApiServer,
    SlowPings,
    Webhook,
    BlockedByWebhook,
    LocalVolume,
    NoOtherNode,
    NoController,
    JobFails,
    NeedsFence,
    JobBackOff,
    Toleration,
    Restart,
    Operator,
    UnknownVolume,
    UnknownJob,
    PublishesNotReady,
    DnsCache,
    LeaderLease,
    OpenConnections,
}

/// The worst finding of each workload, over all failures.
#[derive(Default)]
pub(super) struct Ranking {
    worst: BTreeMap<String, Finding>,
    new_requests: BTreeMap<(Severity, Option<[u64; 2]>), NewRequests>,
}

impl Ranking {
    /// Adds the results of one failure.
    pub(super) fn add(
        &mut self,
        node: Option<&str>,
        findings: Vec<Finding>,
        new_requests: Option<Steps>,
    ) {
        let node = || node.map(str::to_owned);
        let severity = |finding: &Finding| (!finding.partial, finding.outages.severity());
        for mut finding in findings {
            let known = self.worst.get(&finding.workload);
            if known.is_none_or(|known| severity(known) < severity(&finding)) {
                finding.node = node();
                self.worst.insert(finding.workload.clone(), finding);
            }
        }
        if let Some(steps) = new_requests {
            let result = (steps.outages.severity(), steps.if_apart_s());
            let entry = self.new_requests.entry(result);
            let first = || NewRequests {
                count: 0,
                node: node(),
                steps,
            };
            entry.or_insert_with(first).count += 1;
        }
    }

    pub(super) fn into_report(
        self,
        not_checked: Vec<String>,
        assumptions: Vec<Assumption>,
    ) -> Report {
        let mut groups = BTreeMap::<String, Vec<Finding>>::new();
        for finding in self.worst.into_values() {
            let group = groups.entry(finding.group.clone());
            let group = group.or_insert_with(|| Vec::with_capacity(1));
            group.push(finding);
        }
        let mut groups = Vec::from_iter(groups.into_values());
        for group in &mut groups {
            group.sort_by_key(|finding| {
                let is_main = finding.workload == finding.group;
                Reverse((finding.change.is_some(), is_main, finding.blast_radius))
            });
        }
        groups.sort_by_cached_key(|group| {
            let (main, members) = (&group[0], group.iter());
            let blast_radius = members.clone().map(|finding| finding.blast_radius).max();
            let blocked = members.filter(|finding| finding.cause == Cause::BlockedByWebhook);
            let is_listed = main.change.is_some();
            let rank = (
                is_listed,
                blast_radius,
                blocked.count(),
                main.outages.severity(),
            );
            (Reverse(rank), main.cause)
        });
        Report {
            findings: groups.into_iter().flatten().collect(),
            new_requests: self.new_requests.into_values().collect(),
            not_checked,
            assumptions,
        }
    }
}

impl Report {
    pub(super) fn show_all_assumptions(&mut self) {
        for assumption in &mut self.assumptions {
            assumption.is_shown = true;
        }
    }
}

impl Steps {
    /// Returns the times that the text shows for the two steps, if replicas are known to leave first.
    pub(super) fn if_apart_s(&self) -> Option<[u64; 2]> {
        match (self.replicas.shown(), self.node_marked.shown()) {
            (Outage::Timed(replicas), Outage::Timed(node)) if replicas < node => {
                Some([replicas, node])
            }
            _ => None,
        }
    }
}

impl<T> Compared<T> {
    pub(super) fn map<U>(&self, convert: impl Fn(&T) -> U) -> Compared<U> {
        Compared {
            kubernetes: convert(&self.kubernetes),
            swimlet: convert(&self.swimlet),
            enforced: self.enforced.as_ref().map(convert),
        }
    }
}

impl Compared<Outage> {
    const fn severity(self) -> Severity {
        (self.swimlet, self.kubernetes, self.enforced)
    }

    /// The outage that the text shows for swimlet.
    pub(super) fn shown(self) -> Outage {
        self.enforced.unwrap_or(self.swimlet)
    }

    /// Whether they differ only by a few seconds.
    pub(super) fn is_close_to(self, other: Self) -> bool {
        let is_close = |one: Outage, other: Outage| one.max(other) <= one.min(other).plus(CLOSE_S);
        is_close(self.kubernetes, other.kubernetes)
            && is_close(self.shown(), other.shown())
            && self.enforced.is_some() == other.enforced.is_some()
    }
}

impl fmt::Display for Compared<Outage> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kubernetes == Outage::DependsOnProxy {
            return write!(f, "{}", self.kubernetes);
        }
        write!(f, "Kubernetes alone: {}; ", self.kubernetes)?;
        match self.enforced {
            Some(enforced) => write!(f, "with swimlet in enforce mode: {enforced}"),
            None => write!(f, "with swimlet: {}", self.swimlet),
        }
    }
}

impl Outage {
    /// Makes an outage open-ended if it waits for a mark that never comes.
    pub(super) const fn resolved(self) -> Self {
        match self {
            Self::Timed(NEVER_S..) => Self::UntilOperatorActs,
            other => other,
        }
    }

    pub(super) const fn plus(self, more: u64) -> Self {
        match self {
            Self::Timed(seconds) => Self::Timed(seconds.saturating_add(more)),
            open_ended => open_ended,
        }
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Timed(seconds @ ..900) => write!(f, "{seconds} s"),
            Self::Timed(seconds) => write!(f, "{} min", seconds / 60),
            Self::DependsOnOperator => f.write_str("depends on its operator"),
            Self::DependsOnProxy => f.write_str("not known here; see `swimlet drill --help`"),
            Self::NotChecked => f.write_str("not checked"),
            Self::UntilOperatorActs => f.write_str("until an operator acts"),
            Self::UntilNodeReturns => f.write_str("until the node returns"),
        }
    }
}

impl BlastRadius {
    pub(super) const fn is_partial(self) -> bool {
        matches!(self, Self::Part | Self::Services)
    }
}

impl Cause {
    pub(super) const fn change(self, partial: bool) -> &'static str {
        match self {
            Self::ControlPlane => "run three control-plane nodes that do not fail together",
            Self::OneApiServer => "point it at a load balancer or a floating address",
            Self::SlowPings => "shorten its HTTP/2 pings; this restarts its pods one by one",
            Self::Webhook | Self::BlockedByWebhook => {
                "run another backend of the webhook elsewhere"
            }
            Self::LocalVolume if partial => {
                "make sure that the other replicas hold its data, or use a volume that other nodes \
                 can attach"
            }
            Self::LocalVolume => "replicate the data, or use a volume that other nodes can attach",
            Self::NoOtherNode => "allow it on more nodes, or run another replica elsewhere",
            Self::NoController => "run it in a Deployment or StatefulSet",
            Self::JobFails => {
                "raise the Job's limit, or ignore disruptions in a pod failure policy and enable \
                 fencing: docs/operate/fencing.md"
            }
            Self::NeedsFence => "make fencing work for the pod: docs/operate/fencing.md",
            Self::JobBackOff => {
                "set backoffLimitPerIndex, so that each pod of an Indexed Job backs off alone"
            }
            Self::Toleration => "run another replica elsewhere, or shorten the toleration",
            Self::Restart => "run another replica elsewhere",
            Self::Operator => "look up how its operator handles an unreachable node, and test that",
            Self::UnknownVolume => "run this again with permission to list persistentvolumes",
            Self::UnknownJob => "run this again with permission to list jobs",
            Self::PublishesNotReady => "give clients a Service without publishNotReadyAddresses",
            Self::DnsCache => {
                "set CoreDNS's ttl to 5, or give clients a Service with a cluster IP: \
                 docs/operate/shorten-outage.md#shorten-dns-caching"
            }
            Self::LeaderLease if partial => "shorten the Lease to 15 s",
            Self::LeaderLease => {
                "run a standby elsewhere, and shorten the Lease if it exceeds 15 s"
            }
            Self::OpenConnections => {
                "set timeouts in clients, or run swimlet and its connection cleaner in enforce \
                 mode, if it supports your data plane: docs/operate/connections.md"
            }
        }
    }
}

fn or_none_needed<S: Serializer>(change: &Option<&str>, output: S) -> Result<S::Ok, S::Error> {
    output.serialize_str(change.unwrap_or("none needed"))
}
