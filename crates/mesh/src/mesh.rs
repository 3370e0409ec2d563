//! The member itself: what it holds, and which concern handles which input.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
use swimlet_protocol::frame::Claim;
use swimlet_protocol::stream::digest_of;
use swimlet_protocol::{
    ClusterId, Few, Frame, Incarnation, MemberKey, MemberRecord, MemberState, Moment, Role,
};

use crate::api::{Config, Event, Input, Output};
use crate::claims::{Heard, Outbox};
use crate::constants::{
    GOSSIP_JOINS_RATE, GOSSIP_TICKS, LOOKOUTS_MAX, OUTPUTS_MAX, PEERS_MAX, PULSE_INTERVAL,
    RANDOM_INTERVAL, RESEED_INTERVAL, SEEDS_MAX, SUSPENDED_AFTER, SWEEP_INTERVAL, SWEEP_REST,
    SYNC_MEMBERS_BURST, SYNC_MEMBERS_RATE,
};
use crate::foca_bridge::Ledger;
use crate::health::Health;
use crate::links::{Budget, Joins, Links};
use crate::names::Commons;
use crate::news::NewsQueue;
use crate::rings::Reach;
use crate::stats::Stats;
use crate::suspicion::Suspicion;
use crate::switches::Switches;
use crate::table::{Member, Roster, Table};
use crate::timers::{Timer, Timers};
use crate::watch::Watch;

use self::joining::Memories;

mod accusing;
mod claiming;
mod gossiping;
mod joining;
mod linking;
mod membership;
mod probing;
mod standing;
#[cfg(test)]
mod tests;
mod volunteering;

/// One member of the mesh.
///
/// ```text
/// Input ─▶ handle(now, …) ─▶ table, watches, timers ─▶ poll() ─▶ Output
///              ▲                                  │
///              └──────── Wake at next_wake() ◀────┘
/// ```
pub struct Mesh {
    cluster: ClusterId,
    me: Arc<MemberRecord>,
    key: MemberKey,
    started: Moment,
    /// When we want to be woken although nothing is due, to notice that we are run at all.
    pulse: Moment,
    rng: Xoshiro256PlusPlus,
    timers: Timers,
    outputs: VecDeque<Output>,
    stats: Stats,
    switches: Switches,

    // Membership.
    table: Table,
    ledger: Ledger,
    suspicions: BTreeMap<MemberKey, Suspicion>,
    /// Our own part of the digest.
    own_digest: u64,
    refuted_at: Option<Moment>,
    /// The highest incarnation at which we are accused and had no turn to refute.
    refute_due: Option<Incarnation>,
    leaving: bool,

    // Observation.
    rings_changed: bool,
    reach: Reach,
    observers: Vec<MemberKey>,
    watches: Few<MemberKey, Watch>,
    /// Counts what may change whom we watch, or what they say of themselves.
    subjects_version: u64,
    health: Health,
    probe_seq: u32,
    /// Whom to ask about whom as soon as a link stands.
    asks: BTreeMap<MemberKey, BTreeSet<MemberKey>>,
    heard_at: Moment,
    /// Who probed us within [`THIN_AFTER`](crate::constants::THIN_AFTER), and when last; as
    /// many as have links to us.
    probed_by: Few<MemberKey, Moment>,
    /// Whom we asked to watch us, at most [`INBOUND_MIN`](crate::constants::INBOUND_MIN), and when.
    asked_to_watch: BTreeSet<MemberKey>,
    asked_to_watch_at: Moment,
    /// Whom we watch because it asked for it, until when; at most
    /// [`VOLUNTEERS_MAX`](crate::constants::VOLUNTEERS_MAX).
    volunteered: BTreeMap<MemberKey, Moment>,

    // Links and joining.
    links: Links,
    joins: Joins,
    home: Option<MemberKey>,
    shunned: BTreeMap<MemberKey, Moment>,

