//! A test node's mount, PID, UTS, IPC and cgroup namespaces, which last for one boot.
//! `node/machine` sets them up.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::cgroup::{self, CpuWeight};
use crate::process::{Process, append};
use crate::workdir::Workdir;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/node/machine");
/// What `node/machine` mounts over.
const HIDDEN: [&str; 3] = ["/run/", "/var/lib/", "/var/log/"];
/// A boot takes 0.1 s; these allow a minute.
const BOOT_TRIES: usize = 3_000;
const BOOT_INTERVAL: Duration = Duration::from_millis(20);

/// A machine that has power.
pub(crate) struct Machine {
    /// The parent of the machine's PID 1. When it dies, every process of the machine does.
    power: Process,
    cgroups: Vec<PathBuf>,
}

impl Machine {
    /// Boots the host `name` in the network namespace `namespace`, with its disk in `folder`.
    pub(crate) fn boot(
        name: &str,
        folder: &Path,
        namespace: &str,
        weight: CpuWeight,
        workdir: &Workdir,
    ) -> Result<Self> {
        let program = std::env::current_exe()?;
        for hidden in HIDDEN {
            ensure!(
                !folder.starts_with(hidden)
                    && !program.starts_with(hidden)
                    && !SCRIPT.starts_with(hidden),
                "a test node has its own {hidden}: move the checkout and its target folder elsewhere"
            );
        }
        let cgroups = cgroup::directories(namespace)?;
        workdir.note_cgroups(&cgroups)?;
        cgroups
            .iter()
            .try_for_each(|folder| cgroup::create(folder, weight))?;
        let booted = folder.join("booted");
        let _ = fs::remove_file(&booted);
        let mut command = Command::new("bash");
        command.args([SCRIPT, "boot", name]).arg(folder);
        command.arg(namespace).args(&cgroups);
        let power = Process::spawn("init", &command, &folder.join("init.log"), None)?;
        workdir.note_process(power.pid())?;
        for _ in 0..BOOT_TRIES {
            if booted.exists() {
                return Ok(Self { power, cgroups });
            }
            power.ensure_running()?;
            std::thread::sleep(BOOT_INTERVAL);
        }
        power.kill()?;
        bail!("{name} did not boot: {}", power.log())
    }

    /// Starts a process on the machine, as a child of the test process.
    pub(crate) fn spawn(&self, name: &str, command: &Command, log: &Path) -> Result<Process> {
        let pids = File::open(self.pid_namespace()).context("the machine has no power")?;
        Process::spawn(name, &self.enter(command, &[]), log, Some(pids))
    }

    /// `command`, to be run to its end on the machine.
    pub(crate) fn inside(&self, command: &Command) -> Command {
        self.enter(command, &[format!("--pid={}", self.pid_namespace())])
    }

    pub(crate) fn set_cpu_weight(&self, weight: CpuWeight) -> Result<()> {
        self.cgroups
            .iter()
            .try_for_each(|folder| weight.apply(folder))
    }

    /// Every process of the machine, containers included.
    pub(crate) fn processes(&self) -> Vec<u32> {
        // A process in a v1 hierarchy is in all of them.
        let all = self.cgroups.first().map(|folder| cgroup::processes(folder));
        let mut all = all.unwrap_or_default();
        all.retain(|pid| *pid != self.power.pid());
        all
    }

    /// Kills every process of the machine. Those of [`Machine::spawn`] must have been reaped.
    /// The next boot, or the end of the cluster, removes its cgroups.
    pub(crate) fn power_off(self) -> Result<()> {
        self.power.kill()
    }

    fn enter(&self, command: &Command, more: &[String]) -> Command {
        let mut outer = Command::new("bash");
        outer.args([SCRIPT, "join"]).args(&self.cgroups);
        outer.args(["--", "nsenter", "--target", &self.power.pid().to_string()]);
        outer.args(["--mount", "--net", "--uts", "--ipc", "--cgroup"]);
        outer.args(more).arg("--");
        append(&mut outer, command);
        outer
    }

    fn pid_namespace(&self) -> String {
        format!("/proc/{}/ns/pid_for_children", self.power.pid())
    }
}
