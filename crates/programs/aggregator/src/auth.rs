//! Access control for `/v1`: a TokenReview authenticates the caller, and a SubjectAccessReview
//! authorizes it (docs/adr/0019).
//!
//! Any client that reaches the port can cause API requests. Reviews are therefore limited in
//! concurrency and rate, and their results are cached.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use k8s_openapi::api::authentication::v1::UserInfo;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use kube::api::{Api, PostParams};
use swimlet_kube_io::{TokenError, review_token, timed};
use swimlet_process::Clock;
use swimlet_protocol::{Moment, RateLimiter, lock};
use tokio::sync::Semaphore;

use swimlet_api::v1;

/// The timeout of the SubjectAccessReview.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of concurrent reviews.
const CONCURRENCY: usize = 4;
/// The rate limit for uncached tokens. A CLI command needs one review, and a client that guesses
/// tokens cannot cost the API server more than this.
const REVIEWS_PER_SECOND: u32 = 5;
const BURST: u32 = 20;
/// Also the longest time that a revoked permission is honoured. It equals the API server's shortest
/// cache of webhook results.
const ALLOWED_TTL: Duration = Duration::from_secs(30);
/// Short, because operators fix their permissions and retry.
const DENIED_TTL: Duration = Duration::from_secs(5);
const CACHED_MAX: usize = 64;
/// ServiceAccount tokens have 1 to 2 KB.
const TOKEN_BYTES_MAX: usize = 8_192;

/// Why a request is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    /// The token is missing, empty or too long.
    #[error(
        "no token: send a token for the audience {audience:?} in the {header} header, as `swimlet \
         status` does",
        audience = v1::AUDIENCE,
        header = v1::TOKEN_HEADER
    )]
    NoToken,
    /// The API server rejects the token, or it has another audience.
    #[error(transparent)]
    Unauthenticated(TokenError),
    /// The caller is authenticated, but lacks the permission.
    #[error(
        "{user} is not allowed to get {}.{} in namespace {namespace}; bind the Role swimlet-viewer \
         to it",
        v1::RESOURCE,
        v1::GROUP
    )]
    Forbidden {
        /// The caller's user name.
        user: String,
        /// The namespace in which the permission is missing.
        namespace: String,
    },
    /// The caller is authenticated, but may not report proof.
    #[error(
        "{user} is not allowed to update nodefences/status; only the fencer ends a node mark delay"
    )]
    NotAFencer {
        /// The caller's user name.
        user: String,
    },
    /// The rate limit or the concurrency limit is reached.
    #[error("too many token reviews in progress; try again in a second")]
    Busy,
    /// The review request to the API server failed.
    #[error("the aggregator cannot verify the token: {0}")]
    ReviewFailed(String),
}

/// Authenticates and authorizes callers, and caches the results.
pub(super) struct Authorizer {
    client: kube::Client,
    permission: Permission,
    clock: Clock,
    cache: Mutex<ReviewCache>,
    in_flight: Semaphore,
}

/// What callers must be allowed to do.
enum Permission {
    /// Read `/v1` of the aggregators in this namespace.
    Read(String),
    /// Update the status of `NodeFence` objects, which no kubelet and no operator's role may.
    Fence,
}

/// Cached results by token, and the rate limiter for cache misses.
#[derive(Debug)]
struct ReviewCache {
    entries: BTreeMap<String, CachedResult>,
    limiter: RateLimiter,
}

#[derive(Clone, Debug)]
struct CachedResult {
    until: Moment,
    result: Result<(), Refusal>,
}

impl Authorizer {
    pub(super) fn new(client: kube::Client, namespace: String) -> Self {
        Self::with_permission(client, Permission::Read(namespace))
    }

    /// Returns one that admits only the fencer. It has a cache and a rate limit of its own.
    pub(super) fn for_fencer(&self) -> Self {
        Self::with_permission(self.client.clone(), Permission::Fence)
    }

    fn with_permission(client: kube::Client, permission: Permission) -> Self {
        Self {
            client,
            permission,
            clock: Clock::start(),
            cache: Mutex::new(ReviewCache::new()),
            in_flight: Semaphore::new(CONCURRENCY),
        }
    }

    /// Returns the client for access reviews, whose requests cannot delay a write.
    pub(super) const fn client(&self) -> &kube::Client {
        &self.client
    }

    /// Checks that the bearer of `token` has the permission.
    pub(super) async fn check(&self, token: Option<&str>) -> Result<(), Refusal> {
        let has_valid_length = |token: &&str| !token.is_empty() && token.len() <= TOKEN_BYTES_MAX;
        let token = token.filter(has_valid_length).ok_or(Refusal::NoToken)?;
        if let Some(result) = self.cache().lookup(self.clock.now(), token) {
            return result;
        }
        let Ok(_permit) = self.in_flight.try_acquire() else {
            return Err(Refusal::Busy);
        };
        let result = self.review(token).await;
        self.cache().insert(self.clock.now(), token, &result);
        result
    }

    async fn review(&self, token: &str) -> Result<(), Refusal> {
        let user = self.authenticate(token).await?;
        let name = user.username.clone().unwrap_or_default();
        if self.authorize(user).await? {
            return Ok(());
        }
        Err(match &self.permission {
            Permission::Read(namespace) => Refusal::Forbidden {
                user: name,
                namespace: namespace.clone(),
            },
            Permission::Fence => Refusal::NotAFencer { user: name },
        })
    }

