//! The failure detector: direct probes, their schedule and local health.
//!
//! [`Prober`] owns the state of every probed peer and the timers that belong to it. It changes no
//! member's state: it returns what it found, and [`Mesh`](crate::Mesh) acts on that.

mod indirect;
mod schedule;
mod target;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimlet_protocol::{Ack, Few, MemberKey, MemberState, Moment, ProbeOutcome};

pub(crate) use self::indirect::IndirectResult;
pub(crate) use self::target::Requester;
use self::target::{OpenProbe, Target};
use crate::constants::{
    DEAF_AFTER, ESCALATION_INTERVAL_MAX, HOME_MISSES_MAX, MISSING_INTERVAL, NEVER_REACHED_AFTER,
    REPAIR_DELAY,
};
use crate::health::Health;
use crate::links::Links;
use crate::runtime::Runtime;
use crate::stats::Stats;
use crate::switches::Switches;
use crate::table::Table;
use crate::timers::{Timer, Timers};

/// Probes this member's subjects, its aggregators, and any peer on request.
#[derive(Debug)]
pub(crate) struct Prober {
    me: MemberKey,
    targets: Few<MemberKey, Target>,
    seq: u32,
    /// For each peer being dialled, the subjects of the indirect probe requests that wait for its
    /// link.
    deferred_requests: BTreeMap<MemberKey, BTreeSet<MemberKey>>,
    health: Health,
    /// When the last packet arrived from any peer.
    received_at: Moment,
    switches: Switches,
}

/// The meaning of a probe timeout.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Timeout {
    /// One packet may be lost, so the probe is to be sent again. This is not a miss yet.
    Late { request_indirect: bool },
    /// The peer has never answered, so its silence is no evidence.
    NeverAnswered { repeatedly: bool },
    /// A peer that used to answer missed the probe.
    Missed(Miss),
}

/// A missed probe.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Miss {
    /// Whether this member is an observer of the peer.
    pub(crate) is_subject: bool,
    pub(crate) in_row: u32,
    pub(crate) silent: Duration,
    pub(crate) request_indirect: bool,
    /// Whether other observers reached the peer meanwhile.
    pub(crate) others_reached: bool,
}

/// A peer that needs a link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WantedLink {
    pub(crate) peer: MemberKey,
    pub(crate) answered_before: bool,
    pub(crate) since: Moment,
}

/// A subject that has never answered this member, and that no peer has reached recently.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unreached {
    pub(crate) subject: MemberKey,
    pub(crate) unvouched_for: Duration,
    /// Whether indirect probes of it are outstanding.
    pub(crate) has_pending_requests: bool,
}

impl Prober {
    pub(crate) fn new(now: Moment, me: MemberKey) -> Self {
        Self {
            me,
            targets: Few::new(),
            seq: 0,
            deferred_requests: BTreeMap::new(),
            health: Health::default(),
            received_at: now,
            switches: Switches::default(),
        }
    }

    #[cfg(any(test, feature = "test-hooks"))]
    pub(crate) const fn set_switches(&mut self, switches: Switches) {
        self.switches = switches;
    }

    pub(crate) const fn health(&self) -> Health {
        self.health
    }

    pub(crate) fn worsen_health(&mut self) {
        if self.switches.local_health {
            self.health.worsen();
        }
    }

    pub(crate) const fn on_packet(&mut self, now: Moment) {
        self.received_at = now;
    }

    /// Fills in this part's gauges.
    pub(crate) fn add_stats(&self, stats: &mut Stats) {
        let open = self.targets.values().filter(|target| target.open.is_some());
        stats.probes_open = open.count() as u64;
        stats.subjects = self.subjects().count() as u64;
    }

    /// Returns the members that this one observes, in key order.
    pub(crate) fn subjects(&self) -> impl Iterator<Item = MemberKey> {
        let targets = self.targets.iter();
        targets.filter_map(|(&key, target)| target.is_subject.then_some(key))
    }

    pub(crate) fn is_target(&self, peer: MemberKey) -> bool {
        self.targets.contains_key(&peer)
    }

    pub(crate) fn needs_link(&self, peer: MemberKey) -> bool {
        self.has(peer, |target| !target.is_idle())
    }

    /// Returns whether the peer has answered, and has missed no probe since.
    pub(crate) fn is_responsive(&self, peer: MemberKey) -> bool {
        self.has(peer, |target| target.has_answered && !target.is_missing())
    }

    /// Returns whether a probe of the peer may be sent early. A subject or a peer that misses
    /// probes has a schedule of its own.
    pub(crate) fn is_keepalive(&self, peer: MemberKey) -> bool {
        self.has(peer, |target| !target.is_subject && !target.is_missing())
    }

