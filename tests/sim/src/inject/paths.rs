//! Translates faults of network paths into rules of the network.

use crate::env::Env;
use crate::net::{Effect, Nodes, port_bit};
use crate::record::{FaultId, NodeId};
use swimlet_scenario::{Block, Fault, Port, Target};

/// Adds the rules of a fault that hits `nodes`. `to` is the other end of a cut or a loss.
pub(super) fn add_rules(
    env: &mut Env,
    id: FaultId,
    fault: &Fault,
    nodes: &[NodeId],
    to: &[NodeId],
) {
    let bits = |ports: &[Port]| ports.iter().fold(0, |all, port| all | port_bit(*port));
    let (targets, mut others) = (Nodes::of(nodes), Nodes::of(to));
    let all = || Nodes::of(&env.hosts.ids().collect::<Vec<_>>());
    // The port masks of the outbound rule, and of the inbound rule if there is one.
    let (out, back, effect) = match fault {
        Fault::Cut {
            ports, both, block, ..
        } => (
            bits(ports),
            both.then(|| bits(ports)),
            Effect::Block(*block),
        ),
        Fault::Partition { ports, .. } => {
            others = all();
            nodes.iter().for_each(|node| others.remove(*node));
            // The API server stays with the other side.
            let back = bits(ports) & !port_bit(Port::Api);
            (bits(ports), Some(back), Effect::Block(Block::Drop))
        }
        Fault::Loss { to, rate, both, .. } => {
            let peers = bits(&[Port::Mesh, Port::Kubelet]);
            // A node that loses packets to all others also loses those to the API server.
            let api = match to {
                Target::All => port_bit(Port::Api),
                _ => 0,
            };
            (peers | api, both.then_some(peers), Effect::Lose(*rate))
        }
        Fault::Mtu { bytes, .. } => {
            others = all();
            let mesh = port_bit(Port::Mesh);
            (mesh, Some(mesh), Effect::Mtu(*bytes))
        }
        _ => return,
    };
    env.net.add(id, &targets, &others, out, effect);
    if let Some(back) = back {
        env.net.add(id, &others, &targets, back, effect);
    }
}
