//! Runs scenarios: those of one stage in order on one cluster, and stages side by side.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::process::ExitCode;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Mutex, PoisonError};

use libtest_mimic::{Arguments, Failed, Trial};
use swimlet_e2e::{Release, World};
use tokio::time::Instant;

/// Clusters at once. A cluster mostly waits, and then takes about a quarter of a core.
const CLUSTERS_PER_CORE: usize = 2;
/// With room to spare for nine nodes.
const INOTIFY_PER_CLUSTER: usize = 100;
/// A failed scenario takes its cluster down, so that the next has a clean one. This bounds the
/// time of a run in which everything fails.
const STARTS_PER_STAGE: usize = 2;
/// Scenarios whose names start with this run only with `--ignored`.
const SOAK: &str = "soak_";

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
    for stage in stages {
        let mut selected = Selected::new();
        for scenario in stage.scenarios {
            let (sender, result) = sync_channel(1);
            let trial = Trial::test(scenario.name, move || result.recv()?)
                .with_ignored_flag(scenario.name.starts_with(SOAK));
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
    let queue = Mutex::new(queue.into_iter());
    let next = || queue.lock().unwrap().next();
    std::thread::scope(|threads| {
        for _ in 0..clusters {
            threads.spawn(|| {
                while let Some((stage, selected)) = next() {
                    stage.play(selected);
                }
            });
        }
        libtest_mimic::run(&arguments, trials).exit_code()
    })
}

/// As many as the machine's cores and its limit of inotify instances allow.
fn clusters_at_once() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let limit = std::fs::read_to_string("/proc/sys/fs/inotify/max_user_instances").unwrap();
    let limit: usize = limit.trim().parse().unwrap();
    (limit / INOTIFY_PER_CLUSTER).clamp(1, cores * CLUSTERS_PER_CORE)
}

impl Stage {
    fn play(&self, selected: Selected) {
        /// A start takes both cores for a while, so they take turns.
        static STARTING: Mutex<()> = Mutex::new(());
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (mut cluster, mut starts) = (None, 0);
        for (scenario, result) in selected {
            let outcome = catch_unwind(AssertUnwindSafe(|| {
                let world = cluster.take().unwrap_or_else(|| {
                    starts += 1;
                    assert!(
                        starts <= STARTS_PER_STAGE,
                        "not run: earlier scenarios of its stage failed"
                    );
                    let _turn = STARTING.lock().unwrap_or_else(PoisonError::into_inner);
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
                text.or(panic.downcast_ref::<&str>().copied())
                    .unwrap_or("it panicked")
                    .into()
            }));
        }
    }
}

/// Logs where a run's time goes.
fn timed(what: &str, work: impl FnOnce() -> World) -> World {
    let began = Instant::now();
    let world = work();
    eprintln!("{:>4} s  {what}", began.elapsed().as_secs());
    world
}