    pub(crate) fn is_waiting_for_dial(&self, peer: MemberKey) -> bool {
        self.has(peer, |target| target.open.is_some_and(|open| open.dialing))
    }

    pub(crate) fn all_have_answered(&self) -> bool {
        self.targets.values().all(|target| target.has_answered)
    }

    /// Returns the peers that need a link, whether or not they have one.
    pub(crate) fn wanted(&self) -> impl Iterator<Item = WantedLink> {
        let wanted = self.targets.iter().filter(|(_, target)| !target.is_idle());
        wanted.map(|(&peer, target)| WantedLink {
            peer,
            answered_before: target.has_answered,
            since: target.since,
        })
    }

    /// Returns the subjects that have never answered, and that no peer has reached for
    /// [`NEVER_REACHED_AFTER`]. Returns none if no target at all has answered this member.
    ///
    /// One that stays so is returned only every [`ESCALATION_INTERVAL_MAX`]. Without an aggregator,
    /// no member collects enough accusations to declare it Down.
    pub(crate) fn take_unreached(&mut self, now: Moment) -> Vec<Unreached> {
        let mut unreached = Vec::new();
        if !self.targets.values().any(|target| target.has_answered) {
            return unreached;
        }
        for (&subject, target) in self.targets.iter_mut() {
            let unvouched_for = now.since(target.vouched_at.unwrap_or(target.since));
            if !target.is_subject || target.has_answered || unvouched_for < NEVER_REACHED_AFTER {
                continue;
            }
            let is_new = unvouched_for < NEVER_REACHED_AFTER + ESCALATION_INTERVAL_MAX;
            if is_new || now.since(target.unreached_at) >= ESCALATION_INTERVAL_MAX {
                target.unreached_at = now;
                unreached.push(Unreached {
                    subject,
                    unvouched_for,
                    has_pending_requests: !target.pending_helpers.is_empty(),
                });
            }
        }
        unreached
    }

    /// Replaces the set of members that this one observes.
    pub(crate) fn set_subjects(
        &mut self,
        now: Moment,
        subjects: &BTreeSet<MemberKey>,
        links: &Links,
        table: &Table,
        timers: &mut Timers,
    ) {
        for (key, target) in self.targets.iter_mut() {
            target.is_subject &= subjects.contains(key);
        }
        self.remove_idle(timers);
        for &key in subjects {
            if table.state(key).is_none_or(MemberState::is_gone) {
                continue;
            }
            let target = self.target_or_insert(now, key, links, table);
            let is_new = !std::mem::replace(&mut target.is_subject, true);
            if is_new && target.open.is_none() && links.is_up(key) {
                timers.set_at_latest(Timer::Probe(key), now + REPAIR_DELAY);
            }
        }
    }

    /// Replaces the set of aggregators whose links are kept alive.
    pub(crate) fn set_keepalives(
        &mut self,
        now: Moment,
        peers: &BTreeSet<MemberKey>,
        links: &Links,
        table: &Table,
        timers: &mut Timers,
    ) {
        for (key, target) in self.targets.iter_mut() {
            target.keepalive &= peers.contains(key);
        }
        self.remove_idle(timers);
        for &key in peers {
            let target = self.target_or_insert(now, key, links, table);
            let is_new = !std::mem::replace(&mut target.keepalive, true);
            if is_new && target.open.is_none() && links.is_up(key) {
                timers.set_at_latest(Timer::Probe(key), now + REPAIR_DELAY);
            }
        }
    }

    /// Accepts acks from a peer until the next repair, even if it is not otherwise a target.
    pub(crate) fn add_temporary_target(
        &mut self,
        now: Moment,
        peer: MemberKey,
        links: &Links,
        table: &Table,
    ) {
        self.target_or_insert(now, peer, links, table);
    }

    /// Opens a probe unless one is open, dialling if necessary. Returns whether the caller must
    /// send it now.
    pub(crate) fn begin_probe(
        &mut self,
        now: Moment,
        peer: MemberKey,
        indirect: bool,
        links: &mut Links,
        table: &Table,
        rt: &mut Runtime,
    ) -> bool {
        let Some(target) = self
            .targets
            .get_mut(&peer)
            .filter(|target| target.open.is_none())
        else {
            return false;
        };
        let requested = !target.requesters.is_empty();
        if !requested && table.state(peer).is_none_or(MemberState::is_gone) {
            return false;
        }
        let dialing = !links.is_up(peer);
        if dialing && !links.is_dialing(peer) {
            // Link repair dials a peer that has never answered, at its own pace.
            if !target.has_answered && !requested {
                return false;
            }
            let retry = links.may_dial_at(now, peer);
            if retry > now && !requested {
                rt.timers.set(Timer::Probe(peer), retry);
                return false;
            }
            if !links.dial(now, peer, table, rt) {
                target.reply_all(peer, ProbeOutcome::NoStatement, rt);
                rt.timers.set(Timer::Probe(peer), now + MISSING_INTERVAL);
                return false;
            }
        }
        rt.timers.cancel(Timer::Probe(peer));
        target.crossed = false;
        target.open = Some(OpenProbe {
            sent: now,
            dialing,
            indirect,
            late: false,
        });
        if dialing {
            target.set_timeout(now, peer, self.health, &mut rt.timers);
        }
        !dialing
    }

