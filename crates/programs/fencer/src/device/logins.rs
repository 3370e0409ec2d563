//! Pauses logins after a rejection, so that a device does not lock the account. It also caches
//! Redfish links and Digest nonces, so that the fencer logs in no more often than it must.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use super::http::Nonce;
use super::redfish::Links;
use super::{LOGIN_FAILED, Problem, UNAUTHORIZED};
use crate::lock;

/// BMCs lock an account after a few failed logins, usually for five minutes, and some extend that
/// with every further attempt.
const PAUSE_AFTER_REJECTION: Duration = Duration::from_secs(600);
/// Shorter, because the device may only have been unreachable, and a fence may be waiting.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(120);
/// How long an unused cache entry is kept. It is longer than the interval of the periodic check.
const UNUSED_MAX: Duration = Duration::from_secs(3600);

/// Each map has one entry for each device and version of its Secret, until that entry expires.
#[derive(Default)]
pub(crate) struct Logins {
    paused: Mutex<HashMap<String, (Instant, Problem)>>,
    pub(super) links: DeviceCache<Links>,
    pub(super) nonces: DeviceCache<Option<Nonce>>,
}

impl Logins {
    /// Fails with the account's latest problem while its logins are paused.
    pub(super) fn check_not_paused(&self, account: &str) -> Result<(), Problem> {
        let mut paused = lock(&self.paused);
        let now = Instant::now();
        paused.retain(|_, (until, _)| *until > now);
        let pause = paused.get(account);
        pause.map_or(Ok(()), |(_, problem)| Err(problem.clone()))
    }

    /// Pauses the account's logins if the problem is a failed login. Returns the problem to report.
    pub(super) fn record_failure(&self, account: String, mut problem: Problem) -> Problem {
        let pause = match problem.reason {
            UNAUTHORIZED => PAUSE_AFTER_REJECTION,
            LOGIN_FAILED => PAUSE_AFTER_FAILURE,
            _ => return problem,
        };
        let minutes = pause.as_secs() / 60;
        problem.message +=
            &format!("; logins pause for {minutes} minutes, or until the Secret changes");
        lock(&self.paused).insert(account, (Instant::now() + pause, problem.clone()));
        problem
    }
}

/// What earlier requests have found, by device.
#[derive(Default)]
pub(super) struct DeviceCache<T>(Mutex<HashMap<String, (Instant, Shared<T>)>>);

type Shared<T> = Arc<Mutex<T>>;

impl<T: Default> DeviceCache<T> {
    pub(super) fn get_or_default(&self, device: String) -> Shared<T> {
        let (mut entries, now) = (lock(&self.0), Instant::now());
        entries.retain(|_, (last_used, _)| now - *last_used < UNUSED_MAX);
        let (last_used, value) = entries
            .entry(device)
            .or_insert_with(|| (now, Arc::default()));
        *last_used = now;
        value.clone()
    }
}
