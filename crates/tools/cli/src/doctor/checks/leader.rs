//! Whether exactly one aggregator leads, and why none does.

use super::Check;
use crate::doctor::election::fix_for;
use crate::doctor::facts::Facts;
use crate::status::describe_lease;

const NAME: &str = "leader";

pub(super) fn check(facts: &Facts) -> Check {
    let statuses = facts
        .discovery
        .aggregators
        .iter()
        .filter_map(|aggregator| aggregator.status.as_ref());
    let leaders: Vec<&str> = statuses
        .filter(|status| status.leads)
        .map(|status| status.name.as_str())
        .collect();
    let inspect = format!(
        "kubectl -n {} get lease {} -o yaml",
        facts.namespace, facts.lease_name
    );
    let Some(lease) = &facts.discovery.lease else {
        // A standby that responds, or an error of the election, shows that there is no leader.
        let may_lead = facts
            .discovery
            .best_status()
            .is_none_or(|status| status.leads);
        if facts.discovery.is_lease_unknown && may_lead && facts.election_errors.is_empty() {
            return Check::unknown(NAME, "the leader election Lease cannot be read");
        }
        let reason = "the leader election Lease is missing or cannot be read";
        return failure(facts, reason.to_owned(), inspect);
    };
    match (leaders.as_slice(), facts.renewed) {
        ([one], Some(true)) => Check::ok(NAME, format!("{one}; the Lease is being renewed")),
        ([], Some(true)) if facts.discovery.is_unknown() => {
            Check::ok(NAME, format!("{} is renewing the Lease", lease.holder))
        }
        (leaders, None) if leaders.len() == 1 || facts.discovery.may_have_leader() => {
            Check::unknown(
                NAME,
                "cannot read the Lease again to see that it is renewed",
            )
        }
        ([one], _) => Check::warning(
            NAME,
            format!(
                "{one} reports that it is the leader, but the Lease was not renewed during this \
                 check"
            ),
        )
        .next(inspect),
        ([], Some(true)) => Check::warning(
            NAME,
            format!(
                "{} is renewing the Lease, but does not respond as the leader",
                lease.holder
            ),
        )
        .next(inspect),
        ([], _) => {
            let reason = format!("{}. {}", describe_lease(&facts.discovery), facts.fallback());
            failure(facts, reason, inspect)
        }
        (several, _) => Check::warning(
            NAME,
            format!(
                "{} each report being the leader. A failover may be in progress, and preconditions \
                 guard every write; run this check again",
                several.join(" and ")
            ),
        )
        .next(inspect),
    }
}

fn failure(facts: &Facts, mut reason: String, inspect: String) -> Check {
    let errors = Vec::from_iter(facts.election_errors.iter().map(String::as_str));
    if !errors.is_empty() {
        reason = format!("{reason}. The aggregators report: {}", errors.join("; "));
    }
    let fix = errors
        .iter()
        .find_map(|error| fix_for(error, &facts.namespace, &facts.apply_command()));
    Check::failed(NAME, reason).next(fix.unwrap_or(inspect))
}
