//! Node labels, with one copy of each distinct label.
//!
//! A cloud Node has about 30 labels, 3 KB as a map, and shares all but its hostname with the rest of
//! its pool. Interned, a shared label costs a Node 8 bytes.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::objects::policy::Labels;

type Label = (String, String);

/// The labels of one Node, sorted by key.
#[derive(Debug, Default)]
pub(super) struct InternedLabels(Box<[Arc<Label>]>);

/// The labels that at least one Node has.
#[derive(Debug, Default)]
pub(super) struct Interner(BTreeSet<Arc<Label>>);

impl InternedLabels {
    pub(super) fn to_map(&self) -> Labels {
        self.0.iter().map(|label| Label::clone(label)).collect()
    }
}

impl Interner {
    /// Makes `interned` equal to `labels`, and frees the labels that no Node has any more.
    pub(super) fn assign(&mut self, interned: &mut InternedLabels, labels: &Labels) {
        let current = interned.0.iter().map(|label| (&label.0, &label.1));
        if current.eq(labels) {
            return;
        }
        let new = labels.clone().into_iter().map(|label| self.intern(label));
        for old in std::mem::replace(&mut interned.0, new.collect()) {
            // One reference is `old` and one is in the set.
            if Arc::strong_count(&old) == 2 {
                self.0.remove(&old);
            }
        }
    }

    fn intern(&mut self, label: Label) -> Arc<Label> {
        self.0.get(&label).cloned().unwrap_or_else(|| {
            let label = Arc::new(label);
            self.0.insert(Arc::clone(&label));
            label
        })
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}
