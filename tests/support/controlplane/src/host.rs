//! One host of the test cluster: its processes, power and network link.

use std::fmt::Display;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use anyhow::{Context, Result, anyhow, bail};
use rustix::process::Signal;
use swimlet_protocol::lock;

use crate::cgroup::CpuWeight;
use crate::machine::Machine;
use crate::netns::{self, Cable, Leg};
use crate::process::{Process, run, send};
use crate::workdir::Workdir;

mod firewall;

pub use firewall::Direction;

/// A machine: a network namespace with an address of its own, and what runs in it.
///
/// The handle is cheap to clone; the [`ControlPlane`](crate::ControlPlane) that
/// made it ends it.
#[derive(Clone)]
pub struct Host(Arc<Inner>);

struct Inner {
    name: String,
    place: Place,
    folder: PathBuf,
    workdir: Arc<Workdir>,
    processes: Mutex<Vec<Process>>,
    /// What is started again at each boot, in this order.
    services: Mutex<Vec<(String, Command)>>,
    /// Only a node has one, and only while it has power.
    machine: Mutex<Option<Machine>>,
}

/// Where a host's processes run.
enum Place {
    /// On the machine itself; the address is a loopback one.
    Machine(Ipv4Addr),
    /// In a namespace.
    Namespace(Leg),
}

impl Host {
    /// The machine itself, under a loopback address.
    pub(crate) fn on_machine(
        name: &str,
        address: Ipv4Addr,
        workdir: &Arc<Workdir>,
    ) -> Result<Self> {
        Self::new(name, Place::Machine(address), workdir)
    }

    /// A host in a namespace.
    pub(crate) fn in_namespace(name: &str, leg: Leg, workdir: &Arc<Workdir>) -> Result<Self> {
        Self::new(name, Place::Namespace(leg), workdir)
    }

    fn new(name: &str, place: Place, workdir: &Arc<Workdir>) -> Result<Self> {
        Ok(Self(Arc::new(Inner {
            name: name.to_owned(),
            place,
            folder: workdir.folder(name)?,
            workdir: Arc::clone(workdir),
            processes: Mutex::default(),
            services: Mutex::default(),
            machine: Mutex::default(),
        })))
    }

    /// Its name, unique in its rig.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Its address; the test process reaches it, too.
    #[must_use]
    pub fn address(&self) -> Ipv4Addr {
        match &self.0.place {
            Place::Machine(address) => *address,
            Place::Namespace(leg) => leg.address,
        }
    }

    /// Its IPv6 address in a dual-stack cluster. Only the cluster's hosts reach it.
    #[must_use]
    pub fn address_v6(&self) -> Option<Ipv6Addr> {
        let leg = self.leg().ok()?;
        leg.dual_stack.then(|| netns::address_v6(leg.address))
    }

    /// The value of a flag that takes one item for each of the host's address families.
    pub(crate) fn per_family(&self, v4: impl Display, v6: impl Display) -> String {
        match self.address_v6() {
            Some(_) => format!("{v4},{v6}"),
            None => v4.to_string(),
        }
    }

    /// A folder of its own for files and logs, deleted with the rig.
    #[must_use]
    pub fn folder(&self) -> &std::path::Path {
        &self.0.folder
    }

    /// Starts a process on this host. Its output goes to `NAME.log` in the
    /// host's folder, or `NAME.2.log` and so on if the name was used before.
    ///
    /// # Errors
    /// When the process cannot be started.
    pub fn spawn(&self, name: &str, command: &Command) -> Result<Process> {
        let mut processes = lock(&self.0.processes);
        let log = match processes.iter().filter(|old| old.name() == name).count() {
            0 => format!("{name}.log"),
            earlier => format!("{name}.{}.log", earlier + 1),
        };
        let log = self.0.folder.join(log);
        let process = match (&*lock(&self.0.machine), &self.0.place) {
            (Some(machine), _) => machine.spawn(name, command, &log)?,
            (None, Place::Machine(_)) => Process::spawn(name, command, &log, None)?,
            (None, Place::Namespace(leg)) => {
                Process::spawn(name, &netns::inside(&leg.namespace, command), &log, None)?
            }
        };
        self.0.workdir.note_process(process.pid())?;
        processes.push(process.clone());
        Ok(process)
    }

    /// Runs a short tool on this host to its end; returns its standard output.
    ///
    /// # Errors
    /// When it is missing or fails, with its standard error.
    pub fn run(&self, command: &Command) -> Result<String> {
        if let Some(mut command) = self.inside_node(command) {
            return run(&mut command, "bash");
        }
        match &self.0.place {
            Place::Machine(_) => {
                let mut copy = Command::new("env");
                crate::process::append(&mut copy, command);
                run(&mut copy, "coreutils")
            }
            Place::Namespace(leg) => run(&mut netns::inside(&leg.namespace, command), "iproute2"),
        }
    }

    /// `command`, to be run inside this node. `None` if it has no power or is not a node.
    pub(crate) fn inside_node(&self, command: &Command) -> Option<Command> {
        let machine = lock(&self.0.machine);
        machine.as_ref().map(|machine| machine.inside(command))
    }

    /// Runs `work` on a thread whose sockets are this host's.
    ///
    /// # Errors
    /// Without a namespace; the thread's result tells whether it could enter it.
    #[expect(clippy::disallowed_methods, reason = "a thread of a test")]
    pub fn in_network<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<JoinHandle<Result<T>>> {
        let namespace = File::open(format!("/run/netns/{}", self.leg()?.namespace))?;
        Ok(std::thread::spawn(move || {
            crate::process::enter_namespace(&namespace)?;
            work()
        }))
    }

