//! The judge's pulse: the look at open cases, the sweep for nodes that nobody
//! hears, the brakes, and whether to make way as a leader.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_protocol::{Moment, NodeName, Zone};

use super::Judge;
use super::mesh::open;
use crate::constants::{
    AGENT_MEMORY, AGGREGATOR_REMEMBERED, DIRECT_CHECK_INTERVAL, FAST_ROUNDS_FOR, FEW_CASES_MAX,
    GRADED_WITHIN, HEARD_WITHIN, PEER_VIEW_FRESH, STAND_ASIDE, STEP_DOWN_AFTER, TICK_IDLE,
    TICK_OPEN,
};
use crate::input::SeenShare;
use crate::output::{Brake, Notice, Output, StepDownReason};
use crate::state::Node;
use crate::suspicion::Suspicion;
use crate::verdict::{Rule, Verdict};

impl Judge {
    /// Looks at everything that is open.
    pub(super) fn tick(&mut self) {
        let now = self.now;
        self.last_tick = now;
        self.tick_took = Duration::ZERO;
        self.put_off = None;
        let sweeps = now >= self.next_sweep;
        if sweeps {
            self.next_sweep = now + TICK_IDLE;
            self.sweep();
            self.tell_taken_back();
            self.renew_heartbeat_budget();
            self.watch_orphans();
        }
        self.mark_fallen();
        self.count();
        self.mark_many();
        self.covered_by_none = self.census.all_left(self.covered_by_none);
        self.watch_api_failures();
        if self.leader {
            self.ask_after_fallen_zones();
        }
        self.flag_aggregator_hosts();
        self.ask_rounds();
        self.call_the_roll();
        self.report_silent_hosts();
        self.request_heartbeats();
        let mut due: Vec<NodeName> = self
            .world
            .nodes
            .values()
            .filter(|node| {
                (sweeps && !node.is_at_rest(now))
                    || node.is_open()
                    || node.stopped_since(now).is_some()
                    || self.may_expire(node)
                    || !is_quiet(node.said.verdict)
            })
            .map(|node| node.seen.node.name.clone())
            .collect();
        due.sort_unstable();
        let idle = due.is_empty();
        if !idle {
            // The Leases that may be read at a time do not go to the same names for ever.
            let first = self.turn % due.len();
            due.rotate_left(first);
        }
        for name in &due {
            self.settle(name);
        }
        self.watch_brakes();
        self.watch_leases();
        self.watch_minority();
        self.next_tick = if idle {
            now + TICK_IDLE
        } else {
            self.next_look()
        };
    }

    /// Counts anew. Who sees the majority again after it did not waits one detection, as a new
    /// leader does: a partition has just healed, and what was found during it is no evidence, but
    /// the answers that void it are still on their way.
    fn count(&mut self) {
        let saw = self.census.seen;
        self.census = self.world.census(self.now, self.census.roll());
        self.pools.recount(&self.world.nodes);
        if saw.of > 0 && !saw.is_majority() && self.census.seen.is_majority() {
            self.healed_from = Some(self.now);
        }
    }

    /// Returns whether this aggregator may run for leader. It may not while it sees no majority and
    /// another aggregator sees more, nor just after it stepped down because it was isolated.
    #[must_use]
    pub fn may_stand(&self) -> bool {
        let outdone = !self.census.seen.is_majority() && self.sees_more().is_some();
        let aside = self
            .stands_aside
            .isolated_at
            .is_some_and(|at| self.now.since(at) < STAND_ASIDE);
        !outdone && !aside
    }

    /// Nodes that had an agent and that nobody heard lately are accused by us: they
    /// may have died while no aggregator ran, or with all their observers. They
    /// have been silent since now, as far as we can prove.
    fn sweep(&mut self) {
        let now = self.now;
        let remembered = |known: Moment| now.since(known) <= AGENT_MEMORY;
        self.world
            .members
            .retain(|_, memory| memory.known.is_none_or(remembered));
        // A host that is still unreachable may be on the other side of a partition.
        self.lost_hosts.retain(|name, lost| {
            let host = self.world.nodes.get(name);
            host.is_some_and(|host| host.is_missed() || now.since(*lost) <= HEARD_WITHIN)
        });
        if !self.leader {
            return;
        }
        let me = self.config.me;
        let listens_since = self.started.max(self.resumed);
        let silent: Vec<NodeName> = self
            .world
            .nodes
            .iter()
            .filter(|(_, node)| {
                let heard = node.agent.heard.unwrap_or(listens_since);
                let heard = heard.max(listens_since).max(node.first_seen);
                node.suspicion.is_none()
                    && node.agent.left.is_none()
                    && node.had_agent(now)
                    && now.since(heard) > HEARD_WITHIN
            })
            .map(|(name, _)| name.clone())
            .collect();
        for name in &silent {
            if let Some(node) = self.world.nodes.get_mut(name) {
                open(node, now).accuse(me, now);
            }
            self.opened(name);
        }
    }

