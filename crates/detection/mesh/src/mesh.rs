//! The member: dispatches inputs and timers, and coordinates the parts that own the state.
//!
//! The submodules hold the flows that involve several parts.

use std::time::Duration;

use swimlet_protocol::{Delay, Frame, MemberKey, MemberState, Moment, ProbeOutcome, Role};

use crate::anti_entropy::AntiEntropy;
use crate::api::{Config, Event, Input, Output};
use crate::constants::{RANDOM_INTERVAL, RESEED_INTERVAL, SWEEP_INTERVAL, SWEEP_REST};
use crate::dissemination::{Broadcasts, Gossip};
use crate::home::Home;
use crate::join::Joins;
use crate::key_index::Commons;
use crate::links::Links;
use crate::local::Local;
use crate::neighbors::Neighbors;
use crate::prober::{Prober, Requester};
use crate::recruiter::Recruiter;
use crate::reports::Reports;
use crate::runtime::Runtime;
use crate::stats::Stats;
use crate::suspicion::Suspicions;
use crate::table::{Member, Roster, Table};
use crate::timers::Timer;

mod gossiping;
mod linking;
mod membership;
mod probing;
mod reporting;
mod states;
mod syncing;
#[cfg(test)]
mod tests;

/// One member of the mesh.
///
/// ```text
/// Input ─▶ handle(now, …) ─▶ table, probes, timers ─▶ poll() ─▶ Output
///              ▲                                 │
///              └─────── Wake at next_wake() ◀────┘
/// ```
///
/// # Examples
///
/// A new member asks its caller to join the mesh through a seed:
///
/// ```
/// use swimlet_mesh::{Config, Input, Mesh, Output};
/// use swimlet_protocol::{Bounded, Generation, MemberRecord, Moment, Role};
///
/// let seed = "192.0.2.1:10271".parse()?;
/// let config = Config {
///     cluster: "prod-1".parse()?,
///     me: MemberRecord {
///         role: Role::Agent,
///         name: "worker-1".parse()?,
///         generation: Generation(1),
///         zone: "zone-a".parse()?,
///         addresses: Bounded::fill(&mut ["192.0.2.7:10270".parse()?].into_iter()),
///         kubelet_port: 10250,
///     },
///     seed: 7,
///     seeds: vec![seed],
///     peers: Vec::new(),
/// };
/// let mut mesh = Mesh::new(Moment::ORIGIN, config);
///
/// // A real caller sleeps until `next_wake`, or until a packet arrives.
/// let now = mesh.next_wake().ok_or("the member has left")?;
/// mesh.handle(now, Input::Wake);
/// let mut outputs = std::iter::from_fn(|| mesh.poll());
/// assert!(outputs.any(|it| matches!(it, Output::Join { address, .. } if address == seed)));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Mesh {
    rt: Runtime,
    local: Local,
    table: Table,
    suspicions: Suspicions,
    neighbors: Neighbors,
    recruiter: Recruiter,
    prober: Prober,
    links: Links,
    home: Home,
    joins: Joins,
    anti_entropy: AntiEntropy,
    gossip: Gossip,
    broadcasts: Broadcasts,
    reports: Reports,
    subjects_version: u64,
    leaving: bool,
}

impl Mesh {
    /// Creates a member that starts at `now`.
    #[must_use]
    pub fn new(now: Moment, config: Config) -> Self {
        Self::start(now, config, None)
    }

    /// Creates one of many members in this process, sharing names and records through `commons`. It
    /// behaves like one created by [`Mesh::new`].
    #[must_use]
    pub fn sharing(now: Moment, config: Config, commons: &Commons) -> Self {
        Self::start(now, config, Some(commons.clone()))
    }

