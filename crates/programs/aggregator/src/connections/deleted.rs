//! Keeps the order of a dead node whose Node is deleted, as a cloud may do right after the mark.
//!
//! Peers no longer verify such a node. Its order runs out as it was, because kube-proxy may still
//! route to its pods, and a connection that gets answers is never closed.

use std::collections::BTreeMap;

use swimlet_cleaner::{ORDER_LIFETIME, Outage};
use swimlet_protocol::{Moment, NodeName};

/// The latest order of each dead node, and when its Node last existed. The judge limits the number
/// of suspects, and an entry outlives its suspect by at most [`ORDER_LIFETIME`].
#[derive(Default)]
pub(super) struct LastOrders(BTreeMap<NodeName, (Moment, Outage)>);

impl LastOrders {
    /// Returns the `current` outages of the Nodes that still exist, and the last orders of those
    /// that do not. An outage that was computed after a deletion has lost its pool's policy.
    pub(super) fn complete(
        &mut self,
        mut current: Vec<Outage>,
        exists: impl Fn(&NodeName) -> bool,
        is_stopped: bool,
        now: Moment,
    ) -> Vec<Outage> {
        current.retain(|outage| exists(&outage.failure.node));
        self.0
            .retain(|node, (seen, _)| now.since(*seen) < ORDER_LIFETIME && !exists(node));
        let deleted = self.0.values().map(|(seen, last)| {
            let mut outage = last.clone();
            outage.failure.silent_for += now.since(*seen);
            outage.failure.state.is_suppressed = is_stopped;
            outage
        });
        let deleted: Vec<_> = deleted.collect();
        for outage in current.iter().filter(|outage| outage.is_dead()) {
            self.0
                .insert(outage.failure.node.clone(), (now, outage.clone()));
        }
        current.extend(deleted);
        current
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swimlet_cleaner::{Failure, NodeState};

    use super::*;

    /// What the leader sees of one node in one refresh.
    #[derive(Clone, Copy, PartialEq)]
    enum Seen {
        Dead,
        Held,
        Alive,
        /// The judge has yet to learn of the deletion.
        JustDeleted,
        Deleted,
        DeletedAndPaused,
    }
    use Seen::{Alive, Dead, Deleted, DeletedAndPaused, Held, JustDeleted};

    /// Returns whether an enforced order is in force after each of `steps`, which are 50 s apart.
    fn in_force<const N: usize>(steps: [Seen; N]) -> [bool; N] {
        let (mut last, mut now) = (LastOrders::default(), Moment::ORIGIN);
        steps.map(|seen| {
            now += Duration::from_secs(50);
            let failure = Failure {
                id: 1,
                node: "a".parse().unwrap(),
                state: NodeState {
                    is_unknown: true,
                    is_unreachable: true,
                    is_suppressed: seen == Held,
                    is_enforced: seen != JustDeleted,
                },
                silent_for: Duration::from_secs(5),
                addresses: [].into(),
            };
            let current = matches!(seen, Dead | Held | JustDeleted).then(|| failure.into());
            let exists = |_: &NodeName| matches!(seen, Dead | Held | Alive);
            let all = last.complete(
                Vec::from_iter(current),
                exists,
                seen == DeletedAndPaused,
                now,
            );
            matches!(&all[..], [only] if only.is_dead() && only.failure.state.is_enforced)
        })
    }

    #[test]
    fn an_order_outlives_its_node_until_it_expires() {
        assert_eq!(
            in_force([Dead, JustDeleted, Deleted, Deleted]),
            [true, true, true, false]
        );
    }

    #[test]
    fn a_pause_or_a_new_node_of_that_name_stops_it_and_a_deletion_starts_none() {
        assert_eq!(
            in_force([Dead, DeletedAndPaused, Deleted]),
            [true, false, true]
        );
        assert_eq!(in_force([Dead, Deleted, Alive]), [true, true, false]);
        assert_eq!(in_force([Dead, Alive, Deleted]), [true, false, false]);
        assert_eq!(in_force([Dead, Held, Deleted]), [true, false, false]);
    }
}
