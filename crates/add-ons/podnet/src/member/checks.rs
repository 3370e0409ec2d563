//! Checks of one address with small and full-sized echoes, and with TCP for the leader.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use swimlet_protocol::{Bounded, MemberKey, Moment};

use super::{Outbox, Output};
use crate::wire::{Outcome, TARGETS_MAX};

/// At 5% packet loss, all attempts fail in one check of 10,000.
const ATTEMPTS: u8 = 4;
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(250);
/// The wait after the last attempt.
const LAST_WAIT: Duration = Duration::from_millis(750);
/// From the start of a check. The TCP check starts with the second attempt and takes up to 2 s,
/// and the result must reach the leader within its round of 3 s.
const TCP_DEADLINE: Duration = Duration::from_millis(2600);
/// Answered small echoes that `SmallOnly` needs. Random loss at any rate then yields that outcome
/// in at most 3% of checks.
const SMALL_ANSWERS_MIN: u32 = 3;
/// A nonce is the check's id with these bits set to twice the attempt, plus 1 if full-sized.
const NONCE_BITS: u64 = 0b111;

/// The result of a probe.
#[derive(Clone, Copy)]
pub(super) struct Probe {
    pub(super) target: MemberKey,
    pub(super) address: IpAddr,
    pub(super) outcome: Outcome,
    /// The target answered one of foca's indirect probes.
    pub(super) indirect: bool,
    /// Of the first small echo, if it was answered. Counting retries would overstate loss.
    pub(super) rtt: Option<Duration>,
}

pub(super) enum Finished {
    Probe(Probe),
    Round {
        round: u32,
        outcomes: Bounded<Outcome, TARGETS_MAX>,
    },
}

/// The running checks: at most two probes and the targets of one round.
pub(super) struct Checks {
    running: BTreeMap<u64, Check>,
    round: Option<Round>,
    rng: Xoshiro256PlusPlus,
}

/// The leader's current request to verify some targets.
struct Round {
    number: u32,
    /// One for each target, in the request's order; `None` while its check runs.
    outcomes: Vec<Option<Outcome>>,
}

impl Round {
    fn is_complete(&self) -> bool {
        !self.outcomes.contains(&None)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Probe(MemberKey),
    /// The target at this index of the leader's request.
    Verify(usize),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tcp {
    Unused,
    Pending,
    Answered,
    Silent,
}

struct Check {
    purpose: Purpose,
    address: IpAddr,
    started: Moment,
    next: Moment,
    attempts: u8,
    /// One bit for each attempt whose small echo was answered.
    small: u8,
    full: bool,
    rtt: Option<Duration>,
    indirect: bool,
    tcp: Tcp,
}

impl Checks {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            running: BTreeMap::new(),
            round: None,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
        }
    }

    pub(super) fn next_wake(&self) -> Option<Moment> {
        self.running.values().map(|check| check.next).min()
    }

    pub(super) fn probe(&mut self, now: Moment, target: MemberKey, address: IpAddr) {
        self.start(now, Purpose::Probe(target), address);
    }

    /// Starts a round, and abandons the previous one.
    pub(super) fn verify(&mut self, now: Moment, round: u32, targets: &[IpAddr]) {
        (self.running).retain(|_, check| matches!(check.purpose, Purpose::Probe(_)));
        self.round = Some(Round {
            number: round,
            outcomes: vec![None; targets.len()],
        });
        for (index, &address) in targets.iter().enumerate() {
            self.start(now, Purpose::Verify(index), address);
        }
    }

    /// Notes an answer. Returns the target if the echo belongs to a probe.
    pub(super) fn echo_reply(&mut self, now: Moment, nonce: u64) -> Option<MemberKey> {
        let check = self.running.get_mut(&(nonce & !NONCE_BITS))?;
        let attempt = (nonce & NONCE_BITS) >> 1;
        if nonce & 1 == 1 {
            check.full = true;
        } else {
            check.small |= 1 << attempt;
            check.rtt = check
                .rtt
                .or((attempt == 0).then(|| now.since(check.started)));
        }
        if check.full && check.rtt.is_some() {
            check.next = now;
        }
        match check.purpose {
            Purpose::Probe(target) => Some(target),
            Purpose::Verify(_) => None,
        }
    }