    /// Creates one of many members in this process that starts in a formed mesh. It considers all
    /// of `members` alive, as if it had just joined and synced, and dials its subjects. As usual,
    /// an aggregator fetches the tables of a few agents.
    ///
    /// This is for simulations of large meshes, where every member would otherwise first have to
    /// learn of every other. No events are emitted for the initial members.
    #[must_use]
    pub fn with_members(now: Moment, config: Config, members: &Roster) -> Self {
        let mut mesh = Self::sharing(now, config, members.commons());
        mesh.table = members.copy_for(mesh.key(), now);
        mesh.joins.set_joined(&mut mesh.rt.timers);
        mesh.anti_entropy.set_caught_up();
        mesh.rt.timers.set(Timer::Repair, now);
        mesh
    }

    /// Disables some safeguards, for tests that show what each one prevents.
    #[cfg(feature = "test-hooks")]
    #[must_use]
    pub const fn with_switches(mut self, switches: crate::switches::Switches) -> Self {
        self.prober.set_switches(switches);
        self.suspicions.set_switches(switches);
        self
    }

    fn start(now: Moment, config: Config, commons: Option<Commons>) -> Self {
        let local = Local::new(config.cluster, config.me);
        let key = local.key();
        let mut rt = Runtime::new(now, config.seed ^ key.0);
        rt.timers.set(Timer::Join, now);
        rt.timers.set(Timer::Sweep, now + SWEEP_INTERVAL);
        for (timer, interval) in [
            (Timer::Random, RANDOM_INTERVAL),
            (Timer::Reseed, RESEED_INTERVAL),
        ] {
            let pause = rt.jittered(interval);
            rt.timers.set(timer, now + pause);
        }
        Self {
            rt,
            anti_entropy: AntiEntropy::new(now, &local),
            local,
            table: Table::new(key, commons, config.seed),
            suspicions: Suspicions::default(),
            neighbors: Neighbors::new(),
            recruiter: Recruiter::new(now),
            prober: Prober::new(now, key),
            links: Links::new(now),
            home: Home::default(),
            joins: Joins::new(now, config.seeds, config.peers),
            gossip: Gossip::new(now, key),
            broadcasts: Broadcasts::default(),
            reports: Reports::default(),
            subjects_version: 0,
            leaving: false,
        }
    }

    /// Handles one input at `now`. Time must not go backwards.
    ///
    /// Only [`Input::Wake`] fires timers, so packets that queued up while the process was paused
    /// are handled before any timeout.
    pub fn handle(&mut self, now: Moment, input: Input) {
        if self.leaving {
            self.handle_after_leave(&input);
            return;
        }
        if !matches!(input, Input::Wake) && self.rt.timers.pause(now).is_none() {
            self.rt.timers.on_running(now);
        }
        match input {
            Input::Wake => self.wake(now),
            Input::Frame { from, frame } => self.on_frame(now, from, frame),
            Input::LinkUp {
                peer,
                addresses_seen,
            } => self.on_link_up(now, &peer, addresses_seen),
            Input::LinkDown { peer } => self.on_link_down(now, peer),
            Input::DialFailed { peer } => self.on_dial_failed(now, peer),
            Input::SyncRequested {
                from,
                token,
                request,
            } => self.on_sync_request(now, &from, token, &request),
            Input::SyncAnswered { from, part } => self.on_sync_part(now, from, part),
            Input::JoinFailed { address } => {
                self.joins.on_failed(now, address, &mut self.rt.timers)
            }
            Input::ProbeNow { subject, token } => self.verify(now, subject, token),
            Input::SelfReport(report) => self.send_self_report(now, report),
            Input::Verdict {
                subject,
                generation,
                down,
            } => self.on_verdict(now, subject, generation, down),
            Input::Seeds(seeds) => self.joins.set_seeds(now, seeds, &mut self.rt.timers),
            Input::Leave => self.leave(),
        }
    }

    /// Returns the next output, if any. Call it until it returns `None`.
    pub fn poll(&mut self) -> Option<Output> {
        self.rt.poll()
    }

    /// Returns when [`Input::Wake`] is next due. It is `None` only after [`Input::Leave`].
    #[must_use]
    pub fn next_wake(&self) -> Option<Moment> {
        self.rt.timers.next_wake()
    }

    /// Returns this member's key.
    #[must_use]
    pub fn key(&self) -> MemberKey {
        self.local.key()
    }

