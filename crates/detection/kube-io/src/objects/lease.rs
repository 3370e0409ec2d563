//! A kubelet's Lease, as far as swimlet interprets it.

use std::hash::Hasher;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use siphasher::sip::SipHasher13;
use swimlet_judge::{LEASE_DURATION_DEFAULT, LeaseRead};

/// The namespace of the kubelets' Leases.
pub(crate) const NODE_LEASE_NAMESPACE: &str = "kube-node-lease";

/// Returns whether a kubelet still renews this Lease.
///
/// With `enableNodeLease: false` the old Lease remains while status reports continue, so
/// `lastHeartbeatTime` passes the Lease's expiry. A kubelet that uses its Lease renews it four
/// times per duration. Both times come from the node's clock, so they are comparable.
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

/// Returns a fingerprint of the Lease's `renewTime` and UID. The resourceVersion is left out,
/// because an annotation changes it and is no heartbeat. The UID is included because only a live
/// kubelet re-creates its Lease, even if its clock is stuck.
///
/// `heartbeat_us` is the Node's last status report, in whole seconds. It is given only if kubelets
/// may have been reconfigured to stop renewing.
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

/// Returns `spec.leaseDurationSeconds`. The API server rejects negative values.
pub(crate) fn lease_duration(lease: &Lease) -> Option<Duration> {
    let seconds = lease.spec.as_ref()?.lease_duration_seconds?;
    u64::try_from(seconds).ok().map(Duration::from_secs)
}

#[cfg(test)]
mod tests;
