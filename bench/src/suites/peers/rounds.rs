//! Which clusters run at the same time.
//!
//! A member's CPU time depends on the machine's load, because waking an idle core costs more than
//! handling a probe. Clusters that are compared therefore run together, with as many others as fit.

use super::Peer;

/// The fraction of the CPUs that the clusters of a round may need. The rest absorbs their bursts.
const ROOM: f64 = 0.6;
/// The same limit for clusters of one size that have a round to themselves. Results from a busier machine are
/// unreliable.
const ROOM_MAX: f64 = 0.8;
/// The CPU demand of a cluster with degraded members, as a multiple of its steady state. Without that headroom
/// memberlist's members miss probes, in neighbouring clusters too, and never return to a steady state.
const SICK_FACTOR: f64 = 3.0;
/// The same multiple for a cluster whose members only crash.
const DEATHS_FACTOR: f64 = 2.0;

/// A cluster that is to be measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entrant {
    pub(super) members: usize,
    pub(super) peer: Peer,
}

impl Entrant {
    pub(super) fn name(self) -> String {
        format!("{} members of {}", self.members, self.peer.name())
    }

    /// Estimates the cores that the cluster uses in steady state, from earlier runs. The estimate is used only for
    /// scheduling, never in results.
    fn cores(self) -> f64 {
        let members = self.members as f64;
        let each_ms = match self.peer {
            Peer::Swimlet => 0.3,
            Peer::Memberlist => 0.6,
            Peer::MemberlistLean => 0.2,
            Peer::Foca => 0.1,
            // Each of its packets names every member.
            Peer::Chitchat => 0.0086 * members,
        };
        members * each_ms / 1_000.0
    }
}

/// Assigns clusters to rounds for a machine with `cores` cores. Returns the rounds, and the clusters that do not
/// fit. `fall_ill` returns whether clusters of a given size get degraded members.
///
/// Clusters of one size share a round, as many as fit, in the order of [`Peer`]. chitchat is scheduled separately,
/// because it soon needs as much CPU as all the others together.
pub(super) fn deal(
    mut all: Vec<Entrant>,
    fall_ill: impl Fn(usize) -> bool,
    cores: f64,
) -> (Vec<Vec<Entrant>>, Vec<Entrant>) {
    let group_of = |it: &Entrant| (!fall_ill(it.members), it.peer == Peer::Chitchat, it.members);
    all.sort_unstable_by_key(|it| (group_of(it), it.peer));
    all.dedup();
    let wants = |it: &Entrant| {
        let is_sick = fall_ill(it.members);
        it.cores() * if is_sick { SICK_FACTOR } else { DEATHS_FACTOR }
    };
    let wanted = |some: &[Entrant]| some.iter().map(wants).sum::<f64>();
    let mut too_large = Vec::new();
    let mut rounds: Vec<Vec<Entrant>> = Vec::new();
    for group in all.chunk_by(|a, b| group_of(a) == group_of(b)) {
        let fit = |count: &usize| wanted(&group[..*count]) <= ROOM_MAX * cores;
        let (group, others) = group.split_at((1..=group.len()).take_while(fit).count());
        too_large.extend(others);
        if group.is_empty() {
            continue;
        }
        let left = ROOM * cores - wanted(group);
        match rounds.iter_mut().find(|round| wanted(round) <= left) {
            Some(round) => round.extend(group),
            None => rounds.push(group.to_vec()),
        }
    }
    (rounds, too_large)
}
