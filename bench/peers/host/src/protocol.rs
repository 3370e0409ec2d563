//! The two ends of the pipe between the harness and a cluster.

use std::fmt;
use std::io::Write;
use std::str::FromStr;

use anyhow::{Context, bail};
use tokio::time::Instant;

/// A command from the benchmark harness to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Crashes this member. Its sockets stay open and drop all packets.
    Kill(usize),
    /// Drops this member's incoming packets. Its outgoing packets are still delivered.
    Deafen(usize),
    /// Queues this member's packets in both directions while its timers keep running, which simulates a process
    /// that is blocked on I/O.
    Hold(usize),
    /// Ends this member's fault, and delivers the queued packets.
    Heal(usize),
    /// Requests the traffic totals of all members.
    Sent,
}

/// An event that the cluster reports to the benchmark harness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum News {
    /// Every member has seen every other member alive.
    Formed,
    /// A command was executed.
    Did {
        /// When the command was executed, in milliseconds since the program started.
        ms: u64,
    },
    /// The traffic totals of all members so far.
    Sent {
        /// The number of UDP datagrams sent.
        datagrams: u64,
        /// The number of payload bytes sent.
        bytes: u64,
    },
    /// A member declared another member dead.
    Down {
        /// When the member was declared dead, in milliseconds since the program started.
        ms: u64,
        /// The index of the member whose view changed.
        by: usize,
        /// The index of the member that was declared dead.
        about: usize,
    },
    /// A member considers another member alive again.
    Up {
        /// When the view changed, in milliseconds since the program started.
        ms: u64,
        /// The index of the member whose view changed.
        by: usize,
        /// The index of the member that is considered alive again.
        about: usize,
    },
    /// The aggregator marked a node's replica NotReady in the API server. Only swimlet reports this.
    ReplicaMarked {
        /// When the replica was marked, in milliseconds since the program started.
        ms: u64,
        /// The index of its node.
        about: usize,
    },
    /// The aggregator marked a Node unreachable in the API server. Only swimlet reports this.
    Written {
        /// When the node was marked, in milliseconds since the program started.
        ms: u64,
        /// The index of the marked node.
        about: usize,
    },
}

/// Prints events to standard output and provides the clock for their timestamps.
#[derive(Clone, Copy, Debug)]
pub struct Teller(Instant);

impl Teller {
    /// Starts the clock.
    pub(crate) fn new() -> Self {
        Self(Instant::now())
    }

    /// Milliseconds since the start.
    #[must_use]
    pub fn ms(&self) -> u64 {
        u64::try_from(self.0.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Prints an event as one line. Write errors are ignored: if the reader is gone, standard input
    /// ends too.
    pub fn tell(&self, news: News) {
        let _ = writeln!(std::io::stdout(), "{news}");
    }

    /// Reports that a command was executed just now.
    pub fn did(&self) {
        self.tell(News::Did { ms: self.ms() });
    }

    /// Reports that member `by` now considers member `about` dead (`down`) or alive again.
    pub fn held(&self, by: usize, about: usize, down: bool) {
        let ms = self.ms();
        self.tell(if down {
            News::Down { ms, by, about }
        } else {
            News::Up { ms, by, about }
        });
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(member) => write!(f, "kill {member}"),
            Self::Deafen(member) => write!(f, "deaf {member}"),
            Self::Hold(member) => write!(f, "hold {member}"),
            Self::Heal(member) => write!(f, "heal {member}"),
            Self::Sent => write!(f, "sent"),
        }
    }
}

impl FromStr for Order {
    type Err = anyhow::Error;

    fn from_str(line: &str) -> anyhow::Result<Self> {
        let (word, member) = line.split_once(' ').unwrap_or((line, "0"));
        let member = member.parse()?;
        Ok(match word {
            "kill" => Self::Kill(member),
            "deaf" => Self::Deafen(member),
            "hold" => Self::Hold(member),
            "heal" => Self::Heal(member),
            "sent" => Self::Sent,
            _ => bail!("unknown command: {line:?}"),
        })
    }
}

impl fmt::Display for News {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Formed => write!(f, "formed"),
            Self::Did { ms } => write!(f, "did {ms}"),
            Self::Sent { datagrams, bytes } => write!(f, "sent {datagrams} {bytes}"),
            Self::Down { ms, by, about } => write!(f, "down {ms} {by} {about}"),
            Self::Up { ms, by, about } => write!(f, "up {ms} {by} {about}"),
            Self::ReplicaMarked { ms, about } => write!(f, "replica {ms} {about}"),
            Self::Written { ms, about } => write!(f, "written {ms} {about}"),
        }
    }
}

impl FromStr for News {
    type Err = anyhow::Error;

    fn from_str(line: &str) -> anyhow::Result<Self> {
        let mut words = line.split(' ');
        let word = words.next().unwrap_or_default();
        let mut number = || {
            let number = words
                .next()
                .with_context(|| format!("{line:?} is truncated"))?;
            anyhow::Ok(number.parse::<u64>()?)
        };
        let member = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        Ok(match word {
            "formed" => Self::Formed,
            "did" => Self::Did { ms: number()? },
            "sent" => Self::Sent {
                datagrams: number()?,
                bytes: number()?,
            },
            "down" => Self::Down {
                ms: number()?,
                by: member(number()?),
                about: member(number()?),
            },
            "up" => Self::Up {
                ms: number()?,
                by: member(number()?),
                about: member(number()?),
            },
            "replica" => Self::ReplicaMarked {
                ms: number()?,
                about: member(number()?),
            },
            "written" => Self::Written {
                ms: number()?,
                about: member(number()?),
            },
            _ => bail!("unknown event: {line:?}"),
        })
    }
}
