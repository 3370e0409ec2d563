//! Why an aggregator returned no answer to a query.

use serde::Serialize;

use crate::cluster::Response;
use crate::pod_fault::Stage;

/// In the JSON output, it is only its text.
#[derive(Clone, Debug, Serialize, thiserror::Error)]
#[serde(transparent)]
#[error("{why}")]
pub(crate) struct QueryError {
    pub(crate) why: String,
    #[serde(skip)]
    pub(crate) kind: ErrorKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// Kubernetes reports that its pod does not run.
    NotRunning(Stage),
    /// The aggregator did not respond, or not as a working one does.
    Failed,
    /// It responds with 503, as while it starts or cannot review the token. The text quotes it.
    Unavailable,
    /// The API server's proxy does not reach its `/v1`.
    Unreachable,
    /// The user lacks the permission to use the pod proxy.
    Forbidden,
    /// The aggregator does not accept the token, or a rate limit applies.
    Refused,
}

impl ErrorKind {
    pub(crate) fn because(self, why: impl Into<String>) -> QueryError {
        QueryError {
            why: why.into(),
            kind: self,
        }
    }

    /// Whether the aggregator may be working nevertheless.
    pub(super) const fn is_inconclusive(self) -> bool {
        matches!(self, Self::Unreachable | Self::Forbidden | Self::Refused)
    }
}

/// Says why a response is not the requested one. `proxy_failed` describes a failure of the proxy.
pub(super) fn of_response(
    response: &Response,
    path: &str,
    from_aggregator: bool,
    proxy_failed: impl FnOnce(String) -> QueryError,
) -> QueryError {
    use ErrorKind::{Failed, Forbidden, Refused, Unavailable};
    let message = response.status().unwrap_or_else(|| response.text());
    match (from_aggregator, response.code) {
        (true, 404) => Failed.because(format!("it is too old for /v1/{path}; upgrade it")),
        (_, 429) | (true, 401 | 403) => {
            Refused.because(format!("the query was refused: {message}"))
        }
        (true, 503) => Unavailable.because(message),
        (true, _) => Failed.because(format!("it rejected the request: {message}")),
        (false, 403) if response.status().is_some() => {
            Forbidden.because(format!("the API server forbids proxying to it: {message}"))
        }
        (false, 200 | 403 | 404) => Failed.because(format!(
            "no aggregator of this or the previous version responded: {message}"
        )),
        (false, _) => proxy_failed(format!("unreachable: {message}")),
    }
}
