//! Upgrades of the chart with other values.

use anyhow::ensure;
use serde_json::{Value, json};
use swimlet_e2e::{MarkCounter, Mode, SOON, Setup, World};
use swimlet_rig::{DeadConnections, eventually};

pub(crate) async fn cluster() -> World {
    let mut setup = Setup::new(5, 3);
    // No API server fails here, so a slow health check must not cut Helm's connection.
    setup.options.dead_connections = DeadConnections::LeftOpen;
    World::with_web_servers(setup, Mode::Enforce).await
}

/// All four ports change under a running mesh, and no node is marked for it. Afterwards the command
/// line finds the aggregators, heartbeat requests are admitted, and a failure is marked.
pub(crate) async fn other_ports_and_tolerations(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let values = json!({
        "agent": { "ports": { "mesh": 7000, "admin": 7002 }, "tolerations": [{ "key": "gpu", "operator": "Exists" }] },
        "aggregator": { "ports": { "mesh": 7001, "admin": 7003 } },
    });
    upgrade(&world, values, &[]).await;
    wait_doctor_passes(&world).await;
    marks.assert_at_most(&world, &[]);

    let node = world.victim(0);
    let before = world.heartbeat_requests_to(&node).await;
    world.crash_until_replica_marked(&node).await;
    eventually(SOON, "a heartbeat request to be admitted", async || {
        Ok((world.heartbeat_requests_to(&node).await > before).then_some(()))
    })
    .await
    .unwrap();
    marks.assert_at_most(&world, &[(node.name(), 1)]);
    world
}

/// Runs `helm upgrade`, and waits until every pod is replaced and Ready.
pub(crate) async fn upgrade(world: &World, values: Value, flags: &[&str]) {
    let values = format!("--set-json={values}");
    world.helm_upgrade(&[&[&*values], flags].concat()).await;
    for workload in ["deployment/swimlet-aggregator", "daemonset/swimlet-agent"] {
        world.wait_rollout(workload, 5 * SOON).await;
    }
}

/// Waits until `doctor` finds all aggregators, a leader, every agent and every kubelet port.
async fn wait_doctor_passes(world: &World) {
    let mut doctor = world.plugin(&["doctor", "-o", "json"]).await;
    eventually(3 * SOON, "doctor to find a healthy mesh", async || {
        let report: Value = serde_json::from_slice(&doctor.output().await?.stdout)?;
        let checks = report["checks"].as_array().unwrap();
        for name in [
            "aggregators",
            "leader",
            "agents",
            "kubelet ports",
            "nodes",
            "writes",
        ] {
            let check = checks.iter().find(|check| check["name"] == name);
            ensure!(
                check.is_some_and(|check| check["health"] == "fine"),
                "{name}: {report:#}"
            );
        }
        Ok(Some(()))
    })
    .await
    .unwrap();
}
