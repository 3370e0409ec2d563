//! The check for failed nodes whose pods are still Ready.

use super::name_list;
use crate::doctor::Check;
use crate::doctor::facts::Facts;
use crate::text::{as_u64, count};

pub(super) fn pending(facts: &Facts) -> Check {
    let name = "pods";
    match &facts.pods_pending {
        Some(Err(fault)) => Check::unknown(
            name,
            format!("cannot check the pods of marked nodes without a leader: {fault}"),
        ),
        Some(Ok(nodes)) if !nodes.is_empty() => {
            let reason = format!(
                "{} marked, pods pending; they are still Ready and in their Services: {}",
                count(as_u64(nodes.len()), "node"),
                name_list(nodes)
            );
            Check::warning(name, reason).next(format!("swimlet mark-pods -n {}", facts.namespace))
        }
        _ => Check::ok(name, "no marked node has Ready pods"),
    }
}
