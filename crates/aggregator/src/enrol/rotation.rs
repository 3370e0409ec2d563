//! The replacement of the CA, one stage after the other, so that no member notices.
//!
//! | stage | trusted | signs |
//! | --- | --- | --- |
//! | at rest | the CA | the CA |
//! | announced | old and new | old: agents may not have read the new one yet |
//! | signing | new and old | new: certificates of the old one are still about |
//!
//! Any aggregator takes any step, from what is kept in the Secret. Nothing here does I/O.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use jiff::Timestamp;
use swimlet_cluster::KeptCa;
use swimlet_transport::ca::Authority;

use swimlet_member::certificate::Lifetimes;

/// What ends each certificate in a PEM text.
const END: &str = "-----END CERTIFICATE-----";

/// Which CAs are trusted, and which signs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Announced,
    Signing,
}

/// A rotation under way, as it is written down: `announced since 2026-12-18T04:00:00Z`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Rotation {
    stage: Stage,
    since: Timestamp,
}

/// What an aggregator knows when it looks whether a step is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Look<'a> {
    pub(super) now: Timestamp,
    /// How long this process has seen the present stage, by its own clock.
    pub(super) seen: Duration,
    /// Whether somebody asks for a new CA.
    pub(super) asked: bool,
    pub(super) lifetimes: &'a Lifetimes,
}

/// What is to take the place of `kept`, if a step is due. `make` makes the new CA.
///
/// # Errors
/// If the rotation cannot go on as it was written down, or no CA can be made.
pub(super) fn step(
    kept: &KeptCa,
    look: Look<'_>,
    make: impl FnOnce() -> anyhow::Result<Authority>,
) -> anyhow::Result<Option<KeptCa>> {
    let Some(rotation) = &kept.rotation else {
        if !look.asked && !ends_soon(kept, look) {
            return Ok(None);
        }
        return begin(kept, look.now, &make()?).map(Some);
    };
    let Rotation { stage, since } = rotation.parse()?;
    let lasts = match stage {
        Stage::Announced => look.lifetimes.announced,
        Stage::Signing => look.lifetimes.overlap,
    };
    // A wall clock that is wrong must not take a step for all, so this process has waited too.
    let waited = look.now.duration_since(since).unsigned_abs();
    if look.now < since || waited < lasts || look.seen < look.lifetimes.seen {
        return Ok(None);
    }
    match stage {
        Stage::Announced => sign(kept, look.now).map(Some),
        Stage::Signing => Ok(Some(retire(kept))),
    }
}

/// Adds the new CA behind the old one, which still signs.
fn begin(kept: &KeptCa, now: Timestamp, new: &Authority) -> anyhow::Result<KeptCa> {
    let mut certificates = split(&kept.certificates);
    certificates.extend(split(&new.pem()));
    Ok(KeptCa {
        certificates: certificates.concat(),
        next_key: Some(new.key_pem()),
        rotation: Some(written(Stage::Announced, now)),
        ..kept.clone()
    })
}

/// Puts the new CA first.
fn sign(kept: &KeptCa, now: Timestamp) -> anyhow::Result<KeptCa> {
    let mut certificates = split(&kept.certificates);
    let key = kept.next_key.as_deref().unwrap_or_default();
    let is_new = |certificate: &String| Authority::from_pem(certificate, key).is_ok();
    let Some(new) = certificates.iter().position(is_new) else {
        anyhow::bail!("next.key does not match any certificate in ca.crt");
    };
    certificates[..=new].rotate_right(1);
    Ok(KeptCa {
        certificates: certificates.concat(),
        key: key.to_owned(),
        next_key: None,
        rotation: Some(written(Stage::Signing, now)),
    })
}

/// Trusts the old CA no more: the second one, since the new one was put before it.
fn retire(kept: &KeptCa) -> KeptCa {
    let mut certificates = split(&kept.certificates);
    if certificates.len() > 1 {
        certificates.remove(1);
    }
    KeptCa {
        certificates: certificates.concat(),
        next_key: None,
        rotation: None,
        ..kept.clone()
    }
}

