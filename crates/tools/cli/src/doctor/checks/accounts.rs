//! The checks for ServiceAccounts and bindings that a GitOps sync or a cleanup has replaced or deleted.

use jiff::SignedDuration;

use crate::aggregators::AggregatorPod;
use crate::doctor::election::{ApiError, renew_tokens};
use crate::doctor::facts::Facts;
use crate::doctor::{Check, Health};

const NAME: &str = "service accounts";
/// A token lasts an hour, and the kubelet replaces it after 48 minutes.
const TOKENS_RENEWED_WITHIN: SignedDuration = SignedDuration::from_hours(1);

/// Returns only the checks that do not pass.
pub(super) fn checks(facts: &Facts) -> impl Iterator<Item = Check> + use<> {
    let checks = if facts.workloads.lacks_aggregators {
        [None, None]
    } else {
        [accounts(facts), bindings(facts)]
    };
    checks.into_iter().flatten()
}

/// A token is bound to its account's UID, so it does not work for a new account of the same name.
fn accounts(facts: &Facts) -> Option<Check> {
    let created = facts.accounts.created.as_ref()?;
    let is_rejected = aggregators_report(facts, ApiError::Unauthorized);
    let (mut missing, mut replaced) = (Vec::new(), Vec::new());
    for (account, oldest_pod) in &facts.workloads.oldest_pods {
        let Some(created) = created.get(account) else {
            missing.push(account.as_str());
            continue;
        };
        let is_recent = facts.now.duration_since(*created) < TOKENS_RENEWED_WITHIN;
        if created > oldest_pod && is_recent {
            replaced.push(account.as_str());
        }
    }
    if !missing.is_empty() {
        let reason = format!(
            "deleted: {}. Create them again, and then restart their pods",
            missing.join(", ")
        );
        return Some(Check::failed(NAME, reason).next(facts.apply_command()));
    }
    (!replaced.is_empty()).then(|| {
        let reason = format!(
            "re-created, and so younger than their pods: {}. The API server rejects those pods' \
             tokens for up to 48 minutes. Let no sync replace the ServiceAccounts",
            replaced.join(", ")
        );
        let health = if is_rejected {
            Health::Failed
        } else {
            Health::Warning
        };
        Check::new(NAME, health, reason).next(renew_tokens(&facts.namespace))
    })
}

/// Other bindings may grant the same permissions, so a missing one counts only with a denial.
fn bindings(facts: &Facts) -> Option<Check> {
    let missing = &facts.accounts.missing_bindings;
    let status = facts.discovery.best_status();
    let permissions = status.and_then(|status| status.edge.missing_rights.as_ref());
    let is_denied = permissions.is_some_and(|missing| !missing.is_empty())
        || aggregators_report(facts, ApiError::Denied);
    (is_denied && !missing.is_empty()).then(|| {
        let reason = format!(
            "the aggregators lack permissions, and these are missing: {}",
            missing.join(", ")
        );
        Check::failed("bindings", reason).next(facts.apply_command())
    })
}

/// Whether an aggregator's own request to the API server failed with this error.
fn aggregators_report(facts: &Facts, wanted: ApiError) -> bool {
    let pods = facts.discovery.aggregators.iter();
    let reviews = pods.filter_map(AggregatorPod::own_error);
    let mut errors = reviews.chain(facts.election_errors.iter().map(String::as_str));
    errors.any(|error| ApiError::quoted_in(error) == Some(wanted))
}
