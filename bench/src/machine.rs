//! How busy the machine was, and with whose work.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Instant;

use serde::{Deserialize, Serialize};
use swimlet_report::{TICKS_PER_S, cpu_of_s};

/// Where others take more than this part of the machine, times and processor time mean little.
const OTHERS_MAX: f64 = 0.15;
/// Where all of the machine together is busier than this, everybody waits for the processor.
const ALL_MAX: f64 = 0.8;
const OWN_THREADS: &str = "/proc/self/task";

/// What the processors did over a time, in cores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Load {
    pub(crate) seconds: f64,
    /// Processors that there are.
    pub(crate) cores: f64,
    /// Busy with this run, the programs that it started included.
    pub(crate) own: f64,
    /// Busy with anything else.
    pub(crate) others: f64,
}

/// Looks at the processors from its making on.
#[derive(Debug)]
pub(crate) struct Watch {
    began: Instant,
    all: f64,
    own: f64,
    threads: BTreeMap<String, f64>,
}

impl Watch {
    pub(crate) fn start() -> Self {
        Self {
            began: now(),
            all: Ticks::now().busy_s(),
            own: own_cpu_s(),
            threads: threads_cpu_s(Path::new(OWN_THREADS)),
        }
    }

    /// How long that is ago, and never nothing.
    pub(crate) fn seconds(&self) -> f64 {
        now().duration_since(self.began).as_secs_f64().max(0.001)
    }

    /// What they did since.
    pub(crate) fn load(&self) -> Load {
        let seconds = self.seconds();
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

    /// Cores that the threads of that name kept busy since.
    pub(crate) fn threads(&self, name: &str) -> f64 {
        let before = self.threads.get(name).copied().unwrap_or_default();
        let after = threads_cpu_s(Path::new(OWN_THREADS))
            .get(name)
            .copied()
            .unwrap_or_default();
        (after - before).max(0.0) / self.seconds()
    }
}

/// Looks at another process from its making on.
#[derive(Debug)]
pub(crate) struct ProcessWatch {
    folder: PathBuf,
    threads: BTreeMap<String, f64>,
}

impl ProcessWatch {
    pub(crate) fn start(process: u32) -> Self {
        let folder = PathBuf::from(format!("/proc/{process}/task"));
        let threads = threads_cpu_s(&folder);
        Self { folder, threads }
    }

    /// Processor time since of the threads of that name, or of all where none bears it.
    pub(crate) fn cpu_s(&self, name: &str) -> f64 {
        let after = threads_cpu_s(&self.folder);
        let counts = |thread: &str| thread == name || !after.contains_key(name);
        let sum = |threads: &BTreeMap<String, f64>| {
            let counted = threads.iter().filter(|(thread, _)| counts(thread));
            counted.map(|(_, cpu)| cpu).sum::<f64>()
        };
        sum(&after) - sum(&self.threads)
    }
}

impl Load {
    /// Whether what is measured took so much by itself that it waited for the processor.
    pub(crate) fn fills_the_machine(&self) -> bool {
        self.own / self.cores > ALL_MAX
    }

