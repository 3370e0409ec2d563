//! Suspected and confirmed faults, followed over several rounds.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_protocol::{MemberKey, Moment, NodeName};

use super::evidence::{Results, Verdict};
use super::pods::Pods;
use super::round::{Plan, ROUND};
use super::{Outbox, Output};
use crate::roster::MEMBERS_MAX;
use crate::wire::{Anomaly, Outcome};
use crate::{Finding, Kind, Scope};

/// Failing rounds, without a success in between, that raise a finding. They take 15 s, which
/// leaves the host mesh time to notice a dead host.
const ROUNDS_TO_RAISE: u32 = 5;
/// A pair takes longer, so that a fault of one of its nodes or of the cluster is found first.
const ROUNDS_TO_RAISE_PAIR: u32 = 8;
const ROUNDS_TO_CLEAR: u32 = 3;
/// Inconclusive rounds in a row that end an unconfirmed case.
const ROUNDS_TO_DROP: u32 = 5;
/// A pair waits for the next periodic report of its other end.
const ROUNDS_TO_DROP_PAIR: u32 = 40;

/// While more nodes keep failing, the fault may be spreading to the whole cluster. Findings then
/// wait until no node has begun to fail for this long, and at most for `SPREAD_WAIT_MAX`.
const SPREAD_WAIT: Duration = ROUND.saturating_mul(ROUNDS_TO_RAISE - 1);
const SPREAD_WAIT_MAX: Duration = Duration::from_secs(60);
/// No node or pair is named for this long after a round in which most nodes failed.
const HOLD_AFTER_ROUND: Duration = Duration::from_secs(30);
/// No node or pair is named for this long after a finding about the cluster, while nodes recover.
const HOLD_AFTER_FINDING: Duration = Duration::from_secs(60);
/// A finding about the cluster replaces the findings raised this recently, during its onset.
const ONSET: Duration = Duration::from_secs(120);
/// A finding is cleared without evidence when its pod or host has been gone for this long.
const GONE_AFTER: Duration = Duration::from_secs(300);

/// Per round: hinted nodes; unconfirmed and confirmed nodes each; pairs. With the sample, that
/// makes at most 23 checks for each of 32 verifiers. The cases take turns.
const HINTS_PER_ROUND: usize = 16;
const NODES_PER_ROUND: usize = 32;
const PAIRS_PER_ROUND: usize = 8;
/// Cases about pairs, in all and unconfirmed per reporting node. A partition would make millions.
const PAIRS_MAX: usize = 48;
const PAIRS_PER_NODE_MAX: usize = 4;

type Subject = (Kind, Scope);

#[derive(Default)]
pub(super) struct Cases {
    /// The cluster and nodes: at most two cases for each.
    nodes: BTreeMap<Subject, Case>,
    pairs: BTreeMap<Subject, Case>,
    /// How often each pod was named in an anomaly since the last round began.
    hints: BTreeMap<MemberKey, u32>,
    /// When a node last began to fail, by kind.
    spread: BTreeMap<Kind, Moment>,
    /// Until when a fault of the cluster suppresses other findings, by kind.
    holds: BTreeMap<Kind, Moment>,
}

#[derive(Default)]
struct Case {
    opened: Moment,
    /// When the case was last part of a round's plan.
    planned: Moment,
    /// When its pods last existed on hosts that answer.
    present: Moment,
    /// Rounds with each verdict since the last round that contradicted it.
    failing: u32,
    passing: u32,
    unknown: u32,
    raised: Option<Moment>,
    inherited: bool,
    /// The last verdict contradicted the case.
    refuted: bool,
}

impl Case {
    fn new(now: Moment) -> Self {
        Self {
            opened: now,
            present: now,
            ..Self::default()
        }
    }

    const fn note(&mut self, verdict: Verdict) {
        self.refuted = matches!(verdict, Verdict::Mixed | Verdict::Passing);
        (self.failing, self.passing, self.unknown) = match verdict {
            Verdict::Failing => (self.failing.saturating_add(1), 0, 0),
            Verdict::Mixed => (0, 0, 0),
            Verdict::Passing => (0, self.passing.saturating_add(1), 0),
            Verdict::Unknown => (self.failing, self.passing, self.unknown.saturating_add(1)),
        };
    }

