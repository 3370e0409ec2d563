//! Measures the machine's idle CPU time.

use anyhow::Result;
#[cfg(target_os = "linux")]
use procfs::{CurrentSI, KernelStats};

/// The machine's CPU times at one moment.
#[derive(Clone, Copy, Debug)]
pub struct CpuTimes {
    idle_ticks: u64,
    all_ticks: u64,
    cores: usize,
}

impl CpuTimes {
    /// Reads them.
    ///
    /// # Errors
    /// When `/proc/stat` cannot be read.
    pub fn now() -> Result<Self> {
        cfg_select! {
            target_os = "linux" => Ok(Self::of(&KernelStats::current()?)),
            _ => anyhow::bail!("the test cluster needs Linux"),
        }
    }

    /// The cores that were idle since `earlier`, on average. Time that a hypervisor stole is not idle.
    #[must_use]
    pub fn idle_cores_since(&self, earlier: &Self) -> f64 {
        let idle = self.idle_ticks.saturating_sub(earlier.idle_ticks);
        let all = self.all_ticks.saturating_sub(earlier.all_ticks).max(1);
        self.cores as f64 * idle as f64 / all as f64
    }

    #[cfg(target_os = "linux")]
    fn of(stats: &KernelStats) -> Self {
        let time = &stats.total;
        let idle_ticks = time.idle + time.iowait.unwrap_or(0);
        let others = [time.irq, time.softirq, time.steal].into_iter().flatten();
        Self {
            idle_ticks,
            all_ticks: idle_ticks + time.user + time.nice + time.system + others.sum::<u64>(),
            cores: stats.cpu_time.len(),
        }
    }
}
