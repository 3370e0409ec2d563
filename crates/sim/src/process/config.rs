//! Translates a topology into the settings of the production roles.

use swimlet_protocol::MemberKey;
use swimlet_verdict::Off;

use crate::topology::{Guard, Profile, Topology};

pub(super) fn judge(topology: &Topology, me: MemberKey) -> swimlet_verdict::Config {
    let mut config = swimlet_verdict::Config::new(me);
    config.profile = match topology.profile {
        Profile::Default => swimlet_verdict::Profile::Default,
        Profile::Fast => swimlet_verdict::Profile::Fast,
        Profile::Cautious => swimlet_verdict::Profile::Cautious,
    };
    config.node_mark_delay = topology.node_mark_delay.duration();
    config
}

pub(super) fn judge_switches(topology: &Topology) -> swimlet_verdict::Switches {
    let on = |guard: Guard| !topology.without.contains(&guard);
    let switches = swimlet_verdict::Switches {
        verification: on(Guard::Verification),
        baseline: on(Guard::Baseline),
        distinct_accusers: on(Guard::DistinctAccusers),
        ..swimlet_verdict::Switches::default()
    };
    let rules = topology.without.iter().copied().filter_map(rule);
    rules.fold(switches, swimlet_verdict::Switches::without)
}

/// The judge rule that a guard disables, if any.
const fn rule(guard: Guard) -> Option<Off> {
    Some(match guard {
        Guard::BrakeMinority => Off::Quorum,
        Guard::BrakeGraded => Off::ZoneConfirmation,
        Guard::Unreachable => Off::Unreachable,
        Guard::NoProof => Off::NoProof,
        Guard::NoWitness => Off::NoWitness,
        Guard::SilentHost => Off::SilentHost,
        Guard::Shutdown => Off::Shutdown,
        Guard::DeadPort => Off::DeadPort,
        Guard::HeartbeatsExpired => Off::HeartbeatsExpired,
        Guard::OnePath => Off::OnePath,
        Guard::OthersLive => Off::OthersLive,
        Guard::CameBack => Off::CameBack,
        Guard::ManyAtOnce => Off::ManyAtOnce,
        Guard::Operator => Off::Operator,
        Guard::SharedCause => Off::SharedCause,
        Guard::LocalHealth
        | Guard::IndirectProbes
        | Guard::DistinctAccusers
        | Guard::Verification
        | Guard::Baseline
        | Guard::BrakeShare => return None,
    })
}

pub(super) fn mesh_switches(topology: &Topology) -> swimlet_mesh::Switches {
    let on = |guard: Guard| !topology.without.contains(&guard);
    swimlet_mesh::Switches {
        local_health: on(Guard::LocalHealth),
        distinct_accusers: on(Guard::DistinctAccusers),
        indirect_probes: on(Guard::IndirectProbes),
    }
}