    fn finding(&self, (kind, scope): &Subject) -> Option<Finding> {
        self.raised.map(|since| Finding {
            kind: *kind,
            scope: scope.clone(),
            since,
        })
    }
}

impl Cases {
    pub(super) fn findings(&self) -> Vec<Finding> {
        let cases = self.nodes.iter().chain(&self.pairs);
        let mut findings: Vec<_> = cases
            .filter_map(|(subject, case)| case.finding(subject))
            .collect();
        findings.sort();
        findings
    }

    pub(super) fn need_round(&self) -> bool {
        !(self.hints.is_empty() && self.nodes.is_empty() && self.pairs.is_empty())
    }

    /// Whether a case needs checks that only the member on `node` can make.
    pub(super) fn need_witness(&self, node: &NodeName) -> bool {
        self.nodes
            .contains_key(&(Kind::MtuBlackHole, Scope::Node(node.clone())))
            || self
                .pairs
                .keys()
                .any(|pair| nodes_of(&pair.1).any(|end| end == node))
    }

    pub(super) fn inherit(&mut self, now: Moment, node: NodeName, kind: Kind, out: &mut Outbox) {
        if kind == Kind::NoDirectPath || self.nodes.len() >= 2 * MEMBERS_MAX {
            out.stats.dropped += 1;
            return;
        }
        let case = self
            .nodes
            .entry((kind, Scope::Node(node)))
            .or_insert(Case::new(now));
        if case.raised.is_none() {
            (case.raised, case.inherited) = (Some(now), true);
        }
    }

    /// Removes every case that names `node`.
    pub(super) fn forget(&mut self, node: &NodeName, out: &mut Outbox) {
        for cases in [&mut self.nodes, &mut self.pairs] {
            let closed = cases.extract_if(.., |(_, scope), _| {
                nodes_of(scope).any(|named| named == node)
            });
            let findings = closed.filter_map(|(subject, case)| case.finding(&subject));
            out.outputs.extend(findings.map(Output::Cleared));
        }
    }

    /// Schedules checks of both ends of an anomaly. Returns false if a limit was in the way.
    pub(super) fn hint(
        &mut self,
        now: Moment,
        from: MemberKey,
        anomaly: &Anomaly,
        pods: &Pods,
    ) -> bool {
        let ends = [from, anomaly.target].map(|key| pods.settled_node(now, key));
        let [Some(a), Some(b)] = ends else {
            return true;
        };
        for key in [from, anomaly.target] {
            let count = self.hints.entry(key).or_default();
            *count = count.saturating_add(1);
        }
        let kind = match anomaly.outcome {
            Outcome::SmallOnly => Kind::MtuBlackHole,
            Outcome::Silent if anomaly.indirect || pods.roster().len() == 2 => Kind::NoDirectPath,
            _ => return true,
        };
        let subject = (kind, Scope::Pair(a.min(b).clone(), a.max(b).clone()));
        if a == b || self.pairs.contains_key(&subject) || explained(&self.nodes, &subject, |_| true)
        {
            return true;
        }
        let unconfirmed = self.pairs.iter().filter(|(_, case)| case.raised.is_none());
        let of_reporter = unconfirmed.filter(|(pair, _)| nodes_of(&pair.1).any(|end| end == a));
        let has_room = self.pairs.len() < PAIRS_MAX && of_reporter.count() < PAIRS_PER_NODE_MAX;
        if has_room {
            self.pairs.insert(subject, Case::new(now));
        }
        has_room
    }