    // What is on its way to others.
    news: NewsQueue,
    /// The neighbour that got news last; the next ones in the order of their keys are next.
    gossiped_to: MemberKey,
    /// Paces the ticks while there is no news but of joins.
    gossip_budget: Budget,
    news_hasty_until: Moment,
    /// On aggregators: when words were last told, and since when some wait to be told again.
    words_at: Option<Moment>,
    words_wait_since: Option<Moment>,
    /// On aggregators: when joins were last told.
    joins_at: Option<Moment>,
    outbox: Outbox,
    /// The last claim of each accuser about each subject; at most
    /// [`RELAY_MAX`](crate::constants::RELAY_MAX).
    seen_claims: BTreeMap<(MemberKey, MemberKey), Heard>,
    /// On aggregators: who raised its incarnation, and when, for as long as a claim lives.
    refuted: BTreeMap<MemberKey, Moment>,
    /// Our digest when we last compared it, and since when it is this.
    settled: (u64, Moment),
    syncing: Option<(MemberKey, Moment)>,
    synced_at: Option<Moment>,
    /// Whoever we asked last had answered too many others, and told us of nobody.
    put_off: bool,
    sync_budget: Budget,
    memories: Memories,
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
        mesh.table = members.table_of(mesh.key, now);
        mesh.joins.joined = true;
        mesh.timers.cancel(Timer::Join);
        mesh.timers.set(Timer::Repair, now);
        mesh
    }

    /// Disables some safeguards, for tests that show what each one prevents.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_switches(mut self, switches: Switches) -> Self {
        self.switches = switches;
        self
    }

    fn start(now: Moment, config: Config, commons: Option<Commons>) -> Self {
        let Config {
            cluster,
            me,
            seed,
            mut seeds,
            mut peers,
        } = config;
        let key = me.key(&cluster);
        seeds.truncate(SEEDS_MAX);
        peers.truncate(PEERS_MAX);
        let mut mesh = Self {
            cluster,
            me: Arc::new(me),
            key,
            started: now,
            pulse: now + PULSE_INTERVAL,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed ^ key.0),
            timers: Timers::default(),
            outputs: VecDeque::new(),
            stats: Stats::default(),
            switches: Switches::default(),
            table: Table::new(key, commons, seed),
            ledger: Ledger::new(key, seed),
            suspicions: BTreeMap::new(),
            own_digest: 0,
            refuted_at: None,
            refute_due: None,
            leaving: false,
            rings_changed: true,
            reach: Reach::ALL,
            observers: Vec::new(),
            watches: Few::new(),
            subjects_version: 0,
            health: Health::default(),
            probe_seq: 0,
            asks: BTreeMap::new(),
            heard_at: now,
            probed_by: Few::new(),
            asked_to_watch: BTreeSet::new(),
            asked_to_watch_at: now,
            volunteered: BTreeMap::new(),
            links: Links::new(now),
            joins: Joins::new(seeds, peers),
            home: None,
            shunned: BTreeMap::new(),
            news: NewsQueue::default(),
            gossiped_to: key,
            gossip_budget: Budget::new(now, GOSSIP_JOINS_RATE, GOSSIP_TICKS.into()),
            news_hasty_until: now,
            words_at: None,
            words_wait_since: None,
            joins_at: None,
            outbox: Outbox::default(),
            seen_claims: BTreeMap::new(),
            refuted: BTreeMap::new(),
            settled: (0, now),
            syncing: None,
            synced_at: None,
            put_off: false,
            sync_budget: Budget::new(now, SYNC_MEMBERS_RATE, SYNC_MEMBERS_BURST),
            memories: Memories::default(),
        };
        mesh.note_incarnation();
        mesh.timers.set(Timer::Join, now);
        mesh.timers.set(Timer::Sweep, now + SWEEP_INTERVAL);
        let random = mesh.jittered(RANDOM_INTERVAL);
        mesh.timers.set(Timer::Random, now + random);
        let reseed = mesh.jittered(RESEED_INTERVAL);
        mesh.timers.set(Timer::Reseed, now + reseed);
        mesh
    }

    /// Handles one input at `now`. Time must not go backwards.
    ///
    /// Only [`Input::Wake`] fires timers, so packets that queued up while the process was paused
    /// are handled before any timeout.
    pub fn handle(&mut self, now: Moment, input: Input) {
        if self.leaving {
            self.handle_leaving(&input);
            return;
        }
        if !matches!(input, Input::Wake) && self.lateness(now).is_zero() {
            self.pulse = now + PULSE_INTERVAL;
        }
        match input {
            Input::Wake => self.wake(now),
            Input::Frame { from, frame } => self.frame(now, from, frame),
            Input::LinkUp {
                peer,
                addresses_seen,
            } => self.link_up(now, peer, addresses_seen),
            Input::LinkDown { peer } => self.link_down(now, peer),
            Input::DialFailed { peer } => self.dial_failed(now, peer),
            Input::SyncRequested {
                from,
                token,
                request,
            } => self.sync_requested(now, &from, token, request),
            Input::SyncAnswered { from, part } => self.sync_answered(now, from, part),
            Input::JoinFailed { address } => self.join_failed(now, address),
            Input::ProbeNow { subject, token } => self.probe_now(now, subject, token),
            Input::SelfReport(report) => self.self_report(now, report),
            Input::Verdict {
                subject,
                generation,
                down,
            } => self.verdict(now, subject, generation, down),
            Input::Seeds(seeds) => self.new_seeds(now, seeds),
            Input::Leave => self.leave(),
        }
    }

    /// Returns the next output, if any. Call it until it returns `None`.
    pub fn poll(&mut self) -> Option<Output> {
        let output = self.outputs.pop_front();
        if output.is_none() && self.outputs.capacity() > 0 {
            // In a process with thousands of members what the allocator hands out next is in
            // the processor's cache, and what each of them would keep is not.
            self.outputs = VecDeque::new();
        }
        output
    }

    /// When [`Input::Wake`] is due next. `None` only after [`Input::Leave`].
    #[must_use]
    pub fn next_wake(&self) -> Option<Moment> {
        let due = self.timers.next()?;
        Some(due.min(self.pulse))
    }

    /// This member's own key.
    #[must_use]
    pub fn key(&self) -> MemberKey {
        self.key
    }

    /// A member other than this one.
    #[must_use]
    pub fn member(&self, key: MemberKey) -> Option<Member> {
        self.table.member(key)
    }

    /// Every member but this one, in the order of their keys.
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
        let mut observers = self.table.observers_of(key);
        observers.retain(|&observer| {
            let state = self.table.state(observer);
            observer == self.key || state.is_some_and(|state| !state.is_gone())
        });
        observers.sort_unstable();
        observers
    }

    /// Returns the members that this one probes, in key order.
    #[must_use]
    pub fn subjects(&self) -> Vec<MemberKey> {
        let observed = |(&key, watch): (&MemberKey, &Watch)| watch.observed.then_some(key);
        self.watches.iter().filter_map(observed).collect()
    }

    /// Returns a counter that changes whenever the set of subjects or one of their records changes.
    #[must_use]
    pub const fn subjects_version(&self) -> u64 {
        self.subjects_version
    }

    /// When that member last answered over a link of ours.
    #[must_use]
    pub fn last_contact(&self, key: MemberKey) -> Option<Moment> {
        self.table
            .member(key)
            .and_then(|member| member.last_contact)
    }

    /// Returns the local health multiplier (Lifeguard, arXiv 1707.00788 §IV-A), from 0 (healthy) to
    /// 8 (degraded).
    #[must_use]
    pub fn health(&self) -> u8 {
        self.health.score()
    }

    /// Returns a snapshot of the member's counters and gauges.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let count = |n: usize| n as u64;
        Stats {
            news_dropped: self.news.dropped(),
            claims_dropped: self.outbox.claims_dropped(),
            reports_dropped: self.outbox.reports_dropped(),
            foca_errors: self.ledger.errors(),
            members: count(self.table.len()),
            members_alive: count(self.table.active()),
            links: count(self.links.len()),
            subjects: count(self.watches.values().filter(|watch| watch.observed).count()),
            news_queue: count(self.news.len()),
            claims_queue: count(self.outbox.claims()),
            probes_open: count(
                self.watches
                    .values()
                    .filter(|watch| watch.open.is_some())
                    .count(),
            ),
            ..self.stats
        }
    }

    fn wake(&mut self, now: Moment) {
        let late = self.lateness(now);
        if !late.is_zero() {
            self.resume(now, late);
        }
        self.pulse = now + PULSE_INTERVAL;
        // Handlers set their timers later than `now`, so this ends.
        while let Some(timer) = self.timers.pop(now) {
            match timer {
                Timer::Timeout(subject) => self.probe_timed_out(now, subject),
                Timer::Probe(subject) => self.probe_due(now, subject),
                Timer::Asked(subject) => self.asked_long_enough(subject),
                Timer::Accuse(subject) => self.accuse(now, subject),
                Timer::Suspicion(subject) => self.evaluate(now, subject),
                Timer::Refute => self.refute_now(now),
                Timer::Repair => self.repair(now),
                Timer::FarRepair => {
                    self.rings_changed = true;
                    self.repair(now);
                }
                Timer::Claims => self.send_claims(now),
                Timer::Gossip => self.gossip(now),
                Timer::Urgent => self.tell_words(now),
                Timer::Joins => self.tell_joins(now),
                Timer::Join => self.join(now),
                Timer::Reseed => self.reseed(now),
                Timer::Random => self.random_probe(now),
                Timer::Sweep => self.sweep(now),
            }
        }
    }

    fn frame(&mut self, now: Moment, from: MemberKey, frame: Frame) {
        self.heard_at = now;
        self.table.hear(from, now);
        match frame {
            Frame::Probe(probe) => self.on_probe(now, from, probe),
            Frame::Ack(ack) => self.on_ack(now, from, ack),
            Frame::ProbeRequest(request) => self.on_probe_request(now, from, &request),
            Frame::ProbeReport(report) => self.on_probe_report(now, from, &report),
            Frame::Gossip(news) => self.on_news(now, from, news),
            Frame::Claims(claims) => self.on_claims(now, from, claims.into_vec()),
            Frame::Reports(reports) => self.on_reports(now, from, reports.into_vec()),
            Frame::Leave(leave) => self.on_leave(now, from, leave),
            // The edge and the judge talk to each other by these.
            Frame::Verify(_) | Frame::Verified(_) | Frame::View(_) => {
                self.stats.dropped_unasked += 1
            }
        }
    }

    /// Housekeeping: once a second while anything is under way, else now and then.
    fn sweep(&mut self, now: Moment) {
        let accused: Vec<_> = self.suspicions.keys().copied().collect();
        for subject in accused {
            self.evaluate(now, subject);
        }
        let next = self.forget_gone(now).min(now + SWEEP_REST);
        self.timers.set(Timer::Sweep, next);
        self.expire_claims(now);
        self.expire_joins(now);
        self.expire_volunteers(now);
        self.ask_to_be_watched(now);
        self.repair(now);
    }

    /// Something began that housekeeping has to look after: it comes within a second.
    fn sweep_soon(&mut self, now: Moment) {
        self.sweep_by(now + SWEEP_INTERVAL);
    }

    /// Something began that housekeeping has to end at that time, if nothing else does.
    fn sweep_by(&mut self, at: Moment) {
        self.timers.set_by(Timer::Sweep, at);
    }

    /// Whether anything is under way that housekeeping ends, repeats or gives up. Aggregators
    /// hold claims, of which there is always one.
    fn is_busy(&self) -> bool {
        self.is_aggregator()
            || !self.suspicions.is_empty()
            || !self.joins.is_settled()
            || self.syncing.is_some()
            || self.is_lonely()
            || !self.links.are_settled()
            || !self.watches.values().all(|watch| watch.contact)
    }

    /// How long timers have been waiting for us, if that means that we were not run.
    fn lateness(&self, now: Moment) -> Duration {
        let late = self
            .next_wake()
            .map_or(Duration::ZERO, |due| now.since(due));
        if late > SUSPENDED_AFTER {
            late
        } else {
            Duration::ZERO
        }
    }

    /// We were not run for `late`: what ran out meanwhile says nothing about others.
    fn resume(&mut self, now: Moment, late: Duration) {
        self.stats.suspensions += 1;
        self.event(Event::Suspended { late });
        self.asks.clear();
        for suspicion in self.suspicions.values_mut() {
            suspicion.shift(late);
        }
        self.links.shift_dials(late);
        self.asked_to_watch_at = now;
        self.reprobe_all(now);
    }

    fn role(&self) -> Role {
        self.me.role
    }

    fn is_aggregator(&self) -> bool {
        self.role() == Role::Aggregator
    }

    /// The role the other end of a link has by its certificate, or, without a link, by its record.
    fn role_of(&self, peer: MemberKey) -> Option<Role> {
        let by_link = self.links.link(peer).map(|link| link.identity.role);
        by_link.or_else(|| self.table.record(peer).map(|record| record.role))
    }

    /// The digest of everyone we know, ourselves included.
    fn digest(&self) -> u64 {
        self.table.digest() ^ self.own_digest
    }

    /// Our incarnation is another, and with it our own part of the digest.
    fn note_incarnation(&mut self) {
        self.own_digest = digest_of(
            self.key,
            self.me.generation,
            self.ledger.incarnation(),
            MemberState::Alive,
        );
    }

    /// Members that are not gone, ourselves included.
    fn size(&self) -> usize {
        self.table.active() + 1
    }

    /// How many times more seldom than in a small mesh a member looks out for those whom all may have lost.
    fn lookout_divisor(&self) -> u32 {
        let members = u32::try_from(self.size()).unwrap_or(u32::MAX);
        members.div_ceil(LOOKOUTS_MAX)
    }

    /// `base`, give or take a quarter.
    fn jittered(&mut self, base: Duration) -> Duration {
        use rand::RngExt;
        base.mul_f64(self.rng.random_range(0.75..1.25))
    }

    fn send(&mut self, to: MemberKey, frame: Frame) {
        self.output(Output::Send { to, frame });
    }

    fn event(&mut self, event: Event) {
        self.output(Output::Event(event));
    }

    fn output(&mut self, output: Output) {
        if self.outputs.len() >= OUTPUTS_MAX {
            self.stats.dropped_outputs += 1;
            return;
        }
        self.outputs.push_back(output);
    }

    /// Tells the judge beside us of a claim, if there is one.
    fn tell_judge(&mut self, claim: Claim) {
        if self.is_aggregator() {
            self.event(Event::Claim(claim));
        }
    }
}
