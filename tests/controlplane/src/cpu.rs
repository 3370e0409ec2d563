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

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use procfs::FromBufReadSI;

    use super::*;

    fn two_cores(total: &str) -> CpuTimes {
        let stat =
            format!("cpu  {total}\ncpu0 0 0 0 0\ncpu1 0 0 0 0\nctxt 0\nbtime 0\nprocesses 0\n");
        let system = procfs::current_system_info();
        CpuTimes::of(&KernelStats::from_buf_read(stat.as_bytes(), system).unwrap())
    }

    #[test]
    fn stolen_time_is_not_idle_and_waiting_for_a_disk_is() {
        // user, nice, system, idle, iowait, irq, softirq, steal
        let earlier = two_cores("10 10 10 1000 10 10 10 10");
        let later = two_cores("40 20 30 1040 20 15 15 90");
        assert_eq!(later.idle_cores_since(&earlier), 0.5);
        assert_eq!(later.idle_cores_since(&later), 0.0);
    }
}
