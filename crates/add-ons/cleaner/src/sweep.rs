//! One pass over the node's connections. It gathers the facts for [`decide`] and acts on the result.
//!
//! Behind kube-proxy, only a socket's conntrack entry names the pod that it leads to. So the entries
//! are read first, and an entry is never deleted while its socket stays. Cilium's maps are looked up
//! for each socket instead.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::net::SocketAddr;

use anyhow::{Context, Result};
use netlink_socket2::NetlinkSocket;
use swimlet_process::{Clock, catalogue::cleaner::CLOSED};
use swimlet_protocol::Moment;
use tracing::info;

use crate::kernel::conntrack::{self, Entry};
use crate::kernel::paths::Paths;
use crate::kernel::{self, Flow, sockets};
use crate::orders::Targets;
use crate::rules::{Action, Connection, Origin, Path, Settings, decide};
use crate::wire::Tally;
use crate::{cilium, count_drops};

/// The most conntrack entries, and sockets of one namespace, that a sweep stores: about 15 MB each.
/// Only those with a dead peer count. Later sweeps take the rest.
const STORED_MAX: usize = 100_000;
/// The most connections that one sweep logs.
const LOGGED_MAX: usize = 20;

/// The connections that observe mode has counted, by their IDs in the kernel.
pub(crate) type Counted = HashSet<(Kind, u64)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    Socket,
    /// A connection that has only a conntrack entry on this node.
    Conntrack,
}

#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// By the order's ID.
    pub(crate) tallies: BTreeMap<u64, Tally>,
    pub(crate) counted: Counted,
    /// The first error. All are counted, and the next sweep tries again.
    pub(crate) error: Option<anyhow::Error>,
}

pub(crate) struct Sweep {
    settings: Settings,
    targets: Targets,
    cilium: cilium::Maps,
    counted_before: Counted,
    clock: Clock,
    /// Opened in the host's namespace, where it stays while the thread moves on.
    host: NetlinkSocket,
    /// The entries that lead to dead peers, by their flow before NAT.
    outbound: HashMap<Flow, Tracked>,
    /// The flows of the sockets that dead peers have connected to.
    inbound: HashSet<Flow>,
    has_all_entries: bool,
    has_all_sockets: bool,
    logged: usize,
    outcome: Outcome,
}

struct Tracked {
    entry: Entry,
    has_socket: bool,
}

impl Sweep {
    /// `counted_before` is the previous sweep's [`Outcome::counted`].
    pub(crate) fn new(
        settings: Settings,
        targets: Targets,
        cilium: cilium::Maps,
        counted_before: Counted,
        clock: Clock,
    ) -> Self {
        Self {
            settings,
            targets,
            cilium,
            counted_before,
            clock,
            host: NetlinkSocket::new(),
            outbound: HashMap::new(),
            inbound: HashSet::new(),
            has_all_entries: true,
            has_all_sockets: true,
            logged: 0,
            outcome: Outcome::default(),
        }
    }

    /// The thread must start in the host's network namespace, and ends in a pod's.
    pub(crate) fn run(mut self) -> Outcome {
        if let Err(error) = self.sweep() {
            self.fail(error);
        }
        self.outcome
    }

    fn sweep(&mut self) -> Result<()> {
        let pods = kernel::namespaces(&self.settings.netns_dir)?;
        self.read_entries()?;
        let read = self.clock.now();
        for pod in std::iter::once(None).chain(pods.iter().map(|path| Some(path.as_path()))) {
            if let Err(error) = self.sweep_namespace(pod) {
                self.has_all_sockets = false;
                self.fail(error);
            }
        }
        if self.has_all_sockets {
            self.sweep_entries(read);
        }
        Ok(())
    }

    fn read_entries(&mut self) -> Result<()> {
        let is_dead = |peer| self.targets.get(peer).is_some();
        let is_wanted = |flow: &Flow, reply: &Flow| {
            is_dead(reply.from) || is_dead(flow.to) || is_dead(flow.from)
        };
        let mut dropped = 0;
        conntrack::dump(&mut self.host, is_wanted, |flow, reply, entry| {
            if self.outbound.len() + self.inbound.len() >= STORED_MAX {
                dropped += 1;
            } else if is_dead(flow.from) {
                self.inbound.insert(reply);
            } else {
                let has_socket = false;
                self.outbound.insert(flow, Tracked { entry, has_socket });
            }
        })?;
        count_drops("overflow", dropped);
        self.has_all_entries = dropped == 0;
        Ok(())
    }