fn ends_soon(kept: &KeptCa, look: Look<'_>) -> bool {
    // What is no CA is told by whoever takes it into use.
    Authority::from_pem(&kept.certificates, &kept.key).is_ok_and(|authority| {
        let ends = Timestamp::try_from(authority.expires()).unwrap_or(Timestamp::MAX);
        ends.duration_since(look.now).as_secs() < look.lifetimes.renewed_before.as_secs() as i64
    })
}

/// The certificates of a bundle, each with its line's end.
fn split(bundle: &str) -> Vec<String> {
    let certificates = bundle.split_inclusive(END);
    let whole = certificates.filter(|certificate| certificate.ends_with(END));
    whole
        .map(|certificate| format!("{}\n", certificate.trim_start()))
        .collect()
}

/// As a stage is written down.
fn written(stage: Stage, since: Timestamp) -> String {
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
                swimlet_cluster::trust::ROTATION_ANNOTATION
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

    fn kept(authority: &Authority) -> KeptCa {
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

    fn look(now: i64, seen: u64, asked: bool) -> Look<'static> {
        Look {
            now: at(now),
            seen: Duration::from_secs(seen),
            asked,
            lifetimes: &LIFETIMES,
        }
    }

    /// Guards every member's links: old and new are both trusted before the new one signs, and until
    /// nothing of the old one is left.
    #[test]
    fn the_new_ca_signs_once_all_know_it_and_the_old_one_goes_last() {
        let (old, new) = (authority(), authority());
        let none = || -> anyhow::Result<Authority> { panic!("none is to be made") };
        let at_rest = kept(&old);
        assert!(step(&at_rest, look(0, 900, false), none).unwrap().is_none());

        let pem = (new.pem(), new.key_pem());
        let make = || Ok(Authority::from_pem(&pem.0, &pem.1)?);
        let announced = step(&at_rest, look(0, 0, true), make).unwrap().unwrap();
        assert_eq!(announced.certificates, old.pem() + &new.pem());
        assert_eq!(announced.key, old.key_pem());
        for early in [
            look(99, 99, true),
            look(5_000, 9, true),
            look(-500, 99, true),
        ] {
            assert!(
                step(&announced, early, none).unwrap().is_none(),
                "{early:?}"
            );
        }

        let signing = step(&announced, look(100, 10, false), none);
        let signing = signing.unwrap().unwrap();
        assert_eq!(signing.certificates, new.pem() + &old.pem());
        assert_eq!((&signing.key, &signing.next_key), (&new.key_pem(), &None));
        Authority::from_pem(&signing.certificates, &signing.key).unwrap();
        let early = step(&signing, look(1_099, 99, false), none);
        assert!(early.unwrap().is_none());

        let done = step(&signing, look(1_100, 99, false), none);
        assert_eq!(done.unwrap().unwrap(), kept(&new));
    }

    #[test]
    fn a_ca_is_replaced_by_itself_in_its_last_year() {
        let old = kept(&authority());
        let day = 86_400;
        let now = Timestamp::try_from(swimlet_member::state::wall_clock()).unwrap();
        let after = |days: i64| Look {
            now: now + jiff::SignedDuration::from_secs(days * day),
            ..look(0, 0, false)
        };
        let make = || Ok(authority());
        assert!(step(&old, after(9 * 365 - 2), make).unwrap().is_none());
        assert!(step(&old, after(9 * 365 + 2), make).unwrap().is_some());
    }

    /// Guards a Secret that somebody edited: nothing in it is changed, and the reason is told.
    #[test]
    fn what_was_edited_to_something_else_stands_still() {
        let (old, new) = (authority(), authority());
        let make = || Ok(authority());
        let good = begin(&kept(&old), at(0), &new).unwrap();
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
            step(&edited, look(9_000, 9_000, false), make).unwrap_err();
        }
    }
}