    /// Looks up a member in the table, which does not contain this one.
    #[must_use]
    pub fn member(&self, key: MemberKey) -> Option<Member> {
        self.table.member(key)
    }

    /// Returns all other members, in key order.
    pub fn members(&self) -> impl Iterator<Item = Member> {
        self.table.members()
    }

    /// Returns the number of other members in `state`.
    #[must_use]
    pub const fn count(&self, state: MemberState) -> usize {
        self.table.count(state)
    }

    /// Returns the observers of a member that are not down or left, in key order. This member is
    /// included if it is one.
    #[must_use]
    pub fn observers_of(&self, key: MemberKey) -> Vec<MemberKey> {
        self.table.live_observers_of(key, self.key())
    }

    /// Returns the members that this one probes, in key order.
    #[must_use]
    pub fn subjects(&self) -> Vec<MemberKey> {
        self.prober.subjects().collect()
    }

    /// Returns a counter that changes whenever the set of subjects or one of their records changes.
    #[must_use]
    pub const fn subjects_version(&self) -> u64 {
        self.subjects_version
    }

    /// Returns when a member last answered a probe from this one.
    #[must_use]
    pub fn last_contact(&self, key: MemberKey) -> Option<Moment> {
        self.table.member(key)?.last_contact
    }

    /// Returns the local health multiplier (Lifeguard, arXiv 1707.00788 §IV-A), from 0 (healthy) to
    /// 8 (degraded).
    #[must_use]
    pub fn health(&self) -> u8 {
        self.prober.health().score()
    }

    /// Returns how late this member's timers have fired.
    #[must_use]
    pub const fn delay(&self) -> Delay {
        self.rt.timers.delay()
    }

    /// Returns [`Delay::slowdown`].
    #[must_use]
    pub fn slowdown(&self) -> u32 {
        self.delay().slowdown()
    }

    /// Returns whether the member needs its seeds: it has not joined yet, knows no live
    /// aggregator, or has heard none for a minute.
    #[must_use]
    pub fn seeks(&self) -> bool {
        !self.joins.is_joined()
            || !self.table.has_live_aggregator()
            || self.joins.is_without_aggregator()
    }

