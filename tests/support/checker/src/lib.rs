//! Checks a history of failures and marks against three rules, from the ground truth alone.
//!
//! The simulator and the real test cluster both use it. It knows no constant, counter or verdict of
//! the judge.
//!
//! | rule | says |
//! | --- | --- |
//! | [`Rule::NotLater`] | a node with an agent pod is marked once its kubelet has been unable to renew a Lease for [`MARKED_WITHIN`], or [`MARKED_WITHIN_OVERLAP`] if faults overlap |
//! | [`Rule::NotWrong`] | a node whose kubelet could have renewed a Lease is not marked |
//! | [`Rule::NotHasty`] | a host that still answers is not marked within [`GRACE`] of the last possible renewal, except for its replicas once it has hung for [`HUNG_FOR`] |
//!
//! Call [`Checker::observe`] about once a second and just before each [`Checker::mark`]. Under a mark
//! delay, or with too little CPU, a mark may come later but must come: see [`Checker::set_extra_time`].
//!
//! # Exemptions
//!
//! Every [`Exemption`] but the last applies to "not later". [`Exemption::NoPeersAndNoEcho`] applies to
//! the other two rules, except within 50 s of an API server's loss if another suspect has echoed.
//!
//! The time starts again when an exemption ends, because no request measures the silence during it.
//! An outage of the API server is no failure of its nodes. If the leader cannot write and another
//! aggregator can, the election is excused for 25 s.
//!
//! # Histories that no detector can tell apart
//!
//! 1. **Requests do not work,** because both routes are denied, API requests time out, or no other
//!    kubelet can echo a control request.
//!
//!    | must be marked | must not be marked | both look like |
//!    | --- | --- | --- |
//!    | The kubelet has lost the API server | The agent's token has expired | A failing check on a host that answers |
//!    | Agent and kubelet are dead | A firewall rejects all peers | Refused connections |
//!    | A node that had lost its peers loses power | It still runs | Silence |
//!    | The kubelet dies, and then its agent restarts | The new agent may not reach the kubelet's port | A check that never passed |
//!    | A host crashes, and a lagging watch then delivers its last status report | It has lost its peers, and reported | Silence, and one heartbeat |
//!    | A new host answers at a dead node's address, before its Node is listed | The node is back | A TLS answer |
//!    | The only other node loses power | The cable between the two is cut | Silence, with one witness |
//!
//!    A host that falls silent to three witnesses in a majority is not exempt, and neither is a kubelet
//!    that is seen to be dead or hung. If such a host had announced a shutdown, it needs no agent pod,
//!    and only a hold, a pause, observe mode or the lack of a writer exempts it.
//! 2. **The agent is gone or its token is rejected, and the kubelet's watch stays stalled.** With Leases
//!    off, that kubelet looks like one that has lost the API server, and is marked after 50 s. If it
//!    really fails in that time, the mark follows its failure by less.
//! 3. **A host with a dead kubelet answers only peers that the leader cannot hear.** It looks like a
//!    host without power, so "not hasty" covers only hosts that answer the leader's side.
//! 4. **A check fails for another reason, its report is late, and the kubelet fails before it is
//!    asked.** The judge backdates the grace period to 1 s after the failed check, so the mark can be up
//!    to 4 s early. The checker does not exempt this.
//! 5. **A kubelet loses the API server, and within 30 s its agent loses only its paths to the
//!    aggregators.** For 25 s that looks like lost reports, so the mark can take 110 s, which is within
//!    the bound for overlapping faults.

mod checker;
mod report;
mod shared_cause;
mod truth;

#[cfg(test)]
mod tests;

use std::time::Duration;

pub use checker::Checker;
pub use report::{Bounds, Count, Exemption, Failure, Rule, Tally, Violation};
pub use truth::{Cluster, Held, Kubelet, Node, NodeRequests};

/// How long a single fault may go unmarked: a kubelet caches a denial for 30 s, then [`GRACE`] follows.
pub const MARKED_WITHIN: Duration = Duration::from_secs(85);
/// How long a failure may go unmarked if another fault is in effect during it, or was in the minute
/// before it. See [`Checker::fault_in_effect`].
pub const MARKED_WITHIN_OVERLAP: Duration = Duration::from_secs(120);
/// Kubernetes' default `--node-monitor-grace-period`.
pub const GRACE: Duration = Duration::from_secs(50);
/// How long both the agent and the kubelet of a host must hang before its replicas may be marked.
pub const HUNG_FOR: Duration = Duration::from_secs(5);
/// The time that a working kubelet needs to be sure of one renewal: 10 s, and 4% of jitter.
pub const RENEWAL: Duration = Duration::from_millis(10_400);
