//! A cluster of three control-plane nodes and no worker loses one.

use std::time::Duration;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, ListParams};
use swimlet_e2e::connections::{cleaner_flags, wait_for_cleaners};
use swimlet_e2e::control_plane_loss::{History, Leads, Loss, Pings, Series, three_servers};
use swimlet_e2e::{MarkCounter, Mode, SOON, World};
use swimlet_rig::{consistently, eventually};
use tokio::time::{Instant, sleep_until};

use crate::defaults::MARKED_BY;
use crate::leases_off::number_from_env;

const ROLES: [Leads; 4] = [
    Leads::ControllerManager,
    Leads::Swimlet,
    Leads::Etcd,
    Leads::All,
];

/// The limits of one measured time, in seconds.
struct Limits {
    median: f64,
    slowest: f64,
}

/// The replica's mark. The median is that of the trials in which etcd's leader survives.
const MARKED: Limits = Limits {
    median: 6.5,
    slowest: 12.0,
};
const LAST_FAILED_REQUEST: Limits = Limits {
    median: 9.0,
    slowest: 14.0,
};
const WATCH_RECOVERED: Limits = Limits {
    median: 11.0,
    slowest: 25.0,
};
const ENDPOINT_AFTER_POD: Duration = Duration::from_millis(1_500);

pub(crate) async fn with_cleaner() -> World {
    let world = World::without_swimlet(three_servers(Pings::Short)).await;
    world.install_with(cleaner_flags(Mode::Enforce)).await;
    world
}

/// MicroK8s' setting.
pub(crate) async fn with_a_long_controller_lease() -> World {
    let mut setup = three_servers(Pings::Short);
    setup.options.controller_manager_flags = vec!["--leader-elect-lease-duration=60s".into()];
    World::start(setup, Mode::Enforce).await
}

/// The victim has the controller manager and the leader's watches, so each part of the recovery is needed.
pub(crate) async fn one_loss(world: World) -> World {
    let mut series = Series::new(world).await.with_controllers().await;
    wait_for_cleaners(&series.world).await;
    let loss = series.cut_power(Leads::ControllerManager).await;
    eprintln!("{loss}");
    check_trial(&loss);
    assert!(
        loss.last_failure.as_secs_f64() <= LAST_FAILED_REQUEST.slowest,
        "{loss}"
    );
    assert!(
        slowest_watch(&loss).as_secs_f64() <= WATCH_RECOVERED.slowest,
        "{loss}"
    );
    series.world
}

/// The victim has each role once, unless `SWIMLET_E2E_TRIALS` sets another number of trials.
pub(crate) async fn repeated_losses(world: World) -> World {
    let mut series = Series::new(world).await.with_controllers().await;
    let trials = number_from_env("SWIMLET_E2E_TRIALS", ROLES.len() as u64);
    let losses = run_trials(&mut series, trials.try_into().unwrap(), wait_for_cleaners).await;
    let controllers = || losses.iter().flat_map(|loss| &loss.controllers);
    let kept = controllers().filter(|recovery| recovery.kept_lease).count();
    eprintln!(
        "{kept} of {} controllers kept their Lease",
        controllers().count()
    );
    check_marks(&losses);
    LAST_FAILED_REQUEST.check(&losses, |loss| loss.last_failure);
    WATCH_RECOVERED.check(&losses, slowest_watch);
    series.world
}

/// The control for the tests above: their cluster does not recover that soon by itself. Kubernetes may also mark a
/// live node here, because a kubelet that is connected to the dead API server renews no Lease for up to 55 s.
pub(crate) async fn kubernetes_alone(world: World) -> World {
    let mut series = Series::new(world).await.with_controllers().await;
    for loss in run_trials(&mut series, ROLES.len(), async |_| ()).await {
        assert!(
            loss.last_failure.as_secs_f64() > LAST_FAILED_REQUEST.slowest,
            "{loss}"
        );
        assert!(
            slowest_watch(&loss).as_secs_f64() > WATCH_RECOVERED.slowest,
            "{loss}"
        );
    }
    series.world
}

