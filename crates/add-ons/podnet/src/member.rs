//! One probe pod: a SWIM member that measures paths and reports to the leader.
//!
//! foca picks a member each second and pings it over QUIC. Each ping is accompanied by plain UDP
//! echoes of two sizes, which show the loss that QUIC's retransmissions would hide. Addresses come
//! only from the leader's roster, so another member cannot redirect probes.

mod checks;
mod links;
mod packet;
mod reporter;
mod swim;

use std::collections::VecDeque;
use std::net::IpAddr;

use bytes::Bytes;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use swimlet_protocol::{MemberKey, Moment};

use self::checks::{Checks, Finished};
use self::links::Links;
use self::reporter::Reporter;
use self::swim::Swim;
use crate::roster::Roster;
use crate::wire::{self, Malformed, ToLeader, ToMember};

/// The identity of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// The key of the member's certificate.
    pub key: MemberKey,
    /// The pod's IP, as in its `status.podIP`. The leader ignores a member with any other address.
    pub address: IpAddr,
    /// A number that is much larger after each restart, such as the start time in milliseconds.
    pub generation: u64,
    /// The seed of all random choices, including echo nonces.
    pub seed: u64,
}

/// An event for [`Member::handle`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// [`Member::next_wake`] has passed.
    Tick,
    /// A link was dialled or accepted.
    LinkUp {
        /// The authenticated member at the other end.
        peer: MemberKey,
    },
    /// A link was closed or lost.
    LinkDown {
        /// The member at the other end.
        peer: MemberKey,
    },
    /// An [`Output::Dial`] failed.
    DialFailed {
        /// The member that was dialled.
        peer: MemberKey,
        /// Another member answered at the address, or the dial was refused.
        answered: bool,
    },
    /// A datagram arrived on a link.
    Datagram {
        /// The authenticated member at the other end.
        from: MemberKey,
        /// The payload.
        bytes: Bytes,
    },
    /// The link to the leader is open.
    LeaderUp {
        /// The link goes through the relay in the node's agent.
        relayed: bool,
    },
    /// The link to the leader was lost, or could not be opened.
    LeaderDown,
    /// A datagram arrived from the leader.
    LeaderDatagram(Bytes),
    /// An [`Output::Echo`] was answered.
    EchoReply {
        /// The nonce in the answer.
        nonce: u64,
    },
    /// An [`Output::CheckTcp`] ended.
    TcpChecked {
        /// The id of the check.
        id: u64,
        /// The target's kernel accepted or reset the connection.
        answered: bool,
    },
    /// Leave gracefully. The runtime should go on for 1 s, so that the announcement is sent.
    Stop,
}

/// An action for the runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Open a link, and report [`Input::LinkUp`] or [`Input::DialFailed`] within 5 s.
    Dial {
        /// The member that must be at the other end.
        peer: MemberKey,
        /// Its pod's IP.
        address: IpAddr,
    },
    /// Close a link, and discard its unsent datagrams.
    Close {
        /// The member at the other end.
        peer: MemberKey,
    },
    /// Send an unreliable datagram on an open link.
    Send {
        /// The member at the other end.
        to: MemberKey,
        /// At most 1,100 bytes.
        bytes: Bytes,
    },
    /// Connect to the leader, and report [`Input::LeaderUp`] or [`Input::LeaderDown`] within 10 s.
    ConnectLeader,
    /// Close the link to the leader, or stop connecting.
    CloseLeader,
    /// Send an unreliable datagram of at most 1,100 bytes to the leader.
    SendLeader(Bytes),
    /// Send a plain UDP echo request. A verifier sends up to 64 at once.
    Echo {
        /// The target pod's IP.
        address: IpAddr,
        /// The value that the answer repeats.
        nonce: u64,
        /// Pad the request to the path MTU.
        full_size: bool,
    },
    /// Connect over TCP, and report [`Input::TcpChecked`] within 2 s. Up to 32 run at once.
    CheckTcp {
        /// The id to report.
        id: u64,
        /// The target pod's IP.
        address: IpAddr,
    },
}

/// A member's gauges and counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Other members that foca considers alive or suspect now.
    pub members: u64,
    /// Probes started.
    pub probes: u64,
    /// Probes that found a silent target, or one that answers only small packets.
    pub anomalies: u64,
    /// Times this member was declared down and rejoined with a new identity.
    pub renewals: u64,
    /// Datagrams that were invalid, of an unknown version, or had a forged sender.
    pub malformed: u64,
    /// Datagrams, links and measurements dropped at a limit or for lack of a link.
    pub dropped: u64,
}

/// What the parts of a member produce.
#[derive(Default)]
struct Outbox {
    outputs: VecDeque<Output>,
    stats: Stats,
}

/// The state machine of one probe pod.
pub struct Member {
    roster: Roster,
    swim: Swim,
    links: Links,
    checks: Checks,
    reporter: Reporter,
    stopped: bool,
    out: Outbox,
}