    /// Chooses the suspects of the next round.
    pub(super) fn plan(&mut self, now: Moment, pods: &Pods) -> Plan {
        let mut plan = Plan::default();
        for raised in [false, true] {
            let cases = self
                .nodes
                .iter_mut()
                .filter(|(_, case)| case.raised.is_some() == raised);
            plan.nodes.extend(
                take_turns(now, cases, NODES_PER_ROUND, pods)
                    .into_iter()
                    .flatten(),
            );
        }
        for ends in take_turns(now, self.pairs.iter_mut(), PAIRS_PER_ROUND, pods) {
            if let [a, b] = ends[..] {
                plan.pairs.push((a, b));
                plan.nodes.extend(ends);
            }
        }
        let mut hints: Vec<_> = std::mem::take(&mut self.hints).into_iter().collect();
        hints
            .retain(|(key, _)| !plan.nodes.contains(key) && pods.settled_node(now, *key).is_some());
        hints.sort_by_key(|&(_, count)| Reverse(count));
        plan.nodes
            .extend(hints.iter().take(HINTS_PER_ROUND).map(|hint| hint.0));
        plan
    }

    /// Applies a round's results, and raises and clears findings.
    pub(super) fn conclude(
        &mut self,
        now: Moment,
        results: &Results,
        pods: &Pods,
        out: &mut Outbox,
    ) {
        for kind in [Kind::Unreachable, Kind::MtuBlackHole] {
            self.note(now, kind, results, pods);
        }
        self.raise(now, out);
        self.close(now, pods, out);
    }

    fn note(&mut self, now: Moment, kind: Kind, results: &Results, pods: &Pods) {
        let evidence = results.evidence(kind);
        let nodes = results.nodes.iter().filter_map(|&key| {
            let node = pods.settled_node(now, key)?;
            Some((Scope::Node(node.clone()), evidence.node(key)))
        });
        let cluster = match evidence.cluster() {
            // A NetworkPolicy may also cut the members off from the leader.
            Verdict::Unknown if kind == Kind::Unreachable && pods.most_fell_silent(now) => {
                Verdict::Failing
            }
            verdict => verdict,
        };
        for (scope, verdict) in nodes.chain([(Scope::Cluster, cluster)]) {
            let subject = (kind, scope);
            if verdict == Verdict::Failing && !self.nodes.contains_key(&subject) {
                self.spread.insert(kind, now);
                self.nodes.insert(subject.clone(), Case::new(now));
            }
            if let Some(case) = self.nodes.get_mut(&subject) {
                case.note(verdict);
            }
        }
        let hold = self.holds.entry(kind).or_default();
        if (self.nodes.get(&(kind, Scope::Cluster))).is_some_and(|case| case.raised.is_some()) {
            *hold = now + HOLD_AFTER_FINDING;
        } else if cluster == Verdict::Failing {
            *hold = (now + HOLD_AFTER_ROUND).max(*hold);
        }
        for (pair, case) in self
            .pairs
            .iter_mut()
            .filter(|(pair, _)| node_kind(pair.0) == kind)
        {
            if let Some(&[a, b]) = keys_of(now, &pair.1, pods).as_deref()
                && results.nodes.contains(&a)
                && results.nodes.contains(&b)
            {
                case.note(evidence.pair(a, b, pods.roster().len() == 2));
            }
        }
    }

    fn raise(&mut self, now: Moment, out: &mut Outbox) {
        for ((kind, scope), case) in self.nodes.iter_mut().chain(&mut self.pairs) {
            let kinds = [Kind::Unreachable, node_kind(*kind)];
            let held = kinds.iter().any(|kind| self.holds.get(kind) > Some(&now));
            let spreading = self
                .spread
                .get(&kinds[1])
                .is_some_and(|&at| now.since(at) < SPREAD_WAIT);
            let waits = held || (spreading && now.since(case.opened) < SPREAD_WAIT_MAX);
            let confirmed = match scope {
                Scope::Cluster => case.failing >= ROUNDS_TO_RAISE,
                Scope::Node(_) => case.failing >= ROUNDS_TO_RAISE && !waits,
                Scope::Pair(..) => case.failing >= ROUNDS_TO_RAISE_PAIR && !waits,
            };
            if confirmed && case.unknown == 0 && case.raised.is_none() {
                case.raised = Some(now);
                out.outputs
                    .extend(case.finding(&(*kind, scope.clone())).map(Output::Raised));
            }
        }
    }