    /// Notes which nodes are silent by the word of two hosts, and where a silence of
    /// heartbeats lets the evidence begin anew.
    fn mark_fallen(&mut self) {
        let now = self.now;
        let view = self.view();
        let mut fallen = Vec::new();
        let mut anew: Vec<(NodeName, Moment)> = Vec::new();
        for node in self.world.nodes.values() {
            let Some(case) = &node.suspicion else {
                continue;
            };
            let name = &node.seen.node.name;
            let answers = case
                .tls
                .is_some_and(|tls| now.since(tls) <= DIRECT_CHECK_INTERVAL + TICK_IDLE);
            if node.fell.is_none() && !answers && view.silence_began(node, case).is_some() {
                fallen.push(name.clone());
            }
            if let Some(moved) = view.moved_then_silent(node) {
                anew.push((name.clone(), moved));
            }
        }
        for name in fallen {
            if let Some(node) = self.world.nodes.get_mut(&name) {
                node.fell = Some(now);
            }
        }
        for (name, moved) in anew {
            if let Some(node) = self.world.nodes.get_mut(&name) {
                node.floor = moved;
                if let (Some(_), Some(case)) = (node.cut_off.take(), &mut node.suspicion) {
                    // It was verified at the slow rate while its kubelet answered.
                    case.fast_since = now;
                    case.next_round = now;
                }
            }
        }
    }

    /// Remembers of each that falls while many do that it was one of them.
    fn mark_many(&mut self) {
        if !self.census.is_graded() {
            return;
        }
        let now = self.now;
        for node in self.world.nodes.values_mut() {
            let falling = node.is_falling(now, GRADED_WITHIN);
            if let Some(case) = &mut node.suspicion {
                case.one_of_many |= falling;
            }
        }
    }

    /// Where most of a zone is missed, the rest of it is verified at once: most of their observers
    /// fell with them, and the turn of one that lives may be seconds away.
    fn ask_after_fallen_zones(&mut self) {
        if !self.census.is_graded() || !self.census.several_zones {
            return;
        }
        let now = self.now;
        let mut fallen: BTreeMap<&Zone, ZoneFall> = BTreeMap::new();
        let monitored = || self.world.nodes.values().filter(|n| n.is_monitored(now));
        for node in monitored() {
            let zone = fallen.entry(&node.seen.zone).or_insert(ZoneFall {
                nodes: 0,
                falling: 0,
                since: now,
            });
            zone.nodes += 1;
            if let Some(case) = &node.suspicion
                && node.is_falling(now, GRADED_WITHIN)
                && !node.bears_ours()
            {
                zone.falling += 1;
                zone.since = zone.since.min(case.opened);
            }
        }
        fallen.retain(|zone, fall| !zone.is_unknown() && fall.falling * 2 > fall.nodes);
        let is_unheard = |node: &&Node| {
            let fall = fallen.get(&node.seen.zone);
            let heard = node.agent.heard;
            node.suspicion.is_none()
                && node.agent.left.is_none()
                && fall.is_some_and(|fall| heard.is_none_or(|heard| heard <= fall.since))
        };
        let rest: Vec<NodeName> = monitored()
            .filter(is_unheard)
            .map(|node| node.seen.node.name.clone())
            .collect();
        for name in &rest {
            if let Some(node) = self.world.nodes.get_mut(name) {
                open(node, now);
            }
            self.opened(name);
        }
    }

    /// While many say that the API server fails, it is the control plane, and the
    /// clocks of all of them start anew.
    fn watch_api_failures(&mut self) {
        let many = self.census.api_fails_for_many();
        if many {
            self.api_floor = self.now;
            if !self.api_fails_for_many && self.leader {
                let nodes = self.census.says_api_fails;
                self.notice(Notice::ApiCutOffMany { nodes });
            }
        }
        self.api_fails_for_many = many;
    }

