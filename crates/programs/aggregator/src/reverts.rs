//! Finds live nodes whose kubelet does not revert swimlet's mark.
//!
//! A kubelet patches only what differs from its cached Node. If that cache is stale, it never sees
//! the mark, and its pods are evicted. swimlet never writes `Ready=True`, so an operator must act.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_api::v1;
use swimlet_judge::{NodeRef, ReadyCondition, ReadyStatus, Standing, Verdict};
use swimlet_protocol::{Moment, NodeName};
use swimlet_roles::Aggregator;

/// A working kubelet reverts a mark within about 10 s.
const OVERDUE_AFTER: Duration = Duration::from_secs(60);
/// A kubelet reports its status every 5 minutes, plus up to 50% jitter.
const REPORT_INTERVAL_MAX: Duration = Duration::from_mins(8);

/// One entry for each Node that has swimlet's mark.
#[derive(Default)]
pub(crate) struct Marks(BTreeMap<NodeRef, Mark>);

struct Mark {
    ready: ReadyCondition,
    /// When the kubelet last reported its status and left the mark in place. That shows life even if
    /// no peer reaches the node.
    reported_at: Option<Moment>,
    alive_since: Option<Moment>,
}

impl Marks {
    /// Call it regularly, and only on a leader with a fresh Node cache.
    pub(crate) fn refresh(&mut self, aggregator: &Aggregator, now: Moment) {
        let mut former = std::mem::take(&mut self.0);
        for seen in aggregator.nodes() {
            if let Some(ready) = &seen.ready
                && ready.ours
                && ready.status == ReadyStatus::Unknown
            {
                let standing = aggregator.judge().standing(&seen.node.name);
                let answers = standing.as_ref().is_some_and(answers);
                let mark = Mark::next(former.remove(&seen.node), ready, answers, now);
                self.0.insert(seen.node.clone(), mark);
            }
        }
    }

    pub(crate) fn overdue(&self, now: Moment) -> impl Iterator<Item = &NodeName> {
        let overdue = self.0.iter().filter(move |(_, mark)| mark.is_overdue(now));
        overdue.map(|(node, _)| &node.name)
    }

    /// Adds the cure to the report of a node whose revert is overdue.
    pub(crate) fn explain(&self, name: &NodeName, report: &mut v1::NodeReport, now: Moment) {
        let is_unknown = report
            .ready
            .as_ref()
            .is_some_and(|ready| ready.status == "Unknown");
        if is_unknown && self.overdue(now).any(|overdue| overdue == name) {
            report.because.push_str(
                " The node has been alive for over a minute, but its kubelet has not reverted \
                 swimlet's mark. Restart its kubelet before its pods are evicted.",
            );
        }
    }
}

impl Mark {
    fn next(former: Option<Self>, ready: &ReadyCondition, answers: bool, now: Moment) -> Self {
        let former = former.filter(|former| former.ready.transition == ready.transition);
        let (reported_at, alive_since) = match former {
            None => (None, None),
            Some(former) if former.ready.heartbeat != ready.heartbeat => {
                (Some(now), former.alive_since)
            }
            Some(former) => (former.reported_at, former.alive_since),
        };
        let is_alive = answers || reported_at.is_some_and(|at| now.since(at) < REPORT_INTERVAL_MAX);
        Self {
            ready: ready.clone(),
            reported_at,
            alive_since: is_alive.then(|| alive_since.unwrap_or(now)),
        }
    }

    fn is_overdue(&self, now: Moment) -> bool {
        self.alive_since
            .is_some_and(|since| now.since(since) >= OVERDUE_AFTER)
    }
}

/// Whether the agent or the kubelet answers, and the judge has no reason left for a mark.
const fn answers(standing: &Standing) -> bool {
    match standing.verdict {
        Verdict::Alive => !standing.suspected,
        Verdict::AgentMissing | Verdict::MeshCutOff => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step has its second, the condition's transition and heartbeat, and whether the node answers.
    fn is_overdue_after(steps: &[(u64, i64, i64, bool)]) -> bool {
        let (mut mark, mut now) = (None, Moment::ORIGIN);
        for &(second, transition, heartbeat, answers) in steps {
            now = Moment::ORIGIN + Duration::from_secs(second);
            let ready = ReadyCondition {
                status: ReadyStatus::Unknown,
                reason: String::new(),
                heartbeat: Some(heartbeat),
                transition: Some(transition),
                ours: true,
            };
            mark = Some(Mark::next(mark, &ready, answers, now));
        }
        mark.unwrap().is_overdue(now)
    }

    #[test]
    fn a_revert_is_overdue_after_a_whole_minute_of_life_under_one_mark() {
        let (alive, dead) = (
            |second| (second, 1, 1, true),
            |second| (second, 1, 1, false),
        );
        assert!(is_overdue_after(&[alive(0), alive(60)]));
        assert!(!is_overdue_after(&[dead(0), dead(600)]));
        assert!(!is_overdue_after(&[dead(0), alive(600), alive(659)]));
        assert!(!is_overdue_after(&[alive(0), dead(30), alive(60)]));
        assert!(!is_overdue_after(&[alive(0), (60, 2, 2, true)]));
    }

    #[test]
    fn a_status_report_under_the_mark_shows_life_until_the_next_is_due() {
        let at = |second| [(0, 1, 1, false), (10, 1, 2, false), (second, 1, 2, false)];
        assert_eq!(
            [69, 70, 490].map(|second| is_overdue_after(&at(second))),
            [false, true, false]
        );
    }
}
