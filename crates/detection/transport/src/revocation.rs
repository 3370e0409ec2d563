//! Revokes the certificates of deleted Nodes.
//!
//! An enrolled certificate contains the UID of its Node. Aggregators watch Nodes and record
//! deletions, and every other member fetches that list from one of them once a minute. Revocation
//! fails open: a member without the list rejects no certificate.

mod list;

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use swimlet_protocol::{HourDigest, RevokedHour, UidHash, lock};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::ca;
use list::RevocationList;

/// The delay before a link checks a changed list. It batches changes, because thousands of Nodes
/// may be deleted at once and thousands of links check.
const RECHECK_DELAY: Duration = Duration::from_secs(1);

/// The revocation list: the deleted Nodes whose certificates are rejected. Clones share their
/// state.
///
/// Only an aggregator's owner adds Nodes, and only deletions that it observed: a Node that is not
/// known yet is not revoked.
#[derive(Clone, Debug, Default)]
pub struct Revocations(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    list: Mutex<RevocationList>,
    changed: watch::Sender<()>,
    /// Whether this aggregator has caught up with the others, and so may serve its list.
    complete: AtomicBool,
}

impl Revocations {
    /// Records that the Node with this UID exists, so its certificates are valid whatever other
    /// aggregators report.
    pub fn is_there(&self, uid: &str) {
        lock(&self.0.list).record_present(UidHash::of(uid));
    }

    /// Records that the Node with this UID was deleted, which revokes its certificates.
    pub fn revoke(&self, uid: &str) {
        let is_new = lock(&self.0.list).revoke(UidHash::of(uid), current_hour());
        if is_new {
            self.0.changed.send_replace(());
        }
    }

    /// Records that the Node with this UID is no longer listed, although no deletion was observed.
    pub fn lost_sight(&self, uid: &str) {
        lock(&self.0.list).forget_present(UidHash::of(uid));
    }

    /// Returns the number of revoked Nodes.
    #[must_use]
    pub fn count(&self) -> usize {
        lock(&self.0.list).len()
    }

    /// Returns the number of revocations that were dropped early because the list was full.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        lock(&self.0.list).dropped()
    }

    pub(crate) fn is_revoked(&self, uid: UidHash) -> bool {
        lock(&self.0.list).is_revoked(uid)
    }

    /// Completes when `uid` is revoked, and never for `None`.
    pub(crate) async fn wait_until_revoked(&self, uid: Option<UidHash>) {
        let Some(uid) = uid else {
            return pending().await;
        };
        let mut changes = self.0.changed.subscribe();
        while !self.is_revoked(uid) {
            if changes.changed().await.is_err() {
                return pending().await;
            }
            sleep(RECHECK_DELAY).await;
            changes.mark_unchanged();
        }
    }

    pub(crate) fn digests(&self) -> Vec<HourDigest> {
        lock(&self.0.list).digests()
    }

    pub(crate) fn differing_hours(&self, peer_digests: &[HourDigest]) -> Vec<RevokedHour> {
        lock(&self.0.list).differing_hours(peer_digests)
    }

    /// Applies one hour of an aggregator's list. Another aggregator merges it with its own entries;
    /// an agent replaces them.
    pub(crate) fn apply(&self, hour: RevokedHour, as_aggregator: bool) {
        let mut list = lock(&self.0.list);
        if as_aggregator {
            list.merge(hour, current_hour());
        } else {
            list.replace(hour);
        }
        drop(list);
        self.0.changed.send_replace(());
    }

    pub(crate) fn remove_expired(&self) {
        lock(&self.0.list).remove_expired(current_hour());
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.0.complete.load(Ordering::Relaxed)
    }

    pub(crate) fn set_complete(&self) {
        self.0.complete.store(true, Ordering::Relaxed);
    }
}

/// Hours since the Unix epoch.
fn current_hour() -> u32 {
    let since = ca::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u32::try_from(since.as_secs() / 3_600).unwrap_or(u32::MAX)
}
