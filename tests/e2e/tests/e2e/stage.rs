//! Runs scenarios: those of one stage in order on one cluster, and stages side by side.
//!
//! `SWIMLET_E2E_STAGES` selects whole stages, and `SWIMLET_E2E_SKIP_STAGES` leaves them out. Each lists
//! prefixes of the name of a stage's first scenario, separated by spaces.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::process::ExitCode;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Mutex, PoisonError};
use std::thread::{Scope, ScopedJoinHandle};
use std::time::Duration;

use libtest_mimic::{Arguments, Failed, Trial};
use swimlet_e2e::{Release, World};
use swimlet_rig::CpuTimes;
use tokio::time::Instant;

/// Another cluster starts only while this many cores are idle for each one that runs. Clusters on a
/// saturated machine miss their deadlines.
const SPARE_CORES_PER_CLUSTER: f64 = 0.5;
/// Long enough to include the periodic work of kubelets.
const IDLE_SAMPLE: Duration = Duration::from_secs(10);
/// With room to spare for nine nodes.
const INOTIFY_PER_CLUSTER: usize = 100;
/// A failed scenario takes its cluster down, so that the next has a clean one. This bounds the
/// time of a run in which everything fails.
const STARTS_PER_STAGE: usize = 3;
/// Scenarios whose names start with one of these are ignored by default. `.ci/full` runs them.
const SLOW: [&str; 2] = ["soak_", "full_"];

pub(crate) type Started = Pin<Box<dyn Future<Output = World>>>;

/// A test. It hands the cluster back with every node Ready, unless it is its stage's last.
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) run: fn(World) -> Started,
}

/// Scenarios that share a cluster.
pub(crate) struct Stage {
    pub(crate) start: fn() -> Started,
    pub(crate) scenarios: &'static [Scenario],
}

type Selected = Vec<(&'static Scenario, SyncSender<Result<(), Failed>>)>;

/// Runs what the command line selects. Stages start in the given order.
pub(crate) fn run(stages: &'static [Stage]) -> ExitCode {
    let mut arguments = Arguments::from_args();
    let (mut trials, mut queue) = (Vec::new(), Vec::new());
    let wanted = prefixes("SWIMLET_E2E_STAGES", stages);
    let skipped = prefixes("SWIMLET_E2E_SKIP_STAGES", stages);
    for stage in stages {
        if stage.matches(&skipped) || !(wanted.is_empty() || stage.matches(&wanted)) {
            continue;
        }
        let mut selected = Selected::new();
        for scenario in stage.scenarios {
            let (sender, result) = sync_channel(1);
            let trial = Trial::test(scenario.name, move || result.recv()?)
                .with_ignored_flag(SLOW.iter().any(|prefix| scenario.name.starts_with(prefix)));
            if !arguments.list
                && !arguments.is_filtered_out(&trial)
                && !arguments.is_ignored(&trial)
            {
                selected.push((scenario, sender));
            }
            trials.push(trial);
        }
        queue.extend((!selected.is_empty()).then_some((stage, selected)));
    }
    if !queue.is_empty() {
        Release::current();
    }
    let clusters = arguments.test_threads.unwrap_or_else(clusters_at_once);
    // A trial only waits for its result.
    arguments.test_threads = Some(trials.len());
    std::thread::scope(|threads| {
        threads.spawn(move || start_stages(threads, queue, clusters));
        libtest_mimic::run(&arguments, trials).exit_code()
    })
}

/// Reads the prefixes in `variable`. Each must match a stage, so that a renamed one is noticed.
fn prefixes(variable: &str, stages: &[Stage]) -> Vec<String> {
    let text = std::env::var(variable).unwrap_or_default();
    let prefixes = Vec::from_iter(text.split_whitespace().map(String::from));
    for prefix in &prefixes {
        let alone = std::slice::from_ref(prefix);
        assert!(
            stages.iter().any(|stage| stage.matches(alone)),
            "{variable}: no stage's first scenario has a name that starts with {prefix}"
        );
    }
    prefixes
}

/// Starts one stage after the other, each when the machine has room for it.
fn start_stages<'scope>(
    threads: &'scope Scope<'scope, '_>,
    queue: Vec<(&'static Stage, Selected)>,
    clusters: usize,
) {
    let mut running = Vec::new();
    for (stage, selected) in queue {
        wait_for_room(&mut running, clusters);
        let (starting, started) = sync_channel(0);
        running.push(threads.spawn(move || stage.run_scenarios(selected, starting)));
        let _ = started.recv();
    }
}

/// One stage always runs, however busy the machine is.
fn wait_for_room(running: &mut Vec<ScopedJoinHandle<'_, ()>>, clusters: usize) {
    while !running.is_empty() {
        let before = CpuTimes::now().unwrap();
        std::thread::sleep(IDLE_SAMPLE);
        running.retain(|stage| !stage.is_finished());
        let spare = SPARE_CORES_PER_CLUSTER * running.len() as f64;
        if running.len() < clusters && idle_cores_since(&before) >= spare {
            return;
        }
    }
}

fn idle_cores_since(earlier: &CpuTimes) -> f64 {
    CpuTimes::now().unwrap().idle_cores_since(earlier)
}

/// One per core, if the limit of inotify instances allows it. An idle cluster takes only a third of a
/// core, but an upgrade or a reboot takes a whole one.
fn clusters_at_once() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let limit = std::fs::read_to_string("/proc/sys/fs/inotify/max_user_instances").unwrap();
    let limit: usize = limit.trim().parse().unwrap();
    (limit / INOTIFY_PER_CLUSTER).clamp(1, cores)
}

impl Stage {
    fn matches(&self, prefixes: &[String]) -> bool {
        let first = self.scenarios[0].name;
        prefixes.iter().any(|prefix| first.starts_with(prefix))
    }

    /// Drops `starting` when its first cluster has started, or failed to.
    fn run_scenarios(&self, selected: Selected, starting: SyncSender<()>) {
        /// A start takes both cores for a while, so a restart after a failure waits its turn too.
        static TURN: Mutex<()> = Mutex::new(());
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (mut cluster, mut starts, mut starting) = (None, 0, Some(starting));
        for (scenario, result) in selected {
            let before = CpuTimes::now().unwrap();
            let outcome = catch_unwind(AssertUnwindSafe(|| {
                let world = cluster.take().unwrap_or_else(|| {
                    starts += 1;
                    assert!(
                        starts <= STARTS_PER_STAGE,
                        "not run: earlier scenarios of its stage failed"
                    );
                    let _starting = starting.take();
                    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
                    timed(&format!("starting a cluster for {}", scenario.name), || {
                        runtime.block_on((self.start)())
                    })
                });
                cluster = Some(timed(scenario.name, || {
                    runtime.block_on(async {
                        let world = (scenario.run)(world).await;
                        world.assert_no_member_crashed().await;
                        world
                    })
                }));
            }));
            let _ = result.send(outcome.map_err(|panic| {
                let text = panic.downcast_ref::<String>().map(String::as_str);
                let text = text.or(panic.downcast_ref::<&str>().copied());
                let (text, idle) = (text.unwrap_or("it panicked"), idle_cores_since(&before));
                format!("{text}\n{idle:.1} cores were idle on average").into()
            }));
        }
    }
}

/// Logs where a run's time goes.
fn timed(what: &str, work: impl FnOnce() -> World) -> World {
    let (began, before) = (Instant::now(), CpuTimes::now().unwrap());
    let world = work();
    let (took, idle) = (began.elapsed().as_secs(), idle_cores_since(&before));
    eprintln!("{took:>4} s, {idle:.1} cores idle  {what}");
    world
}
