//! Tells the Kubernetes client when an API server may have failed with its node. No verdict depends
//! on this: a wrong report costs a few new connections.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_protocol::{Moment, NodeName};

use crate::evidence::nodes::Nodes;
use crate::evidence::state::Node;

/// The least time between two reports, which bounds the cost of a flapping node. A report that is due
/// sooner is postponed.
const REPORT_GAP_MIN: Duration = Duration::from_secs(1);

/// Each step is reported, because a node can be suspected long before it fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Silence {
    Suspected,
    Confirmed,
}

/// The silent control-plane nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct ApiHosts {
    silent: BTreeMap<NodeName, Silence>,
    not_before: Moment,
}

impl ApiHosts {
    /// Returns the node to report, if any.
    pub(crate) fn update(&mut self, now: Moment, nodes: &Nodes) -> Option<NodeName> {
        let hosts = nodes.values().filter(|node| node.control_plane);
        let silent: BTreeMap<_, _> = hosts
            .filter_map(|node| Some((node.name().clone(), silence(node)?)))
            .collect();
        let has_grown =
            |(name, silence): &(&NodeName, &Silence)| self.silent.get(*name) < Some(*silence);
        let report = silent.iter().find(has_grown).map(|(name, _)| name.clone());
        if report.is_some() {
            if now < self.not_before {
                return None;
            }
            self.not_before = now + REPORT_GAP_MIN;
        }
        self.silent = silent;
        report
    }
}

fn silence(node: &Node) -> Option<Silence> {
    let confirmed = node.confirmed_at().map(|_| Silence::Confirmed);
    confirmed.or(node.is_missed().then_some(Silence::Suspected))
}

#[cfg(test)]
mod tests;
