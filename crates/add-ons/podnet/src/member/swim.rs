//! foca's probe cycle and member list, restricted to the leader's roster.
//!
//! foca's verdicts only decide which members are probed. They never reach the leader.

use std::collections::{BTreeMap, VecDeque};
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use bytes::Bytes;
use foca::{Codec, Foca, Header, Member, Message, NoCustomBroadcast, Notification, Runtime, Timer};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use swimlet_protocol::{MemberKey, Moment, RateLimiter};

use super::packet::{Fields, Id, Packet};
use crate::roster::Roster;
use crate::wire::{DATAGRAM_BYTES_MAX, Malformed, VERSION};

const PROBE_PERIOD: Duration = Duration::from_secs(1);
/// Indirect probes cost six handshakes, so they wait until three echoes are unanswered.
const DIRECT_TIMEOUT: Duration = Duration::from_millis(600);
/// Updates travel only on probes. A suspicion and its refutation each take about 10 s among 5,000.
const SUSPICION_TIMEOUT: Duration = Duration::from_secs(30);
/// A member that is down but still in the roster is probed again after this time.
const DOWN_FOR: Duration = Duration::from_secs(30);
const SWEEP_PERIOD: Duration = Duration::from_secs(5);
/// A member that has received no packet for this long assumes that the fault is its own.
const ISOLATED_AFTER: Duration = Duration::from_secs(10);

type Core = Foca<Id, Fields, Xoshiro256PlusPlus, NoCustomBroadcast>;

/// A datagram for another member.
pub(super) struct Outgoing {
    pub(super) to: MemberKey,
    pub(super) bytes: Bytes,
    /// The datagram is the ping of a new probe.
    pub(super) is_probe: bool,
}

pub(super) struct Swim {
    foca: Core,
    effects: Effects,
    rng: Xoshiro256PlusPlus,
    /// When the last packet arrived.
    heard: Moment,
    next_sweep: Moment,
    /// Two members that each consider the other down could otherwise tell each other in a loop.
    down_notices: RateLimiter,
}

/// foca's runtime.
#[derive(Default)]
struct Effects {
    now: Moment,
    outgoing: VecDeque<Outgoing>,
    /// At most a few per probe or received packet, and both are rate-limited.
    timers: Vec<(Moment, Timer<Id>)>,
    /// Members that are down, with the time of their removal. At most one entry per member.
    down: BTreeMap<MemberKey, (Id, Moment)>,
    /// The target and number of the current probe, until an echo confirms it.
    probe: Option<(Id, u8)>,
    renewals: u64,
}

