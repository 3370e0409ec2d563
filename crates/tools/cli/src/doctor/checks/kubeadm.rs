//! Whether `kubeadm upgrade`, which rewrites the flags and the kubelets' configuration from two
//! ConfigMaps, would keep the Leases and the grace period.

use std::time::Duration;

use swimlet_kube_io::tolerates;

use super::heartbeats::{Heartbeats, is_default, is_raised};
use super::name_list;
use crate::doctor::Check;
use crate::doctor::facts::Facts;
use crate::doctor::node_leases::Kubeadm;

const NAME: &str = "kubeadm";
const GUIDE: &str = "docs/operate/relaxed.md#find-the-settings-in-your-installer";

/// Returns no check without kubeadm, or if the cluster and the ConfigMaps have the defaults.
pub(super) fn check(facts: &Facts, heartbeats: &Heartbeats<'_>) -> Option<Check> {
    let is_changed = heartbeats.is_external
        || heartbeats.grace.is_some_and(is_raised)
        || leases(heartbeats).any(|lease| !is_default(Some(lease)));
    let stored = match facts.leases.kubeadm.as_ref()? {
        Ok(stored) => *stored,
        Err(why) => {
            let reason = format!("an upgrade may undo the Lease settings: {why}");
            return is_changed.then(|| Check::unknown(NAME, reason));
        }
    };
    let installer = facts.installer();
    if let Some((sign, flags)) = installer.over_kubeadm() {
        let reason = format!(
            "{sign}, and that tool overwrites the settings at its next run, from a configuration \
             that doctor cannot read. If it keeps only the kubelets' settings, healthy nodes flap"
        );
        let kubelets = installer.kubelet_settings();
        let next = format!("keep the flags in {flags}, and the Lease in {kubelets}: {GUIDE}");
        return is_changed.then(|| Check::unknown(NAME, reason).next(next));
    }
    if heartbeats.is_external || stored.is_external || stored.disables_lease {
        return liveness_source(stored, heartbeats);
    }
    let is_stored_default = !is_raised(stored.grace) && is_default(Some(stored.lease));
    (is_changed || !is_stored_default).then(|| durations(stored, heartbeats))
}

fn leases(heartbeats: &Heartbeats<'_>) -> impl Iterator<Item = Duration> {
    heartbeats
        .kubelets
        .iter()
        .filter_map(|kubelet| kubelet.lease)
}

fn would_change(changes: &str) -> Check {
    Check::warning(NAME, format!("an upgrade would {changes}")).next(format!(
        "finish the step that is under way, or else correct the ConfigMaps in kube-system, before the \
         next kubeadm upgrade or join: {GUIDE}"
    ))
}

/// Compares the settings of KEP-6371, with which the durations do not matter.
fn liveness_source(stored: Kubeadm, heartbeats: &Heartbeats<'_>) -> Option<Check> {
    Some(would_change(
        match (heartbeats.is_external, stored.is_external) {
            (true, true) => return None,
            (true, false) => {
                "remove --node-liveness-source=external, which the ConfigMap kubeadm-config lacks, so \
             that nodes without a Lease would flap"
            }
            (false, true) => {
                "set --node-liveness-source=external, as the ConfigMap kubeadm-config says, which turns \
             Kubernetes' own detection off"
            }
            (false, false) => {
                "set enableNodeLease: false, as the ConfigMap kubelet-config says, although the \
             controller managers expect Leases"
            }
        },
    ))
}

/// Compares the Leases and the grace period.
fn durations(Kubeadm { grace, lease, .. }: Kubeadm, heartbeats: &Heartbeats<'_>) -> Check {
    // A node that is down has missed the latest step, so it shows nothing about the ConfigMap.
    let running = heartbeats
        .kubelets
        .iter()
        .filter(|kubelet| !kubelet.is_down);
    let longest = running.filter_map(|kubelet| kubelet.lease).max();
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
    if !leases(heartbeats)
        .chain([lease])
        .all(|lease| tolerates(grace, Some(lease)))
    {
        changes.push(format!(
            "leave Leases that are too slow for the {grace_s} s of kubeadm-config, so that healthy \
             nodes would flap"
        ));
    }
    let stored = format!("Leases of {lease_s} s and a grace period of {grace_s} s");
    if !changes.is_empty() {
        would_change(&changes.join("; and "))
    } else if let Some(down) = heartbeats.describe_down(|kubelet| kubelet.lease > Some(lease)) {
        let reason =
            format!("not every Lease is as short as the {lease_s} s of kubelet-config yet. {down}");
        Check::warning(NAME, reason)
    } else if current.is_none() || heartbeats.kubelets.is_empty() {
        let reason = format!("an upgrade sets {stored}, and the present settings cannot be read");
        Check::unknown(NAME, reason)
    } else {
        let reason = format!(
            "with kubeadm alone, an upgrade keeps {stored}{}. A tool that runs kubeadm for you needs \
             the settings in its own configuration",
            exceptions(heartbeats, lease)
        );
        Check::ok(NAME, reason)
    }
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