    /// Returns a snapshot of the member's counters and gauges.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let mut stats = Stats {
            news_dropped: self.gossip.dropped() + self.broadcasts.dropped(),
            news_queue: self.gossip.len() as u64,
            members: self.table.len() as u64,
            members_alive: self.table.live_count() as u64,
            links: self.links.len() as u64,
            ..self.rt.stats
        };
        self.prober.add_stats(&mut stats);
        self.reports.add_stats(&mut stats);
        stats
    }

    fn wake(&mut self, now: Moment) {
        if let Some(pause) = self.rt.timers.pause(now) {
            self.resume(now, pause);
        }
        self.rt.timers.on_wake(now);
        self.links.set_slowdown(self.slowdown());
        // Handlers set their timers later than `now`, so this ends.
        while let Some(timer) = self.rt.timers.pop(now) {
            match timer {
                Timer::Timeout(subject) => self.on_probe_timeout(now, subject),
                Timer::Probe(subject) => self.probe(now, subject, false),
                Timer::IndirectTimeout(subject) => self.prober.on_indirect_timeout(subject),
                Timer::Accuse(subject) => self.accuse(now, subject),
                Timer::Suspicion(subject) => self.evaluate(now, subject),
                Timer::Refute => {
                    if let Some(accused_at) = self.local.take_deferred_refutation() {
                        self.refute(now, accused_at);
                    }
                }
                Timer::Repair => self.repair(now),
                Timer::FarRepair => {
                    self.neighbors.invalidate();
                    self.repair(now);
                }
                Timer::Reports => self.send_reports(now),
                Timer::Gossip => self
                    .gossip
                    .tick(now, &self.local, &mut self.links, &mut self.rt),
                Timer::Broadcast => self.broadcasts.send(now, &self.links, &mut self.rt),

                Timer::Join => self.join(now),
                Timer::Reseed => self.reseed(now),
                Timer::Random => self.random_probe(now),
                Timer::Sweep => self.sweep(now),
            }
        }
    }

    fn on_frame(&mut self, now: Moment, from: MemberKey, frame: Frame) {
        self.prober.on_packet(now);
        self.table.record_heard(from, now);
        match frame {
            Frame::Probe(probe) => self.on_probe(now, from, probe),
            Frame::Ack(ack) => self.on_ack(now, from, ack),
            Frame::ProbeRequest(request) => self.on_probe_request(now, from, &request),
            Frame::ProbeReport(report) => self.on_probe_report(now, from, &report),
            Frame::Gossip(updates) => self.on_updates(now, from, updates),
            Frame::Claims(claims) => self.on_claims(now, from, claims.into_vec()),
            Frame::Reports(reports) => self.on_self_reports(now, from, reports.into_vec()),
            Frame::Leave(leave) => self.on_leave(now, from, leave),
            // The verifier and the judge handle these before they reach the mesh.
            Frame::Verify(_)
            | Frame::Verified(_)
            | Frame::View(_)
            | Frame::ProofRequest
            | Frame::Proof(_)
            | Frame::Proofs(_) => {
                self.rt.stats.dropped_unasked += 1;
            }
        }
    }

    /// Housekeeping: once a second while [anything is pending](Self::is_busy), and rarely
    /// otherwise.
    fn sweep(&mut self, now: Moment) {
        for subject in self.suspicions.subjects() {
            self.evaluate(now, subject);
        }
        let next = self.forget_gone(now).min(now + SWEEP_REST);
        self.rt.timers.set(Timer::Sweep, next);
        self.reports.expire(now);
        self.anti_entropy.expire(now);
        self.joins
            .sweep(now, &self.links, &self.table, &mut self.rt);
        self.neighbors.expire(now);
        self.recruiter.sweep(
            now,
            self.neighbors.observers(),
            &mut self.prober,
            &mut self.links,
            &self.table,
            &mut self.rt,
        );
        self.repair(now);
    }

    /// Returns whether a sweep has anything to expire or retry. Aggregators always hold claims.
    fn is_busy(&self) -> bool {
        self.local.is_aggregator()
            || !self.suspicions.is_empty()
            || !self.joins.is_settled()
            || self.anti_entropy.peer().is_some()
            || !self.table.has_live_aggregator()
            || !self.links.are_settled()
            || !self.prober.all_have_answered()
    }

    /// Recovers from a process pause. Timeouts that expired during it are no evidence against
    /// peers.
    fn resume(&mut self, now: Moment, pause: Duration) {
        self.rt.stats.suspensions += 1;
        self.rt.event(Event::Suspended { late: pause });
        self.suspicions.resume(pause);
        self.links.resume(pause);
        self.recruiter.resume(now);
        for peer in self.prober.resume() {
            if self.prober.restart_probe(peer, &mut self.rt) {
                self.probe(now, peer, false);
            }
        }
    }

    fn leave(&mut self) {
        self.leaving = true;
        self.rt.timers.clear();
        for peer in self.links.peers() {
            self.rt.send(peer, self.local.leave_frame());
        }
    }

    /// Answers every request that would otherwise time out.
    fn handle_after_leave(&mut self, input: &Input) {
        match *input {
            Input::Frame {
                from,
                frame: Frame::Probe(_) | Frame::ProbeRequest(_),
            } => self.rt.send(from, self.local.leave_frame()),
            Input::SyncRequested { token, .. } => self.rt.output(Output::SyncReply {
                token,
                parts: Vec::new(),
            }),
            Input::ProbeNow { subject, token } => {
                Requester::Verifier { token }.reply(
                    subject,
                    ProbeOutcome::NoStatement,
                    &mut self.rt,
                );
            }
            _ => {}
        }
    }

    fn is_aggregator(&self, peer: MemberKey) -> bool {
        self.links.role_of(peer, &self.table) == Some(Role::Aggregator)
    }
}
