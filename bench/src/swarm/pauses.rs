//! Pauses hosts, as a hypervisor does. Their processes keep their state.

use std::collections::BTreeSet;
use std::sync::mpsc;

use anyhow::Result;

use super::{Node, Swarm};

/// The agents run again when this is dropped.
pub(crate) struct Frozen {
    _lanes: Vec<mpsc::Sender<()>>,
}

impl Swarm {
    /// Blocks the threads that run the agents of this whole zone.
    pub(crate) fn freeze_agents(&self, zone: &[usize]) -> Frozen {
        let lanes = &self.builder.lanes;
        let block = |lane: usize| {
            let (sender, thawed) = mpsc::channel();
            lanes[lane].spawn(async move { thawed.recv() });
            sender
        };
        let frozen = BTreeSet::from_iter(zone.iter().map(|node| node % lanes.len()));
        Frozen {
            _lanes: frozen.into_iter().map(block).collect(),
        }
    }

    /// Stops these nodes' kubelets. Their ports then drop all packets.
    pub(crate) async fn stop_kubelets(&mut self, indexes: &[usize]) -> Result<()> {
        self.each(indexes, Node::stop_kubelet).await
    }

    pub(crate) async fn resume_kubelets(&mut self, indexes: &[usize]) -> Result<()> {
        self.each(indexes, Node::resume_kubelet).await
    }
}
