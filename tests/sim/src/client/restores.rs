//! Connects the pod marker's restores to simulated API calls, like `pods.rs`.
//!
//! Boot IDs and `NodeFence`s are not modelled, so the machine alone must rule out a reboot and a proof.

use swimlet_client::{NODE_READ_AGE_MAX, PODS_AT_ONCE, PodMarks, PodsNow, Restore};
use swimlet_protocol::Moment;

use crate::api::ApiServer;
use crate::env::Env;

pub(super) struct Restoring {
    pub(super) restore: Restore,
    /// When the call in flight ends.
    pub(super) resumes_at: Moment,
    read_at: Option<Moment>,
}

impl Restoring {
    pub(super) const fn new(now: Moment, restore: Restore) -> Self {
        Self {
            restore,
            resumes_at: now,
            read_at: None,
        }
    }

    /// Whether the restore makes another call.
    pub(super) fn continues(&self, now: PodsNow, marks: &PodMarks) -> bool {
        let is_fresh = |at| now.moment.since(at) <= NODE_READ_AGE_MAX;
        !self.restore.pods.is_empty()
            && self.read_at.is_none_or(is_fresh)
            && marks.may_restore(now, &self.restore.node)
    }

    /// Reads the Node, or else patches the next pods.
    pub(super) fn call(&mut self, env: &Env, api: &mut ApiServer, now: PodsNow) {
        let restore = &mut self.restore;
        let Some(node) = env.hosts.named(&restore.node.name) else {
            return restore.pods.clear();
        };
        if self.read_at.is_none() {
            self.read_at = Some(now.moment);
            let (live, mode) = (api.store().get(node), (now.mode_of)(&restore.node.name));
            if !live.is_some_and(|(live, _)| restore.is_allowed_by(&live, mode)) {
                restore.pods.clear();
            }
            return;
        }
        let patched = restore.pods.drain(..PODS_AT_ONCE.min(restore.pods.len()));
        for version in patched.flat_map(|pod| pod.version.parse()) {
            api.restore_pod(env.now(), node, version);
        }
    }
}
