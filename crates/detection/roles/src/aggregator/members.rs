//! Passes member events to the judge, and tracks the aggregators and their hosts.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swimlet_judge::{Input as JudgeInput, MemberChange, NodeSeen, SeenShare};
use swimlet_mesh::Event as MeshEvent;
use swimlet_protocol::{MemberKey, MemberRecord, MemberState, Moment, NodeName, Role};

use super::{Aggregator, wire};
use crate::member::Event;

/// An aggregator in the mesh, which may be this one.
#[derive(Clone, Debug)]
pub(super) struct Known {
    record: MemberRecord,
    pub(super) host: Option<NodeName>,
    /// Whether it is down or has left.
    pub(super) gone: bool,
}

impl Aggregator {
    pub(super) fn on_event(&mut self, now: Moment, event: Event) {
        match event {
            Event::Heard(node) => {
                let age = Duration::ZERO;
                self.feed_judge(now, JudgeInput::Heard { node, age });
            }
            Event::Verified { by, answers } => self.feed_judge(now, wire::verified(by, answers)),
            Event::View { by, view } => {
                let seen = SeenShare {
                    alive: view.alive,
                    of: view.of,
                };
                let aggregator = by;
                self.feed_judge(now, JudgeInput::PeerView { aggregator, seen });
            }
            Event::Observers { subject, observers } => {
                self.feed_judge(now, JudgeInput::Observers { subject, observers });
            }
            Event::Mesh(event) => self.on_mesh(now, event),
            Event::Members(members) => self.rebuild(now, &members),
            Event::Proof { by, proof } => {
                self.relay.push(now, by, proof);
                self.feed_judge(now, wire::proof(by, proof));
            }
            Event::ProofsRelayed(proofs) => {
                for (agent, proof) in proofs {
                    self.feed_judge(now, wire::proof(agent, proof));
                }
            }
            Event::Refused { .. } | Event::ProofRequested { .. } => {}
        }
    }

    fn on_mesh(&mut self, now: Moment, event: MeshEvent) {
        match event {
            // A join does not show when the member was last heard from.
            MeshEvent::Joined { key, record } => self.on_member_joined(now, key, &record, None),
            MeshEvent::Remembered {
                key,
                record,
                state,
                heard,
            } => {
                self.on_member_joined(now, key, &record, Some(heard));
                self.on_member_state(now, key, state);
            }
            MeshEvent::Left { key } => self.on_member_gone(now, key, MemberChange::Left),
            MeshEvent::StateChanged {
                key,
                to: MemberState::Down,
                ..
            } => self.on_member_gone(now, key, MemberChange::Gone),
            MeshEvent::Forgotten { key } => {
                self.on_member_gone(now, key, MemberChange::Gone);
                self.aggregators.remove(&key);
                self.advertised.remove(&key);
            }
            MeshEvent::StateChanged {
                key,
                from: MemberState::Down | MemberState::Left,
                to: MemberState::Alive,
                ..
            } => self.on_member_returned(now, key),
            MeshEvent::Suspended { late } => {
                self.feed_judge(now, JudgeInput::Suspended { missed: late })
            }
            MeshEvent::Claim(claim) => self.feed_judge(now, wire::claim(&claim)),
            MeshEvent::Report(report) => self.feed_judge(now, wire::report(&report)),
            _ => {}
        }
    }

    /// Resynchronizes from a snapshot of all members, after events were lost.
    ///
    /// The lost events may include signs of life. The judge therefore treats the loss like a pause
    /// of this process: open suspicions restart, so the gap does not count as silence.
    fn rebuild(&mut self, now: Moment, members: &[(Arc<MemberRecord>, MemberKey, MemberState)]) {
        self.stats.rebuilt += 1;
        let missed = Duration::ZERO;
        self.feed_judge(now, JudgeInput::Suspended { missed });
        let known: BTreeSet<MemberKey> = members.iter().map(|(_, key, _)| *key).collect();
        self.advertised.retain(|key, _| known.contains(key));
        let forgotten = |key: &&MemberKey| **key != self.me && !known.contains(*key);
        let forgotten: Vec<_> = self.aggregators.keys().filter(forgotten).copied().collect();
        for key in forgotten {
            self.on_member_gone(now, key, MemberChange::Gone);
            self.aggregators.remove(&key);
        }
        for (record, key, state) in members {
            let is_present = matches!(state, MemberState::Alive | MemberState::Suspect);
            // An agent that is down or has left must not be reported as joined.
            if is_present || record.role == Role::Aggregator {
                self.on_member_joined(now, *key, record, None);
            }
            self.on_member_state(now, *key, *state);
        }
    }

