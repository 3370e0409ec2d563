//! Describes a node's state and evidence, for decisions, the status page and `explain`.

use swimlet_protocol::{MemberKey, NodeName};

use super::{Judge, account};
use crate::evidence::state::Node;
use crate::evidence::suspicion::Suspicion;
use crate::evidence::world::Host;
use crate::facts::{Facts, Peers};
use crate::interface::config::Step;
use crate::interface::evidence::{Evidence, Witness};
use crate::interface::explain::{Accusation, Explanation, Found, SelfReport, VerifierResult};
use crate::interface::standing::Standing;
use crate::interface::verdict::{Rule, Verdict};
use crate::rules::holds::{self, Quorum};
use crate::rules::{self, Basis, Ruling};

impl Judge {
    /// Returns the judge's state and evidence for one node; `None` if no Node has that name.
    #[must_use]
    pub fn explain(&self, name: &NodeName) -> Option<Explanation> {
        let node = self.world.nodes.get(name)?;
        let facts = self.view().facts(node);
        let ruling = rules::judge(&facts);
        Some(Explanation {
            standing: self.standing_of(node),
            seen: node.seen.clone(),
            found: ruling.map(|ruling| self.found(node, &facts, ruling)),
            withheld: ruling.and_then(|ruling| self.withheld_by(node, &facts, ruling)),
            may_write: self.may_write(node, &facts, ruling, Step::Replicas)
                && (!node.marks.is_marking_pods()
                    || self.is_settled_for_node(node, &facts, ruling)),
            is_confirmed_unreachable: self.confirms_silent_host(node, &facts, ruling),
            pod_order: node.pod_order,
            node_threshold: node.threshold(Step::Node, self.now),
            accusers: self.accusations(node),
            verifier_results: self.verifier_results(node),
            heartbeat: node.heartbeats.last_heartbeat(),
            self_report: node.checks.reported_at().map(|at| SelfReport {
                at,
                kubelet_fails_since: node.checks.kubelet_fails_since(),
                api_fails_since: node.checks.api_fails_since(),
            }),
            incidents: node.marks.incidents().to_vec(),
        })
    }

    fn found(&self, node: &Node, facts: &Facts, ruling: Ruling) -> Found {
        Found {
            verdict: ruling.verdict,
            rule: ruling.rule,
            is_due: ruling.is_due,
            missing: account::missing(facts, ruling),
            evidence: self.evidence(node, facts, ruling),
        }
    }

    fn withheld_by(&self, node: &Node, facts: &Facts, ruling: Ruling) -> Option<Rule> {
        if !would_change(node, ruling) {
            return None;
        }
        let limits = self.view().limits(node, ruling.silence.began());
        let waits = ruling.is_due && holds::quorum(facts, &limits, ruling) == Quorum::Unconfirmed;
        self.suppressed_by(node, facts, &limits, ruling)
            .or(waits.then_some(Rule::BrakeMinority))
    }

    pub(super) fn standing_of(&self, node: &Node) -> Standing {
        let facts = self.needs_attention(node).then(|| self.view().facts(node));
        let found = facts.and_then(|facts| Some(self.found(node, &facts, rules::judge(&facts)?)));
        let mut summary = match node.last().verdict {
            Verdict::Alive if node.suspicion.is_none() => "The agent responds.".to_owned(),
            Verdict::Alive => "Peers reported a failure, which is not confirmed.".to_owned(),
            Verdict::Unmonitored => "No agent has been seen on this node.".to_owned(),
            Verdict::Left => Rule::SaidGoodbye.sentence().to_owned(),
            _ => (found.as_ref()).map_or_else(String::new, |it| it.evidence.describe(it.rule)),
        };
        if let Some(mark) = node.marks.pods() {
            summary = format!("{} {summary}", self.describe_pod_mark(node, mark));
        }
        Standing {
            node: node.seen.node.clone(),
            key: node.seen.key,
            verdict: node.last().verdict,
            rule: node.last().rule,
            since: node.last().since,
            suspected: node.suspicion.is_some(),
            accusers: node.suspicion.iter().flat_map(Suspicion::accusers).count(),
            is_held: node.seen.hold,
            heard: node.contact.heard_at(),
            summary,
            account: self.account(node, found.as_ref()),
            node_mark_in: node.marks.pods().map(|mark| self.delay_left(node, mark)),
        }
    }

    /// The evidence for a ruling.
    pub(super) fn evidence(&self, node: &Node, facts: &Facts, ruling: Ruling) -> Evidence {
        Evidence {
            began: ruling.silence.began(),
            duration: ruling.silence.length(),
            agent: ruling.agent(facts),
            heartbeats: match ruling.basis {
                Basis::Peers => facts.peers.heartbeats,
                Basis::Kubelet => node.heartbeats.state_since(ruling.silence.began()),
            },
            weakness: rules::weak_evidence(facts),
            ..self.peers_evidence(node, &facts.peers)
        }
    }

    pub(super) fn peers_evidence(&self, node: &Node, peers: &Peers) -> Evidence {
        let members = peers.witnesses.values();
        let mut witnesses: Vec<Witness> = members.map(|member| self.witness(*member)).collect();
        witnesses.sort();
        Evidence {
            began: peers.silence.began(),
            duration: peers.silence.length(),
            ready: node.seen.ready.clone(),
            agent: peers.agent,
            port: peers.port,
            heartbeats: peers.heartbeats,
            heartbeats_silent: node.heartbeats.silent_for(self.now),
            lease: node.heartbeats.fingerprint(),
            witnesses,
            need: peers.witnesses_needed,
            rounds: peers.rounds,
            weakness: None,
            lifecycle: node.seen.lifecycle.clone(),
        }
    }

    fn accusations(&self, node: &Node) -> Vec<Accusation> {
        let Some(suspicion) = &node.suspicion else {
            return Vec::new();
        };
        let unasked: Vec<MemberKey> = suspicion.reporting_observers().collect();
        let mut accusers: Vec<_> = suspicion
            .accusers()
            .map(|(member, since)| Accusation {
                who: self.witness(member),
                since,
                unasked: unasked.contains(&member),
            })
            .collect();
        accusers.sort_by_key(|accusation| accusation.since);
        accusers
    }

    /// The latest result of each verifier in the stored rounds.
    fn verifier_results(&self, node: &Node) -> Vec<VerifierResult> {
        let mut results: Vec<VerifierResult> = Vec::new();
        for round in node.suspicion.iter().flat_map(Suspicion::rounds).rev() {
            for (member, findings) in round.answers() {
                if results.iter().all(|result| result.who.member != member) {
                    results.push(VerifierResult {
                        who: self.witness(member),
                        asked: round.asked_at(),
                        agent_silent: findings.lost_agent(),
                        port: findings.port(),
                        has_path: findings.has_path(),
                        sick: findings.is_degraded(),
                    });
                }
            }
        }
        results
    }

    fn witness(&self, member: MemberKey) -> Witness {
        let host = self.world.host_of(member).unwrap_or(Host::Unknown);
        Witness {
            zone: self.world.zone_of(&host),
            host: host.name().cloned(),
            member,
            aggregator: self.world.aggregators.contains_key(&member),
        }
    }
}

/// Whether the ruling, once it is due, would change the Node.
fn would_change(node: &Node, ruling: Ruling) -> bool {
    ruling.verdict.reason().is_some() && node.can_become_unknown() && !node.is_marked()
}