    /// Records that a probe is being sent, and returns its sequence number.
    pub(crate) fn on_probe_sent(&mut self, now: Moment, peer: MemberKey, rt: &mut Runtime) -> u32 {
        self.seq = self.seq.wrapping_add(1);
        rt.stats.probes += 1;
        if let Some(target) = self.targets.get_mut(&peer) {
            target.on_probe_sent(self.seq);
            target.set_timeout(now, peer, self.health, &mut rt.timers);
        }
        self.seq
    }

    /// Handles [`Timer::Timeout`].
    pub(crate) fn on_timeout(
        &mut self,
        now: Moment,
        peer: MemberKey,
        table: &Table,
        rt: &mut Runtime,
    ) -> Option<Timeout> {
        let isolated = self.is_isolated(now, table);
        let target = self.targets.get_mut(&peer)?;
        let open = target.open?;
        if target.may_be_late() {
            target.open = Some(OpenProbe { late: true, ..open });
            return Some(Timeout::Late {
                request_indirect: !open.indirect,
            });
        }
        target.on_miss(now);
        let next = (open.sent + MISSING_INTERVAL).max(now + Duration::from_millis(1));
        rt.timers.set(Timer::Probe(peer), next);
        if !target.has_answered {
            target.reset();
            target.initial_misses = target.initial_misses.saturating_add(1);
            let repeatedly = target.initial_misses >= HOME_MISSES_MAX;
            for requester in std::mem::take(&mut target.requesters) {
                // Only the local verifier can interpret this silence, because it has a baseline.
                let outcome = match requester {
                    Requester::Verifier { .. } => ProbeOutcome::NotReached,
                    Requester::Peer { .. } => ProbeOutcome::NoStatement,
                };
                requester.reply(peer, outcome, rt);
            }
            self.remove_if_idle(peer, &mut rt.timers);
            return Some(Timeout::NeverAnswered { repeatedly });
        }
        rt.stats.misses += 1;
        let miss = Miss {
            is_subject: target.is_subject,
            in_row: target.misses,
            silent: target.silent(now),
            // Otherwise each lost indirect probe would cause ten more, and amplify packet loss.
            request_indirect: !open.indirect || target.misses > 1 || target.is_corroborated(now),
            others_reached: open.late && target.is_cleared(now),
        };
        let outcome = if isolated {
            ProbeOutcome::NoStatement
        } else {
            ProbeOutcome::NotReached
        };
        target.reply_all(peer, outcome, rt);
        (!self.remove_if_idle(peer, &mut rt.timers)).then_some(Timeout::Missed(miss))
    }

    /// Returns whether `seq` belongs to an unanswered probe of the peer.
    pub(crate) fn expects(&self, peer: MemberKey, seq: u32) -> bool {
        self.has(peer, |target| target.expects(seq))
    }

    /// Handles an answer, and schedules the next probe. `mutual` says whether the peer observes
    /// this member too. Returns whether a failure report must be retracted, or `None` if the peer
    /// is no longer a target.
    pub(crate) fn on_ack(
        &mut self,
        now: Moment,
        peer: MemberKey,
        ack: &Ack,
        mutual: bool,
        table: &Table,
        rt: &mut Runtime,
    ) -> Option<bool> {
        rt.stats.acks += 1;
        rt.timers.cancel_probe(peer);
        let target = self.targets.get_mut(&peer)?;
        if target.open.is_some() {
            self.health.improve();
        }
        let reported = std::mem::take(&mut target.reported);
        target.on_ack(now, ack.seq);
        target.reply_all(peer, ProbeOutcome::Reached, rt);
        if !self.remove_if_idle(peer, &mut rt.timers) {
            let delay = Duration::from_millis(ack.next_slot_ms.into());
            self.schedule_next(now, peer, delay, mutual, table, &mut rt.timers);
        }
        Some(reported)
    }

    /// Schedules a probe over a new link. Returns whether an open probe is to be sent now.
    pub(crate) fn on_link_up(&self, now: Moment, peer: MemberKey, timers: &mut Timers) -> bool {
        if self.has(peer, |target| target.open.is_none()) {
            timers.set_at_latest(Timer::Probe(peer), now);
        }
        self.has(peer, |target| target.open.is_some())
    }

