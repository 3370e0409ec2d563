//! Installations in ordinary conditions that must not switch swimlet off.

use std::time::Duration;

use anyhow::ensure;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use swimlet_e2e::{MarkCounter, NAMESPACE, Release, SOON, World};
use swimlet_kube_io::{HEARTBEAT_TOLERATION, request_patch};
use swimlet_protocol::Role;
use swimlet_rig::{User, consistently, eventually};

use crate::chart;

/// Longer than the eviction would take if a request wrote its bare generation.
const LONGER_THAN_AN_EVICTION: Duration = Duration::from_secs(6);

/// Admission has removed the keyed toleration, so the request changes the one that this taint uses.
pub(crate) async fn tainted_node(world: World) -> World {
    let node = world.victim(0);
    let taint = format!(
        "taint node {} example.test/dedicated:NoExecute",
        node.name()
    );
    world.kubectl(&taint).await;
    let pod = world.pod(Role::Agent, &node).await.unwrap();
    let tolerations = json!(pod.spec.as_ref().unwrap().tolerations).to_string();
    assert!(!tolerations.contains(HEARTBEAT_TOLERATION), "{tolerations}");

    let user = User::service_account(NAMESPACE, "swimlet-aggregator").username();
    let (name, patch) = (pod.name_any(), request_patch(&pod).unwrap());
    let request = format!("-n {NAMESPACE} patch pod {name} --as={user} --type=json -p {patch}");
    world.kubectl(&request).await;
    eventually(SOON, "the kubelet's echo", async || {
        let status = world.pod(Role::Agent, &node).await?.status;
        let observed = status.and_then(|status| status.observed_generation);
        Ok((observed > pod.metadata.generation).then_some(()))
    })
    .await
    .unwrap();
    consistently(LONGER_THAN_AN_EVICTION, "the agent to stay", async || {
        Ok(world.pod(Role::Agent, &node).await?.uid() == pod.uid())
    })
    .await
    .unwrap();
    world.kubectl(&format!("{taint}-")).await;
    world
}

/// Helm empties both objects of the CA, and replaces every aggregator right afterwards.
pub(crate) async fn force_replace(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let (ca, version) = stored_ca(&world).await;
    // The new aggregators must stay off the node that fails later.
    let worker = world.victim(0);
    world.kubectl(&format!("cordon {}", worker.name())).await;
    let values = json!({"aggregator": {"podLabels": {"revision": "2"}}});
    chart::upgrade(&world, values, &["--force-replace", "--server-side=false"]).await;
    world.kubectl(&format!("uncordon {}", worker.name())).await;
    let (restored, new_version) = stored_ca(&world).await;
    assert_ne!(new_version, version, "Helm did not replace the Secret");
    assert_eq!(restored, ca);
    world.wait_healthy().await;
    marks.assert_at_most(&world, &[]);
    world
}

/// Returns the CA's data in both objects, and the Secret's resourceVersion.
async fn stored_ca(world: &World) -> (Value, Option<String>) {
    let secrets = Api::<Secret>::namespaced(world.client.clone(), NAMESPACE);
    let maps = Api::<ConfigMap>::namespaced(world.client.clone(), NAMESPACE);
    let secret = secrets.get("swimlet-ca").await.unwrap();
    let map = maps.get("swimlet-ca").await.unwrap();
    let data = json!([secret.data.unwrap(), map.data.unwrap()["ca.crt"]]);
    (data, secret.metadata.resource_version)
}

/// The installation may mark a Node, and the leader's own heartbeat request is admitted too.
pub(crate) async fn crash(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let node = world.victim(0);
    let before = world.heartbeat_requests_to(&node).await;
    world.crash_until_marked(&node).await;
    eventually(SOON, "a heartbeat request to be admitted", async || {
        ensure!(
            world.heartbeat_requests_to(&node).await > before,
            "none yet"
        );
        Ok(Some(()))
    })
    .await
    .unwrap();
    marks.assert_at_most(&world, &[(node.name(), 1)]);
    world
}

/// The README's command with `--wait` succeeds, and says what the cluster lacks.
pub(crate) async fn small_cluster(world: World) -> World {
    let release = Release::current();
    world.control_plane.load_image(&release.archive).unwrap();
    let namespace = release.prerequisite.as_ref().unwrap().to_str().unwrap();
    let apply = ["apply", "-f", namespace];
    world.kubectl(&apply).await;
    let arguments = release.install.iter().map(String::as_str).chain(["--wait"]);
    let notes = world.helm(release, &Vec::from_iter(arguments)).await;
    assert!(notes.contains("kubectl swimlet drill NODE"), "{notes}");
    assert!(!notes.contains("Set heartbeatRequests"), "{notes}");
    let nodes = world.nodes.len();
    assert!(
        notes.contains(&format!("only {nodes} of the 3 Linux nodes")),
        "{notes}"
    );
    for role in [Role::Agent, Role::Aggregator] {
        assert_eq!(world.pods(role).await.unwrap().len(), nodes, "{role:?}");
    }
    world
}

/// No aggregator can lead with its old token. `doctor`'s command gives every pod a new one.
pub(crate) async fn replaced_signing_key(mut world: World) -> World {
    world
        .kubectl(&format!("cordon {}", world.victim(0).name()))
        .await;
    world
        .control_plane
        .replace_service_account_key()
        .await
        .unwrap();
    world.reconnect().await;
    let admin = world.control_plane.kubeconfig(&User::Admin).await.unwrap();
    let leader = async |phrase: &str| {
        let mut doctor = tokio::process::Command::new(&Release::current().program);
        doctor.env_clear().env("KUBECONFIG", &admin);
        let output = doctor.args(["doctor", "-o", "json"]).output().await?;
        let report: Value = serde_json::from_slice(&output.stdout)?;
        let mut checks = report["checks"].as_array().unwrap().iter();
        let check = checks.find(|check| {
            check["name"] == "leader" && check["reason"].to_string().contains(phrase)
        });
        ensure!(check.is_some(), "{report:#}");
        Ok(check.cloned())
    };
    let rejected = async || leader("rejected the credentials").await;
    let check = eventually(2 * SOON, "the error", rejected).await.unwrap();
    eprintln!("{check:#}");
    let (fix, _) = check["next"].as_str().unwrap().split_once('#').unwrap();
    let restarted = world.kubectl(fix["kubectl".len()..].trim()).await;
    assert!(restarted.contains("swimlet-agent restarted"), "{restarted}");
    let renewed = async || leader("is being renewed").await;
    eventually(3 * SOON, "a leader", renewed).await.unwrap();
    world
}
