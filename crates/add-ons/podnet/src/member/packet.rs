//! foca's packets on the wire: a version byte, then big-endian fields of fixed size.
//!
//! A header is followed, for most messages, by a 16-bit count and that many member updates.

use bytes::{Buf, BufMut, TryGetError};
use foca::{Codec, Header, Identity, Member, Message, State};
use swimlet_protocol::MemberKey;

use crate::wire::{self, Malformed};

/// A member as foca knows it.
///
/// Every member starts at generation 0, so the roster alone yields a valid member list and a new
/// cluster has nothing to gossip. A member that is declared down rejoins with a higher generation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Id {
    pub(super) key: MemberKey,
    pub(super) generation: u64,
    /// The lowest generation after a renewal, above those of earlier processes on this node.
    /// Set only in a member's own id, and neither sent nor compared.
    pub(super) floor: u64,
}

/// A decoded packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Packet {
    pub(super) header: Header<Id>,
    pub(super) updates: Vec<Member<Id>>,
}

/// The codec that foca uses. foca checks the size limit of updates itself.
pub(super) struct Fields;

impl Id {
    pub(super) const fn initial(key: MemberKey) -> Self {
        Self {
            key,
            generation: 0,
            floor: 0,
        }
    }

    fn put(&self, buf: &mut impl BufMut) {
        buf.put_u64(self.key.0);
        buf.put_u64(self.generation);
    }

    fn get(buf: &mut impl Buf) -> Result<Self, Malformed> {
        Ok(Self {
            key: MemberKey(buf.try_get_u64()?),
            generation: buf.try_get_u64()?,
            floor: 0,
        })
    }
}

impl PartialEq for Id {
    fn eq(&self, other: &Self) -> bool {
        (self.key, self.generation) == (other.key, other.generation)
    }
}

impl Eq for Id {}

impl Identity for Id {
    type Addr = MemberKey;

    fn renew(&self) -> Option<Self> {
        let generation = self.generation.checked_add(1)?.max(self.floor);
        Some(Self {
            generation,
            ..*self
        })
    }

    fn addr(&self) -> MemberKey {
        self.key
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self.generation > other.generation
    }
}

impl From<TryGetError> for Malformed {
    fn from(_: TryGetError) -> Self {
        Self
    }
}

impl Packet {
    /// Decodes a datagram, including its version byte.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut body = wire::body(bytes)?;
        let header = Fields.decode_header(&mut body)?;
        let count = if body.is_empty() {
            0
        } else {
            body.try_get_u16()?
        };
        let updates = (0..count).map(|_| Fields.decode_member(&mut body));
        let updates = updates.collect::<Result<_, _>>()?;
        body.is_empty()
            .then_some(Self { header, updates })
            .ok_or(Malformed)
    }

    /// Encodes the packet as foca reads and writes it, without the version byte.
    pub(super) fn body(&self) -> Result<Vec<u8>, Malformed> {
        let mut body = Vec::new();
        Fields.encode_header(&self.header, &mut body)?;
        body.put_u16(u16::try_from(self.updates.len()).or(Err(Malformed))?);
        for update in &self.updates {
            Fields.encode_member(update, &mut body)?;
        }
        Ok(body)
    }
}

impl Codec<Id> for Fields {
    type Error = Malformed;

    fn encode_header(
        &mut self,
        header: &Header<Id>,
        mut buf: impl BufMut,
    ) -> Result<(), Malformed> {
        let (tag, number, other) = match header.message {
            Message::Ping(number) => (0, number, None),
            Message::Ack(number) => (1, number, None),
            Message::Gossip => (2, 0, None),
            Message::TurnUndead => (3, 0, None),
            Message::PingReq {
                target,
                probe_number,
            } => (4, probe_number, Some(target)),
            Message::IndirectPing {
                origin,
                probe_number,
            } => (5, probe_number, Some(origin)),
            Message::IndirectAck {
                target,
                probe_number,
            } => (6, probe_number, Some(target)),
            Message::ForwardedAck {
                origin,
                probe_number,
            } => (7, probe_number, Some(origin)),
            // Members join through the roster, and have no custom broadcasts.
            Message::Announce | Message::Feed | Message::Broadcast => return Err(Malformed),
        };
        header.src.put(&mut buf);
        buf.put_u16(header.src_incarnation);
        header.dst.put(&mut buf);
        buf.put_slice(&[tag, number]);
        if let Some(other) = other {
            other.put(&mut buf);
        }
        Ok(())
    }

    fn decode_header(&mut self, mut buf: impl Buf) -> Result<Header<Id>, Malformed> {
        let src = Id::get(&mut buf)?;
        let src_incarnation = buf.try_get_u16()?;
        let dst = Id::get(&mut buf)?;
        let (tag, probe_number) = (buf.try_get_u8()?, buf.try_get_u8()?);
        let message = match tag {
            0 => Message::Ping(probe_number),
            1 => Message::Ack(probe_number),
            2 => Message::Gossip,
            3 => Message::TurnUndead,
            4 => Message::PingReq {
                target: Id::get(&mut buf)?,
                probe_number,
            },
            5 => Message::IndirectPing {
                origin: Id::get(&mut buf)?,
                probe_number,
            },
            6 => Message::IndirectAck {
                target: Id::get(&mut buf)?,
                probe_number,
            },
            7 => Message::ForwardedAck {
                origin: Id::get(&mut buf)?,
                probe_number,
            },
            _ => return Err(Malformed),
        };
        Ok(Header {
            src,
            src_incarnation,
            dst,
            message,
        })
    }

    fn encode_member(
        &mut self,
        member: &Member<Id>,
        mut buf: impl BufMut,
    ) -> Result<(), Malformed> {
        member.id().put(&mut buf);
        buf.put_u16(member.incarnation());
        buf.put_u8(match member.state() {
            State::Alive => 0,
            State::Suspect => 1,
            State::Down => 2,
        });
        Ok(())
    }

    fn decode_member(&mut self, mut buf: impl Buf) -> Result<Member<Id>, Malformed> {
        let (id, incarnation) = (Id::get(&mut buf)?, buf.try_get_u16()?);
        let state = match buf.try_get_u8()? {
            0 => State::Alive,
            1 => State::Suspect,
            2 => State::Down,
            _ => return Err(Malformed),
        };
        Ok(Member::new(id, incarnation, state))
    }
}
