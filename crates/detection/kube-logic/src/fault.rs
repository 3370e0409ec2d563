//! Errors of API server calls, classified by how the caller should react.

use std::time::Duration;

/// A failed API server call, classified by how to react.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// 409: the object changed since it was read, or has a different UID. Decide again.
    #[error("the object has changed since it was read")]
    Conflict,
    /// 409 with reason `AlreadyExists`: another client created the object first.
    #[error("the object already exists")]
    AlreadyExists,
    /// 404: the object is gone.
    #[error("the object does not exist")]
    NotFound,
    /// 410: the resourceVersion is older than the server's history. List again.
    #[error("the resourceVersion is too old; a new list is required")]
    Expired,
    /// 403: RBAC or admission denied the request. Retrying does not help until the policy changes.
    #[error("forbidden: {message}")]
    Forbidden {
        /// The server's message, which names the user, verb and resource.
        message: String,
    },
    /// 401: the credential is not accepted.
    #[error("the API server rejected the credentials: {message}")]
    Unauthorized {
        /// The server's error message.
        message: String,
    },
    /// 429 or 5xx: the server is overloaded or failing. Retry later.
    #[error("the API server returned {code}: {message}")]
    Busy {
        /// The HTTP status.
        code: u16,
        /// The server's message, truncated to 256 characters.
        message: String,
        /// The server's Retry-After.
        after: Option<Duration>,
    },
    /// Any other error status: the server considers the request invalid.
    #[error("the API server rejected the request with {code}: {message}")]
    Refused {
        /// The HTTP status.
        code: u16,
        /// The server's message, truncated to 256 characters.
        message: String,
    },
    /// The response contains an object that no API server returns, so a proxy is probably at fault.
    #[error("invalid object: {0}")]
    Unusable(String),
    /// The call timed out. A write may still have been applied.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// The connection failed or the response could not be decoded. A write may still have been
    /// applied.
    #[error("no valid response: {0}")]
    Transport(String),
}

impl Fault {
    /// Returns the server's Retry-After delay, if any.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Busy { after, .. } => *after,
            _ => None,
        }
    }

    /// Returns whether a write may have been applied despite this fault.
    ///
    /// That includes 5xx: after a storage timeout, the API server returns 500 or 504 for writes
    /// that etcd later commits.
    #[must_use]
    pub fn leaves_doubt(&self) -> bool {
        match self {
            Self::Timeout(_) | Self::Transport(_) => true,
            Self::Busy { code, .. } => *code >= 500,
            _ => false,
        }
    }

    /// Returns whether the fault is transient, so that a retry may succeed without a configuration
    /// change.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        matches!(
            self,
            Self::Timeout(_) | Self::Transport(_) | Self::Busy { .. }
        )
    }

    /// Returns whether a list may have asked for a resourceVersion that the server's cache has not reached. The
    /// server waits 3 s for it, and then returns 504.
    #[must_use]
    pub const fn may_be_unreached_version(&self) -> bool {
        matches!(self, Self::Timeout(_) | Self::Busy { code: 504, .. })
    }

    /// Returns whether the API server responded.
    #[must_use]
    pub fn is_answer(&self) -> bool {
        !matches!(self, Self::Timeout(_) | Self::Transport(_))
    }
}
