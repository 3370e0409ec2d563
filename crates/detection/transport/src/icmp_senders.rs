//! The hosts that recently answered a mesh packet with an ICMP error.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use swimlet_protocol::lock;

/// Enough for one address per member of the largest mesh. Further hosts are not recorded.
const HOSTS_MAX: usize = 20_000;
/// The minimum time that an entry is kept, which spans several port checks.
const RETENTION: Duration = Duration::from_secs(10);

/// The time of each host's last ICMP error.
#[derive(Debug, Default)]
pub(crate) struct IcmpSenders(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    last: BTreeMap<IpAddr, Instant>,
    pruned: Option<Instant>,
}

impl IcmpSenders {
    #[cfg_attr(
        not(any(target_os = "linux", test)),
        allow(dead_code, reason = "only Linux reports the sender")
    )]
    pub(crate) fn record(&self, now: Instant, host: IpAddr) {
        // Members on loopback share one machine, so its errors say nothing about any one of them.
        if host.is_loopback() {
            return;
        }
        let mut table = lock(&self.0);
        if table.pruned.is_none_or(|at| now >= at + RETENTION) {
            table.pruned = Some(now);
            table.last.retain(|_, at| now < *at + RETENTION);
        }
        if table.last.len() < HOSTS_MAX || table.last.contains_key(&host) {
            table.last.insert(host, now);
        }
    }

    pub(crate) fn last(&self, host: IpAddr) -> Option<Instant> {
        lock(&self.0).last.get(&host).copied()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn the_table_is_bounded_and_makes_room_as_entries_expire() {
        let (senders, now) = (
            IcmpSenders::default(),
            tokio::time::Instant::now().into_std(),
        );
        let host = |number: usize| Ipv4Addr::from_bits(0x0a00_0000 + number as u32).into();
        senders.record(now, Ipv4Addr::LOCALHOST.into());
        assert_eq!(senders.last(Ipv4Addr::LOCALHOST.into()), None);
        (0..=HOSTS_MAX).for_each(|number| senders.record(now, host(number)));
        assert_eq!(senders.last(host(HOSTS_MAX)), None);

        let (soon, later) = (now + RETENTION / 2, now + RETENTION);
        senders.record(soon, host(0));
        senders.record(later, host(HOSTS_MAX));
        let last = [0, 1, HOSTS_MAX].map(|number| senders.last(host(number)));
        assert_eq!(last, [Some(soon), None, Some(later)]);
    }
}
