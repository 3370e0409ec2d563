//! Sweeps without a leader, for tests. Each starts in the caller's network namespace.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use swimlet_process::Clock;

use crate::cilium::PIN_DIR;
pub use crate::data_plane::DataPlane;
use crate::orders::Orders;
use crate::rules::Instruction;
use crate::sweep::{Counted, Sweep};
use crate::wire::{Cursor, Order, Page, Ports, Tally};
use crate::{Settings, data_plane, kernel};

/// A cleaner with one order.
pub struct Sweeper {
    orders: Orders,
    counted: Counted,
    clock: Clock,
    data_plane: DataPlane,
    pin_dir: PathBuf,
}

impl Sweeper {
    /// Takes an order for `addresses`, whose host has been silent for at least a second.
    #[must_use]
    pub fn new(addresses: Vec<IpAddr>, silent_for: Duration) -> Self {
        Self::with_order(addresses, Ports::All, silent_for)
    }

    /// Takes an order for one port of a host.
    #[must_use]
    pub fn for_host_port(port: SocketAddr, silent_for: Duration) -> Self {
        Self::with_order(vec![port.ip()], Ports::Only(vec![port.port()]), silent_for)
    }

    fn with_order(addresses: Vec<IpAddr>, ports: Ports, silent_for: Duration) -> Self {
        let mut sweeper = Self {
            orders: Orders::new(0),
            counted: Counted::default(),
            clock: Clock::start(),
            data_plane: DataPlane::Unknown,
            pin_dir: PIN_DIR.into(),
        };
        sweeper.confirm(vec![Order {
            id: 0,
            instruction: Instruction::Close,
            silent_ms: silent_for.as_millis() as u32,
            expires_in_ms: u32::MAX,
            addresses,
            ports,
        }]);
        sweeper
    }

    fn confirm(&mut self, orders: Vec<Order>) {
        let page = Page {
            after: Cursor::default(),
            next: Cursor::default(),
            is_last: true,
            acknowledged: 0,
            orders,
        };
        let now = self.clock.now();
        self.orders.apply(now, now, page);
    }

    /// Runs the data-plane check. Later sweeps use its result, and Cilium's maps in `pin_dir`.
    pub fn check_data_plane(
        &mut self,
        service: SocketAddr,
        netns_dir: &Path,
        pin_dir: &Path,
    ) -> Result<DataPlane> {
        self.pin_dir = pin_dir.into();
        self.data_plane.update(check(service, netns_dir, pin_dir)?);
        Ok(self.data_plane)
    }

    /// Sweeps once. Returns how many sockets it closed, and how many more it would have closed.
    pub fn sweep(&mut self, settings: &Settings) -> Result<(u32, u32)> {
        self.confirm(Vec::new());
        let targets = self.orders.targets(self.clock.now());
        let counted = std::mem::take(&mut self.counted);
        let cilium = self.data_plane.cilium_maps(&self.pin_dir);
        let sweep = Sweep::new(settings.clone(), targets, cilium, counted, self.clock);
        let outcome = on_new_thread(|| sweep.run());
        self.counted = outcome.counted;
        let Tally { closed, observed } = outcome.tallies.get(&0).copied().unwrap_or_default();
        outcome.error.map_or(Ok((closed, observed)), Err)
    }
}

/// Runs the test with which a cleaner starts.
pub fn test_kernel(netns_dir: &Path) -> Result<()> {
    on_new_thread(|| kernel::test(netns_dir))
}

/// Returns whether pods are connected to `service` in a way that a sweep cannot trace.
pub fn misses_service(service: SocketAddr, netns_dir: &Path) -> Result<bool> {
    Ok(check(service, netns_dir, PIN_DIR.as_ref())?.misses_services())
}

fn check(service: SocketAddr, netns_dir: &Path, pin_dir: &Path) -> Result<DataPlane> {
    on_new_thread(|| data_plane::check((service.ip(), service.port()), netns_dir, pin_dir))
}

fn on_new_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let result = std::thread::scope(|scope| scope.spawn(work).join());
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
