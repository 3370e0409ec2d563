//! When each node's replicas were out of their Services, from the changes of their readiness.

use std::collections::BTreeMap;

use serde::Serialize;
use swimlet_protocol::Moment;
use swimlet_scenario::Span;

use crate::api::REPLICAS;
use crate::record::{NodeId, PodChange, Record, What, Writer};

/// A time in which at least one of a node's replicas was not Ready. Times count from the start of the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Absence {
    /// The node of the replicas.
    pub node: NodeId,
    /// When the first replica was marked.
    pub at: Span,
    /// Who marked it.
    pub marked_by: Writer,
    /// When the last one was marked; `None` if one stayed Ready.
    pub all_left_at: Option<Span>,
    /// When all were Ready again; `None` if the run ended first.
    pub returned_at: Option<Span>,
    /// Who restored the last one.
    pub restored_by: Option<Writer>,
}

#[derive(Debug, Default)]
pub(super) struct Absences {
    all: Vec<Absence>,
    /// For each node with an open absence, its index and the number of replicas that are not Ready.
    open: BTreeMap<NodeId, (usize, usize)>,
    changes_seen: usize,
}

impl Absences {
    pub(super) fn all(&self) -> &[Absence] {
        &self.all
    }

    /// Reads the new ones among all `changes` of a run that `began` then. Returns their records for the trace.
    pub(super) fn update(&mut self, began: Moment, changes: &[PodChange]) -> Vec<Record> {
        let new = &changes[self.changes_seen..];
        self.changes_seen = changes.len();
        let record = |change: &PodChange| {
            let what = self.apply(since(began, change.at), change)?;
            Some(Record {
                at: change.at,
                what,
            })
        };
        new.iter()
            .filter(|it| it.is_replica)
            .filter_map(record)
            .collect()
    }

    fn apply(&mut self, at: Span, change: &PodChange) -> Option<What> {
        let (node, by) = (change.node, change.write.writer());
        let (index, out) = self.open.entry(node).or_insert_with(|| {
            self.all.push(Absence {
                node,
                at,
                marked_by: by,
                all_left_at: None,
                returned_at: None,
                restored_by: None,
            });
            (self.all.len() - 1, 0)
        });
        let absence = &mut self.all[*index];
        *out = if change.write.makes_ready() {
            *out - 1
        } else {
            *out + 1
        };
        match *out {
            0 => {
                (absence.returned_at, absence.restored_by) = (Some(at), Some(by));
                self.open.remove(&node);
                Some(What::ReplicasReturned { node, by })
            }
            REPLICAS => {
                absence.all_left_at.get_or_insert(at);
                Some(What::ReplicasLeft { node, by })
            }
            _ => None,
        }
    }
}

/// The time from `began` to `at`, or zero if `at` is earlier.
pub(super) fn since(began: Moment, at: Moment) -> Span {
    Span::from_micros(at.as_micros().saturating_sub(began.as_micros()))
}