/// The controller manager's node is away for 20 s, so no controller runs for a minute. Without swimlet's edit, no
/// endpoint would change in that time. With it, the Service that has only one pod must not lose that.
pub(crate) async fn brief_unplug(world: World) -> World {
    const OUTAGE: Duration = Duration::from_secs(20);
    let mut series = Series::new(world).await;
    let (victim, survivors) = series.prepare_victim(Leads::ControllerManager).await;
    let (world, pod) = (&series.world, format!("web-{}", victim.name()));
    for command in [
        ["label", "pod", &pod, "alone=true"].as_slice(),
        // A Service's last pod would wait for the second step, and never reach the edit.
        &["annotate", "pod", &pod, "swimlet.dev/wait-for-node=false"],
        &[
            "expose",
            "pod",
            &pod,
            "--name=alone",
            "--selector=alone=true",
            "--port=80",
        ],
    ] {
        world.kubectl(command).await;
    }
    let slices = Api::<EndpointSlice>::namespaced(world.client.clone(), "default");
    let has_endpoint = async || {
        let of_service = ListParams::default().labels("kubernetes.io/service-name=alone");
        let mut endpoints = slices
            .list(&of_service)
            .await?
            .into_iter()
            .flat_map(|slice| slice.endpoints);
        Ok(endpoints.any(|endpoint| endpoint.conditions.unwrap().ready == Some(true)))
    };
    let is_served = async || Ok(has_endpoint().await?.then_some(()));
    eventually(SOON, "the only endpoint", is_served)
        .await
        .unwrap();

    let history = History::record(world, &survivors).await;
    let unplugged = Instant::now();
    victim.link_down().unwrap();
    let outage = async {
        let marks = history.wait_marks(&victim, unplugged).await;
        assert!(marks.endpoint < OUTAGE, "{marks:?}");
        sleep_until(unplugged + OUTAGE).await;
        victim.link_up().unwrap();
    };
    // The Lease was renewed at most 2 s before the outage.
    let kept = consistently(Duration::from_secs(55), "the only endpoint", has_endpoint);
    tokio::join!(outage, kept).1.unwrap();
    let are_back = async || {
        let is_whole = world.nodes_with_ready_endpoints().await?.len() == world.nodes.len();
        Ok((is_whole && has_endpoint().await?).then_some(()))
    };
    eventually(2 * SOON, "all endpoints to be ready", are_back)
        .await
        .unwrap();
    eprintln!(
        "all endpoints were ready {:.1?} after the unplug",
        unplugged.elapsed()
    );
    assert_eq!(history.affected(&survivors), [""; 0]);
    series.world
}

/// Runs trials in which the victim has each role in turn. `prepare` runs before each.
async fn run_trials(
    series: &mut Series,
    trials: usize,
    prepare: impl AsyncFn(&World),
) -> Vec<Loss> {
    let mut losses = Vec::new();
    for leads in ROLES.into_iter().cycle().take(trials) {
        prepare(&series.world).await;
        let mark_counter = MarkCounter::start(&series.world);
        let loss = series.cut_power(leads).await;
        eprintln!("{loss}");
        losses.push(loss);
        series.revive().await;
        mark_counter.assert_at_most(&series.world, &[(series.victim().name(), 1)]);
    }
    losses
}

fn check_marks(losses: &[Loss]) {
    let with_etcd = losses
        .iter()
        .filter(|loss| !loss.leads.includes(Leads::Etcd));
    MARKED.check(&Vec::from_iter(with_etcd.cloned()), time_to_mark);
    losses.iter().for_each(check_trial);
}

fn check_trial(loss: &Loss) {
    assert!(time_to_mark(loss).as_secs_f64() <= MARKED.slowest, "{loss}");
    assert!(loss.node_marked <= MARKED_BY, "{loss}");
    assert!(endpoint_lag(loss) <= ENDPOINT_AFTER_POD, "{loss}");
    assert!(loss.affected_survivors.is_empty(), "{loss}");
}

impl Limits {
    fn check(&self, losses: &[Loss], time: fn(&Loss) -> Duration) {
        let mut times: Vec<_> = losses.iter().map(time).collect();
        times.sort();
        // The roles form two groups of equal size, so one middle value alone would be an extreme of its group.
        let median = (times[(times.len() - 1) / 2] + times[times.len() / 2]) / 2;
        assert!(median.as_secs_f64() <= self.median, "{times:?}");
        assert!(
            times.iter().all(|time| time.as_secs_f64() <= self.slowest),
            "{times:?}"
        );
    }
}

fn time_to_mark(loss: &Loss) -> Duration {
    loss.marks.pod
}

fn endpoint_lag(loss: &Loss) -> Duration {
    loss.marks.endpoint.saturating_sub(loss.marks.pod)
}

fn slowest_watch(loss: &Loss) -> Duration {
    let watches = loss.controllers.iter().map(|recovery| recovery.watch);
    watches.max().unwrap()
}
