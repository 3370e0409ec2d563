//! Which toleration of an agent pod carries heartbeat requests (ADR 39).
//!
//! The first choice has the key [`HEARTBEAT_TOLERATION`], which matches no taint. The admission
//! plugin PodTolerationRestriction removes it if another toleration covers it. Requests then use
//! that other one, which has no key and decides when a `NoExecute` taint evicts the agent.

use std::ops::RangeInclusive;

use serde::Deserialize;
use serde_json::{Value, json};

use super::HEARTBEAT_TOLERATION;

/// The `tolerationSeconds` of the keyless toleration, as in the policy `swimlet-heartbeats`: from
/// 95 years to just below what overflows when Kubernetes converts it to nanoseconds.
const KEYLESS_SECONDS: RangeInclusive<u64> = 3_000_000_000..=9_000_000_000;

/// An entry of `spec.tolerations`, decoded only as far as needed.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Toleration {
    key: String,
    toleration_seconds: Option<i64>,
}

/// Added to a value that the toleration already has, because a patch that changes nothing does not raise
/// the generation. A pod that was restored from a backup starts again at generation 1 with its old value.
const ALTERNATE_OFFSET: u64 = 1_000_000_000;

/// The toleration that carries a pod's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Carrier {
    /// Its index in `spec.tolerations`.
    index: usize,
    kind: Kind,
    /// Its `tolerationSeconds`, less the offset of its kind.
    value: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Keyed,
    /// Its values begin at the start of [`KEYLESS_SECONDS`].
    Keyless,
}

impl Carrier {
    pub(super) fn find(tolerations: &[Toleration]) -> Option<Self> {
        let seconds = |toleration: &Toleration| u64::try_from(toleration.toleration_seconds?).ok();
        let all = || tolerations.iter().enumerate();
        let keyed = all().find(|(_, toleration)| toleration.key == HEARTBEAT_TOLERATION);
        if let Some((index, toleration)) = keyed {
            let (kind, value) = (Kind::Keyed, seconds(toleration).unwrap_or(0));
            return Some(Self { index, kind, value });
        }
        all().find_map(|(index, toleration)| {
            let seconds =
                seconds(toleration).filter(|seconds| KEYLESS_SECONDS.contains(seconds))?;
            let (kind, value) = (Kind::Keyless, seconds - KEYLESS_SECONDS.start());
            (toleration.key.is_empty()).then_some(Self { index, kind, value })
        })
    }

    /// Returns the generation of the latest request; 0 before the first.
    pub(super) const fn requested(self) -> u64 {
        self.value % ALTERNATE_OFFSET
    }

    /// Returns the JSON patch (RFC 6902) that requests `generation + 1`. It always changes the value,
    /// and fails unless the pod still has this UID and generation.
    pub(super) fn patch(self, uid: &str, generation: u64) -> Value {
        let (field, value, offset) = match self.kind {
            Kind::Keyed => ("key", HEARTBEAT_TOLERATION, 0),
            Kind::Keyless => ("effect", "NoExecute", *KEYLESS_SECONDS.start()),
        };
        let mut next = generation.saturating_add(1);
        if next == self.value {
            next = next.saturating_add(ALTERNATE_OFFSET);
        }
        let toleration = format!("/spec/tolerations/{}", self.index);
        json!([
            {"op": "test", "path": "/metadata/uid", "value": uid},
            {"op": "test", "path": "/metadata/generation", "value": generation},
            {"op": "test", "path": format!("{toleration}/{field}"), "value": value},
            {
                "op": "add",
                "path": format!("{toleration}/tolerationSeconds"),
                "value": next.saturating_add(offset),
            },
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(tolerations: &[&Value]) -> Option<Carrier> {
        Carrier::find(&serde_json::from_value::<Vec<_>>(json!(tolerations)).unwrap())
    }

    fn toleration(key: &str, seconds: i64) -> Value {
        json!({"key": key, "tolerationSeconds": seconds})
    }

    /// The previous release reads and writes only the keyed one, so both must agree on it.
    #[test]
    fn the_keyless_toleration_is_used_only_without_the_keyed_one() {
        let keyless = toleration("", 3_000_000_007);
        let keyed = toleration(HEARTBEAT_TOLERATION, 4);
        for (tolerations, requested, written) in [
            ([&keyless, &keyed], 4, 8_u64),
            ([&json!({}), &keyless], 7, 3_000_000_008),
        ] {
            let carrier = find(&tolerations).unwrap();
            assert_eq!((carrier.index, carrier.requested()), (1, requested));
            assert_eq!(carrier.patch("uid", 7)[3]["value"], written);
        }
    }

    /// A restored pod has any earlier value, and a restored pod's backup can be restored again.
    #[test]
    fn a_request_changes_the_value_whatever_it_was() {
        for (key, base) in [(HEARTBEAT_TOLERATION, 0), ("", 3_000_000_000)] {
            for stored in (0..5).chain(1_000_000_000..1_000_000_005) {
                for generation in 1..4 {
                    let before = find(&[&toleration(key, base + stored)]).unwrap();
                    let written = before.patch("uid", generation)[3]["value"].as_i64();
                    let after = find(&[&toleration(key, written.unwrap())]).unwrap();
                    assert_ne!(after, before);
                    assert_eq!(after.requested(), generation + 1);
                    // The value alternates.
                    assert!(after.value == generation + 1 || before.value == generation + 1);
                }
            }
        }
    }

    /// A request would change when the agent is evicted.
    #[test]
    fn a_users_own_toleration_carries_no_request() {
        for other in [
            json!({"operator": "Exists", "effect": "NoExecute"}),
            toleration("", -1),
            toleration("", 2_999_999_999),
            toleration("", 9_000_000_001),
            toleration("spot", 3_000_000_000),
        ] {
            assert_eq!(find(&[&other]), None, "{other}");
        }
    }
}