    fn watch_brakes(&mut self) {
        let withheld = |rule: Rule| {
            self.world
                .nodes
                .values()
                .any(|node| node.said.verdict == Verdict::Withheld && node.said.rule == rule)
        };
        // Right after a start or a pause nobody has been heard yet, which is no news.
        let minority = if self.is_settled() {
            self.census.seen.of > 0 && !self.census.seen.is_majority()
        } else {
            self.brakes_on.contains(&Brake::Minority)
        };
        // In a partial partition the count crosses its threshold with every answer.
        let graded = if self.brakes_on.contains(&Brake::Graded) {
            self.census.many_fell()
                || self.now.since(self.graded_since) < GRADED_WITHIN
                || withheld(Rule::BrakeGraded)
        } else {
            self.graded_since = self.now;
            self.census.many_fell()
        };
        let now_on = [
            (Brake::Minority, minority),
            (Brake::Share, withheld(Rule::BrakeShare)),
            (Brake::Graded, graded),
            (Brake::CoveredByNone, self.covered_by_none),
        ];
        for (brake, on) in now_on {
            if on && self.brakes_on.insert(brake) {
                self.tell(Notice::BrakeOn { brake });
                if brake == Brake::CoveredByNone {
                    let left = self.census.left;
                    self.tell(Notice::CoveredByNone { left });
                }
            } else if !on && self.brakes_on.remove(&brake) {
                self.tell(Notice::BrakeOff { brake });
            }
        }
    }

    /// Whether this process has run for long enough to have heard everybody.
    fn is_settled(&self) -> bool {
        self.now.since(self.started.max(self.resumed)) > HEARD_WITHIN
    }

    pub(super) fn tell(&mut self, notice: Notice) {
        if self.leader {
            self.notice(notice);
        }
    }

    /// A leader that sees a minority for 10 s makes way, if anybody may see more.
    ///
    /// Where every other aggregator sees no more than we do, a new leader would only
    /// lose time: half of the nodes may really be dead.
    fn watch_minority(&mut self) {
        let now = self.now;
        let mine = self.census.seen;
        if mine.of == 0 || mine.is_majority() {
            self.minority_since = None;
            self.stands_aside.isolated_at = None;
            return;
        }
        if !self.leader || !self.is_settled() {
            return;
        }
        let since = *self.minority_since.get_or_insert(now);
        let told = self.stands_aside.told_at;
        if now.since(since) < STEP_DOWN_AFTER
            || told.is_some_and(|at| now.since(at) < STEP_DOWN_AFTER)
        {
            return;
        }
        let reason = if let Some(other) = self.sees_more() {
            StepDownReason::AnotherSeesMore { mine, other }
        } else if self.is_isolated() && self.stands_aside.isolated_at.is_none() {
            self.stands_aside.isolated_at = Some(now);
            StepDownReason::Isolated { mine }
        } else {
            return;
        };
        self.stands_aside.told_at = Some(now);
        self.put(Output::StepDown { reason });
    }

    /// The largest share that another aggregator sees, if it is more than ours.
    fn sees_more(&self) -> Option<SeenShare> {
        self.peer_views
            .values()
            .filter(|(seen, at)| {
                self.now.since(*at) <= PEER_VIEW_FRESH && seen.exceeds(self.census.seen)
            })
            .map(|(seen, _)| *seen)
            .reduce(|best, seen| if seen.exceeds(best) { seen } else { best })
    }

    /// Whether there are other aggregators, or were until the mesh lost them, and none of them was
    /// heard lately.
    fn is_isolated(&self) -> bool {
        let lost = self
            .aggregator_lost
            .is_some_and(|at| self.now.since(at) <= AGGREGATOR_REMEMBERED);
        let mut others = self
            .world
            .aggregators
            .iter()
            .filter(|(key, _)| **key != self.config.me)
            .peekable();
        (lost || others.peek().is_some())
            && others.all(|(_, aggregator)| {
                aggregator
                    .heard
                    .is_none_or(|heard| self.now.since(heard) > HEARD_WITHIN)
            })
    }

    /// When to look next, without news.
    fn next_look(&self) -> Moment {
        let now = self.now;
        let mut next = now + TICK_IDLE;
        // The next round of a case that is not verified stays overdue.
        let asks = |case: &&Suspicion| self.verifies(case) && self.switches.verification;
        for node in self.world.nodes.values() {
            if is_urgent(node, now) {
                if self.census.open > FEW_CASES_MAX {
                    // Of so many some round is always about to be due.
                    return now + TICK_OPEN;
                }
                next = next.min(now + TICK_OPEN);
            }
            if let Some(case) = node.suspicion.as_ref().filter(asks) {
                next = next.min(case.next_round);
            }
        }
        next.max(now + self.look_gap())
    }
}

/// How much of a zone falls, and since when.
struct ZoneFall {
    nodes: usize,
    falling: usize,
    since: Moment,
}

/// Whether a case may ripen at any moment.
fn is_urgent(node: &Node, now: Moment) -> bool {
    let fast = node
        .suspicion
        .as_ref()
        .is_some_and(|case| now.since(case.fast_since) < FAST_ROUNDS_FOR);
    fast && !node.bears_ours() && node.agent.left.is_none()
}

/// Whether a verdict needs no look between two sweeps.
fn is_quiet(verdict: Verdict) -> bool {
    matches!(verdict, Verdict::Alive | Verdict::Unmonitored)
}
