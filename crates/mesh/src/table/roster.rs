//! The table of a whole mesh, to be copied.

use std::collections::BTreeMap;
use std::sync::Arc;

use swimlet_protocol::{ClusterId, Few, Incarnation, MemberKey, MemberRecord, Moment};

use super::{Entry, Member, Table};
use crate::names::{Commons, Directory};

/// A member table of a whole mesh with all members alive, for thousands of members in one process
/// that start in a formed mesh. Copying it takes a hundredth of the time of syncing it.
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
        let mut table = Table::of_nobody(Some(commons.clone()), 0);
        for record in members {
            let key = record.key(cluster);
            let member = Member::new(key, Arc::clone(&record), Incarnation(0), Moment::ORIGIN);
            if !table.contains(key) && table.insert(member) {
                table.place(key);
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

    /// The table of one of them, or of a member beside them, that was told all this at `now`.
    pub(crate) fn table_of(&self, owner: MemberKey, now: Moment) -> Table {
        let all = &self.table;
        let told = |entry: &Entry| Entry {
            record: Arc::clone(&entry.record),
            since: now,
            heard: now,
            ..*entry
        };
        let members = all.members.iter().map(|entry| entry.as_ref().map(told));
        let mut table = Table {
            directory: Directory::new(Some(self.commons.clone()), 0),
            rings: all.rings.clone(),
            members: members.collect(),
            asides: Few::new(),
            len: all.len,
            states: all.states,
            gone: BTreeMap::new(),
            addresses: all.addresses.clone(),
            aggregators: all.aggregators.clone(),
            zones: all.zones.clone(),
            digest: all.digest,
        };
        table.remove(owner);
        table.place(owner);
        table
    }
}
