//! A template table from which simulated members start.

use std::collections::BTreeMap;
use std::sync::Arc;

use swimlet_protocol::{ClusterId, Few, Incarnation, MemberKey, MemberRecord, Moment};

use super::{Entry, Member, Table};
use crate::key_index::{Commons, Directory};

/// A table in which every member is alive. Simulated members copy it instead of joining, which is a
/// hundred times faster.
#[derive(Debug)]
pub struct Roster {
    commons: Commons,
    table: Table,
}

impl Roster {
    /// Builds the table from these members' records, with the generations that they contain.
    pub fn new(
        cluster: &ClusterId,
        commons: &Commons,
        members: impl IntoIterator<Item = Arc<MemberRecord>>,
    ) -> Self {
        let mut table = Table::empty(Some(commons.clone()), 0);
        for record in members {
            let key = record.key(cluster);
            let member = Member::new(key, Arc::clone(&record), Incarnation(0), Moment::ORIGIN);
            if !table.contains(key) && table.insert(member) {
                table.add_to_rings(key);
                table.claim_addresses(key, &[], &record.addresses);
            }
        }
        Self {
            commons: commons.clone(),
            table,
        }
    }

    pub(crate) const fn commons(&self) -> &Commons {
        &self.commons
    }

    /// Returns a copy for `owner`, as if it had synced at `now`. The owner need not be in the
    /// roster.
    pub(crate) fn copy_for(&self, owner: MemberKey, now: Moment) -> Table {
        let all = &self.table;
        let copy = |entry: &Entry| Entry {
            record: Arc::clone(&entry.record),
            since: now,
            heard: now,
            ..*entry
        };
        let members = all.members.iter().map(|entry| entry.as_ref().map(copy));
        let mut table = Table {
            directory: Directory::new(Some(self.commons.clone()), 0),
            rings: all.rings.clone(),
            members: members.collect(),
            extras: Few::new(),
            len: all.len,
            states: all.states,
            gone: BTreeMap::new(),
            addresses: all.addresses.clone(),
            aggregators: all.aggregators.clone(),
            zones: all.zones.clone(),
            digest: all.digest,
        };
        // A member is in its own rings, but not in its own table.
        table.remove(owner);
        table.add_to_rings(owner);
        table
    }
}
