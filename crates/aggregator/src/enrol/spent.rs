//! Tokens that gave a certificate, and to whom: somebody who copied one gets none elsewhere.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use swimlet_protocol::Moment;

/// How long a token can be used: `expirationSeconds` in the manifests of the agents.
const LIFE: Duration = Duration::from_secs(3_600);
/// One for each agent that may enrol within that time; beyond it the oldest is forgotten.
const TOKENS_MAX: usize = 20_000;

/// What this aggregator remembers; the others have their own.
#[derive(Debug, Default)]
pub(super) struct SpentTokens {
    hashing: RandomState,
    by_token: Mutex<BTreeMap<u64, (Moment, IpAddr)>>,
}

impl SpentTokens {
    /// Notes that `token` gives a certificate to `remote`; `false` if another host had one for it.
    ///
    /// The same host may come again, since an answer may have been lost, and with its address of the
    /// other family.
    pub(super) fn spend(&self, token: &str, remote: IpAddr, now: Moment) -> bool {
        let token = self.hashing.hash_one(token);
        let mut spent = self.by_token.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((since, first)) = spent.get(&token) {
            let another = *first != remote && first.is_ipv4() == remote.is_ipv4();
            if another && now.since(*since) < LIFE {
                return false;
            }
        }
        if spent.len() >= TOKENS_MAX {
            spent.retain(|_, (since, _)| now.since(*since) < LIFE);
        }
        if spent.len() >= TOKENS_MAX {
            let oldest = spent.iter().min_by_key(|(_, (since, _))| *since);
            let oldest = oldest.map(|(&token, _)| token);
            oldest.and_then(|token| spent.remove(&token));
        }
        spent.insert(token, (now, remote));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guards a node's name from whoever copied its token.
    #[test]
    fn a_token_that_gave_a_certificate_gives_none_to_another_host() {
        let spent = SpentTokens::default();
        let at = |s: u64| Moment::from_micros(s * 1_000_000);
        let [here, there, here_too] =
            ["10.0.0.1", "10.0.0.2", "fd00::1"].map(|ip| ip.parse().unwrap());
        assert!(spent.spend("a", here, at(0)));
        assert!(!spent.spend("a", there, at(1)));
        assert!(spent.spend("a", here, at(2)), "its answer was lost");
        assert!(spent.spend("b", there, at(3)), "another token");
        assert!(spent.spend("a", here_too, at(4)), "its other address");
    }

    /// Guards memory from a great many agents, and keeps the newest.
    #[test]
    fn the_memory_of_tokens_is_bounded() {
        let spent = SpentTokens::default();
        let ip = |index: u32| IpAddr::V4(index.into());
        let last = u32::try_from(TOKENS_MAX).unwrap() + 100;
        for index in 0..=last {
            let now = Moment::from_micros(u64::from(index));
            assert!(spent.spend(&index.to_string(), ip(index), now));
        }
        assert_eq!(spent.by_token.lock().unwrap().len(), TOKENS_MAX);
        assert!(!spent.spend(
            &last.to_string(),
            ip(0),
            Moment::from_micros(u64::from(last))
        ));
    }
}
