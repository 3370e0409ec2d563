//! Translates a topology into the settings of the production roles.

use swimlet_protocol::MemberKey;

use crate::topology::{Guard, Profile, Topology};

pub(super) fn judge(topology: &Topology, me: MemberKey) -> swimlet_verdict::Config {
    let mut config = swimlet_verdict::Config::new(me);
    config.profile = match topology.profile {
        Profile::Default => swimlet_verdict::Profile::Default,
        Profile::Fast => swimlet_verdict::Profile::Fast,
        Profile::Cautious => swimlet_verdict::Profile::Cautious,
    };
    if let Some(Ok(share)) = topology.brake_share.map(swimlet_verdict::Percent::new) {
        config.brake_share_max = share;
    }
    config
}

pub(super) fn judge_switches(topology: &Topology) -> swimlet_verdict::Switches {
    let on = |guard: Guard| !topology.without.contains(&guard);
    swimlet_verdict::Switches {
        verification: on(Guard::Verification),
        baseline: on(Guard::Baseline),
        brakes: [
            on(Guard::BrakeMinority),
            on(Guard::BrakeShare),
            on(Guard::BrakeGraded),
        ],
        distinct_accusers: on(Guard::DistinctAccusers),
    }
}

pub(super) fn mesh_switches(topology: &Topology) -> swimlet_mesh::Switches {
    let on = |guard: Guard| !topology.without.contains(&guard);
    swimlet_mesh::Switches {
        local_health: on(Guard::LocalHealth),
        distinct_accusers: on(Guard::DistinctAccusers),
        indirect_probes: on(Guard::IndirectProbes),
    }
}
