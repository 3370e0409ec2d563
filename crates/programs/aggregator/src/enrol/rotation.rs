//! CA rotation, in stages that never disconnect a member.
//!
//! | Stage | Trusted | Signs |
//! | --- | --- | --- |
//! | no rotation | the CA | the CA |
//! | announced | old and new | old, because agents may not have read the new CA yet |
//! | signing | new and old | new; certificates of the old CA are still in use |
//!
//! The state is in the Secret, so any aggregator can perform the next step. This module does no
//! I/O.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use jiff::Timestamp;
use swimlet_kube_io::KeptCa;
use swimlet_transport::Authority;

use swimlet_member::Lifetimes;

const PEM_END: &str = "-----END CERTIFICATE-----";

/// Which CAs are trusted, and which signs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Announced,
    Signing,
}

/// A rotation in progress. Its annotation reads `announced since 2026-12-18T04:00:00Z`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Rotation {
    stage: Stage,
    since: Timestamp,
}

/// The inputs that decide whether the next step is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Inputs<'a> {
    pub(super) now: Timestamp,
    /// How long this process has observed the current stage, by its monotonic clock.
    pub(super) observed_for: Duration,
    /// Whether an operator has requested a rotation.
    pub(super) rotation_requested: bool,
    pub(super) lifetimes: &'a Lifetimes,
}

/// Returns the Secret's next contents, or `None` if no step is due.
///
/// # Errors
///
/// If the stored rotation state is invalid, or `new_ca` fails.
pub(super) fn step(
    stored: &KeptCa,
    inputs: Inputs<'_>,
    new_ca: impl FnOnce() -> anyhow::Result<Authority>,
) -> anyhow::Result<Option<KeptCa>> {
    let Some(rotation) = &stored.rotation else {
        if !inputs.rotation_requested && !expires_soon(stored, inputs) {
            return Ok(None);
        }
        return begin(stored, inputs.now, &new_ca()?).map(Some);
    };
    let Rotation { stage, since } = rotation.parse()?;
    let min_duration = match stage {
        Stage::Announced => inputs.lifetimes.announced,
        Stage::Signing => inputs.lifetimes.overlap,
    };
    // One wrong wall clock must not advance the rotation, so this process must also have observed
    // the stage for long enough.
    let waited = inputs.now.duration_since(since).unsigned_abs();
    if inputs.now < since || waited < min_duration || inputs.observed_for < inputs.lifetimes.seen {
        return Ok(None);
    }
    match stage {
        Stage::Announced => promote(stored, inputs.now).map(Some),
        Stage::Signing => Ok(Some(retire(stored))),
    }
}

/// Appends the new CA to the bundle. The old one still signs.
fn begin(stored: &KeptCa, now: Timestamp, new: &Authority) -> anyhow::Result<KeptCa> {
    let mut certificates = split(&stored.certificates);
    certificates.extend(split(&new.pem()));
    Ok(KeptCa {
        certificates: certificates.concat(),
        next_key: Some(new.key_pem()),
        rotation: Some(annotation(Stage::Announced, now)),
        ..stored.clone()
    })
}

/// Moves the new CA to the front of the bundle, and signs with its key.
fn promote(stored: &KeptCa, now: Timestamp) -> anyhow::Result<KeptCa> {
    let mut certificates = split(&stored.certificates);
    let key = stored.next_key.as_deref().unwrap_or_default();
    let is_new = |certificate: &String| Authority::from_pem(certificate, key).is_ok();
    let Some(new) = certificates.iter().position(is_new) else {
        anyhow::bail!("next.key does not match any certificate in ca.crt");
    };
    certificates[..=new].rotate_right(1);
    Ok(KeptCa {
        certificates: certificates.concat(),
        key: key.to_owned(),
        next_key: None,
        rotation: Some(annotation(Stage::Signing, now)),
    })
}

/// Removes the old CA, which [`promote`] left in second place.
fn retire(stored: &KeptCa) -> KeptCa {
    let mut certificates = split(&stored.certificates);
    if certificates.len() > 1 {
        certificates.remove(1);
    }
    KeptCa {
        certificates: certificates.concat(),
        next_key: None,
        rotation: None,
        ..stored.clone()
    }
}

fn expires_soon(stored: &KeptCa, inputs: Inputs<'_>) -> bool {
    // An invalid CA is reported when the manager activates it.
    Authority::from_pem(&stored.certificates, &stored.key).is_ok_and(|authority| {
        let expires = Timestamp::try_from(authority.expires()).unwrap_or(Timestamp::MAX);
        expires.duration_since(inputs.now).as_secs()
            < inputs.lifetimes.renewed_before.as_secs() as i64
    })
}

/// Splits a PEM bundle into certificates that each end with a newline.
fn split(bundle: &str) -> Vec<String> {
    let certificates = bundle.split_inclusive(PEM_END);
    let complete = certificates.filter(|certificate| certificate.ends_with(PEM_END));
    complete
        .map(|certificate| format!("{}\n", certificate.trim_start()))
        .collect()
}

