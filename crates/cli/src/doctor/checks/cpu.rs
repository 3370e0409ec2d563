//! The checks for an overloaded leader, and for the CPU limits that can cause one.

use super::{APPLY, Check};
use crate::doctor::cpu_limit::{CpuLimit, Origin};
use crate::doctor::facts::Facts;
use crate::text::count;

pub(super) const NAME: &str = "CPU";

pub(super) fn checks(facts: &Facts) -> impl Iterator<Item = Check> {
    let overload = facts.overload.iter();
    let limits = facts.workloads.cpu_limits.iter();
    overload
        .map(|overload| Check::warning(NAME, overload.to_string()).next(APPLY))
        .chain(limits.map(|(limit, pods)| limited(limit, *pods, &facts.namespace)))
}

fn limited(limit: &CpuLimit, pods: u64, namespace: &str) -> Check {
    let component = &limit.component;
    let found = format!(
        "a CPU limit of {} on {} can delay detection when many nodes fail",
        limit.quantity,
        count(pods, &format!("{component} pod"))
    );
    match limit.origin {
        Origin::Manifest => {
            let cure = format!("Remove it (Helm: {component}.resources)");
            Check::warning(NAME, format!("{found}. {cure}")).next(APPLY)
        }
        Origin::LimitRange => {
            let cure =
                "A LimitRange set it: remove its default and max for CPU, and restart the pods";
            Check::warning(NAME, format!("{found}. {cure}"))
                .next(format!("kubectl -n {namespace} edit limitranges"))
        }
    }
}
