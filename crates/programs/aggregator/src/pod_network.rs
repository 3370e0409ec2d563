//! Pod-network monitoring while this aggregator leads: feeds the roster to the analyzer, and passes
//! its findings to the Node condition, the log and `/v1/network`.
//!
//! The judge never sees any of this, and no failure here ends the process.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures::FutureExt;
use jiff::Timestamp;
use swimlet_judge::NodeUid;
use swimlet_kube_io::{KubeClientHandle, PodNetwork, PodNetworkProblem};
use swimlet_member::Handle;
use swimlet_netprobe::{Change, Leader, LeaderSpec};
use swimlet_podnet::{AnalyzerInput, Kind, Pod, Scope};
use swimlet_protocol::{MemberKey, NodeName, Role};
use swimlet_transport::Revocations;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tracing::{info, warn};

use crate::enrol::group::{GroupTrust, RENEWAL_INTERVAL};
use crate::network::{Publisher, Snapshot};

/// How often the roster is read and the snapshot published.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const LEADERSHIP_POLL: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(10);

pub(crate) struct Monitor {
    pub(crate) trust: GroupTrust,
    pub(crate) bind: Vec<SocketAddr>,
    pub(crate) revocations: Revocations,
    pub(crate) member: Handle,
    pub(crate) kube: KubeClientHandle,
    pub(crate) cluster: PodNetwork,
    pub(crate) publisher: Publisher,
}

/// One period of leadership.
struct Term {
    leader: Leader,
    /// The pods that the analyzer knows.
    pods: BTreeMap<NodeName, Pod>,
    /// The UIDs of the Nodes in the roster, and of former ones that still have a finding.
    uids: BTreeMap<NodeName, NodeUid>,
    /// Whether it has been given the conditions that former leaders wrote.
    has_inherited: bool,
}

impl Monitor {
    /// Monitors whenever this aggregator is the leader. Never returns.
    pub(crate) async fn run(mut self) {
        loop {
            while !self.kube.leadership().leads() {
                sleep(LEADERSHIP_POLL).await;
            }
            let result = AssertUnwindSafe(self.lead()).catch_unwind().await;
            let result = result.unwrap_or_else(|_| Err(anyhow!("the analyzer panicked")));
            self.cluster.set_problems(None);
            self.publisher.send_replace(None);
            if let Err(error) = result {
                let error = format!("{error:#}");
                warn!(error, "pod-network monitoring failed; retrying");
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Returns when leadership ends.
    async fn lead(&mut self) -> anyhow::Result<()> {
        let spec = LeaderSpec {
            credentials: self.trust.renew()?,
            identity: self.trust.identity.clone(),
            bind: self.bind.clone(),
            enrolments: Some(self.trust.enrolments.clone()),
            revocations: self.revocations.clone(),
            clock: self.member.clock(),
        };
        let mut term = Term {
            leader: Leader::start(spec).await?,
            pods: BTreeMap::new(),
            uids: BTreeMap::new(),
            has_inherited: false,
        };
        let (mut refresh, mut renewal) = (interval(REFRESH_INTERVAL), interval(RENEWAL_INTERVAL));
        refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while self.kube.leadership().leads() {
            tokio::select! {
                change = term.leader.next() => {
                    log(&change.context("the endpoint for probes stopped")?);
                    refresh.reset_after(Duration::from_millis(100));
                }
                _ = refresh.tick() => {
                    let is_current = self.update_roster(&mut term).await;
                    self.publish(&term, is_current);
                }
                _ = renewal.tick() => drop(self.trust.renew()?),
            }
        }
        term.leader.shutdown().await;
        Ok(())
    }

    /// Returns whether the roster is current. While it is not, no condition changes.
    async fn update_roster(&self, term: &mut Term) -> bool {
        let roster = self.cluster.roster();
        let Some(roster) = roster.filter(|_| self.kube.readiness().is_ready()) else {
            // A stale address would look unreachable, so no node is checked meanwhile.
            for pod in term.pods.values_mut().filter(|pod| pod.host_answers) {
                pod.host_answers = false;
                term.leader.handle(AnalyzerInput::Pod(pod.clone()));
            }
            return false;
        };
        let agents = self.member.alive(Role::Agent).await;
        let alive: BTreeSet<&NodeName> = agents.iter().map(|agent| &agent.name).collect();
        let mut former = std::mem::take(&mut term.pods);
        for (node, entry) in roster {
            let inherited = entry.reason.filter(|_| !term.has_inherited);
            if !entry.has_pod && inherited.is_none() {
                continue;
            }
            let former_uid = term.uids.insert(node.clone(), entry.uid.clone());
            if former_uid.is_some_and(|uid| uid != entry.uid) {
                let node = node.clone();
                term.leader.handle(AnalyzerInput::NodeReplaced { node });
            }
            let pod = Pod {
                key: MemberKey::of(&self.trust.identity.cluster, Role::Agent, &node),
                node: node.clone(),
                zone: entry.zone,
                address: entry.address,
                host_answers: entry.is_ready && alive.contains(&node),
            };
            if former.remove(&node).as_ref() != Some(&pod) {
                term.leader.handle(AnalyzerInput::Pod(pod.clone()));
            }
            let is_inherited = |kind: &Kind| inherited.as_deref() == Some(kind.as_str());
            if let Some(kind) = Kind::ALL.into_iter().find(is_inherited) {
                let node = node.clone();
                term.leader.handle(AnalyzerInput::Inherited { node, kind });
            }
            term.pods.insert(node, pod);
        }
        for Pod { key, .. } in former.into_values() {
            term.leader.handle(AnalyzerInput::PodGone { key });
        }
        let findings = term.leader.analyzer().findings();
        let has_finding = |node: &NodeName| {
            findings
                .iter()
                .any(|finding| finding.scope == Scope::Node(node.clone()))
        };
        term.uids
            .retain(|node, _| term.pods.contains_key(node) || has_finding(node));
        term.has_inherited = true;
        true
    }

    fn publish(&self, term: &Term, is_current: bool) {
        let (analyzer, now) = (term.leader.analyzer(), self.member.clock().now());
        let mut findings = analyzer.findings();
        // A node with several findings shows the most severe one.
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.kind));
        let problems = findings.iter().filter_map(|finding| {
            let Scope::Node(node) = &finding.scope else {
                return None;
            };
            let (reason, message) = (finding.kind.as_str(), finding.to_string());
            let uid = term.uids.get(node)?.clone();
            Some((
                node.clone(),
                PodNetworkProblem {
                    uid,
                    reason,
                    message,
                },
            ))
        });
        self.cluster
            .set_problems(is_current.then(|| problems.collect()));
        let wall = Timestamp::now();
        let dated = findings.into_iter().map(|finding| {
            let since = wall.checked_sub(now.since(finding.since));
            (finding, since.unwrap_or(wall))
        });
        let snapshot = Snapshot {
            findings: dated.collect(),
            summary: analyzer.summary(now),
        };
        self.publisher.send_replace(Some(Arc::new(snapshot)));
    }
}

fn log(change: &Change) {
    match change {
        Change::Raised(finding) => warn!(kind = %finding.kind, "pod-network fault: {finding}"),
        Change::Cleared(finding) => {
            info!(kind = %finding.kind, "pod-network fault cleared; it was: {finding}");
        }
    }
}
