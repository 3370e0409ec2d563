//! Slow Leases with shortened durations (48 s, and a grace period of 90 s), and slow Leases under a grace
//! period that is too short for them.

use std::time::Duration;

use swimlet_e2e::{MarkCounter, Mode, Release, Setup, World};
use swimlet_rig::{AuditEvent, Node, NodeSpec, eventually};
use tokio::time::Instant;

const GRACE_PERIOD: Duration = Duration::from_secs(90);
/// The grace period, and time for the controller manager's next check.
const DEADLINE: Duration = Duration::from_secs(130);

pub(crate) async fn with_slow_leases() -> World {
    let setup = Setup::new(6, 0).leases(Duration::from_secs(48), GRACE_PERIOD);
    World::start(setup, Mode::Enforce).await
}

/// swimlet marks dead nodes, with and without an agent.
pub(crate) async fn failures_are_marked(world: World) -> World {
    // A node that never had an agent, and keeps Kubernetes' default Lease.
    let mut spec = NodeSpec::new("virtual");
    spec.labels.insert("type".into(), "virtual-kubelet".into());
    let agentless = world.control_plane.add_nodes(&[spec]).await.unwrap();
    let agentless = agentless[0].clone();
    wait_metric(&world, "swimlet_regime{regime=\"relaxed\"}").await;
    let [victim, without_kubelet] = [0, 1].map(|from_last| world.victim(from_last));

    let marks = MarkCounter::start(&world);
    world.cut_power(&victim);
    world.wait_marked(victim.name()).await;
    let began = Instant::now();
    without_kubelet.kubelet().kill().unwrap();
    // Its renewal interval is known after three live reads, one renewal apart.
    let live_reads = || {
        let is_live = |request: &AuditEvent| !request.uri.contains("resourceVersion=0");
        world
            .swimlet_requests(|request| {
                request.resource == "leases" && request.name == "virtual" && is_live(request)
            })
            .len()
    };
    eventually(DEADLINE, "live reads of its Lease", async || {
        Ok((live_reads() >= 4).then_some(()))
    })
    .await
    .unwrap();
    world.cut_power(&agentless);
    let ready = eventually(
        DEADLINE,
        "the node without an agent to be marked",
        async || {
            let ready = world.ready_condition("virtual").await?;
            Ok((ready.status == "Unknown").then_some(ready))
        },
    );
    let ready = ready.await.unwrap();
    assert_eq!(
        ready.reason.as_deref(),
        Some("HeartbeatExpired"),
        "{ready:?}"
    );
    assert_marked_after_default_grace_period(
        &world,
        &without_kubelet,
        began,
        "KubeletUnresponsive",
    )
    .await;
    let once = [victim.name(), without_kubelet.name(), "virtual"];
    marks.assert_at_most(&world, &once.map(|name| (name, 1)));
    assert_renewals_are_slower(&world, world.nodes[0].name(), "virtual");
    world
}

/// Scenario 14: the node is alive, but its heartbeats stopped at `began`. It is marked with a distinct reason,
/// and no sooner than Kubernetes would mark it with default settings.
async fn assert_marked_after_default_grace_period(
    world: &World,
    node: &Node,
    began: Instant,
    reason: &str,
) {
    const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(50);
    let ready = eventually(DEADLINE, reason, async || {
        let ready = world.ready_condition(node.name()).await?;
        Ok((ready.status == "Unknown").then_some(ready))
    });
    let found = ready.await.unwrap().reason;
    assert_eq!(found.as_deref(), Some(reason), "{}", node.name());
    let after = began.elapsed();
    assert!(after >= DEFAULT_GRACE_PERIOD, "{reason} after {after:?}");
    crate::proof::assert_no_early_first_step(world, node, began);
}

/// Three nodes that opt out of an agent, and whose Leases are slower than the grace period allows.
pub(crate) async fn with_unsafe_leases() -> World {
    let mut setup = Setup::new(3, 0).leases(Duration::from_secs(400), Duration::from_secs(25));
    for node in &mut setup.nodes {
        node.labels
            .insert("swimlet.dev/agent".into(), "false".into());
    }
    let world = World::without_swimlet(setup).await;
    world.install(Release::current(), Mode::Enforce).await;
    world
}

/// Scenario 35: the aggregators detect unsafe Lease settings without any agent.
pub(crate) async fn unsafe_leases_are_reported(world: World) -> World {
    wait_metric(&world, "swimlet_unsafe_leases").await;
    let event = world.wait_event("Lease", "swimlet-aggregator", "UnsafeLeases");
    let note = event.await.note.unwrap_or_default();
    assert!(note.contains("--node-monitor-grace-period"), "{note}");
    let writes = world.marking_writes();
    assert!(writes.is_empty(), "swimlet wrote: {writes:?}");
    world
}

/// Waits until all three aggregators show 1.
async fn wait_metric(world: &World, metric: &str) {
    eventually(DEADLINE, metric, async || {
        Ok(world.all_aggregators_report(metric).await?.then_some(()))
    })
    .await
    .unwrap();
}

/// Checks that slow Leases are renewed less often, by the shortest renewal interval in the audit log.
fn assert_renewals_are_slower(world: &World, slow: &str, usual: &str) {
    let shortest = |node: &str| {
        let audit = world.control_plane.audit().unwrap().into_iter();
        let renewals = audit.filter(|event| {
            event.resource == "leases"
                && event.namespace == "kube-node-lease"
                && event.name == node
                && event.verb == "update"
        });
        let renewals: Vec<_> = renewals.map(|event| event.received).collect();
        let gaps = renewals.windows(2).map(|two| two[1].duration_since(two[0]));
        gaps.min().expect("two renewals").as_secs_f64()
    };
    let (slow, usual) = (shortest(slow), shortest(usual));
    assert!(
        slow > 11.0 && usual < 11.0,
        "shortest Lease renewal intervals: {slow} s and {usual} s"
    );
}
