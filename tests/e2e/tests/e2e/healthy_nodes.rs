//! Healthy nodes are never marked.

use std::process::Command;
use std::time::Duration;

use jiff::Timestamp;
use swimlet_e2e::{Release, World, is_write};
use swimlet_protocol::Role;
use swimlet_rig::Signal;

/// Long enough for three heartbeats, six election renewals and thirty probes of each node.
const OBSERVED_FOR: Duration = Duration::from_secs(30);
/// Longer than swimlet takes to mark a failed node's replicas, and shorter than Kubernetes' 40 to 50 s.
const LONGER_THAN_A_DETECTION: Duration = Duration::from_secs(20);

/// Steady state: no write to any Node or Pod, few writes in all, and no API request from an agent.
pub(crate) async fn steady_state(world: World) -> World {
    let began = Timestamp::now();
    let heartbeat_requests = world.heartbeat_requests().len();
    world.assert_no_writes_for(OBSERVED_FOR).await;
    assert_eq!(world.heartbeat_requests().len(), heartbeat_requests);
    let watched = began..began + OBSERVED_FOR;
    let recent = world
        .swimlet_requests(|request| is_write(request) && watched.contains(&request.received))
        .len();
    let rate = recent as f64 / OBSERVED_FOR.as_secs_f64();
    assert!(
        rate <= 0.6,
        "{recent} writes in {OBSERVED_FOR:?}: {rate} a second"
    );
    // Agents send their token only to the kubelet, so a request of theirs would be anonymous.
    let audit = world.control_plane.audit().unwrap();
    for event in &audit {
        let by_swimlet = event.user_agent.starts_with("swimlet/");
        let by_aggregator = event.user == "system:serviceaccount:swimlet-system:swimlet-aggregator";
        assert_eq!(
            by_swimlet, by_aggregator,
            "{} {} by {}",
            event.verb, event.uri, event.user
        );
        // Services are read only for a failed node.
        assert!(!by_swimlet || event.resource != "services", "{event:?}");
        assert!(
            event.user != "system:anonymous" || event.uri.starts_with("/readyz"),
            "{event:?}"
        );
    }
    // `/v1` requires authentication, even on the aggregator's own host.
    let (here, elsewhere) = world.verdicts_page().await;
    assert!(here.contains("401 Unauthorized"), "{here}");
    assert!(elsewhere.contains("401 Unauthorized"), "{elsewhere}");
    world
}

/// The image and the manifests together: not root, no capabilities, a read-only root file system,
/// and no transparent huge pages, which would cost 13 MB on every node.
pub(crate) async fn unprivileged(world: World) -> World {
    // The manifests name a user too, which would hide an image that runs as root.
    let mut tar = Command::new("tar");
    tar.args([
        "--extract",
        "--to-stdout",
        "--wildcards",
        "*.json",
        "--file",
    ]);
    let config = tar
        .arg(&Release::current().archive)
        .output()
        .unwrap()
        .stdout;
    let config = String::from_utf8_lossy(&config);
    assert!(config.contains(r#""User":"65532:65532""#), "{config}");
    for role in [Role::Agent, Role::Aggregator] {
        let pid = world.pid(role, &world.nodes[0]).unwrap();
        let read = |file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap();
        let status = read("status");
        for line in [
            "Uid:\t65532\t",
            "CapEff:\t0000000000000000",
            "NoNewPrivs:\t1",
            "THP_enabled:\t0",
        ] {
            assert!(status.contains(line), "{line:?} is missing in:\n{status}");
        }
        let mounts = read("mounts");
        let root = mounts.lines().find(|line| line.contains(" / ")).unwrap();
        assert!(root.contains(" ro,"), "{root}");
    }
    world
}

/// Scenario 13: an agent restarts gracefully, then is killed and stays down. Its node stays healthy.
pub(crate) async fn agent_restart(world: World) -> World {
    let node = world.victim(0);
    let before = world.marking_writes().len();
    assert_eq!(world.stop_member(Role::Agent, &node).await, 0, "exit code");
    world.start_member(Role::Agent, &node).await;
    world.wait_healthy().await;

    world.crash_member(Role::Agent, &node).await;
    world.assert_no_writes_for(LONGER_THAN_A_DETECTION).await;
    assert_eq!(
        world.ready_condition(node.name()).await.unwrap().status,
        "True"
    );
    assert!(
        world.pid(Role::Agent, &node).is_err(),
        "the agent came back"
    );
    world.start_member(Role::Agent, &node).await;
    world.wait_healthy().await;
    assert_eq!(world.marking_writes().len(), before);
    world
}

/// Scenario 31: a runtime upgrade stops the agent and the kubelet together. The host refuses connections, which shows
/// that it is alive.
pub(crate) async fn agent_and_kubelet_restart(world: World) -> World {
    let node = world.victim(1);
    let before = world.marking_writes().len();
    node.kubelet().kill().unwrap();
    world.signal(Role::Agent, &node, Signal::KILL);
    world.assert_no_writes_for(LONGER_THAN_A_DETECTION).await;
    node.restart_kubelet().unwrap();
    world.wait_healthy().await;
    assert_eq!(world.marking_writes().len(), before);
    world
}
