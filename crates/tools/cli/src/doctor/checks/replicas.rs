//! The check that the leader may find out which pods are replicas.

use crate::doctor::Check;
use crate::doctor::facts::Facts;

const NAME: &str = "replicas";

/// Returns no check for a release that has no replicas.
pub(super) fn check(facts: &Facts) -> Option<Check> {
    let access = facts.workload_access.as_ref()?;
    Some(match access.missing_rights.as_deref() {
        None => Check::unknown(NAME, "the aggregator cannot check its permissions"),
        Some([]) => Check::ok(NAME, "the aggregators may read which pods are replicas"),
        Some(missing) => {
            let reason = format!(
                "the aggregators are not allowed to: {}. A failed node's pods may then \
                 stay in their Services until the second step, which marks its Node",
                missing.join("; ")
            );
            Check::warning(NAME, reason).next(facts.apply_command())
        }
    })
}
