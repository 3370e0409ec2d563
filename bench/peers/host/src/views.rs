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
    /// Whether it holds them alive whom it has seen alive once.
    alive: BTreeMap<usize, bool>,
    /// How often somebody is yet to see another one for the first time, in the whole cluster.
    unseen: Arc<AtomicUsize>,
}

/// The views of so many members, which know nobody yet.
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
    /// The member holds another one alive now, or dead. What is no news is not told, and whoever
    /// never was alive does not die. When the last one has seen the last one, the cluster has formed.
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
