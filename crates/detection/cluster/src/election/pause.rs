//! Carries a pause from a deleted Lease to its replacement. Operators delete the Lease to force an
//! election, which must not resume marking.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt;
use swimlet_protocol::Moment;

use super::{PAUSE_ANNOTATION, pause_annotation};

/// Holds the UID of the deleted Lease. It outlasts the pause, so that a slower aggregator does not
/// pause again after an operator has resumed.
const CARRIED_FROM: &str = "swimlet.dev/pause-carried-from";
/// An aggregator that has not read the Lease for this long may have missed the end of the pause.
const CURRENT_FOR: Duration = Duration::from_secs(30);

/// The pause on the Lease that was read last.
pub(super) struct KnownPause {
    value: String,
    lease_uid: String,
    read_at: Moment,
}

impl KnownPause {
    pub(super) fn of(lease: &Lease, now: Moment) -> Option<Self> {
        Some(Self {
            value: pause_annotation(lease)?.to_owned(),
            lease_uid: lease.uid().unwrap_or_default(),
            read_at: now,
        })
    }

    /// Whether `lease` was created by an aggregator that did not know of the pause, because it had
    /// just started or is an older release.
    pub(super) fn is_lost_in(&self, lease: &Lease, now: Moment) -> bool {
        lease.uid().unwrap_or_default() != self.lease_uid
            && !lease.annotations().contains_key(PAUSE_ANNOTATION)
            && !lease.annotations().contains_key(CARRIED_FROM)
            && now.since(self.read_at) < CURRENT_FOR
    }

    pub(super) fn copy_to(&self, lease: &mut Lease) {
        lease.annotations_mut().extend([
            (PAUSE_ANNOTATION.to_owned(), self.value.clone()),
            (CARRIED_FROM.to_owned(), self.lease_uid.clone()),
        ]);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn lease(uid: &str, annotations: Value) -> Lease {
        serde_json::from_value(json!({"metadata": {"uid": uid, "annotations": annotations}}))
            .unwrap()
    }

    #[test]
    fn a_pause_is_not_restored_if_an_operator_may_have_ended_it() {
        let now = Moment::ORIGIN;
        let pause = KnownPause::of(&lease("old", json!({PAUSE_ANNOTATION: ""})), now).unwrap();
        let mut new = lease("new", json!({}));
        assert!(pause.is_lost_in(&new, now));
        assert!(!pause.is_lost_in(&new, now + CURRENT_FOR));
        assert!(!pause.is_lost_in(&lease("old", json!({})), now));
        assert!(!pause.is_lost_in(&lease("new", json!({PAUSE_ANNOTATION: "false"})), now));
        pause.copy_to(&mut new);
        assert_eq!(new.annotations_mut().remove(PAUSE_ANNOTATION).unwrap(), "");
        assert!(!pause.is_lost_in(&new, now));
    }
}
