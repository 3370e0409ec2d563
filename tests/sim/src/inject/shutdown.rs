//! The steps of a graceful node shutdown, in the order of the kubelet's shutdown manager and systemd.

use crate::machines::Machines;
use crate::record::NodeId;
use swimlet_scenario::{KubeletState, Part, Return, Span};

const ANNOUNCE: usize = 0;
const END_PODS: usize = 1;
const STOP_KUBELET: usize = 2;
const POWER_OFF: usize = 3;

/// Takes one step, and returns the time until the next, if there is one.
pub(super) fn step(
    machines: &mut Machines<'_>,
    nodes: &[NodeId],
    step: usize,
    grace: Span,
    halt: Option<Span>,
) -> Option<Span> {
    for &node in nodes {
        match step {
            ANNOUNCE => machines
                .kubelets
                .begin_shutdown(machines.env, machines.api, node),
            _ if !machines.kubelets.is_shutting_down(node) => {}
            END_PODS => end_pods(machines, node),
            STOP_KUBELET => machines.kubelets.set_state(node, KubeletState::Dead),
            _ => machines.power_off(node),
        }
    }
    match step {
        ANNOUNCE => Some(grace),
        POWER_OFF => None,
        _ => halt.map(|halt| Span::from_micros(halt.as_micros() / 2)),
    }
}

fn end_pods(machines: &mut Machines<'_>, node: NodeId) {
    if !machines.kubelets.works(machines.env, node) {
        return;
    }
    machines.stop_on(&[node], Part::Host, true);
    if machines.api.is_reachable(machines.env, node) {
        machines.api.delete_pod(machines.env, node);
    }
}

/// Undoes the `steps` that were taken.
pub(super) fn end(machines: &mut Machines<'_>, nodes: &[NodeId], steps: usize) {
    for &node in nodes {
        machines.kubelets.cancel_shutdown(node);
        if machines.env.hosts.has_power(node) {
            if steps > STOP_KUBELET {
                machines.start_kubelet(node);
            }
            machines.start_on(&[node], Part::Host);
        } else if steps > POWER_OFF {
            machines.boot(node, Return::Same);
        }
    }
}
