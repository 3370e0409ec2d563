//! The handle's methods for marking Nodes, pods and endpoints, and for Events.

use std::sync::atomic::Ordering;

use swimlet_protocol::{NodeName, lock};
use swimlet_verdict::{Decision, Input, NodeRef, Notice, Policy, WriteOutcome};

use super::pods::PodSelectors;
use super::writer::schedule::Submission;
use crate::{Fault, KubeClientHandle};

impl KubeClientHandle {
    /// Like [`Self::submit`], for a decision that counts as made under the Node's current policy.
    ///
    /// # Errors
    /// As for [`Self::submit`].
    #[deprecated(note = "use `submit` with `Submission::of`, which keeps the decision's policy")]
    pub fn decide(&self, decision: Decision) -> Result<(), Box<Input>> {
        let policy = self.policy(&decision.node);
        self.submit(Submission::new(decision, policy))
    }

    /// Like [`Self::submit`], for a decision that was made under `policy`.
    ///
    /// # Errors
    /// As for [`Self::submit`].
    #[deprecated(note = "use `submit` with `Submission::of` or `Submission::new`")]
    pub fn decide_with_policy(
        &self,
        decision: Decision,
        policy: Option<Policy>,
    ) -> Result<(), Box<Input>> {
        self.submit(Submission::new(decision, policy))
    }

    /// Submits a decision to the writer; the newest per Node wins. A decision that does not mark
    /// the node withdraws an older one at once, even during its attempt, unless the patch was
    /// already sent. An `Alive` verdict also stops the marking of the Node's pods.
    ///
    /// If the Node's policy is not the submission's when its patch is due, the outcome is
    /// [`WriteOutcome::Superseded`].
    ///
    /// # Errors
    /// If the queue already holds the maximum number of Nodes; the error is the input to pass to
    /// the judge.
    pub fn submit(&self, submission: Submission) -> Result<(), Box<Input>> {
        let node = submission.decision.node.clone();
        let verdict = submission.decision.verdict;
        let queued = self.decisions.put(submission);
        // After the withdrawal, so that an attempt in progress cannot start the marking again.
        self.pod_marks.decided(&node, verdict);
        queued.map_err(|decision| {
            Box::new(Input::Written {
                node: decision.node,
                episode: decision.episode,
                outcome: WriteOutcome::Failed,
            })
        })
    }

    /// Calls `is_unreachable` for each Node that another writer set to `Ready=Unknown` and that may
    /// have Ready pods. Its pods are marked only while the latest answer is `true`, so call this
    /// regularly.
    pub fn confirm_unreachable(&self, is_unreachable: impl FnMut(&NodeRef) -> bool) {
        let mut nodes = self.pod_marks.lock().awaiting_verdict();
        nodes.retain(is_unreachable);
        (self.pod_marks).update(|marks, now| marks.confirm_unreachable(now, &nodes));
    }

    /// Calls `is_current` for each Node with a decision to mark only its pods. A `false` ends the
    /// marking, and it stops 3 s after the last `true`, so call this regularly.
    pub fn confirm_pod_marks(&self, mut is_current: impl FnMut(&NodeRef) -> bool) {
        // The callback runs without the lock.
        let nodes = self.pod_marks.lock().decisions();
        for node in nodes {
            let is_current = is_current(&node);
            (self.pod_marks).update(|marks, now| marks.confirm_decision(now, &node, is_current));
        }
    }

    /// Returns the failed Nodes whose pods are still Ready; `None` unless this aggregator leads,
    /// because only the leader lists pods.
    #[must_use]
    pub fn pods_pending(&self) -> Option<Vec<NodeRef>> {
        let leads = self.leadership().leads();
        leads.then(|| self.pod_marks.lock().pending())
    }

    /// Returns the failed nodes that this aggregator could not mark, each with its latest fault,
    /// newest first. Empty unless it leads.
    #[must_use]
    pub fn failed_marks(&self) -> Vec<(NodeName, Fault)> {
        if !self.leadership().leads() {
            return Vec::new();
        }
        self.decisions.failures().list()
    }

    /// Returns the selectors of the pods that wait for their Node.
    #[must_use]
    pub fn pod_selectors(&self) -> PodSelectors {
        lock(&self.pod_marks.selectors).clone()
    }

    /// Returns how many endpoints this aggregator has marked.
    #[must_use]
    pub fn endpoints_marked(&self) -> u64 {
        self.pod_marks.endpoints.marked.load(Ordering::Relaxed)
    }

    /// Returns how often a Node did not fit into the endpoint marker's queue.
    #[must_use]
    pub fn endpoint_queue_drops(&self) -> u64 {
        self.pod_marks.endpoints.overflow.load(Ordering::Relaxed)
    }

    /// Records a notice as an Event on its Node, or on the leader Lease if it concerns the whole
    /// cluster. Events are deduplicated and rate-limited; this never blocks.
    pub fn notice(&self, notice: &Notice) {
        self.recorder.record(notice);
    }
}
