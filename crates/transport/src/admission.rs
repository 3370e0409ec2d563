//! Limits on concurrent incoming handshakes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use crate::config::Config;
use crate::lock::lock;

/// Decides which handshakes may begin.
///
/// A handshake costs about 1 ms of CPU and, until it is done or given up, some
/// 30 KB. Anyone who reaches the port can begin one, under any source address.
#[derive(Debug)]
pub(crate) struct Admission {
    max: usize,
    retry_above: usize,
    per_ip_max: usize,
    in_progress: Arc<Mutex<InProgress>>,
}

/// What to do with an incoming handshake.
#[derive(Debug)]
pub(crate) enum Admit {
    /// Start the handshake, which holds the ticket until it ends.
    Begin(Ticket),
    /// Send a QUIC Retry, which validates the address without keeping state.
    Retry,
    /// Refuse. The address is validated, so the reply cannot be used for reflection.
    Refuse,
    /// Do not reply, because the address may be forged.
    Ignore,
}

/// A slot for one handshake, released on drop.
#[derive(Debug)]
pub(crate) struct Ticket {
    in_progress: Arc<Mutex<InProgress>>,
    ip: Option<IpAddr>,
}

#[derive(Debug, Default)]
struct InProgress {
    total: usize,
    /// By proven address; bounded by `total`.
    by_ip: BTreeMap<IpAddr, usize>,
}

impl Admission {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            max: config.handshakes_max,
            retry_above: config.handshakes_retry_above,
            per_ip_max: config.handshakes_per_ip_max,
            in_progress: Arc::default(),
        }
    }

    /// Limits for connections whose addresses are already validated.
    pub(crate) fn of_proven(max: usize, per_ip_max: usize) -> Self {
        Self {
            max,
            retry_above: max,
            per_ip_max,
            in_progress: Arc::default(),
        }
    }

    /// Handshakes in progress.
    pub(crate) fn in_progress(&self) -> usize {
        lock(&self.in_progress).total
    }

    /// Decides about a handshake from `ip`; `proven` if it showed that it
    /// receives what is sent there.
    ///
    /// Only proven addresses are counted against the limit per address, or
    /// forged ones could lock a member out. Unproven ones share the places below
    /// the Retry mark, so forgers can fill no more than those.
    pub(crate) fn decide(&self, ip: IpAddr, proven: bool) -> Admit {
        let mut in_progress = lock(&self.in_progress);
        if in_progress.total >= self.max {
            return if proven { Admit::Refuse } else { Admit::Ignore };
        }
        if !proven && in_progress.total >= self.retry_above {
            return Admit::Retry;
        }
        if proven {
            let of_ip = in_progress.by_ip.entry(ip).or_default();
            if *of_ip >= self.per_ip_max {
                return Admit::Refuse;
            }
            *of_ip += 1;
        }
        in_progress.total += 1;
        Admit::Begin(Ticket {
            in_progress: self.in_progress.clone(),
            ip: proven.then_some(ip),
        })
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut in_progress = lock(&self.in_progress);
        in_progress.total = in_progress.total.saturating_sub(1);
        let Some(ip) = self.ip else { return };
        if let Some(of_ip) = in_progress.by_ip.get_mut(&ip) {
            *of_ip = of_ip.saturating_sub(1);
            if *of_ip == 0 {
                in_progress.by_ip.remove(&ip);
            }
        }
    }
}

#[cfg(test)]
mod tests;
