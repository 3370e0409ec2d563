//! Measures the CPU and memory use of this run, and the load from other processes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use procfs::process::{Process, Stat, all_processes};
use procfs::{CurrentSI, KernelStats};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// If other processes use more than this fraction of the machine, timings and CPU times are unreliable.
const OTHERS_MAX: f64 = 0.15;
/// Above this total CPU utilisation, all processes wait for CPU.
const ALL_MAX: f64 = 0.8;

/// The CPU use over an interval of real time, in cores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Load {
    pub(crate) seconds: f64,
    /// The number of available cores.
    pub(crate) cores: f64,
    /// The cores used by this run, including the programs that it started.
    pub(crate) own: f64,
    /// The cores used by other processes.
    pub(crate) others: f64,
}

/// Measures CPU use, starting when this value is created.
#[derive(Debug)]
pub(crate) struct Watch {
    began: Instant,
    real_began: Duration,
    all: f64,
    own: f64,
    threads: BTreeMap<String, f64>,
}

impl Watch {
    pub(crate) fn start() -> Self {
        Self {
            began: now(),
            real_began: real_time(),
            all: Ticks::now().busy_s(),
            own: own_cpu_s(),
            threads: threads_cpu_s(std::process::id()),
        }
    }

    /// Returns the seconds since the start, at least 0.001.
    pub(crate) fn seconds(&self) -> f64 {
        now().duration_since(self.began).as_secs_f64().max(0.001)
    }

    /// Like [`Self::seconds`], but in real time even if this process runs on a slow clock.
    pub(crate) fn real_seconds(&self) -> f64 {
        (real_time() - self.real_began).as_secs_f64().max(0.001)
    }

    /// Returns the CPU use since the start.
    pub(crate) fn load(&self) -> Load {
        let seconds = self.real_seconds();
        let own = (own_cpu_s() - self.own).max(0.0) / seconds;
        let all = Ticks::now().busy_s();
        let others = ((all - self.all) / seconds - own).max(0.0);
        Load {
            seconds,
            cores: cores(),
            own,
            others,
        }
    }

    /// Returns the average number of cores that the threads with this name have used since the start.
    pub(crate) fn threads(&self, name: &str) -> f64 {
        let before = self.threads.get(name).copied().unwrap_or_default();
        let after = threads_cpu_s(std::process::id())
            .get(name)
            .copied()
            .unwrap_or_default();
        (after - before).max(0.0) / self.seconds()
    }
}

/// Measures another process's CPU use, starting when this value is created.
#[derive(Debug)]
pub(crate) struct ProcessWatch {
    process: u32,
    threads: BTreeMap<String, f64>,
}

impl ProcessWatch {
    pub(crate) fn start(process: u32) -> Self {
        let threads = threads_cpu_s(process);
        Self { process, threads }
    }

    /// Returns the CPU seconds since the start of the threads with this name, or of all threads if none has the
    /// name.
    pub(crate) fn cpu_s(&self, name: &str) -> f64 {
        let after = threads_cpu_s(self.process);
        let counts = |thread: &str| thread == name || !after.contains_key(name);
        let sum = |threads: &BTreeMap<String, f64>| {
            let counted = threads.iter().filter(|(thread, _)| counts(thread));
            counted.map(|(_, cpu)| cpu).sum::<f64>()
        };
        sum(&after) - sum(&self.threads)
    }
}

impl Load {
    /// Returns whether the run alone used so much CPU that it had to wait for it.
    pub(crate) fn fills_the_machine(&self) -> bool {
        self.own / self.cores > ALL_MAX
    }

    /// Returns why this run's timings and CPU times are unreliable, or `None` if they are reliable.
    pub(crate) fn distrust(&self) -> Option<String> {
        let (own, others) = (self.own / self.cores, self.others / self.cores);
        if others > OTHERS_MAX {
            Some(format!(
                "other processes used {:.0} % of the machine",
                others * 100.0
            ))
        } else if own + others > ALL_MAX {
            Some(format!(
                "the machine was {:.0} % busy",
                (own + others) * 100.0
            ))
        } else {
            None
        }
    }
}

/// Returns the number of cores that this process may use.
pub(crate) fn cores() -> f64 {
    std::thread::available_parallelism().map_or(1.0, |n| n.get() as f64)
}

/// Returns the resident memory of the given process, in megabytes.
pub(crate) fn resident_of_mb(process: u32) -> f64 {
    let status = Process::new(process.cast_signed()).and_then(|it| it.status());
    let kib = status.ok().and_then(|status| status.vmrss);
    kib.unwrap_or_default() as f64 * 1_024.0 / 1_000_000.0
}

/// The total time of all CPUs since boot, in hundredths of a second.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticks {
    all: f64,
    idle: f64,
    /// Time spent on low-priority (`nice`) work, which yields to any other.
    nice: f64,
    /// The CPU time of this process, in seconds.
    own_s: f64,
    at: Duration,
}

impl Ticks {
    pub(crate) fn now() -> Self {
        let (busy, idle, nice) = KernelStats::current().map_or((0, 0, 0), |stats| {
            let cpu = stats.total;
            // Guests are included in `user`.
            let overhead: u64 = [cpu.irq, cpu.softirq, cpu.steal].iter().flatten().sum();
            let idle = cpu.idle + cpu.iowait.unwrap_or_default();
            (cpu.user + cpu.system + overhead, idle, cpu.nice)
        });
        Self {
            all: (busy + idle + nice) as f64,
            idle: idle as f64,
            nice: nice as f64,
            own_s: swimlet_report::cpu_s(),
            at: real_time(),
        }
    }

