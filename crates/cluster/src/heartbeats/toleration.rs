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

/// The toleration that carries a pod's requests, by its index in `spec.tolerations`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Carrier {
    /// Its `tolerationSeconds` is the requested generation.
    Keyed(usize),
    /// Its `tolerationSeconds` is the start of [`KEYLESS_SECONDS`] plus the requested generation.
    Keyless(usize),
}

impl Carrier {
    /// Returns the carrier, and the generation of its latest request; 0 before the first.
    pub(super) fn find(tolerations: &[Toleration]) -> Option<(Self, u64)> {
        let seconds = |it: &Toleration| u64::try_from(it.toleration_seconds?).ok();
        let all = || tolerations.iter().enumerate();
        if let Some((index, it)) = all().find(|(_, it)| it.key == HEARTBEAT_TOLERATION) {
            return Some((Self::Keyed(index), seconds(it).unwrap_or(0)));
        }
        all().find_map(|(index, it)| {
            let seconds = seconds(it).filter(|seconds| KEYLESS_SECONDS.contains(seconds))?;
            let requested = seconds - KEYLESS_SECONDS.start();
            (it.key.is_empty()).then_some((Self::Keyless(index), requested))
        })
    }

    /// Returns the JSON patch (RFC 6902) that requests `generation + 1`. It fails unless the pod
    /// still has this UID and generation.
    pub(super) fn patch(self, uid: &str, generation: u64) -> Value {
        let (index, field, value, offset) = match self {
            Self::Keyed(index) => (index, "key", HEARTBEAT_TOLERATION, 0),
            Self::Keyless(index) => (index, "effect", "NoExecute", *KEYLESS_SECONDS.start()),
        };
        let toleration = format!("/spec/tolerations/{index}");
        json!([
            {"op": "test", "path": "/metadata/uid", "value": uid},
            {"op": "test", "path": "/metadata/generation", "value": generation},
            {"op": "test", "path": format!("{toleration}/{field}"), "value": value},
            {
                "op": "add",
                "path": format!("{toleration}/tolerationSeconds"),
                "value": generation.saturating_add(offset + 1),
            },
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(tolerations: &[&Value]) -> Option<(Carrier, u64)> {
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
        assert_eq!(find(&[&keyless, &keyed]), Some((Carrier::Keyed(1), 4)));
        assert_eq!(
            find(&[&json!({}), &keyless]),
            Some((Carrier::Keyless(1), 7))
        );
        let written = |carrier: Carrier| carrier.patch("uid", 7)[3]["value"].take();
        assert_eq!(written(Carrier::Keyed(1)), 8);
        assert_eq!(written(Carrier::Keyless(1)), 3_000_000_008_u64);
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