impl Swim {
    pub(super) fn new(key: MemberKey, generation: u64, seed: u64, now: Moment) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let id = Id {
            floor: generation,
            ..Id::initial(key)
        };
        Self {
            foca: core(id, rng.random()),
            effects: Effects::default(),
            rng,
            heard: now,
            next_sweep: now + SWEEP_PERIOD,
            down_notices: RateLimiter::new(Duration::from_secs(5), 2),
        }
    }

    pub(super) const fn members(&self) -> usize {
        self.foca.num_members()
    }

    pub(super) const fn renewals(&self) -> u64 {
        self.effects.renewals
    }

    pub(super) fn poll(&mut self) -> Option<Outgoing> {
        self.effects.outgoing.pop_front()
    }

    pub(super) fn next_wake(&self) -> Moment {
        let timers = self.effects.timers.iter().map(|timer| timer.0);
        timers.fold(self.next_sweep, Moment::min)
    }

    pub(super) fn tick(&mut self, now: Moment, roster: &Roster) {
        self.effects.now = now;
        while let Some(timer) = self.effects.take_due() {
            if !(self.is_isolated(now) && matches!(timer, Timer::ChangeSuspectToDown { .. })) {
                // An error means a late timer, from which foca recovers by itself.
                let _ = self.foca.handle_timer(timer, &mut self.effects);
            }
        }
        if now >= self.next_sweep {
            self.next_sweep = now + SWEEP_PERIOD;
            let expired = self.effects.down.extract_if(.., |_, down| down.1 <= now);
            for (key, (id, _)) in expired.collect::<Vec<_>>() {
                self.remove_down(id);
                self.apply(roster.address(key).map(|_| Member::alive(id)));
            }
        }
    }

    /// Follows the addition, removal or new address of `key`.
    pub(super) fn roster_changed(&mut self, now: Moment, key: MemberKey, roster: &Roster) {
        self.effects.now = now;
        if roster.address(key).is_some() {
            let down = self.effects.down.remove(&key).map(|down| down.0);
            if let Some(id) = down {
                self.remove_down(id);
            }
            self.apply(Some(Member::alive(down.unwrap_or(Id::initial(key)))));
        } else {
            let known = self
                .foca
                .iter_members()
                .find(|member| member.id().key == key);
            self.apply(known.map(|member| Member::down(*member.id())));
        }
    }

    /// Handles a datagram. Returns the member that it shows to be reachable indirectly, if any.
    pub(super) fn receive(
        &mut self,
        now: Moment,
        from: MemberKey,
        bytes: &[u8],
        roster: &Roster,
    ) -> Result<Option<MemberKey>, Malformed> {
        let me = *self.foca.identity();
        let mut packet = Packet::decode(bytes)?;
        let Header { src, dst, .. } = packet.header;
        if src.key != from || from == me.key || dst.key != me.key {
            return Err(Malformed);
        }
        self.effects.now = now;
        if self.is_isolated(now) {
            self.discard_suspicions(roster);
        }
        self.heard = now;
        if roster.address(from).is_none() {
            // foca would add the sender and then fail to probe it, for lack of an address.
            if let Message::Ping(number) = packet.header.message {
                self.effects.send_to(src, &ack(me, src, number).body()?);
            }
            return Ok(None);
        }
        if packet.header.message != Message::TurnUndead {
            // The sender may not know of our renewal yet, and learns of it from the answer.
            packet.header.dst = me;
        } else if dst != me || !self.down_notices.try_take(now, 1) {
            return Ok(None);
        }
        (packet.updates).retain(|update| roster.address(update.id().key).is_some());
        self.feed(&packet)?;
        Ok(match packet.header.message {
            Message::ForwardedAck { origin, .. } => Some(origin.key),
            _ => None,
        })
    }

    /// Counts an answered echo as the ack of the current probe. Without this, each handshake that
    /// loses a packet would cause indirect probes, and some of those a suspicion.
    pub(super) fn confirm(&mut self, now: Moment, key: MemberKey, roster: &Roster) {
        self.effects.now = now;
        if let Some((target, number)) = self.effects.probe.take_if(|probe| probe.0.key == key)
            && roster.address(key).is_some()
        {
            // The packet is valid by construction.
            let _ = self.feed(&ack(target, *self.foca.identity(), number));
        }
    }

    pub(super) fn leave(&mut self, now: Moment) {
        self.effects.now = now;
        // Only encoding could fail, and the codec encodes every member.
        let _ = self.foca.leave_cluster(&mut self.effects);
    }

    fn is_isolated(&self, now: Moment) -> bool {
        now.since(self.heard) >= ISOLATED_AFTER
    }

    /// Replaces foca after an isolation, so that it does not gossip what it concluded meanwhile.
    fn discard_suspicions(&mut self, roster: &Roster) {
        let fresh = core(*self.foca.identity(), self.rng.random());
        let old = std::mem::replace(&mut self.foca, fresh);
        self.effects.timers.clear();
        self.effects.down.clear();
        self.effects.probe = None;
        let ids = old.iter_membership_state().map(|member| *member.id());
        self.apply(
            ids.filter(|id| roster.address(id.key).is_some())
                .map(Member::alive),
        );
    }

    fn feed(&mut self, packet: &Packet) -> Result<(), Malformed> {
        let handled = self.foca.handle_data(&packet.body()?, &mut self.effects);
        // After a renewal, foca resumes probing only when it next applies updates.
        self.apply(None);
        handled.or(Err(Malformed))
    }

    /// Changes the member list without gossip: every member gets the roster from the leader.
    fn apply(&mut self, updates: impl IntoIterator<Item = Member<Id>>) {
        let me = self.foca.identity().key;
        let others = updates.into_iter().filter(|update| update.id().key != me);
        // Without a broadcast nothing is encoded, so nothing can fail.
        let _ = self.foca.apply_many(others, false, &mut self.effects);
    }

    fn remove_down(&mut self, id: Id) {
        // This timer cannot fail.
        let _ = self
            .foca
            .handle_timer(Timer::RemoveDown(id), &mut self.effects);
    }
}

impl Effects {
    fn take_due(&mut self) -> Option<Timer<Id>> {
        let due = (self.timers.iter().enumerate()).filter(|(_, timer)| timer.0 <= self.now);
        let (index, _) = due.min_by_key(|(_, timer)| timer.0)?;
        Some(self.timers.remove(index).1)
    }
}

impl Runtime<Id> for Effects {
    fn notify(&mut self, notification: Notification<'_, Id>) {
        match notification {
            Notification::Rejoin(_) => self.renewals += 1,
            Notification::MemberUp(id) => drop(self.down.remove(&id.key)),
            _ => {}
        }
    }

    fn send_to(&mut self, to: Id, data: &[u8]) {
        let ping = match Fields.decode_header(data).map(|header| header.message) {
            Ok(Message::Ping(number)) => Some((to, number)),
            _ => None,
        };
        self.probe = ping.or(self.probe);
        self.outgoing.push_back(Outgoing {
            to: to.key,
            bytes: [&[VERSION], data].concat().into(),
            is_probe: ping.is_some(),
        });
    }

    fn submit_after(&mut self, timer: Timer<Id>, after: Duration) {
        match timer {
            Timer::RemoveDown(id) => drop(self.down.insert(id.key, (id, self.now + after))),
            timer => self.timers.push((self.now + after, timer)),
        }
    }
}

const fn ack(src: Id, dst: Id, number: u8) -> Packet {
    let header = Header {
        src,
        src_incarnation: 0,
        dst,
        message: Message::Ack(number),
    };
    Packet {
        header,
        updates: Vec::new(),
    }
}

fn core(id: Id, seed: u64) -> Core {
    let config = foca::Config {
        probe_period: PROBE_PERIOD,
        probe_rtt: DIRECT_TIMEOUT,
        num_indirect_probes: const { NonZeroUsize::new(3).unwrap() },
        max_transmissions: const { NonZeroU8::new(10).unwrap() },
        suspect_to_down_after: SUSPICION_TIMEOUT,
        remove_down_after: Some(DOWN_FOR),
        max_packet_size: const { NonZeroUsize::new(DATAGRAM_BYTES_MAX - 1).unwrap() },
        notify_down_members: true,
        // Each periodic message would cost a handshake.
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        periodic_gossip: None,
    };
    Foca::new(id, config, Xoshiro256PlusPlus::seed_from_u64(seed), Fields)
}
