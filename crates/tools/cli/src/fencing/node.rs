//! One node's policies and fence, for `explain`.

use std::collections::BTreeMap;

use jiff::Timestamp;
use kube::ResourceExt;
use serde::Serialize;
use swimlet_policy::{
    DeviceProblem, Limit, Mode, NodeFence, NodeLivenessPolicy, Profile, UnhealthyCondition, resolve,
};

use super::Fence;
use crate::text::{Page, Tone};

/// The policies and the fence of one node.
#[derive(Debug, Default, Serialize)]
pub(crate) struct NodeFencing {
    /// The policies that select the node; `None` if the cluster has none, or they are not known.
    policies: Option<Vec<Policy>>,
    fence: Option<Fence>,
}

#[derive(Debug, Serialize)]
struct Policy {
    name: String,
    mode: Mode,
    profile: Option<Profile>,
    max_marked: Option<Limit>,
    /// The fencing mode; `None` if the policy has no fencing.
    fencing: Option<Mode>,
    methods: Vec<String>,
    unhealthy_conditions: Vec<UnhealthyCondition>,
    delete_node_after_seconds: Option<u32>,
    /// The node's devices that failed their latest check.
    device_problems: Vec<DeviceProblem>,
}

impl NodeFencing {
    /// `labels` is `None` if the Node could not be read.
    pub(crate) fn of(
        node: &str,
        labels: Option<&BTreeMap<String, String>>,
        policies: &[NodeLivenessPolicy],
        fences: &[NodeFence],
        now: Timestamp,
    ) -> Self {
        let selecting = |labels| {
            let resolved = resolve(policies, labels);
            let selecting = resolved.policies().iter();
            selecting.map(|policy| Policy::of(policy, node)).collect()
        };
        let fence = fences.iter().find(|fence| fence.name_any() == node);
        Self {
            policies: labels.filter(|_| !policies.is_empty()).map(selecting),
            fence: fence.and_then(|fence| Fence::of(fence, now)),
        }
    }

    /// Whether the node has an open fence, a failing device or overlapping policies.
    pub(crate) fn needs_attention(&self) -> bool {
        let policies = self.policies.as_deref().unwrap_or_default();
        self.fence.as_ref().is_some_and(|fence| !fence.has_ended())
            || policies.len() > 1
            || policies
                .iter()
                .any(|policy| !policy.device_problems.is_empty())
    }

    /// Adds the rows for the node's policies.
    pub(crate) fn show_policies(&self, page: &mut Page) {
        let Some(policies) = &self.policies else {
            return;
        };
        for policy in policies {
            page.row("Policy", &policy.describe(), Tone::Plain);
            for problem in &policy.device_problems {
                let (method, reason) = (&problem.method, &problem.reason);
                let text = format!("{method} fails: {reason}: {}", problem.message);
                page.row("Device", &text, Tone::Bad);
            }
        }
        if policies.is_empty() {
            let text = "none; the aggregators' mode and profile apply";
            page.row("Policy", text, Tone::Plain);
        } else if policies.len() > 1 {
            let text = "the most cautious settings apply, and the node is never fenced";
            page.row("", text, Tone::Warning);
        }
    }

    /// Adds the section for the node's fence.
    pub(crate) fn show_fence(&self, page: &mut Page) {
        let Some(fence) = &self.fence else {
            return;
        };
        let (phase, age) = (fence.phase, fence.age());
        if fence.has_ended() {
            page.heading("Last fence");
            page.row("Phase", &format!("{phase:?} {age} ago"), Tone::Plain);
        } else if fence.stalled {
            page.heading("Fence");
            page.row("Phase", &format!("{phase:?} for {age}, stalled"), Tone::Bad);
        } else {
            page.heading("Fence");
            page.row("Phase", &format!("{phase:?} for {age}"), Tone::Warning);
        }
        let reason = format!("{}: {}", fence.reason, fence.message);
        for (label, text) in [
            ("Reason", Some(&*reason)),
            ("Method", fence.method.as_deref()),
            ("Proof", fence.proof.as_deref().or(Some("none"))),
            ("Next", fence.next.as_deref()),
        ] {
            if let Some(text) = text {
                page.row(label, text, Tone::Plain);
            }
        }
    }
}

impl Policy {
    fn of(policy: &NodeLivenessPolicy, node: &str) -> Self {
        let fencing = policy.spec.fencing.as_ref();
        let methods = fencing.iter().flat_map(|fencing| &fencing.methods);
        let check = policy.status.iter().flat_map(|status| &status.fencing);
        let problems = check.flat_map(|check| &check.problems);
        Self {
            name: policy.name_any(),
            mode: policy.spec.mode,
            profile: policy.spec.profile,
            max_marked: policy.spec.max_marked,
            fencing: fencing.map(|fencing| fencing.mode),
            methods: methods.map(|method| method.name.clone()).collect(),
            unhealthy_conditions: fencing
                .map(|fencing| fencing.unhealthy_conditions.clone())
                .unwrap_or_default(),
            delete_node_after_seconds: fencing
                .and_then(|fencing| fencing.delete_node_after_seconds),
            device_problems: problems
                .filter(|problem| problem.node == node)
                .cloned()
                .collect(),
        }
    }

    fn describe(&self) -> String {
        let mut settings = vec![format!("{:?}", self.mode)];
        settings.extend(self.profile.map(|profile| format!("profile {profile:?}")));
        settings.extend(self.max_marked.map(|limit| format!("maxMarked {limit}")));
        let fencing = match self.fencing {
            None => "no fencing".to_owned(),
            Some(mode) if self.methods.is_empty() => {
                format!("fencing {mode:?}, only with an operator's confirmation")
            }
            Some(mode) => format!("fencing {mode:?} with {}", self.methods.join(", ")),
        };
        let repairs = self.unhealthy_conditions.iter();
        let repairs =
            repairs.map(|condition| format!("; repairs {condition} after {}", condition.duration));
        let deletion = self.delete_node_after_seconds;
        let deletion =
            deletion.map(|seconds| format!("; deletes a released Node after {seconds}s"));
        let fencing = fencing + &repairs.chain(deletion).collect::<String>();
        format!("{}: {}; {fencing}", self.name, settings.join(", "))
    }
}
