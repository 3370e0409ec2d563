//! Whether `kubeadm upgrade`, which rewrites the flags and the kubelets' configuration from two
//! ConfigMaps, would keep the Leases and the grace period.

use std::time::Duration;

use swimlet_cluster::watches::regime::tolerates;

use super::heartbeats::{Heartbeats, is_default, is_raised};
use super::name_list;
use crate::doctor::Check;
use crate::doctor::facts::Facts;
use crate::doctor::node_leases::Kubeadm;

const NAME: &str = "kubeadm";

/// Returns no check without kubeadm, or if the cluster and the ConfigMaps have the defaults.
pub(super) fn check(facts: &Facts, heartbeats: &Heartbeats<'_>) -> Option<Check> {
    let leases = || {
        heartbeats
            .kubelets
            .iter()
            .filter_map(|kubelet| kubelet.lease)
    };
    let longest = leases().max();
    let is_changed = heartbeats.grace.is_some_and(is_raised)
        || longest.is_some_and(|lease| !is_default(Some(lease)));
    let Kubeadm { grace, lease } = match facts.leases.kubeadm.as_ref()? {
        Ok(stored) => *stored,
        Err(why) => {
            let reason = format!("an upgrade may undo the Lease settings: {why}");
            return is_changed.then(|| Check::unknown(NAME, reason));
        }
    };
    if heartbeats.is_external || !(is_changed || is_raised(grace) || !is_default(Some(lease))) {
        return None;
    }
    let (grace_s, lease_s) = (grace.as_secs(), lease.as_secs());
    let current = heartbeats.grace.filter(|_| heartbeats.is_grace_certain);
    let mut changes = Vec::new();
    if let Some(current) = current.filter(|current| *current != grace) {
        changes.push(format!(
            "change the grace period from {} s to {grace_s} s, as the ConfigMap kubeadm-config says",
            current.as_secs()
        ));
    }
    // A kubelet with a Lease of a day may take hours to create it.
    let is_pending = !heartbeats
        .nodes_with_lease(|lease| lease.is_none())
        .is_empty()
        && longest < Some(lease);
    if let Some(longest) = longest.filter(|longest| *longest != lease && !is_pending) {
        changes.push(format!(
            "change the Leases from {} s to {lease_s} s, as the ConfigMap kubelet-config says",
            longest.as_secs()
        ));
    }
    // The control plane is upgraded first, while the other kubelets keep their Leases.
    if !leases()
        .chain([lease])
        .all(|lease| tolerates(grace, Some(lease)))
    {
        changes.push(format!(
            "leave Leases that are too slow for the {grace_s} s of kubeadm-config, so that healthy \
             nodes would flap"
        ));
    }
    let stored = format!("Leases of {lease_s} s and a grace period of {grace_s} s");
    Some(if !changes.is_empty() {
        let reason = format!("an upgrade would {}", changes.join("; and "));
        Check::warning(NAME, reason).next(
            "correct the ConfigMaps in kube-system before the next kubeadm upgrade or join: \
             docs/operate/relaxed.md#choose-a-stage",
        )
    } else if current.is_none() || heartbeats.kubelets.is_empty() {
        let reason = format!("an upgrade sets {stored}, and the present settings cannot be read");
        Check::unknown(NAME, reason)
    } else {
        Check::ok(
            NAME,
            format!("an upgrade keeps {stored}{}", exceptions(heartbeats, lease)),
        )
    })
}

/// Names the nodes whose Lease is shorter than the ConfigMap's. kubeadm stores no record of patches.
fn exceptions(heartbeats: &Heartbeats<'_>, stored: Duration) -> String {
    let shorter = heartbeats.nodes_with_lease(|lease| lease.is_some_and(|lease| lease < stored));
    if shorter.is_empty() {
        return String::new();
    }
    format!(
        ". It also gives that Lease to {}, unless you pass --patches there: \
         docs/operate/relaxed.md#nodes-that-must-keep-their-lease",
        name_list(&shorter)
    )
}
