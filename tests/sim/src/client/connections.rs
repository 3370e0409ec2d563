//! The API servers that an aggregator's connections lead to.
//!
//! The Service is assumed to keep offering a dead server. A cluster without any live server needs the
//! fault `api_down`, as does a managed one.

use std::collections::BTreeMap;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use swimlet_kube_logic::{SILENT_AFTER, TCP_RACE, TLS_RACE};
use swimlet_protocol::Moment;

use crate::env::Env;
use crate::record::NodeId;
use crate::truth::held_throughout;

/// What a connection is for. The real client has a pool for each.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pool {
    Election,
    Heartbeats,
    Main,
    Watch,
}

/// What a connection does with a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Open,
    /// The attempt that wins the race begins at this time.
    OpensAt(Moment),
    /// Its server was lost at this time.
    SilentSince(Moment),
}

struct Connection {
    /// `None` if the server is not on a node.
    server: Option<NodeId>,
    status: Status,
}

/// The current generation of connections.
pub(super) struct Connections {
    by_pool: BTreeMap<Pool, Connection>,
    generation: u64,
    rng: SmallRng,
}

impl Connections {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            by_pool: BTreeMap::new(),
            generation: 0,
            rng: SmallRng::seed_from_u64(seed),
        }
    }

    pub(super) const fn generation(&self) -> u64 {
        self.generation
    }

    pub(super) fn replace_all(&mut self) {
        self.by_pool.clear();
        self.generation += 1;
    }

    /// Returns the status of the pool's connection, which is opened if there is none.
    pub(super) fn status(&mut self, env: &Env, now: Moment, pool: Pool) -> Status {
        let connection = self.by_pool.entry(pool);
        let connection = connection.or_insert_with(|| dial(env, now, &mut self.rng));
        let is_dead = connection.server.is_some_and(|server| is_lost(env, server));
        connection.status = match connection.status {
            silent @ Status::SilentSince(_) => silent,
            _ if is_dead => Status::SilentSince(now),
            Status::OpensAt(at) if at > now => Status::OpensAt(at),
            _ => Status::Open,
        };
        connection.status
    }

    /// Closes the connections that TCP keepalive gives up. Returns whether the watch's is among them.
    pub(super) fn close_silent(&mut self, env: &Env, now: Moment) -> bool {
        let mut pools: Vec<Pool> = self.by_pool.keys().copied().collect();
        pools.retain(|pool| {
            matches!(self.status(env, now, *pool), Status::SilentSince(at) if now.since(at) >= SILENT_AFTER)
        });
        self.by_pool.retain(|pool, _| !pools.contains(pool));
        pools.contains(&Pool::Watch)
    }
}

/// Whether the server's host has lost power, or has been frozen for longer than a connection lasts.
fn is_lost(env: &Env, server: NodeId) -> bool {
    let (history, now) = (env.truth.history(server), env.now());
    !env.hosts.has_power(server)
        || held_throughout(history, now.before(SILENT_AFTER), now, |truth| truth.frozen)
}

fn dial(env: &Env, now: Moment, rng: &mut SmallRng) -> Connection {
    let servers = env.api_servers();
    if (0..servers).all(|server| is_lost(env, NodeId(server))) {
        return Connection {
            server: None,
            status: Status::Open,
        };
    }
    let connects = |handshake| TCP_RACE.starts().map(move |after| now + handshake + after);
    let mut starts: Vec<Moment> = TLS_RACE.starts().flat_map(connects).collect();
    starts.sort_unstable();
    let pick = |at| (at, NodeId(rng.random_range(0..servers)));
    let mut attempts = starts.into_iter().map(pick);
    let winner = attempts.find(|(_, server)| !is_lost(env, *server));
    Connection {
        server: winner.map(|(_, server)| server),
        status: winner.map_or(Status::SilentSince(now), |(at, _)| Status::OpensAt(at)),
    }
}
