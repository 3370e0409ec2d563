//! A kubelet's Lease, as far as swimlet interprets it.

use std::hash::Hasher;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use siphasher::sip::SipHasher13;
use swimlet_verdict::LeaseRead;
use swimlet_verdict::constants::LEASE_DURATION_DEFAULT;

/// The namespace of the kubelets' Leases.
pub const NODE_LEASE_NAMESPACE: &str = "kube-node-lease";

/// Whether a kubelet renews this Lease. One with `enableNodeLease: false` leaves its old Lease
/// behind, and reports its status all the same: its Node's `lastHeartbeatTime` then runs ahead of
/// the Lease's `renewTime` by more than the Lease's duration, while a kubelet in order renews
/// every quarter of that. Both are the node's own clock, and so comparable.
pub(crate) fn is_in_use(lease: &Lease, heartbeat_us: Option<i64>) -> bool {
    let Some(renewed) = lease
        .spec
        .as_ref()
        .and_then(|spec| spec.renew_time.as_ref())
    else {
        return false;
    };
    let duration = lease_duration(lease).unwrap_or(LEASE_DURATION_DEFAULT);
    let duration = i64::try_from(duration.as_micros()).unwrap_or(i64::MAX);
    let runs_out = renewed.0.as_microsecond().saturating_add(duration);
    heartbeat_us.is_none_or(|heartbeat| heartbeat <= runs_out)
}

/// A fingerprint of `renewTime` alone: an annotation that someone puts on the Lease changes its
/// resourceVersion, and is no heartbeat. The UID is in it because a Lease that was re-created
/// was written by a living kubelet, even one whose clock stands still.
///
/// `heartbeat_us` is the Node's last status report where kubelets may be told to renew no more; it
/// has whole seconds.
pub(crate) fn renewed(lease: &Lease, heartbeat_us: Option<i64>) -> LeaseRead {
    let mut hasher = SipHasher13::new_with_keys(0, 0);
    hasher.write(lease.metadata.uid.as_deref().unwrap_or_default().as_bytes());
    let renew_time = lease
        .spec
        .as_ref()
        .and_then(|spec| spec.renew_time.as_ref());
    if let Some(renewed) = renew_time {
        hasher.write_i64(renewed.0.as_microsecond());
    }
    let second = renew_time.map(|renewed| renewed.0.as_second());
    LeaseRead::Renewed {
        fingerprint: hasher.finish(),
        duration: lease_duration(lease),
        may_have_ended: heartbeat_us.map(|heartbeat| heartbeat.div_euclid(1_000_000)) >= second,
    }
}

/// `spec.leaseDurationSeconds`; a server lets no negative one in.
pub(crate) fn lease_duration(lease: &Lease) -> Option<Duration> {
    let seconds = lease.spec.as_ref()?.lease_duration_seconds?;
    u64::try_from(seconds).ok().map(Duration::from_secs)
}

#[cfg(test)]
mod tests;
