//! The checks for an overloaded leader, and for the CPU limits that can cause one.

use super::Check;
use crate::doctor::cpu_limit::{CpuLimit, Origin};
use crate::doctor::facts::Facts;
use crate::text::count;

pub(super) const NAME: &str = "CPU";

pub(super) fn checks(facts: &Facts) -> impl Iterator<Item = Check> {
    let overload = facts.overload.iter();
    let limits = facts.workloads.cpu_limits.iter();
    overload
        .map(|overload| Check::warning(NAME, overload.to_string()).next(facts.apply_command()))
        .chain(limits.map(|(limit, pods)| limit_warning(limit, *pods, facts)))
}

fn limit_warning(limit: &CpuLimit, pods: u64, facts: &Facts) -> Check {
    let component = &limit.component;
    let finding = format!(
        "a CPU limit of {} on {} can delay detection when many nodes fail",
        limit.quantity,
        count(pods, &format!("{component} pod"))
    );
    match limit.origin {
        Origin::Manifest => {
            let fix = format!("Remove it (Helm: {component}.resources)");
            Check::warning(NAME, format!("{finding}. {fix}")).next(facts.apply_command())
        }
        Origin::LimitRange => {
            let fix =
                "A LimitRange set it: remove its default and max for CPU, and restart the pods";
            Check::warning(NAME, format!("{finding}. {fix}"))
                .next(format!("kubectl -n {} edit limitranges", facts.namespace))
        }
    }
}
