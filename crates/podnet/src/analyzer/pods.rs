//! The probe pods that the leader knows, and what they last reported.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_protocol::{MemberKey, Moment, NodeName, RateLimiter};

use super::Pod;
use crate::roster::{MEMBERS_MAX, Roster};
use crate::wire::{ANOMALIES_MAX, Report, Sample};
use crate::{Paths, Quality, Summary};

/// Checks of a pod count only once it has had its address, and its host has answered, for this
/// long. A CNI needs a moment to program a new pod. Longer than a round.
const SETTLE: Duration = Duration::from_secs(10);
/// Two of the longest intervals between reports, and a margin.
const SILENT_AFTER: Duration = Duration::from_secs(160);
/// Nodes in each list of a summary.
const LISTED_MAX: usize = 100;

pub(super) struct Pods {
    entries: BTreeMap<MemberKey, Entry>,
    keys: BTreeMap<NodeName, MemberKey>,
    roster: Roster,
    paths: Paths,
}

struct Entry {
    pod: Pod,
    /// When the address or `host_answers` last changed.
    changed: Moment,
    /// When the address last changed.
    started: Moment,
    /// The time of the last report, and whether it was relayed.
    report: Option<(Moment, bool)>,
    /// A member sends at most about six datagrams per second, while it fetches the roster.
    datagrams: RateLimiter,
    /// A member probes once per second, so it has no more anomalies than that.
    hints: RateLimiter,
}

impl Entry {
    fn is_settled(&self, now: Moment) -> bool {
        self.pod.address.is_some() && self.pod.host_answers && now.since(self.changed) >= SETTLE
    }
}

impl Pods {
    pub(super) fn new() -> Self {
        Self {
            entries: BTreeMap::new(),
            keys: BTreeMap::new(),
            roster: Roster::new(),
            paths: Paths::new(),
        }
    }

    pub(super) const fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Adds or changes a pod. Returns false if there are too many.
    pub(super) fn set(&mut self, now: Moment, pod: Pod) -> bool {
        if self.entries.len() >= MEMBERS_MAX && !self.entries.contains_key(&pod.key) {
            return false;
        }
        self.roster.set(pod.key, pod.address);
        let entry = self.entries.entry(pod.key).or_insert_with(|| Entry {
            pod: pod.clone(),
            changed: now,
            started: now,
            report: None,
            datagrams: RateLimiter::new(Duration::from_millis(100), 20),
            hints: RateLimiter::new(Duration::from_secs(1), ANOMALIES_MAX as u32),
        });
        if entry.pod.address != pod.address {
            (entry.changed, entry.started, entry.report) = (now, now, None);
        } else if entry.pod.host_answers != pod.host_answers {
            entry.changed = now;
        }
        self.keys.remove(&entry.pod.node);
        self.keys.insert(pod.node.clone(), pod.key);
        entry.pod = pod;
        true
    }

    pub(super) fn remove(&mut self, key: MemberKey) {
        if let Some(entry) = self.entries.remove(&key) {
            self.roster.set(key, None);
            self.keys.remove(&entry.pod.node);
            self.paths.forget(&entry.pod.node);
        }
    }

    /// The node of a pod whose checks count.
    pub(super) fn settled_node(&self, now: Moment, key: MemberKey) -> Option<&NodeName> {
        let entry = self.entries.get(&key)?;
        entry.is_settled(now).then_some(&entry.pod.node)
    }

    /// The key of a pod whose checks count.
    pub(super) fn settled_key(&self, now: Moment, node: &NodeName) -> Option<MemberKey> {
        let key = *self.keys.get(node)?;
        self.settled_node(now, key).map(|_| key)
    }

    /// The keys of all pods whose checks count.
    pub(super) fn settled(&self, now: Moment) -> Vec<MemberKey> {
        let settled = self.entries.values().filter(|entry| entry.is_settled(now));
        settled.map(|entry| entry.pod.key).collect()
    }

    pub(super) fn is_running(&self, node: &NodeName) -> bool {
        (self.keys.get(node)).is_some_and(|&key| self.roster.address(key).is_some())
    }

    pub(super) fn admit_datagram(&mut self, now: Moment, from: MemberKey) -> bool {
        (self.entries.get_mut(&from)).is_some_and(|entry| entry.datagrams.try_take(now, 1))
    }

    pub(super) fn admit_hint(&mut self, now: Moment, from: MemberKey) -> bool {
        (self.entries.get_mut(&from)).is_some_and(|entry| entry.hints.try_take(now, 1))
    }

    /// Notes a report and returns the sender's node, unless the sender is not its running pod.
    pub(super) fn reported(
        &mut self,
        now: Moment,
        from: MemberKey,
        report: &Report,
    ) -> Option<NodeName> {
        let entry = self.entries.get_mut(&from)?;
        (entry.pod.address == Some(report.address)).then(|| {
            entry.report = Some((now, report.relayed));
            entry.pod.node.clone()
        })
    }

    pub(super) fn record(&mut self, now: Moment, from: MemberKey, samples: &[Sample]) {
        let end = |key| {
            let entry = self
                .entries
                .get(&key)
                .filter(|entry| entry.is_settled(now))?;
            Some((&entry.pod.node, &entry.pod.zone))
        };
        for sample in samples.iter().filter(|sample| sample.target != from) {
            if let (Some(from), Some(to)) = (end(from), end(sample.target)) {
                let answered = sample.sent.saturating_sub(sample.lost);
                let quality = Quality {
                    sent: sample.sent.into(),
                    lost: sample.lost.into(),
                    rtt: Duration::from_micros(sample.rtt_micros.into())
                        .checked_div(answered.into()),
                };
                self.paths.record(now, from, to, quality);
            }
        }
    }

    pub(super) fn summary(&self, now: Moment) -> Summary {
        let mut summary = Summary {
            pods: self.roster.len(),
            table: self.paths.table(now),
            ..Summary::default()
        };
        let is_recent = |at| now.since(at) < SILENT_AFTER;
        for entry in self
            .entries
            .values()
            .filter(|entry| entry.pod.address.is_some())
        {
            match entry.report {
                Some((at, relayed)) if is_recent(at) => {
                    summary.reporting += 1;
                    summary
                        .relayed
                        .extend(relayed.then(|| entry.pod.node.clone()));
                }
                _ if is_recent(entry.started) => {}
                _ => summary.silent.push(entry.pod.node.clone()),
            }
        }
        for nodes in [&mut summary.silent, &mut summary.relayed] {
            nodes.sort();
            nodes.truncate(LISTED_MAX);
        }
        summary
    }
}
