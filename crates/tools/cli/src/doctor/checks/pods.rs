//! The check for failed nodes whose pods are still Ready.

use super::name_list;
use crate::doctor::Check;
use crate::doctor::facts::Facts;
use crate::down::describe_refusal;
use crate::text::{as_u64, count};

pub(super) fn pending(facts: &Facts) -> Check {
    let name = "pods";
    if let Some(refused) = (facts.down.as_ref()).and_then(|down| down.refused_pod.as_ref()) {
        let runbook = "see docs/operate/alerts.md#swimletpodmarkrefused";
        return Check::failed(name, describe_refusal(refused)).next(runbook);
    }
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