impl Member {
    /// A member that knows no others until the leader sends the roster.
    #[must_use]
    pub fn new(config: Config, now: Moment) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(config.seed);
        Self {
            roster: Roster::new(),
            swim: Swim::new(config.key, config.generation, rng.random(), now),
            links: Links::new(),
            checks: Checks::new(rng.random()),
            reporter: Reporter::new(config.address, rng.random(), now),
            stopped: false,
            out: Outbox::default(),
        }
    }

    /// Handles one event, and then everything that is due.
    pub fn handle(&mut self, now: Moment, input: Input) {
        let handled = self.dispatch(now, input);
        self.out.stats.malformed += u64::from(handled.is_err());
        if !self.stopped {
            self.swim.tick(now, &self.roster);
        }
        self.send_packets(now);
        if !self.stopped {
            self.finish_checks(now);
            self.reporter.tick(now, &self.roster, &mut self.out);
        }
        self.links.tick(now, &mut self.out);
    }

    /// The next action, if any.
    pub fn poll(&mut self) -> Option<Output> {
        self.out.outputs.pop_front()
    }

    /// When the next [`Input::Tick`] is due.
    #[must_use]
    pub fn next_wake(&self) -> Moment {
        let links = self.links.next_wake();
        let work = [
            Some(self.swim.next_wake()),
            self.checks.next_wake(),
            Some(self.reporter.next_wake()),
        ];
        let work = work.into_iter().flatten().filter(|_| !self.stopped);
        // Far enough to mean never, and near enough to add to an `Instant`.
        let never = Moment::from_micros(1 << 52);
        work.chain(links).min().unwrap_or(never)
    }

    /// The gauges and counters.
    #[must_use]
    pub fn stats(&self) -> Stats {
        Stats {
            members: self.swim.members() as u64,
            renewals: self.swim.renewals(),
            ..self.out.stats
        }
    }

    fn dispatch(&mut self, now: Moment, input: Input) -> Result<(), Malformed> {
        match input {
            Input::LinkUp { peer } => self.links.up(now, peer, &mut self.out),
            Input::LinkDown { peer } => self.links.down(peer),
            Input::DialFailed { peer, answered } => {
                self.links.dial_failed(peer);
                if answered {
                    // The address may belong to another pod by now.
                    self.reporter.hurry(now);
                }
            }
            _ if self.stopped => {}
            Input::Tick => {}
            Input::Datagram { from, bytes } => {
                if self.links.received(now, from, &mut self.out)
                    && let Some(target) = self.swim.receive(now, from, &bytes, &self.roster)?
                {
                    self.checks.reached_indirectly(target);
                }
            }
            Input::LeaderUp { relayed } => self.reporter.up(now, relayed),
            Input::LeaderDown => self.reporter.down(now, &self.roster),
            Input::LeaderDatagram(bytes) => self.obey_leader(now, wire::decode(&bytes)?)?,
            Input::EchoReply { nonce } => {
                if let Some(target) = self.checks.echo_reply(now, nonce) {
                    self.swim.confirm(now, target, &self.roster);
                }
            }
            Input::TcpChecked { id, answered } => self.checks.tcp_checked(now, id, answered),
            Input::Stop => {
                self.stopped = true;
                self.swim.leave(now);
                self.out.outputs.push_back(Output::CloseLeader);
            }
        }
        Ok(())
    }

    fn obey_leader(&mut self, now: Moment, message: ToMember) -> Result<(), Malformed> {
        match message {
            ToMember::Page(page) => {
                for key in self.roster.apply(&page)? {
                    self.swim.roster_changed(now, key, &self.roster);
                    self.reporter.forget(key);
                }
            }
            ToMember::Ack { current, stay } => self.reporter.ack(now, current, stay, &mut self.out),
            ToMember::Verify { round, targets } => self.checks.verify(now, round, &targets),
        }
        Ok(())
    }

    fn finish_checks(&mut self, now: Moment) {
        for finished in self.checks.tick(now, &mut self.out) {
            match finished {
                Finished::Probe(probe) => {
                    if self.roster.address(probe.target) == Some(probe.address) {
                        self.reporter.record(now, probe, &mut self.out);
                    }
                }
                Finished::Round { round, outcomes } => {
                    let message = ToLeader::Verified { round, outcomes };
                    self.reporter.send(&message, &mut self.out);
                }
            }
        }
    }

    fn send_packets(&mut self, now: Moment) {
        while let Some(packet) = self.swim.poll() {
            let address = self.roster.address(packet.to);
            if let Some(address) = address.filter(|_| packet.is_probe) {
                self.out.stats.probes += 1;
                self.checks.probe(now, packet.to, address);
            }
            self.links.send(now, packet, address, &mut self.out);
        }
    }
}

#[cfg(test)]
mod tests;