fn annotation(stage: Stage, since: Timestamp) -> String {
    Rotation { stage, since }.to_string()
}

impl fmt::Display for Rotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stage = match self.stage {
            Stage::Announced => "announced",
            Stage::Signing => "signing",
        };
        write!(f, "{stage} since {:.0}", self.since)
    }
}

impl FromStr for Rotation {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let parse = || {
            let (stage, since) = text.split_once(" since ")?;
            let stage = match stage {
                "announced" => Stage::Announced,
                "signing" => Stage::Signing,
                _ => return None,
            };
            let since = since.parse().ok()?;
            Some(Self { stage, since })
        };
        parse().ok_or_else(|| {
            anyhow::anyhow!(
                "invalid annotation {}={text:?}; restore its previous value, or remove it to keep \
                 the current certificates",
                swimlet_kube_io::ROTATION_ANNOTATION
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + seconds).unwrap()
    }

    fn authority() -> Authority {
        Authority::new(&"test".parse().unwrap()).unwrap()
    }

    fn stored(authority: &Authority) -> KeptCa {
        KeptCa {
            certificates: authority.pem(),
            key: authority.key_pem(),
            ..KeptCa::default()
        }
    }

    const LIFETIMES: Lifetimes = Lifetimes {
        announced: Duration::from_secs(100),
        overlap: Duration::from_secs(1_000),
        seen: Duration::from_secs(10),
        ..Lifetimes::SHIPPED
    };

    fn inputs(now: i64, observed_for: u64, rotation_requested: bool) -> Inputs<'static> {
        Inputs {
            now: at(now),
            observed_for: Duration::from_secs(observed_for),
            rotation_requested,
            lifetimes: &LIFETIMES,
        }
    }

    /// Links survive only if both CAs are trusted from before the new one signs until the old one's
    /// certificates have expired.
    #[test]
    fn new_ca_is_trusted_before_it_signs_and_old_ca_is_removed_last() {
        let (old, new) = (authority(), authority());
        let none = || -> anyhow::Result<Authority> { panic!("no CA should be created") };
        let steady = stored(&old);
        assert!(
            step(&steady, inputs(0, 900, false), none)
                .unwrap()
                .is_none()
        );

        let pem = (new.pem(), new.key_pem());
        let new_ca = || Ok(Authority::from_pem(&pem.0, &pem.1)?);
        let announced = step(&steady, inputs(0, 0, true), new_ca).unwrap().unwrap();
        assert_eq!(announced.certificates, old.pem() + &new.pem());
        assert_eq!(announced.key, old.key_pem());
        for early in [
            inputs(99, 99, true),
            inputs(5_000, 9, true),
            inputs(-500, 99, true),
        ] {
            assert!(
                step(&announced, early, none).unwrap().is_none(),
                "{early:?}"
            );
        }

        let signing = step(&announced, inputs(100, 10, false), none);
        let signing = signing.unwrap().unwrap();
        assert_eq!(signing.certificates, new.pem() + &old.pem());
        assert_eq!((&signing.key, &signing.next_key), (&new.key_pem(), &None));
        Authority::from_pem(&signing.certificates, &signing.key).unwrap();
        let early = step(&signing, inputs(1_099, 99, false), none);
        assert!(early.unwrap().is_none());

        let done = step(&signing, inputs(1_100, 99, false), none);
        assert_eq!(done.unwrap().unwrap(), stored(&new));
    }

    #[test]
    fn rotation_starts_automatically_a_year_before_expiry() {
        let old = stored(&authority());
        let day = 86_400;
        let now = Timestamp::try_from(swimlet_member::wall_clock()).unwrap();
        let after = |days: i64| Inputs {
            now: now + jiff::SignedDuration::from_secs(days * day),
            ..inputs(0, 0, false)
        };
        let new_ca = || Ok(authority());
        assert!(step(&old, after(9 * 365 - 2), new_ca).unwrap().is_none());
        assert!(step(&old, after(9 * 365 + 2), new_ca).unwrap().is_some());
    }

    /// A Secret that was edited by hand is reported, not overwritten.
    #[test]
    fn a_corrupt_rotation_state_is_an_error() {
        let (old, new) = (authority(), authority());
        let new_ca = || Ok(authority());
        let good = begin(&stored(&old), at(0), &new).unwrap();
        for (key, rotation) in [
            (None, good.rotation.clone()),
            (Some(authority().key_pem()), good.rotation.clone()),
            (good.next_key.clone(), Some("soon".to_owned())),
            (
                good.next_key.clone(),
                Some("announced since Monday".to_owned()),
            ),
        ] {
            let edited = KeptCa {
                next_key: key,
                rotation,
                ..good.clone()
            };
            step(&edited, inputs(9_000, 9_000, false), new_ca).unwrap_err();
        }
    }
}
