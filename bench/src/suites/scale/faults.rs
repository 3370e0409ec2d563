//! The faults that the kernel injects: CPU starvation, packet loss and CPU limits. All need root.

use std::fs::{self, File};
use std::io::{Seek, read_to_string};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use swimlet_process::thread_cpu_time;
use swimlet_rig::{metric, output_of};

use crate::machine::{cores, descendants, now};

/// Enough to outweigh all of the cluster's threads.
const LOOPS_PER_CORE: usize = 4;
const HIGHEST_PRIORITY: i32 = -20;
const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// The default of the kernel and of the kubelet.
const CPU_PERIOD_US: u32 = 100_000;
/// The kernel accepts no smaller quota.
const CPU_QUOTA_MIN_US: u32 = 1_000;

/// Blocks while busy loops take all cores for `time`. Returns the share of this run's CPU time that they left.
pub(super) fn occupy_cores(time: Duration) -> Result<f64> {
    let spin = || {
        let began = now();
        while began.elapsed() < time {}
        thread_cpu_time().as_secs_f64()
    };
    let occupy = || {
        // On Linux, it applies to the calling thread and to those that it starts.
        rustix::process::setpriority_process(None, HIGHEST_PRIORITY)
            .context("cannot raise the priority of the busy loops; run as root")?;
        // After the stall, no further file may be available.
        let stats = Vec::from_iter(
            descendants()
                .chain([std::process::id()])
                .filter_map(|pid| File::open(format!("/proc/{pid}/stat")).ok()),
        );
        let before = cpu_s(&stats)?;
        let taken: f64 = std::thread::scope(|scope| {
            let loops =
                Vec::from_iter((0..cores() as usize * LOOPS_PER_CORE).map(|_| scope.spawn(spin)));
            loops
                .into_iter()
                .filter_map(|thread| thread.join().ok())
                .sum()
        });
        Ok(1.0 - taken / (cpu_s(&stats)? - before))
    };
    let outcome = std::thread::scope(|scope| scope.spawn(occupy).join());
    outcome.map_err(|_| anyhow!("the busy loops panicked"))?
}

/// Returns the CPU time of the processes with these `/proc/PID/stat` files.
fn cpu_s(stats: &[File]) -> Result<f64> {
    let of_process = |mut stat: &File| {
        stat.rewind()?;
        Ok(swimlet_report::cpu_of_s(&read_to_string(stat)?, 2))
    };
    stats.iter().map(of_process).sum()
}

/// A firewall rule that drops all UDP to the cluster's addresses, until this value is dropped.
pub(super) struct UdpLoss {
    table: String,
}

impl UdpLoss {
    /// `network` is the cluster's /16. The loss ends after `expiry`, in real time, even if this process is killed.
    pub(super) fn begin(network: IpAddr, expiry: Duration) -> Result<Self> {
        let table = format!("table ip swimlet-bench-{}", std::process::id());
        let seconds = expiry.as_secs();
        // A drop on output would return an error to the sender.
        let rules = format!(
            "{table} {{
                set lost {{ type ipv4_addr; flags interval, timeout; elements = {{ {network}/16 timeout {seconds}s }}; }}
                chain input {{ type filter hook input priority 0; ip protocol udp ip daddr @lost drop; }}
            }}"
        );
        output_of(Command::new("nft").arg(rules))
            .context("cannot drop UDP; install nftables and run as root")?;
        Ok(Self { table })
    }
}

impl Drop for UdpLoss {
    fn drop(&mut self) {
        if let Err(error) = output_of(Command::new("nft").args(["delete", &self.table])) {
            tracing::warn!(?error, "cannot remove the firewall rule");
        }
    }
}

/// A cgroup with a CPU quota, like that of a container with a CPU limit. It is removed with this value.
pub(super) struct CpuLimit {
    folder: PathBuf,
    /// The counters of `cpu.stat`, as last read.
    periods: f64,
    throttled: f64,
}

impl CpuLimit {
    /// The kernel keeps real time, so on a slow clock the quota shrinks by the `slowdown`.
    pub(super) fn create(name: &str, millicores: u16, slowdown: u8) -> Result<Self> {
        let name = format!("swimlet-bench-{}-{name}", std::process::id());
        let quota_us = CPU_PERIOD_US / 1_000 * u32::from(millicores) / u32::from(slowdown);
        ensure!(
            quota_us >= CPU_QUOTA_MIN_US,
            "a CPU limit of {millicores}m is too low for a slowdown of {slowdown}"
        );
        Self::create_in(Path::new(CGROUP_ROOT), &name, quota_us).context(
            "cannot set a CPU limit; run as root, with the cgroup controller `cpu` enabled",
        )
    }

    fn create_in(root: &Path, name: &str, quota_us: u32) -> Result<Self> {
        let (folder, file) = if root.join("cgroup.controllers").exists() {
            (root.join(name), "cpu.max")
        } else {
            (root.join("cpu").join(name), "cpu.cfs_quota_us")
        };
        fs::create_dir(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        let limit = Self {
            folder,
            periods: 0.0,
            throttled: 0.0,
        };
        limit.write(file, quota_us)?;
        Ok(limit)
    }

    pub(super) fn add(&self, pid: u32) -> Result<()> {
        self.write("cgroup.procs", pid)
    }

    /// Returns the share of periods since the last call in which the quota ran out, or `None` if nothing ran under it.
    pub(super) fn take_throttled_share(&mut self) -> Option<f64> {
        let stat = fs::read_to_string(self.folder.join("cpu.stat")).ok()?;
        let periods = metric(&stat, "nr_periods").ok()? - self.periods;
        let throttled = metric(&stat, "nr_throttled").ok()? - self.throttled;
        self.periods += periods;
        self.throttled += throttled;
        let processes = fs::read(self.folder.join("cgroup.procs")).ok()?;
        (periods > 0.0 && !processes.is_empty()).then(|| throttled / periods)
    }

    fn write(&self, file: &str, value: u32) -> Result<()> {
        let path = self.folder.join(file);
        fs::write(&path, value.to_string())
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

impl Drop for CpuLimit {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.folder) {
            tracing::warn!(%error, folder = %self.folder.display(), "cannot remove a cgroup");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine has the CPU controller in only one version, so no run covers both.
    #[test]
    fn a_cpu_limit_is_set_in_either_cgroup_version() {
        for (sign, quota) in [
            ("cpu", "cpu/a/cpu.cfs_quota_us"),
            ("cgroup.controllers", "a/cpu.max"),
        ] {
            let root = temp_dir::TempDir::new().unwrap();
            fs::create_dir(root.child(sign)).unwrap();
            let mut limit = CpuLimit::create_in(root.path(), "a", 5_000).unwrap();
            assert_eq!(fs::read_to_string(root.child(quota)).unwrap(), "5000");
            limit.add(7).unwrap();
            fs::write(
                limit.folder.join("cpu.stat"),
                "nr_periods 8\nnr_throttled 2\n",
            )
            .unwrap();
            assert_eq!(limit.take_throttled_share(), Some(0.25));
            assert_eq!(limit.take_throttled_share(), None);
        }
    }
}
