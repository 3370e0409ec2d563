//! Ends a pause at its expiry, and carries one from a deleted Lease to its replacement. Operators delete
//! the Lease to force an election, which must not resume marking.
//!
//! Only the leader reads the expiry, and it removes the annotation. Everything else, in any release,
//! treats the annotation's presence as the pause, so no two clocks can disagree about its end.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt;
use swimlet_protocol::Moment;

use super::{PAUSE_ANNOTATION, pause_annotation};

/// Holds the UID of the deleted Lease. It outlasts the pause, so that a slower aggregator does not
/// pause again after an operator has resumed.
const CARRIED_FROM: &str = "swimlet.dev/pause-carried-from";
/// An aggregator that has not read the Lease for this long may have missed the end of the pause.
const CURRENT_FOR: Duration = Duration::from_secs(30);
/// Precedes the expiry. It is not a hold's `until`, because pauses that were written by hand with that
/// word have never expired.
const EXPIRES: &str = "expires=";

/// Returns the value of [`PAUSE_ANNOTATION`] for a pause. A reason that would be read as something else
/// is quoted.
#[must_use]
pub fn pause_value(until: Option<Timestamp>, reason: &str) -> String {
    match until {
        Some(until) => format!("{EXPIRES}{until} {reason}"),
        None if reason == "false" || expiry(reason).is_some() => format!("\"{reason}\""),
        None => reason.to_owned(),
    }
}

/// Removes an expired pause from a Lease that is about to be written. The write's resourceVersion
/// protects a pause that was set meanwhile.
pub(super) fn remove_if_expired(lease: &mut Lease, now: Timestamp) {
    let until = pause_annotation(lease).and_then(expiry);
    if until.is_some_and(|until| until <= now) {
        lease.annotations_mut().remove(PAUSE_ANNOTATION);
    }
}

/// Splits the value of [`PAUSE_ANNOTATION`] into its expiry and its reason.
#[must_use]
pub fn pause_parts(value: &str) -> (Option<Timestamp>, &str) {
    match expiry(value) {
        Some(until) => (Some(until), value.split_once(' ').map_or("", |it| it.1)),
        None => (None, value),
    }
}

fn expiry(value: &str) -> Option<Timestamp> {
    value.strip_prefix(EXPIRES)?.split(' ').next()?.parse().ok()
}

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
    fn only_a_pause_with_a_past_expiry_is_removed() {
        let now: Timestamp = "2027-01-01T12:00:00Z".parse().unwrap();
        let later = now + Duration::from_secs(1);
        for (value, stays) in [
            (pause_value(Some(now), "why"), false),
            (pause_value(Some(later), "why"), true),
            (pause_value(None, "false"), true),
            (pause_value(None, &format!("expires={now}")), true),
            (format!("until {now}: written by hand"), true),
            ("expires=soon".to_owned(), true),
        ] {
            let mut lease = lease("a", json!({PAUSE_ANNOTATION: value}));
            remove_if_expired(&mut lease, now);
            assert_eq!(pause_annotation(&lease).is_some(), stays, "{value}");
        }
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
