//! Measures for how long this process has seen a node's symptoms.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::decide::repair::{is_exempt, is_pool_unhealthy};
use crate::{Facts, Host, Ready};

/// A node that was not read for this long may have recovered in between.
const READ_GAP_MAX: Duration = Duration::from_secs(30);

/// Times a node's symptoms on the fencer's own monotonic clock.
#[derive(Clone, Debug, Default)]
pub(crate) struct SymptomTimers {
    last_read: Duration,
    /// When each symptom was first read, by its condition, its onset and the last heartbeat of a
    /// node that is Unknown.
    first_read: BTreeMap<[String; 3], Duration>,
    /// Since when the rest of the pool has been healthy.
    alone_since: Option<Duration>,
}

impl SymptomTimers {
    /// Fills in [`Health::overdue`] and [`Health::alone_for`].
    pub(crate) fn update(&mut self, now: Duration, facts: &mut Facts) {
        let mut previous = std::mem::take(self);
        // swimlet marks dead kubelets during a shared cause, which must not bring their power cut forward.
        let has_shared_cause = facts.node.ready == Ready::Unknown
            && facts
                .leader
                .is_some_and(|leader| leader.host == Host::SharedCause);
        if now.saturating_sub(previous.last_read) > READ_GAP_MAX
            || is_exempt(facts)
            || has_shared_cause
        {
            previous = Self::default();
        }
        self.last_read = now;
        self.alone_since = (!is_pool_unhealthy(facts)).then(|| previous.alone_since.unwrap_or(now));
        let heartbeat = match facts.node.ready {
            Ready::True | Ready::False => "",
            Ready::Marked | Ready::Unknown => &facts.node.heartbeat,
        };
        let overdue = facts.health.symptoms.iter().filter_map(|symptom| {
            let key = [&symptom.condition, &symptom.onset, heartbeat].map(str::to_owned);
            let first_read = previous.first_read.get(&key).copied().unwrap_or(now);
            self.first_read.insert(key, first_read);
            now.saturating_sub(first_read).checked_sub(symptom.duration)
        });
        facts.health.overdue = overdue.max();
        facts.health.alone_for = now.saturating_sub(self.alone_since.unwrap_or(now));
    }
}
