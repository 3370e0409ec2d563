//! Replay protection: remembers which host used each token, so that a stolen token gets no
//! certificate on another host.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

use swimlet_protocol::{Moment, lock};

/// `expirationSeconds` in the agents' manifests.
const TOKEN_LIFETIME: Duration = Duration::from_secs(3_600);
/// One entry for each agent that may enrol within a token's lifetime. Beyond that, the oldest entry
/// is evicted.
const TOKENS_MAX: usize = 20_000;

/// The tokens used at this aggregator. The cache is not shared with the others.
#[derive(Debug, Default)]
pub(super) struct UsedTokens {
    hasher: RandomState,
    by_token: Mutex<BTreeMap<u64, (Moment, IpAddr)>>,
}

impl UsedTokens {
    /// Records that `remote` uses `token`. Returns `false` if another host has already used it.
    ///
    /// The same host may retry, because a response can be lost. An address of the other IP family
    /// counts as the same host.
    pub(super) fn try_use(&self, token: &str, remote: IpAddr, now: Moment) -> bool {
        let token = self.hasher.hash_one(token);
        let mut used_tokens = lock(&self.by_token);
        if let Some((since, first)) = used_tokens.get(&token) {
            let is_other_host = *first != remote && first.is_ipv4() == remote.is_ipv4();
            if is_other_host && now.since(*since) < TOKEN_LIFETIME {
                return false;
            }
        }
        if used_tokens.len() >= TOKENS_MAX {
            used_tokens.retain(|_, (since, _)| now.since(*since) < TOKEN_LIFETIME);
        }
        if used_tokens.len() >= TOKENS_MAX {
            let oldest = used_tokens.iter().min_by_key(|(_, (since, _))| *since);
            let oldest = oldest.map(|(&token, _)| token);
            oldest.and_then(|token| used_tokens.remove(&token));
        }
        used_tokens.insert(token, (now, remote));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_used_token_is_rejected_from_another_host() {
        let used_tokens = UsedTokens::default();
        let at = |s: u64| Moment::from_micros(s * 1_000_000);
        let [host, other_host, host_v6] =
            ["10.0.0.1", "10.0.0.2", "fd00::1"].map(|ip| ip.parse().unwrap());
        assert!(used_tokens.try_use("a", host, at(0)));
        assert!(!used_tokens.try_use("a", other_host, at(1)));
        assert!(used_tokens.try_use("a", host, at(2)), "a retry");
        assert!(used_tokens.try_use("b", other_host, at(3)), "another token");
        assert!(
            used_tokens.try_use("a", host_v6, at(4)),
            "the other IP family"
        );
    }

    #[test]
    fn the_cache_is_bounded_and_keeps_the_newest_token() {
        let used_tokens = UsedTokens::default();
        let ip = |index: u32| IpAddr::V4(index.into());
        let last = u32::try_from(TOKENS_MAX).unwrap() + 100;
        for index in 0..=last {
            let now = Moment::from_micros(u64::from(index));
            assert!(used_tokens.try_use(&index.to_string(), ip(index), now));
        }
        assert_eq!(used_tokens.by_token.lock().unwrap().len(), TOKENS_MAX);
        assert!(!used_tokens.try_use(
            &last.to_string(),
            ip(0),
            Moment::from_micros(u64::from(last))
        ));
    }
}
