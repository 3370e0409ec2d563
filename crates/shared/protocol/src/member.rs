//! Member records and membership states.

use std::fmt;
use std::net::SocketAddr;

use bincode::{Decode, Encode};

use crate::bounded::Bounded;
use crate::identity::{Identity, MemberKey, Role};
use crate::name::{ClusterId, NodeName, Zone};

/// Most addresses a member advertises: two families, and two interfaces of each.
pub const ADDRESSES_MAX: usize = 4;

/// A counter that increases each time a member's process starts.
///
/// It is the wall-clock time of the start in milliseconds, or one more than the last generation
/// saved in the state directory, whichever is larger. A member never accepts its own generation
/// from a peer. Because clocks can be wrong, a generation learnt from a third party may exceed the
/// known one only by a bounded step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Generation(pub u64);

/// SWIM's incarnation number (Das et al., DSN 2002, §4.2). Only the member itself raises it, within
/// one generation, to refute a suspicion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Incarnation(pub u16);

/// A member's state in a member table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum MemberState {
    /// The member answers probes, or no failure has been reported.
    Alive,
    /// The member was reported as failed and has not refuted it yet.
    Suspect,
    /// The member was declared dead, by enough failure reports or by a verdict.
    Down,
    /// The member left gracefully.
    Left,
}

/// A member's description of itself, gossiped when it joins.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct MemberRecord {
    /// The member's role: agent or aggregator.
    pub role: Role,
    /// The node's name, or the aggregator's pod name.
    pub name: NodeName,
    /// The generation of the member's current process.
    pub generation: Generation,
    /// The zone it was configured with. Observers spread load by it; verdicts
    /// take a node's zone from the Kubernetes API instead.
    pub zone: Zone,
    /// Where its mesh port answers, best first, in both families where it has both.
    pub addresses: Bounded<SocketAddr, ADDRESSES_MAX>,
    /// The port its kubelet serves on; 0 for an aggregator.
    pub kubelet_port: u16,
}

impl MemberRecord {
    /// The key of this member within `cluster`.
    #[must_use]
    pub fn key(&self, cluster: &ClusterId) -> MemberKey {
        MemberKey::of(cluster, self.role, &self.name)
    }

    /// Returns whether `identity` has this record's role and name.
    #[must_use]
    pub fn belongs_to(&self, identity: &Identity) -> bool {
        self.role == identity.role && self.name == identity.name
    }
}

impl MemberState {
    /// Returns whether the state is `Down` or `Left`.
    #[must_use]
    pub const fn is_gone(self) -> bool {
        matches!(self, Self::Down | Self::Left)
    }
}

impl fmt::Display for MemberState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Down => "down",
            Self::Left => "left",
        })
    }
}