    async fn authenticate(&self, token: &str) -> Result<UserInfo, Refusal> {
        let reviewed = review_token(&self.client, token, v1::AUDIENCE).await;
        reviewed.map_err(|error| match error {
            TokenError::Unreviewed(fault) => Refusal::ReviewFailed(fault.to_string()),
            other => Refusal::Unauthenticated(other),
        })
    }

    async fn authorize(&self, user: UserInfo) -> Result<bool, Refusal> {
        let review = SubjectAccessReview {
            spec: SubjectAccessReviewSpec {
                user: user.username,
                groups: user.groups,
                uid: user.uid,
                extra: user.extra,
                resource_attributes: Some(self.permission.attributes()),
                ..SubjectAccessReviewSpec::default()
            },
            ..SubjectAccessReview::default()
        };
        let api: Api<SubjectAccessReview> = Api::all(self.client.clone());
        let params = PostParams::default();
        let response = timed(REVIEW_TIMEOUT, api.create(&params, &review)).await;
        let response = response.map_err(|fault| Refusal::ReviewFailed(fault.to_string()))?;
        Ok(response.status.is_some_and(|status| status.allowed))
    }

    fn cache(&self) -> std::sync::MutexGuard<'_, ReviewCache> {
        // No critical section leaves the cache inconsistent, so poisoning is harmless.
        lock(&self.cache)
    }
}

impl Permission {
    fn attributes(&self) -> ResourceAttributes {
        let (verb, resource, subresource, namespace) = match self {
            Self::Read(namespace) => ("get", v1::RESOURCE, None, Some(namespace.clone())),
            Self::Fence => ("update", "nodefences", Some("status".to_owned()), None),
        };
        ResourceAttributes {
            namespace,
            verb: Some(verb.to_owned()),
            group: Some(v1::GROUP.to_owned()),
            resource: Some(resource.to_owned()),
            subresource,
            ..ResourceAttributes::default()
        }
    }
}

impl Refusal {
    /// Returns the value of the metric label `outcome`.
    pub(super) const fn as_str(&self) -> &'static str {
        match self {
            Self::NoToken => "no_token",
            Self::Unauthenticated(_) => "unknown",
            Self::Forbidden { .. } | Self::NotAFencer { .. } => "forbidden",
            Self::Busy => "busy",
            Self::ReviewFailed(_) => "unreviewed",
        }
    }
}

impl ReviewCache {
    fn new() -> Self {
        Self {
            entries: BTreeMap::new(),
            limiter: RateLimiter::new(Duration::from_secs(1) / REVIEWS_PER_SECOND, BURST),
        }
    }

    /// Returns the cached result, or `Busy` at the rate limit. `None` permits one review, and is
    /// charged to the limit.
    fn lookup(&mut self, now: Moment, token: &str) -> Option<Result<(), Refusal>> {
        if let Some(entry) = self.entries.get(token).filter(|entry| entry.until > now) {
            return Some(entry.result.clone());
        }
        (!self.limiter.try_take(now, 1)).then_some(Err(Refusal::Busy))
    }

    /// Caches a result. Transient errors are not cached.
    fn insert(&mut self, now: Moment, token: &str, result: &Result<(), Refusal>) {
        let ttl = match result {
            Ok(()) => ALLOWED_TTL,
            Err(Refusal::Unauthenticated(_) | Refusal::Forbidden { .. }) => DENIED_TTL,
            Err(_) => return,
        };
        self.entries.retain(|_, entry| entry.until > now);
        if self.entries.len() >= CACHED_MAX {
            let first = self.entries.iter().min_by_key(|(_, entry)| entry.until);
            if let Some(first) = first.map(|(token, _)| token.clone()) {
                self.entries.remove(&first);
            }
        }
        let until = now + ttl;
        let result = result.clone();
        self.entries
            .insert(token.to_owned(), CachedResult { until, result });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::ORIGIN + Duration::from_millis(ms)
    }

    #[test]
    fn review_results_are_cached_until_their_ttl_and_errors_are_not() {
        let mut cache = ReviewCache::new();
        assert_eq!(cache.lookup(at(0), "good"), None);
        cache.insert(at(0), "good", &Ok(()));
        cache.insert(
            at(0),
            "bad",
            &Err(Refusal::Unauthenticated(TokenError::Unbound)),
        );
        cache.insert(at(0), "unlucky", &Err(Refusal::ReviewFailed("away".into())));
        assert_eq!(cache.lookup(at(4_999), "good"), Some(Ok(())));
        assert!(matches!(cache.lookup(at(4_999), "bad"), Some(Err(_))));
        assert_eq!(cache.lookup(at(4_999), "unlucky"), None);
        assert_eq!(cache.lookup(at(5_000), "bad"), None, "a denial expires");
        assert_eq!(cache.lookup(at(30_000), "good"), None, "a grant expires");
    }

    #[test]
    fn guessed_tokens_cause_a_bounded_number_of_reviews() {
        let mut cache = ReviewCache::new();
        let mut reviewed = 0;
        for ms in 0..10_000 {
            let token = format!("t{ms}");
            if cache.lookup(at(ms), &token).is_none() {
                reviewed += 1;
                cache.insert(
                    at(ms),
                    &token,
                    &Err(Refusal::Unauthenticated(TokenError::Unbound)),
                );
            }
        }
        assert_eq!(reviewed, BURST + 10 * REVIEWS_PER_SECOND - 1);
        assert!(cache.entries.len() <= CACHED_MAX);
        cache.insert(at(10_000), "friend", &Ok(()));
        assert_eq!(
            cache.lookup(at(10_001), "friend"),
            Some(Ok(())),
            "a valid caller is still served"
        );
    }
}
