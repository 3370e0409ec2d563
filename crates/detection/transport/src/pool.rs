//! Tracks which connection is the link to each peer. It does no I/O.
//!
//! A peer has one link, but can briefly have two connections: both sides dialled at once, or the
//! peer restarted and dialled before the old connection was found dead. Until the duplicate is
//! resolved, frames use the newer connection, which is known to work. Duplicates emit no events:
//! `LinkUp` and `LinkDown` refer to a peer's first and last connection.

use std::collections::BTreeMap;

use swimlet_protocol::{Identity, MemberKey, Role};

/// The established connection and one duplicate.
const PER_PEER_MAX: usize = 2;

/// A connection as the pool sees it, so that tests can use a fake.
pub(crate) trait PooledConnection: Clone {
    /// Whether the connection is not known to be closed.
    fn is_open(&self) -> bool;
}

/// All connections by peer.
#[derive(Debug)]
pub(crate) struct Pool<C> {
    own: MemberKey,
    peers: BTreeMap<MemberKey, Peer<C>>,
    peers_max: usize,
    next_id: u64,
}

/// One connection in the pool.
#[derive(Clone, Debug)]
pub(crate) struct Link<C> {
    pub(crate) id: LinkId,
    pub(crate) connection: C,
    /// Whether we dialled it.
    pub(crate) dialled: bool,
}

/// Identifies a connection. IDs are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LinkId(pub(crate) u64);

/// The result of adding a connection.
#[derive(Debug)]
pub(crate) enum Inserted<C> {
    /// This is the peer's only connection: emit `LinkUp`.
    Up(LinkId),
    /// The previous connection is closed but was not reported yet: emit `LinkDown`, then `LinkUp`.
    Replaced { id: LinkId, dead: C },
    /// The peer already has an open connection, so the caller must resolve the duplicate. It must
    /// also close `evicted`, a third connection that the pool has dropped.
    Duplicate {
        id: LinkId,
        older: Link<C>,
        evicted: Option<C>,
    },
    /// The pool has no room, and did not keep the connection.
    Full,
}

/// The result of removing a connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Removed {
    /// It was the peer's last connection: emit `LinkDown`.
    Last,
    /// The peer has another connection, or this one was already removed.
    NoEvent,
}

#[derive(Debug)]
struct Peer<C> {
    identity: Identity,
    /// One or two connections, oldest first.
    links: Vec<Link<C>>,
}

impl<C: PooledConnection> Pool<C> {
    pub(crate) fn new(own: MemberKey, peers_max: usize) -> Self {
        Self {
            own,
            peers: BTreeMap::new(),
            peers_max,
            next_id: 0,
        }
    }

    /// The number of peers with a link.
    pub(crate) fn len(&self) -> usize {
        self.peers.len()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.peers.len() >= self.peers_max
    }

    /// The connection for sending to `peer`: its newest open one.
    pub(crate) fn current(&self, peer: MemberKey) -> Option<&C> {
        self.peers
            .get(&peer)?
            .current()
            .map(|link| &link.connection)
    }

    /// The connections to all peers of that role.
    pub(crate) fn with_role(&self, role: Role) -> Vec<C> {
        let peers = self.peers.values();
        let peers = peers.filter(|peer| peer.identity.role == role);
        let links = peers.filter_map(|peer| Some(peer.current()?.connection.clone()));
        links.collect()
    }

    /// The current connections of at most `max` peers.
    pub(crate) fn sample(&self, max: usize) -> Vec<C> {
        let peers = self.peers.values().take(max);
        let links = peers.filter_map(|peer| Some(peer.current()?.connection.clone()));
        links.collect()
    }

    /// Every peer with its current connection.
    pub(crate) fn links(&self) -> Vec<(Identity, Link<C>)> {
        let link = |peer: &Peer<C>| Some((peer.identity.clone(), peer.current()?.clone()));
        self.peers.values().filter_map(link).collect()
    }

    /// Every connection of `peer`.
    pub(crate) fn all(&self, peer: MemberKey) -> Vec<C> {
        self.peers
            .get(&peer)
            .map(|peer| {
                peer.links
                    .iter()
                    .map(|link| link.connection.clone())
                    .collect()
            })
            .unwrap_or_default()
    }

    pub(crate) fn insert(
        &mut self,
        identity: &Identity,
        connection: C,
        dialled: bool,
    ) -> Inserted<C> {
        let key = identity.key();
        let full = self.is_full();
        let id = LinkId(self.next_id);
        let link = Link {
            id,
            connection,
            dialled,
        };
        let Some(peer) = self.peers.get_mut(&key) else {
            if full {
                return Inserted::Full;
            }
            self.next_id += 1;
            let peer = Peer {
                identity: identity.clone(),
                links: vec![link],
            };
            self.peers.insert(key, peer);
            return Inserted::Up(id);
        };
        // Two identities hash to the same key: reject the later one.
        if peer.identity != *identity {
            return Inserted::Full;
        }
        self.next_id += 1;
        let Some(older) = peer.current().cloned() else {
            let dead = peer.links.pop().map(|link| link.connection);
            peer.links = vec![link];
            return match dead {
                Some(dead) => Inserted::Replaced { id, dead },
                None => Inserted::Up(id),
            };
        };
        let evicted = (peer.links.len() >= PER_PEER_MAX)
            .then(|| peer.links.iter().position(|other| other.id != older.id))
            .flatten()
            .map(|index| peer.links.remove(index).connection);
        peer.links.push(link);
        Inserted::Duplicate { id, older, evicted }
    }

    pub(crate) fn remove(&mut self, key: MemberKey, id: LinkId) -> Removed {
        let Some(peer) = self.peers.get_mut(&key) else {
            return Removed::NoEvent;
        };
        let before = peer.links.len();
        peer.links.retain(|link| link.id != id);
        if peer.links.is_empty() && before > 0 {
            self.peers.remove(&key);
            return Removed::Last;
        }
        Removed::NoEvent
    }

    /// Removes one of two open connections to a peer, and returns it for the caller to close.
    ///
    /// `older_is_alive` says whether the older connection has received a packet since the newer one
    /// was added. If both are alive, both sides make the same choice: they keep the one dialled by
    /// the member with the smaller key, or the newer one if the same side dialled both.
    pub(crate) fn resolve_duplicate(
        &mut self,
        key: MemberKey,
        older: LinkId,
        newer: LinkId,
        older_is_alive: bool,
    ) -> Option<C> {
        let own = self.own;
        let peer = self.peers.get_mut(&key)?;
        let dialled_by = |link: &Link<C>| if link.dialled { own } else { key };
        let find = |id| {
            peer.links
                .iter()
                .position(|link| link.id == id && link.connection.is_open())
        };
        let (older, newer) = (find(older)?, find(newer)?);
        let (by_older, by_newer) = (
            dialled_by(peer.links.get(older)?),
            dialled_by(peer.links.get(newer)?),
        );
        let loser = if older_is_alive && by_older < by_newer {
            newer
        } else {
            older
        };
        Some(peer.links.remove(loser).connection)
    }
}

impl<C: PooledConnection> Peer<C> {
    fn current(&self) -> Option<&Link<C>> {
        self.links
            .iter()
            .rev()
            .find(|link| link.connection.is_open())
    }
}

#[cfg(test)]
mod tests;