    fn on_member_state(&mut self, now: Moment, key: MemberKey, state: MemberState) {
        match state {
            MemberState::Alive | MemberState::Suspect => {}
            MemberState::Down => self.on_member_gone(now, key, MemberChange::Gone),
            MemberState::Left => self.on_member_gone(now, key, MemberChange::Left),
        }
    }

    pub(super) fn on_member_joined(
        &mut self,
        now: Moment,
        key: MemberKey,
        record: &MemberRecord,
        heard_age: Option<Duration>,
    ) {
        let aggregator = record.role == Role::Aggregator;
        let host = aggregator.then(|| self.host_of(key, record)).flatten();
        if aggregator {
            let known = Known {
                record: record.clone(),
                host: host.clone(),
                gone: false,
            };
            self.aggregators.insert(key, known);
        } else {
            self.record_addresses(now, key, record);
        }
        self.feed_judge(
            now,
            JudgeInput::Member {
                key,
                change: MemberChange::Joined,
                aggregator,
                host,
                heard_age,
            },
        );
    }

    /// Handles a member that is alive again in the same generation.
    fn on_member_returned(&mut self, now: Moment, key: MemberKey) {
        let heard_age = Some(Duration::ZERO);
        if let Some(record) = self.aggregators.get(&key).map(|known| known.record.clone()) {
            self.on_member_joined(now, key, &record, heard_age);
            return;
        }
        self.feed_judge(
            now,
            JudgeInput::Member {
                key,
                change: MemberChange::Joined,
                aggregator: false,
                host: None,
                heard_age,
            },
        );
    }

    fn on_member_gone(&mut self, now: Moment, key: MemberKey, change: MemberChange) {
        let known = self.aggregators.get_mut(&key);
        let aggregator = known.map(|known| known.gone = true).is_some();
        self.feed_judge(
            now,
            JudgeInput::Member {
                key,
                change,
                aggregator,
                host: None,
                heard_age: None,
            },
        );
    }

    /// Finds an aggregator's Node by address, since it uses the host network. Returns `None` unless
    /// exactly one Node matches.
    fn host_of(&self, key: MemberKey, record: &MemberRecord) -> Option<NodeName> {
        if key == self.me && self.host.is_some() {
            return self.host.clone();
        }
        let ips: Vec<_> = record.addresses.iter().map(SocketAddr::ip).collect();
        let shares_address = |node: &&NodeSeen| node.addresses.iter().any(|ip| ips.contains(ip));
        let mut hosts = self.nodes.values().filter(shares_address);
        match (hosts.next(), hosts.next()) {
            (Some(host), None) => Some(host.node.name.clone()),
            _ => None,
        }
    }

    /// The host of the aggregator that holds the election's Lease, if that is known.
    pub(super) fn leader_host(&self) -> Option<NodeName> {
        let name = self.lease_holder.rsplit_once('_').map(|(name, _)| name);
        let leader = self
            .aggregators
            .values()
            .find(|known| Some(known.record.name.as_str()) == name);
        leader?.host.clone()
    }

    /// The names of the aggregators on these hosts, including those that the mesh declared down.
    pub(super) fn aggregators_on(&self, hosts: &[NodeName]) -> Vec<String> {
        let is_on_hosts =
            |known: &&Known| known.host.as_ref().is_some_and(|host| hosts.contains(host));
        let matching = self.aggregators.values().filter(is_on_hosts);
        matching
            .map(|known| known.record.name.to_string())
            .collect()
    }

    /// Resolves the aggregators' hosts again, after Nodes were added, removed or readdressed.
    pub(super) fn update_aggregator_hosts(&mut self, now: Moment) {
        let present = self.aggregators.iter().filter(|(_, known)| !known.gone);
        let moved: Vec<_> = present
            .filter(|(key, known)| self.host_of(**key, &known.record) != known.host)
            .map(|(key, known)| (*key, known.record.clone()))
            .collect();
        for (key, record) in moved {
            self.on_member_joined(now, key, &record, None);
        }
    }
}
