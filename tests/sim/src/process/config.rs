//! Translates a scenario into the settings of the production roles.

use swimlet_judge::{Limit, Mode, NodeRef, Off, Policy, Step, WaitingPods};
use swimlet_protocol::MemberKey;
use swimlet_scenario::{Feature, Guard, HeartbeatRequests, Profile, Topology};

use crate::env::Env;

pub(super) fn judge(topology: &Topology, me: MemberKey) -> swimlet_judge::Config {
    let mut config = swimlet_judge::Config::new(me);
    config.profile = profile(topology.profile);
    config.node_mark_delay = topology.node_mark_delay.duration();
    let always_asks = topology.heartbeat_requests == HeartbeatRequests::Always;
    config.mode_without_requests = (!always_asks).then_some(Mode::Enforce);
    config
}

const fn profile(profile: Profile) -> swimlet_judge::Profile {
    match profile {
        Profile::Default => swimlet_judge::Profile::Default,
        Profile::Fast => swimlet_judge::Profile::Fast,
        Profile::Cautious => swimlet_judge::Profile::Cautious,
    }
}

const fn mode(observe: bool) -> Mode {
    if observe {
        Mode::Observe
    } else {
        Mode::Enforce
    }
}

/// The node's current policy: the most cautious values of its pools, and all their limits.
pub(crate) fn policy(env: &Env, node: &NodeRef) -> Option<Policy> {
    let (settings, topology, now) = (&env.settings, env.topology(), env.now());
    let node = env.hosts.named(&node.name)?;
    let pools = || settings.pools(node, now);
    let profiles = pools().map(|(_, pool)| profile(pool.profile.unwrap_or(topology.profile)));
    let slowest = profiles.max_by_key(|profile| profile.timing(Step::Node).threshold)?;
    let mut policy = Policy::new(mode(settings.is_observed(node, now)), slowest);
    policy.node_mark_delay = settings.delay(node, now, topology.node_mark_delay);
    for (index, pool) in pools() {
        if let Some(limit) = pool.max_marked {
            let name = format!("pool-{index}");
            policy = policy.in_pool(&name, Limit::Count(limit), mode(pool.observe));
        }
    }
    Some(policy)
}

pub(super) fn waiting_pods(env: &Env) -> WaitingPods {
    let (settings, now) = (&env.settings, env.now());
    let mut active = settings.active(now);
    if active.any(|(_, setting)| setting.what == Feature::Database && setting.nodes.is_none()) {
        return WaitingPods::Unknown;
    }
    let nodes = env
        .hosts
        .ids()
        .filter(|node| settings.has_database(*node, now));
    let pods = nodes.map(|node| (env.hosts.name(node).clone(), format!("db/db-{}", node.0)));
    WaitingPods::Known(pods.collect())
}

pub(super) fn judge_switches(topology: &Topology) -> swimlet_judge::Switches {
    let on = |guard: Guard| !topology.without.contains(&guard);
    let switches = swimlet_judge::Switches {
        verification: on(Guard::Verification),
        baseline: on(Guard::Baseline),
        distinct_accusers: on(Guard::DistinctAccusers),
        ..swimlet_judge::Switches::default()
    };
    let rules = topology.without.iter().copied().filter_map(rule);
    rules.fold(switches, swimlet_judge::Switches::without)
}

/// The judge rule that a guard disables, if any.
const fn rule(guard: Guard) -> Option<Off> {
    Some(match guard {
        Guard::BrakeMinority => Off::Quorum,
        Guard::BrakeShare => Off::PoolLimit,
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
        | Guard::Baseline => return None,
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