    /// Removes the cases that are refuted, repaired, part of a wider finding, or without a pod.
    fn close(&mut self, now: Moment, pods: &Pods, out: &mut Outbox) {
        let cluster_findings = [Kind::Unreachable, Kind::MtuBlackHole].map(|kind| {
            let case = self.nodes.get(&(kind, Scope::Cluster));
            case.is_some_and(|case| case.raised == Some(now))
                .then_some(kind)
        });
        let is_blind = pods.is_blind();
        let is_over = |(kind, scope): &Subject, case: &mut Case| {
            let is_present = match scope {
                Scope::Cluster => pods.roster().len() > 2,
                _ => nodes_of(scope).all(|node| pods.is_present(node)),
            };
            if is_present || is_blind {
                case.present = now;
            }
            let Some(raised) = case.raised else {
                let is_pair = matches!(scope, Scope::Pair(..));
                let patience = if is_pair {
                    ROUNDS_TO_DROP_PAIR
                } else {
                    ROUNDS_TO_DROP
                };
                return case.refuted
                    || case.unknown >= patience
                    || keys_of(now, scope, pods).is_none();
            };
            let in_onset = *scope != Scope::Cluster && !case.inherited && now.since(raised) < ONSET;
            case.passing >= ROUNDS_TO_CLEAR
                || now.since(case.present) >= GONE_AFTER
                || (in_onset && cluster_findings.contains(&Some(node_kind(*kind))))
        };
        let mut closed: Vec<_> = self.nodes.extract_if(.., is_over).collect();
        closed.extend(self.pairs.extract_if(.., |pair, case| {
            is_over(pair, case) || explained(&self.nodes, pair, |node| node.raised.is_some())
        }));
        let findings = closed
            .iter()
            .filter_map(|(subject, case)| case.finding(subject));
        out.outputs.extend(findings.map(Output::Cleared));
    }
}

/// The kind that the same fault has if it affects a node instead of a pair.
const fn node_kind(kind: Kind) -> Kind {
    match kind {
        Kind::Unreachable | Kind::NoDirectPath => Kind::Unreachable,
        Kind::MtuBlackHole => Kind::MtuBlackHole,
    }
}

fn nodes_of(scope: &Scope) -> impl Iterator<Item = &NodeName> {
    let nodes = match scope {
        Scope::Cluster => [None, None],
        Scope::Node(node) => [Some(node), None],
        Scope::Pair(a, b) => [Some(a), Some(b)],
    };
    nodes.into_iter().flatten()
}

/// The keys of the scope's nodes, if all of them can be checked now.
fn keys_of(now: Moment, scope: &Scope, pods: &Pods) -> Option<Vec<MemberKey>> {
    nodes_of(scope)
        .map(|node| pods.settled_key(now, node))
        .collect()
}

/// Whether either end of a pair has a case of the same kind that satisfies `counts`.
fn explained(nodes: &BTreeMap<Subject, Case>, pair: &Subject, counts: fn(&Case) -> bool) -> bool {
    let subject = |node: &NodeName| (node_kind(pair.0), Scope::Node(node.clone()));
    nodes_of(&pair.1).any(|node| nodes.get(&subject(node)).is_some_and(counts))
}

/// The keys of the `count` cases that have waited longest and can be checked now.
fn take_turns<'a>(
    now: Moment,
    cases: impl Iterator<Item = (&'a Subject, &'a mut Case)>,
    count: usize,
    pods: &Pods,
) -> Vec<Vec<MemberKey>> {
    let mut cases: Vec<_> = cases.collect();
    cases.sort_by_key(|(_, case)| case.planned);
    let checkable = cases.into_iter().filter_map(|(subject, case)| {
        let keys = keys_of(now, &subject.1, pods)?;
        case.planned = now;
        Some(keys)
    });
    checkable.take(count).collect()
}