    /// Sweeps a pod's sockets, or without one those of the current namespace.
    fn sweep_namespace(&mut self, pod: Option<&std::path::Path>) -> Result<()> {
        if !pod.map_or(Ok(true), kernel::enter)? {
            return Ok(());
        }
        let mut netlink = NetlinkSocket::new();
        let is_dead = |peer| self.targets.get(peer).is_some();
        // With socket load balancing there is no entry, and the socket's peer is the pod.
        let is_wanted = |flow: &Flow| {
            self.outbound.contains_key(flow)
                || (self.has_all_entries && is_dead(flow.to))
                || (pod.is_some() && self.cilium.backend(flow).is_some_and(is_dead))
        };
        let (table, paths) = match pod {
            Some(_) => Paths::dump(&mut netlink, is_wanted, STORED_MAX)?,
            None => (
                sockets::dump(&mut netlink, is_wanted, STORED_MAX)?,
                Paths::default(),
            ),
        };
        let read = self.clock.now();
        count_drops("overflow", table.dropped);
        self.has_all_sockets &= table.dropped == 0;
        for socket in &table.sockets {
            let flow = socket.flow;
            let entry = self.outbound.get_mut(&flow).map(|tracked| {
                tracked.has_socket = true;
                tracked.entry
            });
            let path = paths.of(&flow);
            let passes_cilium = pod.is_some() && path == Path::Cluster;
            let peer = match entry {
                Some(entry) => entry.peer,
                None if passes_cilium => self.cilium.backend(&flow).unwrap_or(flow.to),
                None => flow.to,
            };
            let service = self.cilium.service(socket.cookie(), flow.to);
            let is_translated = peer != flow.to || (service.is_some() && path == Path::Cluster);
            let connection = Connection {
                peer,
                dialled_port: service.unwrap_or(flow.to).1,
                has_other_servers: is_translated || self.targets.is_host_port(peer),
                path,
                origin: Origin {
                    has_listener: table.listeners.contains(&flow.from.1),
                    is_inbound: self.inbound.contains(&flow),
                    is_translated,
                    has_ephemeral_port: table.ephemeral_ports.contains(&flow.from.1),
                },
                quiet_for: socket.quiet_for,
                unanswered: socket.unanswered,
            };
            let id = (Kind::Socket, socket.cookie());
            let is_closed = self.act(id, &flow, &connection, read, |_| {
                sockets::destroy(&mut netlink, socket)
            });
            if let Some(entry) = entry.filter(|_| is_closed) {
                let deleted = conntrack::delete(&mut self.host, &flow, &entry);
                self.succeeded(deleted);
            }
        }
        drop(table);
        // A scan during the dump would make the sockets that were read before it seem less quiet.
        if self.cilium.scan_if_needed() {
            return self.sweep_namespace(pod);
        }
        Ok(())
    }

    /// Sweeps the entries without a socket: those of outside clients, and of clients that gave up.
    fn sweep_entries(&mut self, read: Moment) {
        for (flow, Tracked { entry, has_socket }) in std::mem::take(&mut self.outbound) {
            if has_socket {
                continue;
            }
            let connection = Connection {
                peer: entry.peer,
                dialled_port: flow.to.1,
                has_other_servers: entry.peer != flow.to,
                path: Path::Cluster,
                origin: Origin {
                    is_translated: entry.peer != flow.to,
                    ..Origin::default()
                },
                quiet_for: entry.quiet_for(),
                unanswered: entry.unanswered(),
            };
            let id = (Kind::Conntrack, entry.id.into());
            self.act(id, &flow, &connection, read, |host| {
                conntrack::delete(host, &flow, &entry)
            });
        }
    }

    /// Decides about a connection that was read at `read`. Returns whether `close` has closed it.
    fn act(
        &mut self,
        id: (Kind, u64),
        flow: &Flow,
        connection: &Connection,
        read: Moment,
        close: impl FnOnce(&mut NetlinkSocket) -> io::Result<bool>,
    ) -> bool {
        let node_of = |peer| Some(self.targets.get(peer)?.node(read, self.clock.now()));
        let action = decide(connection, node_of, &self.settings);
        let is_new = match action {
            Action::Close => {
                let closed = close(&mut self.host);
                self.succeeded(closed)
            }
            Action::Count if self.outcome.counted.len() >= 2 * STORED_MAX => {
                count_drops("overflow", 1);
                false
            }
            Action::Count => self.outcome.counted.insert(id) && !self.counted_before.contains(&id),
            Action::Keep => {
                // An entry seems alive for a moment after each retransmission.
                self.outcome.counted.extend(self.counted_before.get(&id));
                false
            }
        };
        if is_new {
            self.record(id.0, flow, connection, action);
        }
        is_new && action == Action::Close
    }

    fn record(&mut self, kind: Kind, flow: &Flow, connection: &Connection, action: Action) {
        let Some(order) = self.targets.get(connection.peer) else {
            return;
        };
        let is_done = action == Action::Close;
        // Deleting an entry closes nothing: its client may be gone, or may never send again.
        if kind == Kind::Socket {
            self.outcome
                .tallies
                .entry(order.id)
                .or_default()
                .add(Tally {
                    closed: is_done.into(),
                    observed: (!is_done).into(),
                });
        }
        let (mode, would) = if is_done {
            ("enforce", "")
        } else {
            ("observe", "would have ")
        };
        let (kind, verb) = match kind {
            Kind::Socket => ("socket", "closed"),
            Kind::Conntrack => ("conntrack", "deleted the conntrack entry of"),
        };
        metrics::counter!(CLOSED, "kind" => kind, "mode" => mode).increment(1);
        self.logged += 1;
        if self.logged <= LOGGED_MAX {
            let [client, dialled, peer] =
                [flow.from, flow.to, connection.peer].map(SocketAddr::from);
            info!(kind, %client, %dialled, %peer, "{would}{verb} a connection to a dead node");
        }
    }

    fn succeeded(&mut self, result: io::Result<bool>) -> bool {
        let result = result.context("the kernel refused to close a connection");
        result.map_err(|error| self.fail(error)) == Ok(true)
    }

    fn fail(&mut self, error: anyhow::Error) {
        count_drops("netlink", 1);
        self.outcome.error.get_or_insert(error);
    }
}