    /// Returns the fraction of the CPUs that was still available since `before`.
    pub(crate) fn spare_since(self, before: Self) -> f64 {
        let spare = self.idle + self.nice - before.idle - before.nice;
        let of_machine = spare / (self.all - before.all).max(1.0);
        // This process may be restricted to some CPUs, or may itself run under `nice`.
        let allowed_s = (self.at - before.at).as_secs_f64() * cores();
        of_machine.min(1.0 - (self.own_s - before.own_s) / allowed_s)
    }

    fn busy_s(self) -> f64 {
        seconds(self.all - self.idle)
    }
}

/// Returns the resident memory of this process and its descendants, in megabytes.
pub(crate) fn resident_of_all_mb() -> f64 {
    let own = own_processes();
    own.keys().map(|process| resident_of_mb(*process)).sum()
}

/// The processes that this one started, and theirs.
pub(crate) fn descendants() -> impl Iterator<Item = u32> {
    let own = own_processes().into_keys();
    own.filter(|process| *process != std::process::id())
}

/// Returns the CPU time of this process and its descendants, including those that have exited.
fn own_cpu_s() -> f64 {
    let own = own_processes();
    let ticks = |stat: &Stat| (stat.utime + stat.stime) as f64 + (stat.cutime + stat.cstime) as f64;
    seconds(own.values().map(ticks).sum())
}

/// This process and its descendants.
fn own_processes() -> BTreeMap<u32, Stat> {
    let stats = all_processes().into_iter().flatten();
    let stats = stats.filter_map(|process| process.ok()?.stat().ok());
    let all: BTreeMap<_, _> = stats.map(|it| (it.pid.cast_unsigned(), it)).collect();
    let parent = |process: &u32| Some(all.get(process)?.ppid.cast_unsigned());
    let is_own =
        |process| std::iter::successors(Some(process), parent).any(|it| it == std::process::id());
    let own = all.iter().filter(|(process, _)| is_own(**process));
    own.map(|(process, stat)| (*process, stat.clone()))
        .collect()
}

/// The CPU time of a process's threads in seconds, by thread name.
fn threads_cpu_s(process: u32) -> BTreeMap<String, f64> {
    let mut all = BTreeMap::new();
    let threads = Process::new(process.cast_signed()).and_then(|it| it.tasks());
    for thread in threads.into_iter().flatten().flatten() {
        let Ok(stat) = thread.stat() else { continue };
        // `stat` counts hundredths of a second, which is too coarse for one agent.
        let cpu = match thread.schedstat() {
            Ok(scheduled) => scheduled.sum_exec_runtime as f64 / 1e9,
            Err(_) => seconds((stat.utime + stat.stime) as f64),
        };
        *all.entry(stat.comm.trim().to_owned()).or_default() += cpu;
    }
    all
}

fn seconds(ticks: f64) -> f64 {
    ticks / procfs::ticks_per_second() as f64
}

#[expect(
    clippy::disallowed_methods,
    reason = "how long something takes is what is measured"
)]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Returns the time since boot, by a clock that the `scale` suite does not slow down.
pub(crate) fn real_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::MonotonicRaw)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A run on a busy machine must be flagged as unreliable.
    #[test]
    fn others_work_is_told_from_ours() {
        let quiet = Load {
            seconds: 10.0,
            cores: 2.0,
            own: 0.9,
            others: 0.1,
        };
        assert_eq!(quiet.distrust(), None);
        let disturbed = Load {
            others: 0.9,
            ..quiet
        };
        assert!(
            disturbed
                .distrust()
                .unwrap()
                .contains("other processes used 45 %")
        );
        let full = Load { own: 1.8, ..quiet };
        assert!(full.distrust().unwrap().contains("95 % busy"));
    }

    /// Under `nice` or `taskset`, the machine can appear to have free CPU that the run cannot use.
    #[test]
    fn nothing_is_to_spare_for_who_takes_all_that_it_may() {
        let before = Ticks::now();
        let after = |own_s: f64| Ticks {
            all: before.all + 200.0,
            nice: before.nice + 200.0,
            own_s: before.own_s + own_s,
            at: before.at + Duration::from_secs(1),
            ..before
        };
        assert!(after(0.0).spare_since(before) > 0.99);
        assert!(after(cores()).spare_since(before) < 0.01);
    }

    #[test]
    fn work_shows_as_our_own() {
        let watch = Watch::start();
        let name = std::fs::read_to_string("/proc/thread-self/comm").unwrap();
        let name = name.trim();
        // Ticks are coarse.
        while own_cpu_s() - watch.own < 0.2 {
            std::hint::spin_loop();
        }
        assert!(watch.load().own > 0.0);
        assert!(watch.threads(name) > 0.0, "{name}");
        assert!(resident_of_mb(std::process::id()) > 1.0);
    }

    /// Servers that a run starts must count as its own load, not as load from other processes.
    #[test]
    fn children_are_our_own_while_they_run() {
        let mut child = std::process::Command::new("/bin/sh")
            .args(["-c", "read line"])
            .stdin(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        assert!(own_processes().contains_key(&child.id()));
        assert!(!own_processes().contains_key(&1));
        assert!(resident_of_all_mb() > resident_of_mb(std::process::id()));
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(!own_processes().contains_key(&child.id()));
    }
}
