//! Certificates that are worth nothing any more, because their Node is gone.
//!
//! An enrolled certificate names the UID of its Node. Aggregators watch the Nodes and say which are
//! gone; every other member asks one of them, once a minute. Whoever does not know refuses nobody.

mod known;

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use swimlet_protocol::revocation::{HourDigest, RevokedHour, UidHash};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::ca;
use crate::lock::lock;
use known::Known;

/// Between two looks of one link: thousands of Nodes may go at once, and thousands of links look.
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// The revocation list: the deleted Nodes whose certificates are rejected. Clones share their
/// state.
///
/// Only an aggregator's owner adds Nodes, and only deletions that it observed: a Node that is not
/// known yet is not revoked.
#[derive(Clone, Debug, Default)]
pub struct Revocations(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    known: Mutex<Known>,
    changed: watch::Sender<()>,
    /// Whether an aggregator has learnt what the others know, so that its word is complete.
    complete: AtomicBool,
}

impl Revocations {
    /// Records that the Node with this UID exists, so its certificates are valid whatever other
    /// aggregators report.
    pub fn is_there(&self, uid: &str) {
        lock(&self.0.known).is_there(UidHash::of(uid));
    }

    /// Records that the Node with this UID was deleted, which revokes its certificates.
    pub fn revoke(&self, uid: &str) {
        let is_new = lock(&self.0.known).revoke(UidHash::of(uid), this_hour());
        if is_new {
            self.0.changed.send_replace(());
        }
    }

    /// Records that the Node with this UID is no longer listed, although no deletion was observed.
    pub fn lost_sight(&self, uid: &str) {
        lock(&self.0.known).lost_sight(UidHash::of(uid));
    }

    /// Returns the number of revoked Nodes.
    #[must_use]
    pub fn count(&self) -> usize {
        lock(&self.0.known).len()
    }

    /// Returns the number of revocations that were dropped early because the list was full.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        lock(&self.0.known).dropped()
    }

    pub(crate) fn includes(&self, uid: UidHash) -> bool {
        lock(&self.0.known).includes(uid)
    }

    /// Returns when the certificate with this UID is worth nothing; never for one without.
    pub(crate) async fn revoked(&self, uid: Option<UidHash>) {
        let Some(uid) = uid else {
            return pending().await;
        };
        let mut changes = self.0.changed.subscribe();
        while !self.includes(uid) {
            if changes.changed().await.is_err() {
                return pending().await;
            }
            sleep(LOOK_PAUSE).await;
            changes.mark_unchanged();
        }
    }

    pub(crate) fn digests(&self) -> Vec<HourDigest> {
        lock(&self.0.known).digests()
    }

    pub(crate) fn differing(&self, theirs: &[HourDigest]) -> Vec<RevokedHour> {
        lock(&self.0.known).differing(theirs)
    }

    /// Takes an aggregator's word: as one of them beside one's own, as an agent for all there is.
    pub(crate) fn take(&self, hour: RevokedHour, as_aggregator: bool) {
        let mut known = lock(&self.0.known);
        if as_aggregator {
            known.merge(hour, this_hour());
        } else {
            known.replace(hour);
        }
        drop(known);
        self.0.changed.send_replace(());
    }

    pub(crate) fn forget_old(&self) {
        lock(&self.0.known).forget_old(this_hour());
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.0.complete.load(Ordering::Relaxed)
    }

    pub(crate) fn set_complete(&self) {
        self.0.complete.store(true, Ordering::Relaxed);
    }
}

/// Hours since 1970.
fn this_hour() -> u32 {
    let since = ca::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u32::try_from(since.as_secs() / 3_600).unwrap_or(u32::MAX)
}
