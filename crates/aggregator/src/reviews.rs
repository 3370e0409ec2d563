//! Who may read `/v1`: a TokenReview says who calls, a SubjectAccessReview whether he may
//! (docs/adr/0019).
//!
//! Anybody who reaches the port can make us ask the API server, so what is asked is bounded: a
//! few reviews at a time, a few a second, and each answer counts for a while.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use k8s_openapi::api::authentication::v1::UserInfo;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use kube::api::{Api, PostParams};
use swimlet_cluster::fault::timed;
use swimlet_cluster::tokens::{self, TokenError};
use swimlet_protocol::{Moment, RateLimiter};
use swimlet_telemetry::Clock;
use tokio::sync::Semaphore;

use swimlet_api::v1;

/// Longest wait for the second review.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(3);
/// Callers that are reviewed at a time.
const AT_ONCE: usize = 4;
/// New tokens a second on average, and at once after a quiet time. A person needs one a command;
/// a stranger who tries tokens costs the API server no more than this.
const REVIEWS_PER_SECOND: u32 = 5;
const BURST: u32 = 20;
/// How long a permission counts, and so how long a revoked one is honoured: as long as the API
/// server's own cache of webhook answers at its shortest.
const GRANTED_FOR: Duration = Duration::from_secs(30);
/// How long a refusal counts. Short, because people mend their rights and try again.
const REFUSED_FOR: Duration = Duration::from_secs(5);
/// Callers remembered.
const KNOWN_MAX: usize = 64;
/// Longer than any ServiceAccount's token, which have 1 to 2 KB.
const TOKEN_BYTES_MAX: usize = 8_192;

/// Why somebody may not read `/v1`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    /// No token, or none that could be one.
    #[error(
        "no token: send a token for the audience {audience:?} in the {header} header, as `swimlet \
         status` does",
        audience = v1::AUDIENCE,
        header = v1::TOKEN_HEADER
    )]
    NoToken,
    /// The API server does not know the token, or it is for somebody else.
    #[error(transparent)]
    Unknown(TokenError),
    /// The caller is known, and has no right to it.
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
    /// Too many new callers at once.
    #[error("too many token reviews in progress; try again in a second")]
    Busy,
    /// The API server gave no answer.
    #[error("the aggregator cannot verify the token: {0}")]
    Unreviewed(String),
}

/// Reviews callers, and remembers the answers for a while.
pub(super) struct Reviews {
    client: kube::Client,
    /// The namespace in which the permission is asked for.
    namespace: String,
    clock: Clock,
    gate: Mutex<Gate>,
    under_way: Semaphore,
}

/// What is known of callers, and how many more may be reviewed.
#[derive(Debug)]
struct Gate {
    known: BTreeMap<String, Known>,
    limiter: RateLimiter,
}

#[derive(Clone, Debug)]
struct Known {
    until: Moment,
    verdict: Result<(), Refusal>,
}

impl Reviews {
    /// Reviews through `client`, for a permission in `namespace`.
    pub(super) fn new(client: kube::Client, namespace: String) -> Self {
        Self {
            client,
            namespace,
            clock: Clock::start(),
            gate: Mutex::new(Gate::new()),
            under_way: Semaphore::new(AT_ONCE),
        }
    }

    /// Whether whoever sent this token may read `/v1`.
    pub(super) async fn check(&self, token: Option<&str>) -> Result<(), Refusal> {
        let fits = |token: &&str| !token.is_empty() && token.len() <= TOKEN_BYTES_MAX;
        let token = token.filter(fits).ok_or(Refusal::NoToken)?;
        if let Some(verdict) = self.gate().look(self.clock.now(), token) {
            return verdict;
        }
        let Ok(_permit) = self.under_way.try_acquire() else {
            return Err(Refusal::Busy);
        };
        let verdict = self.review(token).await;
        self.gate().learn(self.clock.now(), token, &verdict);
        verdict
    }

    async fn review(&self, token: &str) -> Result<(), Refusal> {
        let user = self.authenticate(token).await?;
        let name = user.username.clone().unwrap_or_default();
        if self.authorize(user).await? {
            return Ok(());
        }
        Err(Refusal::Forbidden {
            user: name,
            namespace: self.namespace.clone(),
        })
    }

    async fn authenticate(&self, token: &str) -> Result<UserInfo, Refusal> {
        let reviewed = tokens::review(&self.client, token, v1::AUDIENCE).await;
        reviewed.map_err(|error| match error {
            TokenError::Unreviewed(fault) => Refusal::Unreviewed(fault.to_string()),
            other => Refusal::Unknown(other),
        })
    }

