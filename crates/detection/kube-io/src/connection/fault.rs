//! Turns kube's errors into faults, without any credential that they quote.

use std::time::Duration;

use kube::client::{AuthError, RustlsTlsError};
use kube::config::{KubeconfigError, LoadDataError};
use kube::core::Status;
pub use swimlet_kube_logic::Fault;

/// Classifies an error.
#[must_use]
pub fn fault_of(error: kube::Error) -> Fault {
    match error {
        kube::Error::Api(status) => fault_of_status(*status),
        other => Fault::Transport(truncate(&with_causes(&without_credentials(other)))),
    }
}

pub(crate) fn fault_of_status(status: Status) -> Fault {
    let after = status
        .details
        .as_ref()
        .map(|details| details.retry_after_seconds)
        .filter(|seconds| *seconds > 0)
        .map(|seconds| Duration::from_secs(seconds.into()));
    let message = truncate(&status.message);
    match status.code {
        401 => Fault::Unauthorized { message },
        403 => Fault::Forbidden { message },
        404 => Fault::NotFound,
        409 if status.reason == "AlreadyExists" => Fault::AlreadyExists,
        409 => Fault::Conflict,
        410 => Fault::Expired,
        code @ (429 | 500..) => Fault::Busy {
            code,
            message,
            after,
        },
        code => Fault::Refused { code, message },
    }
}

/// Awaits a call with the timeout `limit`.
///
/// # Errors
/// The call's error, or [`Fault::Timeout`].
pub async fn timed<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, Fault> {
    match tokio::time::timeout(limit, call).await {
        Ok(result) => result.map_err(fault_of),
        Err(_) => Err(Fault::Timeout(limit)),
    }
}

/// Replaces those of kube's errors that quote a credential, or text that may be one.
pub(crate) fn without_credentials(error: kube::Error) -> kube::Error {
    use kube::Error;
    let message = match &error {
        Error::Auth(error) => auth_message(error),
        Error::Service(error) => error.downcast_ref().and_then(auth_message),
        Error::ProxyProtocolUnsupported { .. } | Error::ProxyProtocolDisabled { .. } => {
            Some("the proxy's scheme must be http, https, socks5 or socks5h".to_owned())
        }
        Error::RustlsTls(RustlsTlsError::InvalidIdentityPem(_)) => {
            Some("the client certificate or key is not valid PEM".to_owned())
        }
        // The path may be a key under the wrong field name.
        Error::InferKubeconfig(KubeconfigError::LoadClientKey(LoadDataError::ReadFile(why, _))) => {
            Some(format!(
                "cannot read the file in the kubeconfig's client-key: {why}"
            ))
        }
        // serde quotes a string that it did not expect, which may be from a Secret.
        Error::SerdeError(error) => {
            let text = error.to_string();
            let around = text.split_once('"').zip(text.rsplit_once('"'));
            around.map(|((before, _), (_, after))| format!("{before}(hidden){after}"))
        }
        _ => None,
    };
    message.map_or(error, |message| Error::Service(message.into()))
}

fn auth_message(error: &AuthError) -> Option<String> {
    Some(match error {
        AuthError::AuthExecRun { out, .. } => {
            format!(
                "the command of the kubeconfig's auth provider failed ({})",
                out.status
            )
        }
        AuthError::AuthExecParse(_) | AuthError::MalformedTokenExpirationDate(_) => {
            "the kubeconfig's auth provider gave an invalid credential".to_owned()
        }
        AuthError::ReadTokenFile(why, _) => format!("cannot read the token file: {why}"),
        _ => return None,
    })
}

/// Formats an error with its causes, because the outermost messages of kube and hyper are vague.
fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let message = inner.to_string();
        if !text.contains(&message) {
            text.push_str(": ");
            text.push_str(&message);
        }
        cause = inner.source();
    }
    text
}

fn truncate(message: &str) -> String {
    message.chars().take(256).collect()
}