    /// Why times and processor time of this run are not to be trusted, if they are not.
    pub(crate) fn distrust(&self) -> Option<String> {
        let (own, others) = (self.own / self.cores, self.others / self.cores);
        if others > OTHERS_MAX {
            Some(format!(
                "others took {:.0} % of the machine",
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

/// Processors that this process may use.
pub(crate) fn cores() -> f64 {
    std::thread::available_parallelism().map_or(1.0, |n| n.get() as f64)
}

/// Memory that this process holds now, in megabytes.
pub(crate) fn resident_mb() -> f64 {
    resident_of_mb(std::process::id())
}

/// The same of another process.
pub(crate) fn resident_of_mb(process: u32) -> f64 {
    let status = read(&format!("/proc/{process}/status"));
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    kib.unwrap_or_default() * 1_024.0 / 1_000_000.0
}

/// What all processors together did since the machine's start, in hundredths of a second.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticks {
    all: f64,
    idle: f64,
    /// Work that gives way to any other.
    nice: f64,
    /// This process' part of it, in seconds.
    own_s: f64,
    at: Instant,
}

impl Ticks {
    pub(crate) fn now() -> Self {
        let stat = read("/proc/stat");
        let fields = stat.lines().next().unwrap_or_default().split_whitespace();
        let mut ticks = fields.filter_map(|field| field.parse().ok());
        // user, nice, system, idle, iowait, irq, softirq, steal (proc_stat(5)); guests are in user.
        let ticks: [f64; 8] = std::array::from_fn(|_| ticks.next().unwrap_or_default());
        Self {
            all: ticks.iter().sum(),
            idle: ticks[3] + ticks[4],
            nice: ticks[1],
            own_s: swimlet_report::cpu_s(),
            at: now(),
        }
    }

    /// The part of the processors that was still to be had.
    pub(crate) fn spare_since(self, before: Self) -> f64 {
        let spare = self.idle + self.nice - before.idle - before.nice;
        let of_machine = spare / (self.all - before.all).max(1.0);
        // It may not be allowed all processors, or be the one that gives way.
        let allowed_s = self.at.duration_since(before.at).as_secs_f64() * cores();
        of_machine.min(1.0 - (self.own_s - before.own_s) / allowed_s)
    }

    fn busy_s(self) -> f64 {
        (self.all - self.idle) / TICKS_PER_S
    }
}

/// Memory that this process and those that it started hold now, in megabytes.
pub(crate) fn resident_of_all_mb() -> f64 {
    let own = own_processes();
    own.keys().map(|process| resident_of_mb(*process)).sum()
}

/// The processes that this one started, and theirs.
pub(crate) fn descendants() -> impl Iterator<Item = u32> {
    let own = own_processes().into_keys();
    own.filter(|process| *process != std::process::id())
}

/// Processor time of this process and of those that it started, the ended ones included.
fn own_cpu_s() -> f64 {
    let own = own_processes();
    own.values().map(|stat| cpu_of_s(stat, 4)).sum()
}

/// This process and its descendants, with the texts of their `stat`.
fn own_processes() -> BTreeMap<u32, String> {
    let mut all = BTreeMap::new();
    for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        let process = entry.file_name().to_str().and_then(|it| it.parse().ok());
        if let Some(process) = process {
            all.insert(process, read(&format!("/proc/{process}/stat")));
        }
    }
    let own = std::process::id();
    let descends = |process: u32| {
        std::iter::successors(Some(process), |it| parent(all.get(it)?)).any(|it| it == own)
    };
    let own = all.iter().filter(|(process, _)| descends(**process));
    own.map(|(process, stat)| (*process, stat.clone()))
        .collect()
}

/// Who started the process of that `stat`: its second field after the name (proc_pid_stat(5)).
fn parent(stat: &str) -> Option<u32> {
    let rest = stat.rsplit(')').next()?;
    rest.split_whitespace().nth(1)?.parse().ok()
}

/// Processor time of all threads of a process, by their names.
fn threads_cpu_s(folder: &Path) -> BTreeMap<String, f64> {
    let mut all = BTreeMap::new();
    for thread in std::fs::read_dir(folder).into_iter().flatten() {
        let Ok(thread) = thread else { continue };
        let path = thread.path();
        let file = |name| std::fs::read_to_string(path.join(name)).unwrap_or_default();
        // In nanoseconds, where `stat` counts hundredths of a second: too coarse for one agent.
        let nanos = file("schedstat");
        let nanos = nanos.split(' ').next().and_then(|it| it.parse().ok());
        let cpu = nanos.map_or_else(|| cpu_of_s(&file("stat"), 2), |nanos: f64| nanos / 1e9);
        *all.entry(file("comm").trim().to_owned()).or_default() += cpu;
    }
    all
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

#[expect(
    clippy::disallowed_methods,
    reason = "how long something takes is what is measured"
)]
pub(crate) fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guards the notice that a run cannot be trusted.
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
        assert!(disturbed.distrust().unwrap().contains("others took 45 %"));
        let full = Load { own: 1.8, ..quiet };
        assert!(full.distrust().unwrap().contains("95 % busy"));
    }

    /// Guards runs under `nice` or `taskset`, beside which the machine seems to have room.
    #[test]
    fn nothing_is_to_spare_for_who_takes_all_that_it_may() {
        let before = Ticks::now();
        let after = |own_s: f64| Ticks {
            all: before.all + 200.0,
            nice: before.nice + 200.0,
            own_s: before.own_s + own_s,
            at: before.at + std::time::Duration::from_secs(1),
            ..before
        };
        assert!(after(0.0).spare_since(before) > 0.99);
        assert!(after(cores()).spare_since(before) < 0.01);
    }

    #[test]
    fn work_shows_as_our_own() {
        let watch = Watch::start();
        let name = read("/proc/thread-self/comm").trim().to_owned();
        // Ticks are coarse.
        while own_cpu_s() - watch.own < 0.2 {
            std::hint::spin_loop();
        }
        assert!(watch.load().own > 0.0);
        assert!(watch.threads(&name) > 0.0, "{name}");
        assert!(resident_mb() > 1.0);
    }

    /// Guards runs whose work is done by servers that they started: that is not others' work.
    #[test]
    fn children_are_our_own_while_they_run() {
        let mut child = std::process::Command::new("/bin/sh")
            .args(["-c", "read line"])
            .stdin(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        assert!(own_processes().contains_key(&child.id()));
        assert!(!own_processes().contains_key(&1));
        assert!(resident_of_all_mb() > resident_mb());
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(!own_processes().contains_key(&child.id()));
    }
}
