//! Tests of the check for blocked rollouts.

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, from_value, json};

use super::super::rollouts::BlockedRollout;
use super::*;

const AGENT: &str = "swimlet-agent";

fn pod(owner: &str, node: &str, is_old: bool) -> Pod {
    let metadata =
        json!({"ownerReferences": [{"name": owner}], "deletionTimestamp": is_old.then(now)});
    from_value(json!({"metadata": metadata, "spec": {"nodeName": node}})).unwrap()
}

fn rollout(limit: &Value, updated: i32, desired: i32, stranded: &[Pod]) -> Option<BlockedRollout> {
    let set = json!({
        "metadata": {"name": AGENT},
        "spec": {"updateStrategy": {"rollingUpdate": {"maxUnavailable": limit}}},
        "status": {"desiredNumberScheduled": desired, "updatedNumberScheduled": updated},
    });
    BlockedRollout::of(&from_value(set).unwrap(), stranded)
}

#[test]
fn a_blocked_rollout_is_reported_with_its_node() {
    let blocked = rollout(&json!("5%"), 0, 6, &[pod(AGENT, "node-6", true)]);
    let words = [AGENT, "5 more pods", ": node-6.", "back to 5%"];
    assert_only_finding("rollout", Health::Warning, &words, |facts| {
        facts.blocked_rollouts.extend(blocked);
    });
}

#[test]
fn a_rollout_is_blocked_only_if_down_nodes_use_up_its_limit_while_others_wait() {
    let (old, new) = (|| pod(AGENT, "a", true), || pod(AGENT, "b", false));
    for (limit, updated, desired, stranded, needed) in [
        (json!("5%"), 0, 20, vec![old()], Some(2)),
        (json!("5%"), 0, 21, vec![old()], None),
        (json!("5%"), 1, 21, vec![old(), new()], Some(4)),
        (json!(2), 0, 6, vec![old()], None),
        (json!(1), 5, 6, vec![old()], None),
        (json!(1), 5, 6, vec![new()], Some(2)),
        (json!(1), 0, 6, vec![pod("other", "a", true)], None),
        (json!(0), 0, 6, vec![old()], None),
    ] {
        let found = rollout(&limit, updated, desired, &stranded).map(|blocked| blocked.needed);
        assert_eq!(found, needed, "{limit}, {updated} of {desired}");
    }
}
