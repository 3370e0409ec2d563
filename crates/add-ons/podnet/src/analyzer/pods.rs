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
/// The longest interval between reports, and a margin.
const OVERDUE: Duration = Duration::from_secs(90);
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

    /// Whether the node has a pod, running or not, on a host that answers.
    pub(super) fn is_present(&self, node: &NodeName) -> bool {
        let entry = self.keys.get(node).and_then(|key| self.entries.get(key));
        entry.is_some_and(|entry| entry.pod.host_answers)
    }

    /// Whether no host answers at all, which says more about the leader than about the hosts.
    pub(super) fn is_blind(&self) -> bool {
        let answers = |entry: &Entry| entry.pod.host_answers;
        !self.entries.is_empty() && !self.entries.values().any(answers)
    }

    /// Whether most pods have stopped reporting, although they run and their hosts answer.
    pub(super) fn most_fell_silent(&self, now: Moment) -> bool {
        let fell_silent = |entry: &&Entry| {
            entry.is_settled(now) && entry.report.is_some_and(|(at, _)| now.since(at) >= OVERDUE)
        };
        let silent = self.entries.values().filter(fell_silent).count();
        self.roster.len() > 2 && 2 * silent > self.roster.len()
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
            table: self.paths.table(now),
            ..Summary::default()
        };
        let is_recent = |at| now.since(at) < SILENT_AFTER;
        for Entry {
            pod,
            report,
            started,
            ..
        } in self.entries.values()
        {
            // A pod that gets no address may show a broken CNI.
            let is_stuck = pod.host_answers && !is_recent(*started);
            if pod.address.is_none() && !is_stuck {
                continue;
            }
            summary.pods += 1;
            match *report {
                Some((at, relayed)) if is_recent(at) => {
                    summary.reporting += 1;
                    summary.relayed.extend(relayed.then(|| pod.node.clone()));
                }
                _ if is_recent(*started) => {}
                _ => summary.silent.push(pod.node.clone()),
            }
        }
        for nodes in [&mut summary.silent, &mut summary.relayed] {
            nodes.sort();
            nodes.truncate(LISTED_MAX);
        }
        summary
    }
}
