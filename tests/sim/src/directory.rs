//! The members' identities and hosts, and whether their processes are up.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use swimlet_protocol::{ClusterId, Identity, MemberKey, NodeName, Role};

use crate::event::Pid;
use crate::record::{MemberId, NodeId};

/// Every member that exists or existed.
pub(crate) struct Directory {
    cluster: ClusterId,
    entries: Vec<Entry>,
    identities: Vec<Identity>,
    /// Only used for look-ups, so its order cannot affect a run.
    by_key: HashMap<MemberKey, MemberId, BuildHasherDefault<KeyHash>>,
    /// Indexed by node; as long as the highest node that has an agent.
    agents: Vec<Option<MemberId>>,
    aggregators: Vec<MemberId>,
}

/// The state that every packet reads. It is kept apart so that thousands fit the CPU cache.
#[derive(Clone, Copy)]
struct Entry {
    key: MemberKey,
    host: NodeId,
    /// Starts and stops so far; odd while the process is up.
    epoch: u32,
}

impl Directory {
    pub(crate) fn new() -> Self {
        Self {
            cluster: "simulated".parse().expect("a valid cluster id"),
            entries: Vec::new(),
            identities: Vec::new(),
            by_key: HashMap::default(),
            agents: Vec::new(),
            aggregators: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, host: NodeId, role: Role, name: NodeName) -> MemberId {
        let member = MemberId(self.count());
        let identity = Identity {
            cluster: self.cluster.clone(),
            role,
            name,
        };
        let key = identity.key();
        self.by_key.insert(key, member);
        self.entries.push(Entry {
            key,
            host,
            epoch: 0,
        });
        self.identities.push(identity);
        match role {
            Role::Agent => {
                let index = host.0 as usize;
                self.agents.resize(self.agents.len().max(index + 1), None);
                self.agents[index] = Some(member);
            }
            Role::Aggregator => self.aggregators.push(member),
        }
        member
    }

    pub(crate) fn cluster(&self) -> &ClusterId {
        &self.cluster
    }

    pub(crate) fn count(&self) -> u32 {
        self.entries.len() as u32
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = MemberId> + use<> {
        (0..self.count()).map(MemberId)
    }

    pub(crate) fn contains(&self, member: MemberId) -> bool {
        member.0 < self.count()
    }

    pub(crate) fn host(&self, member: MemberId) -> NodeId {
        self.entries[member.0 as usize].host
    }

    pub(crate) fn key(&self, member: MemberId) -> MemberKey {
        self.entries[member.0 as usize].key
    }

    pub(crate) fn identity(&self, member: MemberId) -> &Identity {
        &self.identities[member.0 as usize]
    }

    pub(crate) fn role(&self, member: MemberId) -> Role {
        self.identity(member).role
    }

    pub(crate) fn find(&self, key: MemberKey) -> Option<MemberId> {
        self.by_key.get(&key).copied()
    }

    pub(crate) fn agent_on(&self, node: NodeId) -> Option<MemberId> {
        *self.agents.get(node.0 as usize)?
    }

    pub(crate) fn aggregator_on(&self, node: NodeId) -> Option<MemberId> {
        let mut aggregators = self.aggregators.iter().copied();
        aggregators.find(|member| self.host(*member) == node)
    }

    pub(crate) fn aggregators(&self) -> &[MemberId] {
        &self.aggregators
    }

    /// The current run of a member's process.
    pub(crate) fn pid(&self, member: MemberId) -> Pid {
        let epoch = self.entries[member.0 as usize].epoch;
        Pid { member, epoch }
    }

    /// Whether a member's process has started and not stopped. It may be frozen.
    pub(crate) fn is_up(&self, member: MemberId) -> bool {
        self.pid(member).epoch % 2 == 1
    }

    pub(crate) fn set_up(&mut self, member: MemberId, up: bool) {
        if self.is_up(member) != up {
            self.entries[member.0 as usize].epoch += 1;
        }
    }
}

/// Passes a member key through, because it is a hash already.
#[derive(Default)]
struct KeyHash(u64);

impl Hasher for KeyHash {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, key: u64) {
        self.0 = key;
    }
}
