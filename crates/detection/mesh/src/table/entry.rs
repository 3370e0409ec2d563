//! One member of the table, in its public and its compact form.

use std::net::SocketAddr;
use std::sync::Arc;

use swimlet_protocol::{
    Generation, Incarnation, MemberKey, MemberRecord, MemberState, Moment, digest_of,
};

/// One entry of the member table.
#[derive(Clone, Debug)]
pub struct Member {
    /// The member's key.
    pub key: MemberKey,
    /// The member's record.
    pub record: Arc<MemberRecord>,
    /// The member's incarnation number.
    pub incarnation: Incarnation,
    /// The member's state in this table.
    pub state: MemberState,
    /// When the member entered this state.
    pub since: Moment,
    /// The time of the member's last known packet to any peer.
    pub heard: Moment,
    /// When the member last answered a probe from the table's owner, in this generation.
    pub last_contact: Option<Moment>,
    /// The member's source address on its latest link to the table's owner, if there was one.
    pub seen_at: Option<SocketAddr>,
    /// A newer generation that a third party reported, which the member has yet to confirm.
    pub(crate) hint: Option<Arc<MemberRecord>>,
    /// A generation that was replaced by a lower one, and when. It belongs to an earlier process, so
    /// third-party reports of it are ignored for a while.
    pub(crate) overruled: Option<(Generation, Moment)>,
    /// The number of the link over which the member confirmed its own generation, or 0 for none.
    pub(crate) confirmed_by: u32,
}

/// The fields that every member has.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) record: Arc<MemberRecord>,
    pub(super) since: Moment,
    pub(super) heard: Moment,
    pub(super) incarnation: Incarnation,
    pub(super) state: MemberState,
    pub(super) extra_kind: ExtraKind,
    pub(super) confirmed_by: u32,
}

/// Whether an entry has an [`Extra`], and whether that holds a hint. It saves a map lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExtraKind {
    Absent,
    WithoutHint,
    WithHint,
}

/// The fields of a [`Member`] that are usually empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Extra {
    pub(super) last_contact: Option<Moment>,
    pub(super) seen_at: Option<SocketAddr>,
    pub(super) hint: Option<Arc<MemberRecord>>,
    pub(super) overruled: Option<(Generation, Moment)>,
}

impl Member {
    /// Creates an Alive member that was last heard at `now`.
    pub(crate) fn new(
        key: MemberKey,
        record: Arc<MemberRecord>,
        incarnation: Incarnation,
        now: Moment,
    ) -> Self {
        let entry = Entry {
            record,
            since: now,
            heard: now,
            incarnation,
            state: MemberState::Alive,
            extra_kind: ExtraKind::Absent,
            confirmed_by: 0,
        };
        Self::from_parts(key, entry, Extra::default())
    }

    /// Returns whether the member is Down or Left.
    #[must_use]
    pub const fn is_gone(&self) -> bool {
        self.state.is_gone()
    }

    /// Returns the member's generation.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.record.generation
    }

    /// Returns the addresses to dial, best first: the hint's, the record's, and the last one seen.
    pub(crate) fn dial_addresses(&self) -> Vec<SocketAddr> {
        let mut addresses: Vec<SocketAddr> = Vec::new();
        let hinted = self.hint.iter().flat_map(|hint| hint.addresses.iter());
        for &address in hinted
            .chain(self.record.addresses.iter())
            .chain(&self.seen_at)
        {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }

    pub(super) fn from_parts(key: MemberKey, entry: Entry, extra: Extra) -> Self {
        Self {
            key,
            record: entry.record,
            incarnation: entry.incarnation,
            state: entry.state,
            since: entry.since,
            heard: entry.heard,
            last_contact: extra.last_contact,
            seen_at: extra.seen_at,
            hint: extra.hint,
            overruled: extra.overruled,
            confirmed_by: entry.confirmed_by,
        }
    }

    pub(super) fn into_parts(self) -> (Entry, Extra) {
        let extra = Extra {
            last_contact: self.last_contact,
            seen_at: self.seen_at,
            hint: self.hint,
            overruled: self.overruled,
        };
        let entry = Entry {
            record: self.record,
            since: self.since,
            heard: self.heard,
            incarnation: self.incarnation,
            state: self.state,
            extra_kind: if extra.hint.is_some() {
                ExtraKind::WithHint
            } else if extra == Extra::default() {
                ExtraKind::Absent
            } else {
                ExtraKind::WithoutHint
            },
            confirmed_by: self.confirmed_by,
        };
        (entry, extra)
    }
}

impl Entry {
    pub(super) fn has_extra(&self) -> bool {
        self.extra_kind != ExtraKind::Absent
    }

    /// Returns the member's contribution to the digest. Gone members have none, because tables
    /// forget them at different times.
    pub(super) fn digest(&self, key: MemberKey) -> u64 {
        if self.state.is_gone() {
            0
        } else {
            digest_of(key, self.record.generation, self.incarnation, self.state)
        }
    }
}
