//! Limits on concurrent incoming handshakes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use swimlet_protocol::lock;

use crate::config::Config;

/// Decides which handshakes may begin.
///
/// A handshake costs about 1 ms of CPU, and holds about 30 KB until it completes or times out. Any
/// host that reaches the port can start one, even from a spoofed source address.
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
    /// Start the handshake, which holds the permit until it ends.
    Begin(Permit),
    /// Send a QUIC Retry, which validates the address without keeping state.
    Retry,
    /// Refuse. The address is validated, so the reply cannot be used for reflection.
    Refuse,
    /// Do not reply, because the address may be spoofed.
    Ignore,
}

/// A slot for one handshake, released on drop.
#[derive(Debug)]
pub(crate) struct Permit {
    in_progress: Arc<Mutex<InProgress>>,
    ip: Option<IpAddr>,
}

#[derive(Debug, Default)]
struct InProgress {
    total: usize,
    /// Handshakes per validated address; bounded by `total`.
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
    pub(crate) fn for_validated(max: usize, per_ip_max: usize) -> Self {
        Self {
            max,
            retry_above: max,
            per_ip_max,
            in_progress: Arc::default(),
        }
    }

    pub(crate) fn in_progress(&self) -> usize {
        lock(&self.in_progress).total
    }

    /// Decides whether to admit a handshake from `ip`. `validated` means that the client has passed
    /// QUIC address validation (RFC 9000, §8.1).
    ///
    /// Only validated addresses count against the per-address limit; otherwise spoofed packets
    /// could lock a member out. Unvalidated addresses share the slots below the Retry threshold, so
    /// spoofing cannot fill the others.
    pub(crate) fn decide(&self, ip: IpAddr, validated: bool) -> Admit {
        let mut in_progress = lock(&self.in_progress);
        if in_progress.total >= self.max {
            return if validated {
                Admit::Refuse
            } else {
                Admit::Ignore
            };
        }
        if !validated && in_progress.total >= self.retry_above {
            return Admit::Retry;
        }
        if validated {
            let count = in_progress.by_ip.entry(ip).or_default();
            if *count >= self.per_ip_max {
                return Admit::Refuse;
            }
            *count += 1;
        }
        in_progress.total += 1;
        Admit::Begin(Permit {
            in_progress: self.in_progress.clone(),
            ip: validated.then_some(ip),
        })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut in_progress = lock(&self.in_progress);
        in_progress.total = in_progress.total.saturating_sub(1);
        let Some(ip) = self.ip else { return };
        if let Some(count) = in_progress.by_ip.get_mut(&ip) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                in_progress.by_ip.remove(&ip);
            }
        }
    }
}

#[cfg(test)]
mod tests;