    async fn authorize(&self, user: UserInfo) -> Result<bool, Refusal> {
        let text = |text: &str| Some(text.to_owned());
        let review = SubjectAccessReview {
            spec: SubjectAccessReviewSpec {
                user: user.username,
                groups: user.groups,
                uid: user.uid,
                extra: user.extra,
                resource_attributes: Some(ResourceAttributes {
                    namespace: text(&self.namespace),
                    verb: text("get"),
                    group: text(v1::GROUP),
                    resource: text(v1::RESOURCE),
                    ..ResourceAttributes::default()
                }),
                ..SubjectAccessReviewSpec::default()
            },
            ..SubjectAccessReview::default()
        };
        let api: Api<SubjectAccessReview> = Api::all(self.client.clone());
        let params = PostParams::default();
        let answer = timed(REVIEW_TIMEOUT, api.create(&params, &review)).await;
        let answer = answer.map_err(|fault| Refusal::Unreviewed(fault.to_string()))?;
        Ok(answer.status.is_some_and(|status| status.allowed))
    }

    fn gate(&self) -> std::sync::MutexGuard<'_, Gate> {
        // Every critical section leaves a whole gate behind.
        self.gate.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Refusal {
    /// The name by which it is counted.
    pub(super) const fn as_str(&self) -> &'static str {
        match self {
            Self::NoToken => "no_token",
            Self::Unknown(_) => "unknown",
            Self::Forbidden { .. } => "forbidden",
            Self::Busy => "busy",
            Self::Unreviewed(_) => "unreviewed",
        }
    }
}

impl Gate {
    fn new() -> Self {
        Self {
            known: BTreeMap::new(),
            limiter: RateLimiter::new(Duration::from_secs(1) / REVIEWS_PER_SECOND, BURST),
        }
    }

    /// What is known of this caller; `None` if it may be reviewed now, which is counted.
    fn look(&mut self, now: Moment, token: &str) -> Option<Result<(), Refusal>> {
        if let Some(known) = self.known.get(token).filter(|known| known.until > now) {
            return Some(known.verdict.clone());
        }
        (!self.limiter.try_take(now, 1)).then_some(Err(Refusal::Busy))
    }

    /// Remembers an answer. That there was none is no answer.
    fn learn(&mut self, now: Moment, token: &str, verdict: &Result<(), Refusal>) {
        let lasts = match verdict {
            Ok(()) => GRANTED_FOR,
            Err(Refusal::Unknown(_) | Refusal::Forbidden { .. }) => REFUSED_FOR,
            Err(_) => return,
        };
        self.known.retain(|_, known| known.until > now);
        if self.known.len() >= KNOWN_MAX {
            let first = self.known.iter().min_by_key(|(_, known)| known.until);
            if let Some(first) = first.map(|(token, _)| token.clone()) {
                self.known.remove(&first);
            }
        }
        let until = now + lasts;
        let verdict = verdict.clone();
        self.known
            .insert(token.to_owned(), Known { until, verdict });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::ORIGIN + Duration::from_millis(ms)
    }

    #[test]
    fn an_answer_counts_for_a_while_and_a_failure_does_not() {
        let mut gate = Gate::new();
        assert_eq!(gate.look(at(0), "good"), None);
        gate.learn(at(0), "good", &Ok(()));
        gate.learn(at(0), "bad", &Err(Refusal::Unknown(TokenError::Unbound)));
        gate.learn(at(0), "unlucky", &Err(Refusal::Unreviewed("away".into())));
        assert_eq!(gate.look(at(4_999), "good"), Some(Ok(())));
        assert!(matches!(gate.look(at(4_999), "bad"), Some(Err(_))));
        assert_eq!(gate.look(at(4_999), "unlucky"), None);
        assert_eq!(gate.look(at(5_000), "bad"), None, "rights may be mended");
        assert_eq!(gate.look(at(30_000), "good"), None, "or revoked");
    }

    /// Guards the API server against a stranger who tries tokens, and the memory too.
    #[test]
    fn strangers_cost_a_bounded_number_of_reviews() {
        let mut gate = Gate::new();
        let mut reviewed = 0;
        for ms in 0..10_000 {
            let token = format!("t{ms}");
            if gate.look(at(ms), &token).is_none() {
                reviewed += 1;
                gate.learn(at(ms), &token, &Err(Refusal::Unknown(TokenError::Unbound)));
            }
        }
        assert_eq!(reviewed, BURST + 10 * REVIEWS_PER_SECOND - 1);
        assert!(gate.known.len() <= KNOWN_MAX);
        gate.learn(at(10_000), "friend", &Ok(()));
        assert_eq!(gate.look(at(10_001), "friend"), Some(Ok(())), "not drowned");
    }
}