    pub(super) fn tcp_checked(&mut self, now: Moment, id: u64, answered: bool) {
        if let Some(check) = self.running.get_mut(&id) {
            check.tcp = if answered { Tcp::Answered } else { Tcp::Silent };
            if check.attempts > ATTEMPTS {
                check.next = now;
            }
        }
    }

    pub(super) fn reached_indirectly(&mut self, target: MemberKey) {
        for check in self.running.values_mut() {
            check.indirect |= check.purpose == Purpose::Probe(target);
        }
    }

    pub(super) fn tick(&mut self, now: Moment, out: &mut Outbox) -> Vec<Finished> {
        let mut finished = Vec::new();
        let ended = (self.running).extract_if(.., |&id, check| {
            check.next <= now && !check.step(now, id, out)
        });
        for (_, check) in ended {
            match (check.purpose, &mut self.round) {
                (Purpose::Probe(target), _) => finished.push(Finished::Probe(Probe {
                    target,
                    address: check.address,
                    outcome: check.outcome(),
                    indirect: check.indirect,
                    rtt: check.rtt,
                })),
                (Purpose::Verify(index), Some(round)) => {
                    round.outcomes[index] = Some(check.outcome());
                }
                (Purpose::Verify(_), None) => {}
            }
        }
        if let Some(round) = self.round.take_if(|round| round.is_complete()) {
            finished.push(Finished::Round {
                round: round.number,
                outcomes: Bounded::fill(&mut round.outcomes.into_iter().flatten()),
            });
        }
        finished
    }

    fn start(&mut self, now: Moment, purpose: Purpose, address: IpAddr) {
        let check = Check {
            purpose,
            address,
            started: now,
            next: now,
            attempts: 0,
            small: 0,
            full: false,
            rtt: None,
            indirect: false,
            tcp: Tcp::Unused,
        };
        self.running
            .insert(self.rng.random::<u64>() & !NONCE_BITS, check);
    }
}

impl Check {
    /// Takes the next step, and returns whether the check goes on.
    fn step(&mut self, now: Moment, id: u64, out: &mut Outbox) -> bool {
        let attempt = self.attempts;
        self.attempts += 1;
        if self.full {
            return false;
        }
        if attempt >= ATTEMPTS {
            self.next = self.started + TCP_DEADLINE;
            return attempt == ATTEMPTS && self.outcome() == Outcome::Unknown;
        }
        let address = self.address;
        let echo = |full_size| Output::Echo {
            address,
            nonce: id | u64::from(attempt) << 1 | u64::from(full_size),
            full_size,
        };
        out.outputs.push_back(echo(false));
        if attempt == 0 {
            self.started = now;
        }
        if attempt == 0 || self.small != 0 {
            out.outputs.push_back(echo(true));
        } else if attempt == 1 && matches!(self.purpose, Purpose::Verify(_)) {
            self.tcp = Tcp::Pending;
            out.outputs.push_back(Output::CheckTcp { id, address });
        }
        let is_last = self.attempts == ATTEMPTS;
        self.next = now + if is_last { LAST_WAIT } else { ATTEMPT_INTERVAL };
        true
    }

    fn outcome(&self) -> Outcome {
        match (self.full, self.small.count_ones(), self.tcp) {
            (true, ..) => Outcome::Full,
            (_, SMALL_ANSWERS_MIN.., _) => Outcome::SmallOnly,
            (_, 1.., _) => Outcome::Lossy,
            (_, 0, Tcp::Answered) => Outcome::TcpOnly,
            (_, 0, Tcp::Pending) => Outcome::Unknown,
            (_, 0, Tcp::Silent | Tcp::Unused) => Outcome::Silent,
        }
    }
}