    /// Immediately probes or redials a peer whose link closed, because it may have restarted or
    /// crashed.
    pub(crate) fn on_link_down(
        &mut self,
        now: Moment,
        peer: MemberKey,
        links: &mut Links,
        table: &Table,
        rt: &mut Runtime,
    ) {
        let gone = table.state(peer).is_none_or(MemberState::is_gone);
        let target = self.targets.get_mut(&peer);
        let Some(target) = target.filter(|target| target.has_answered && !gone) else {
            return;
        };
        let Some(open) = &mut target.open else {
            rt.timers.set_at_latest(Timer::Probe(peer), now);
            return;
        };
        if !links.is_dialing(peer) && links.dial(now, peer, table, rt) {
            open.dialing = true;
            target.set_timeout(now, peer, self.health, &mut rt.timers);
        }
    }

    pub(crate) fn on_dial_failed(&mut self, peer: MemberKey) {
        self.deferred_requests.remove(&peer);
    }

    /// Discards what is known about a peer's previous generation. The new one has as long for its
    /// first answer as a new member.
    pub(crate) fn on_restart(&mut self, now: Moment, peer: MemberKey, rt: &mut Runtime) {
        if let Some(target) = self.targets.get_mut(&peer) {
            target.reset();
            (target.has_answered, target.reported, target.since) = (false, false, now);
            rt.timers.cancel(Timer::Timeout(peer));
            rt.timers
                .set_at_latest(Timer::Probe(peer), now + REPAIR_DELAY);
            target.reply_all(peer, ProbeOutcome::NoStatement, rt);
        }
    }

    /// Stops probing a member that is Down or Left.
    pub(crate) fn on_gone(&mut self, peer: MemberKey, rt: &mut Runtime) {
        self.deferred_requests.remove(&peer);
        if let Some(target) = self.targets.get_mut(&peer) {
            // The probe did not time out. Reporting a failure would turn the mesh's own Down state
            // into new evidence.
            target.reply_all(peer, ProbeOutcome::NoStatement, rt);
        }
        self.remove(peer, &mut rt.timers);
    }

    pub(crate) fn remove(&mut self, peer: MemberKey, timers: &mut Timers) {
        self.targets.remove(&peer);
        timers.cancel(Timer::Probe(peer));
        timers.cancel_probe(peer);
    }

    /// Begins the recovery from a process pause. Returns the peers to
    /// [restart](Self::restart_probe).
    pub(crate) fn resume(&mut self) -> Vec<MemberKey> {
        self.deferred_requests.clear();
        self.targets.keys().copied().collect()
    }

    /// Discards a peer's open probe and misses. Returns whether it is to be probed again now.
    pub(crate) fn restart_probe(&mut self, peer: MemberKey, rt: &mut Runtime) -> bool {
        let Some(target) = self.targets.get_mut(&peer) else {
            return false;
        };
        let interrupted = target.open.is_some() || target.is_missing();
        target.reset();
        rt.timers.cancel_probe(peer);
        target.reply_all(peer, ProbeOutcome::NoStatement, rt);
        interrupted && !self.remove_if_idle(peer, &mut rt.timers)
    }

    /// Returns when the peer's open probe was sent.
    #[cfg(test)]
    pub(crate) fn open_since(&self, peer: MemberKey) -> Option<Moment> {
        Some(self.targets.get(&peer)?.open?.sent)
    }

    /// Returns whether a failure report about the peer has not been retracted.
    #[cfg(test)]
    pub(crate) fn has_reported(&self, peer: MemberKey) -> bool {
        self.has(peer, |target| target.reported)
    }

    /// Returns whether no packets arrive, although some should.
    fn is_isolated(&self, now: Moment, table: &Table) -> bool {
        let silent = now.since(self.received_at) > DEAF_AFTER;
        table.mesh_size() > 2 && silent && self.switches.local_health
    }

    fn has(&self, peer: MemberKey, test: impl FnOnce(&Target) -> bool) -> bool {
        self.targets.get(&peer).is_some_and(test)
    }

    /// Returns the peer's probe state, creating it if necessary.
    fn target_or_insert(
        &mut self,
        now: Moment,
        peer: MemberKey,
        links: &Links,
        table: &Table,
    ) -> &mut Target {
        let new = || Target::new(now, links.is_path_proven(peer, table));
        self.targets.get_or_insert_with(peer, new)
    }

    fn remove_if_idle(&mut self, peer: MemberKey, timers: &mut Timers) -> bool {
        let idle = self.has(peer, Target::is_idle);
        if idle {
            self.remove(peer, timers);
        }
        idle
    }

    fn remove_idle(&mut self, timers: &mut Timers) {
        let idle = self.targets.iter().filter(|(_, target)| target.is_idle());
        for peer in idle.map(|(&peer, _)| peer).collect::<Vec<_>>() {
            self.remove(peer, timers);
        }
    }
}
