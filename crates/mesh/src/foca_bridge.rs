//! Our own incarnation, which foca keeps.
//!
//! foca owns the number and the rule by which a suspicion raises it (SWIM §4.2). It is told of no other member,
//! its timers are ignored, and its packets stay in here: everything that travels is ours (docs/adr/0001).

use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use bytes::{Buf, BufMut};
use foca::{
    Codec, Config, Foca, Header, Identity, Member, NoCustomBroadcast, Notification, Runtime, State,
    Timer,
};
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
use swimlet_protocol::{Incarnation, MemberKey};

/// Our own incarnation.
pub(crate) struct Ledger {
    foca: Foca<Id, Tap, Xoshiro256PlusPlus, NoCustomBroadcast>,
    own: Incarnation,
    errors: u64,
}

/// A member as foca knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Id(MemberKey);

impl Ledger {
    pub(crate) fn new(me: MemberKey, seed: u64) -> Self {
        let rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        Self {
            foca: Foca::new(Id(me), config(), rng, Tap),
            own: Incarnation(0),
            errors: 0,
        }
    }

    /// Our own incarnation.
    pub(crate) const fn incarnation(&self) -> Incarnation {
        self.own
    }

    /// Errors foca gave back so far.
    pub(crate) const fn errors(&self) -> u64 {
        self.errors
    }

    /// Somebody suspects us at this incarnation: raises ours if that refutes it.
    /// `None` if it is refuted already, or if no higher incarnation exists.
    pub(crate) fn refute(&mut self, accused_at: Incarnation) -> Option<Incarnation> {
        // At the end of the range foca would declare itself defunct.
        if accused_at.max(self.own).0 == u16::MAX {
            return None;
        }
        let me = *self.foca.identity();
        let suspicion = std::iter::once(Member::new(me, accused_at.0, State::Suspect));
        // Without broadcast: what foca would queue nobody would ever send.
        let applied = self.foca.apply_many(suspicion, false, Outlet::default());
        self.errors += u64::from(applied.is_err());
        // The incarnation shows only in the head of a packet.
        let mut out = Outlet::default();
        if self.foca.announce(me, &mut out).is_err() {
            self.errors += 1;
        }
        let now = Incarnation(out.incarnation?);
        let raised = now > self.own;
        self.own = now;
        raised.then_some(now)
    }
}

impl Identity for Id {
    type Addr = MemberKey;

    fn renew(&self) -> Option<Self> {
        None
    }

    fn addr(&self) -> MemberKey {
        self.0
    }

    fn win_addr_conflict(&self, _: &Self) -> bool {
        false
    }
}

/// Every period is off, and none of the timers that remain is ever handed back.
fn config() -> Config {
    Config {
        probe_period: Duration::from_secs(2),
        probe_rtt: Duration::from_secs(1),
        num_indirect_probes: NonZeroUsize::MIN,
        max_transmissions: NonZeroU8::MIN,
        suspect_to_down_after: Duration::from_secs(60),
        remove_down_after: None,
        // Room for the head that `Tap` writes.
        max_packet_size: NonZeroUsize::MIN.saturating_add(15),
        notify_down_members: false,
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        periodic_gossip: None,
    }
}

/// Writes of a packet only what is wanted of it: the sender's incarnation.
struct Tap;

/// Members and packets of foca's own form are not spoken in this mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("foca's own packets are not spoken in this mesh")]
struct NotSpoken;

impl Codec<Id> for Tap {
    type Error = NotSpoken;

    fn encode_header(
        &mut self,
        header: &Header<Id>,
        mut buf: impl BufMut,
    ) -> Result<(), NotSpoken> {
        if buf.remaining_mut() < size_of::<u16>() {
            return Err(NotSpoken);
        }
        buf.put_u16(header.src_incarnation);
        Ok(())
    }

    fn decode_header(&mut self, _: impl Buf) -> Result<Header<Id>, NotSpoken> {
        Err(NotSpoken)
    }

    fn encode_member(&mut self, _: &Member<Id>, _: impl BufMut) -> Result<(), NotSpoken> {
        Err(NotSpoken)
    }

    fn decode_member(&mut self, _: impl Buf) -> Result<Member<Id>, NotSpoken> {
        Err(NotSpoken)
    }
}

/// Takes what foca wants done, and does none of it.
#[derive(Default)]
struct Outlet {
    incarnation: Option<u16>,
}

impl Runtime<Id> for Outlet {
    fn notify(&mut self, _: Notification<'_, Id>) {}

    fn send_to(&mut self, _: Id, mut data: &[u8]) {
        self.incarnation = data.try_get_u16().ok();
    }

    fn submit_after(&mut self, _: Timer<Id>, _: Duration) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspicion_is_refuted_once_and_an_old_one_not_again() {
        let mut ledger = Ledger::new(MemberKey(9), 7);
        for _ in 0..2 {
            let own = ledger.incarnation();
            let raised = Incarnation(own.0 + 1);
            assert_eq!(ledger.refute(own), Some(raised));
            assert_eq!(ledger.refute(own), None, "already refuted");
            assert_eq!(ledger.incarnation(), raised);
        }
        assert_eq!(
            ledger.refute(Incarnation(40)),
            Some(Incarnation(41)),
            "outbids a lie"
        );
        assert_eq!(
            ledger.refute(Incarnation(u16::MAX)),
            None,
            "nothing left to outbid it"
        );
        assert_eq!(ledger.errors(), 0);
    }
}
