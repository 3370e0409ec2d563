//! How long clients with an open connection to a replica are without service when a worker loses power: with
//! Kubernetes alone, with swimlet, and with its connection cleaner. The clusters run one at a time.
//!
//! `just report connections` runs it and writes `target/reports/connections.json`.

#![expect(clippy::print_stderr, reason = "a long benchmark shows its progress")]

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Value, json};
use swimlet_e2e::connections::{
    Protocol, Route, Workload, cleaner_flags, cut_power, wait_for_cleaners,
};
use swimlet_e2e::{Mode, Release, Setup, World, median};
use swimlet_report::Run;

/// A client that is still stuck by then counts with this time.
const LIMIT: Duration = Duration::from_mins(2);
/// Each worker loses power twice.
const TRIALS: usize = 6;
/// Without the cleaner, fixed TCP timers decide, and each trial takes the whole limit.
const STUCK_TRIALS: usize = 1;

#[tokio::main]
async fn main() -> ExitCode {
    let setup = || Setup::new(6, 3);
    let world = World::without_swimlet(setup()).await;
    let mut release = Release::current().clone();
    release.install.extend(cleaner_flags(Mode::Enforce));
    world.install(&release, Mode::Enforce).await;
    world.wait_healthy().await;
    wait_for_cleaners(&world).await;
    let figures = json!({
        "limit_s": LIMIT.as_secs(),
        "with_cleaner": measure(world, TRIALS).await,
        "with_swimlet": measure(World::start(setup(), Mode::Enforce).await, STUCK_TRIALS).await,
        "in_tree": measure(World::without_swimlet(setup()).await, STUCK_TRIALS).await,
    });
    Run::of_recipe("connections", &figures).finish(&[])
}

/// The time from the power loss until another pod answers through the ClusterIP. Each protocol has a
/// client in a pod and one on the host network, of which the slower counts.
async fn measure(world: World, trials: usize) -> Value {
    let (client, survivor) = (world.nodes[0].name(), world.nodes[1].name());
    let workload = Workload::deploy(&world, Protocol::ALL, survivor, &[client]).await;
    workload.replicate(&world, world.workers()).await;
    let mut times = BTreeMap::<String, Vec<u128>>::new();
    for index in 0..trials {
        if index > 0 {
            world.power_on_and_rejoin(&world.victim(index - 1)).await;
        }
        let node = world.victim(index);
        let trial = workload.connect(&world, node.name()).await;
        let crashed = cut_power(&node);
        let clients = trial.watch(LIMIT, |it| {
            it.route != Route::ClusterIp || it.reconnected(crashed).is_some()
        });
        let mut slowest = BTreeMap::new();
        for client in clients
            .await
            .iter()
            .filter(|it| it.route == Route::ClusterIp)
        {
            let took = client.reconnected(crashed).unwrap_or(LIMIT).min(LIMIT);
            for key in [client.protocol.name(), "slowest".to_owned()] {
                let longest = slowest.entry(key).or_default();
                *longest = took.max(*longest);
            }
        }
        trial.healthy.assert_working().await;
        eprintln!("{} lost power: {slowest:.1?}", node.name());
        for (key, took) in slowest {
            times.entry(key).or_default().push(took.as_millis());
        }
    }
    let times = times
        .iter()
        .map(|(key, all)| (key, json!({ "p50": median(all), "all": all })));
    json!({ "trials": trials, "crash_to_reconnected_ms": Value::from_iter(times) })
}
