//! Draws one random fault and its target.

use super::Rng;
use swimlet_scenario::{
    Block, Fault, KubeletState, Part, Port, Ppm, Return, Span, Target, Topology,
};

pub(super) fn target(rng: &mut Rng, topology: &Topology) -> Target {
    if let Some(focus) = rng.focus {
        return match rng.up_to(5) {
            0 => Target::LeaderHost,
            1 => Target::Nodes(vec![rng.node(topology)]),
            _ => Target::Nodes(vec![focus]),
        };
    }
    match rng.up_to(10) {
        0 | 1 => Target::Nodes(vec![rng.node(topology)]),
        2 => Target::Zone(u16::try_from(rng.up_to(u64::from(topology.zones) - 1)).unwrap_or(0)),
        3 => Target::LeaderHost,
        4 => Target::FollowerHosts,
        5 => Target::Share(Ppm::percent(rng.pick(&[10, 30, 50, 60]))),
        6 => {
            let mut nodes: Vec<_> = (0..rng.between(1, 6)).map(|_| rng.node(topology)).collect();
            nodes.sort_unstable();
            nodes.dedup();
            Target::Nodes(nodes)
        }
        7 => Target::LeaderWith(Ppm::percent(rng.pick(&[20, 35, 45, 49]))),
        // Random targets are limited to the nodes without an aggregator.
        _ => {
            let free = topology.nodes - u32::from(topology.aggregators);
            match u32::try_from(rng.between(1, 3)).unwrap_or(1).min(free) {
                0 => Target::Nodes(vec![rng.node(topology)]),
                count => Target::Random(count),
            }
        }
    }
}

pub(super) fn fault(rng: &mut Rng, topology: &Topology) -> Fault {
    match rng.up_to(3) {
        0 => host_fault(rng, topology),
        1 => process_fault(rng, topology),
        2 => network_fault(rng, topology),
        _ => cluster_fault(rng, topology),
    }
}

fn host_fault(rng: &mut Rng, topology: &Topology) -> Fault {
    let target = target(rng, topology);
    match rng.up_to(7) {
        0..=2 => crash(rng, target),
        3 => Fault::Freeze {
            target,
            part: Part::Host,
        },
        4 | 5 => Fault::Sick {
            target,
            held: Span::from_millis(rng.pick(&[0, 500, 2_000, 8_000, 16_000])),
            free: Span::from_millis(rng.pick(&[1, 64, 1_000, 16_000])),
        },
        6 => Fault::Slow {
            target,
            per_packet: Span::from_millis(rng.between(1, 40)),
        },
        _ => Fault::Starve {
            target,
            quota: Ppm::percent(rng.pick(&[1, 5, 20])),
        },
    }
}

pub(super) fn crash(rng: &mut Rng, target: Target) -> Fault {
    let returns = rng.pick(&[
        Return::Same,
        Return::Same,
        Return::OtherAddress,
        Return::Replaced,
    ]);
    Fault::Crash { target, returns }
}

pub(super) fn shutdown(rng: &mut Rng, topology: &Topology) -> Fault {
    Fault::Shutdown {
        target: target(rng, topology),
        grace: rng.secs(1, 30),
        halt: (!rng.one_in(5)).then(|| rng.secs(0, 20)),
    }
}

fn process_fault(rng: &mut Rng, topology: &Topology) -> Fault {
    let target = target(rng, topology);
    match rng.up_to(6) {
        0 => Fault::Freeze {
            target,
            part: rng.pick(&[Part::Agent, Part::Aggregator, Part::Kubelet]),
        },
        1 | 2 => Fault::Kubelet {
            drops_healthz: rng.one_in(4),
            target,
            state: rng.pick(&[KubeletState::Dead, KubeletState::Hung]),
        },
        3 => Fault::Stop {
            target,
            part: rng.pick(&[Part::Agent, Part::Agent, Part::Aggregator]),
            goodbye: rng.one_in(2),
            over: Span::from_secs(rng.pick(&[0, 0, 20])),
        },
        4 => Fault::RestartLoop {
            target,
            every: rng.secs(3, 10),
            up: rng.secs(1, 2),
        },
        5 => Fault::Roll {
            at_once: Ppm::percent(rng.pick(&[5, 20])),
            down: rng.secs(1, 8),
        },
        _ => Fault::ClockStep {
            target,
            by: Span::from_secs(rng.pick(&[5, 3_600, 100_000_000])),
            back: rng.one_in(2),
        },
    }
}

fn network_fault(rng: &mut Rng, topology: &Topology) -> Fault {
    let from = target(rng, topology);
    let both_ports = vec![Port::Mesh, Port::Kubelet];
    let ports = rng.pick(&[
        both_ports.clone(),
        vec![Port::Mesh],
        vec![Port::Kubelet],
        vec![Port::Mesh, Port::Kubelet, Port::Api],
    ]);
    match rng.up_to(7) {
        0 | 1 => Fault::Partition {
            target: from,
            ports,
        },
        2 | 3 => Fault::Cut {
            from,
            to: if rng.one_in(2) {
                Target::All
            } else {
                target(rng, topology)
            },
            ports,
            both: rng.one_in(2),
            block: rng.pick(&[Block::Drop, Block::Reject]),
        },
        4 => Fault::Cut {
            from,
            to: Target::All,
            ports: vec![Port::Api],
            both: false,
            block: Block::Drop,
        },
        5 => Fault::Loss {
            from,
            to: Target::All,
            rate: Ppm::percent(rng.pick(&[20, 50, 80])),
            both: rng.one_in(2),
        },
        6 => Fault::Weather {
            loss: Ppm::percent(rng.pick(&[1, 5, 15])),
            duplicate: Ppm::percent(rng.pick(&[0, 5])),
            reorder: Ppm::percent(rng.pick(&[0, 10])),
        },
        _ => Fault::Mtu {
            target: from,
            bytes: rng.pick(&[1_200, 1_000, 600]),
        },
    }
}

fn cluster_fault(rng: &mut Rng, topology: &Topology) -> Fault {
    match rng.up_to(10) {
        10 => Fault::TokenRejected {
            target: target(rng, topology),
        },
        8 => Fault::RequestsDenied,
        9 => Fault::DeafWatch {
            target: target(rng, topology),
        },
        0 | 1 => Fault::ApiDown,
        2 => Fault::ApiSlow {
            by: Span::from_millis(rng.pick(&[100, 1_000, 2_500, 4_000])),
        },
        3 => Fault::WatchLag {
            by: Span::from_millis(rng.pick(&[200, 2_000, 10_000, 20_000])),
        },
        4 => Fault::Join {
            count: u32::try_from(rng.between(1, 5)).unwrap_or(1),
            over: rng.secs(0, 10),
            address_of: None,
        },
        5 => Fault::Remove {
            target: target(rng, topology),
            grace: rng.secs(0, 30),
        },
        // Only one node lies, because swimlet does not promise to tolerate colluding members.
        6 => Fault::Liar {
            target: Target::Nodes(vec![rng.node(topology)]),
        },
        _ if rng.one_in(2) => Fault::Pause,
        _ => Fault::Hold {
            target: target(rng, topology),
        },
    }
}