    /// The processes started here that have not ended.
    #[must_use]
    pub fn running(&self) -> Vec<Process> {
        let mut processes = lock(&self.0.processes).clone();
        processes.retain(Process::is_running);
        processes
    }

    /// Pulls the network cable: not a single packet passes any more.
    ///
    /// # Errors
    /// Without a namespace, or on the control plane's host, which is the switch.
    pub fn link_down(&self) -> Result<()> {
        self.cable()?.set(false)
    }

    /// Puts the network cable in again.
    ///
    /// # Errors
    /// As for [`Host::link_down`].
    pub fn link_up(&self) -> Result<()> {
        self.cable()?.set(true)
    }

    /// Dies as a machine without power does: first the network falls silent,
    /// so that no RST or goodbye gets out, then every process is gone.
    ///
    /// # Errors
    /// As for [`Host::link_down`].
    pub fn cut_power(&self) -> Result<()> {
        self.link_down()?;
        self.kill_all()
    }

    /// Kills every process with the network up: the ports answer RST, as those of
    /// a living host do.
    ///
    /// # Errors
    /// When a process cannot be killed.
    pub fn kill_all(&self) -> Result<()> {
        self.running().iter().try_for_each(Process::kill)?;
        let machine = lock(&self.0.machine).take();
        machine.map_or(Ok(()), Machine::power_off)
    }

    /// Stops every process until [`Host::thaw`]. The kernel still accepts connections.
    pub fn freeze(&self) {
        self.signal_all(Signal::STOP);
    }

    /// Lets the processes of a frozen host continue.
    pub fn thaw(&self) {
        self.signal_all(Signal::CONT);
    }

    /// Suspends the machine as a hypervisor does: no packet passes and no
    /// process runs until [`Host::resume`].
    ///
    /// # Errors
    /// As for [`Host::link_down`].
    pub fn suspend(&self) -> Result<()> {
        self.link_down()?;
        self.freeze();
        Ok(())
    }

    /// Resumes a suspended machine.
    ///
    /// # Errors
    /// As for [`Host::link_down`].
    pub fn resume(&self) -> Result<()> {
        self.thaw();
        self.link_up()
    }

    pub(crate) fn set_cpu_weight(&self, weight: CpuWeight) -> Result<()> {
        let machine = lock(&self.0.machine);
        let machine = machine.as_ref().context("the machine has no power")?;
        machine.set_cpu_weight(weight)
    }

    /// Gives the host power, with a new kernel state and its old disk, and starts its services.
    pub(crate) fn boot(&self, weight: CpuWeight) -> Result<()> {
        let leg = self.leg()?;
        {
            let mut machine = lock(&self.0.machine);
            if machine.is_some() {
                bail!("{} is already powered on", self.name());
            }
            leg.wire(self.name())?;
            let (name, folder) = (self.name(), self.folder());
            *machine = Some(Machine::boot(
                name,
                folder,
                &leg.namespace,
                weight,
                &self.0.workdir,
            )?);
        }
        for (name, command) in &*lock(&self.0.services) {
            self.spawn(name, command)?;
        }
        Ok(())
    }

    /// Starts a process that every later boot starts too. It replaces the service of that name.
    pub(crate) fn start_service(&self, name: &str, command: Command) -> Result<Process> {
        let process = self.spawn(name, &command)?;
        let mut services = lock(&self.0.services);
        services.retain(|(other, _)| other != name);
        services.push((name.to_owned(), command));
        Ok(process)
    }

    /// The process that was last started under `name`.
    pub(crate) fn service(&self, name: &str) -> Result<Process> {
        let last = lock(&self.0.processes)
            .iter()
            .rfind(|process| process.name() == name)
            .cloned();
        last.with_context(|| format!("{} has no process {name}", self.name()))
    }

    /// Kills a service, if it runs, and starts it again.
    pub(crate) fn restart_service(&self, name: &str) -> Result<Process> {
        self.service(name)?.kill()?;
        let services = lock(&self.0.services);
        let service = services.iter().find(|(other, _)| other == name);
        self.spawn(name, &service.context("the process is not a service")?.1)
    }

    /// Like [`Self::restart_service`], with a further argument for this start only.
    pub(crate) fn restart_service_with(&self, name: &str, argument: &str) -> Result<Process> {
        self.service(name)?.kill()?;
        let services = lock(&self.0.services);
        let service = services.iter().find(|(other, _)| other == name);
        let mut command = Command::new("env");
        crate::process::append(&mut command, &service.context("it is not a service")?.1);
        self.spawn(name, command.arg(argument))
    }

    /// Every process here; on a node, those in containers too.
    pub(crate) fn pids(&self) -> Vec<u32> {
        let on_node = lock(&self.0.machine).as_ref().map(Machine::processes);
        on_node.unwrap_or_else(|| self.running().iter().map(Process::pid).collect())
    }

    pub(crate) fn signal_all(&self, signal: Signal) {
        for pid in self.pids() {
            // It may have ended meanwhile.
            let _ = send(pid, signal);
        }
    }

    fn cable(&self) -> Result<&Cable> {
        let name = self.name();
        let cable = self.leg()?.cable.as_ref();
        cable.ok_or_else(|| anyhow!("{name} is the switch itself and has no cable to pull"))
    }

    fn leg(&self) -> Result<&Leg> {
        match &self.0.place {
            Place::Namespace(leg) => Ok(leg),
            Place::Machine(_) => bail!(
                "{} runs on the machine itself: network faults need Options::namespaces()",
                self.name()
            ),
        }
    }
}

impl From<&Host> for IpAddr {
    fn from(host: &Host) -> Self {
        Self::V4(host.address())
    }
}
