//! Reports changes in each member's view of the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::protocol::{News, Teller};

/// One member's view of which other members are alive.
#[derive(Debug)]
pub struct View {
    by: usize,
    teller: Teller,
    /// For each member that has been seen alive at least once, whether it is considered alive now.
    alive: BTreeMap<usize, bool>,
    /// The number of (observer, peer) pairs in the cluster whose observer has not yet seen the peer alive.
    unseen: Arc<AtomicUsize>,
}

/// Returns an empty view for each member.
pub(crate) fn of_all(members: usize, teller: Teller) -> impl Iterator<Item = View> {
    let unseen = Arc::new(AtomicUsize::new(members * members.saturating_sub(1)));
    (0..members).map(move |by| View {
        by,
        teller,
        alive: BTreeMap::new(),
        unseen: unseen.clone(),
    })
}

impl View {
    /// Records that this member considers `about` alive or dead. Only changes are reported, and a member that was
    /// never seen alive is not reported dead. Reports that the cluster has formed once every member has seen all
    /// others.
    pub fn holds(&mut self, about: usize, alive: bool) {
        match self.alive.get_mut(&about) {
            Some(held) if *held != alive => {
                *held = alive;
                self.teller.held(self.by, about, !alive);
            }
            None if alive && about != self.by => {
                self.alive.insert(about, true);
                if self.unseen.fetch_sub(1, Ordering::Relaxed) == 1 {
                    self.teller.tell(News::Formed);
                }
            }
            _ => {}
        }
    }
}
