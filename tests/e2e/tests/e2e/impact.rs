//! `kubectl swimlet impact` predicts an outage, and a power cut then measures it.

mod workloads;

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, ListParams};
use serde_json::Value;
use swimlet_e2e::fencing::{self, Workload};
use swimlet_e2e::{Mode, Release, World, kubectl_folder};
use swimlet_rig::{User, repository};
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use workloads::{SPARE, VICTIM, WORKLOADS, lease_holder};

/// An outage may differ from its estimate by half, and by at most this.
const TOLERANCE_MAX_S: u64 = 15;
/// Well below the tolerance of the shortest estimate, which is 2 s.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
const SINGLE: &str = "Deployment default/single";
const SERVICE: &str = "Service default/spread";
const LEASE: &str = "Lease default/elected";
const WEBHOOK: &str = "Webhook guard/guard.swimlet.test";

/// The seconds until each workload is back; `None` if it stays down.
type Outages = BTreeMap<String, Option<u64>>;

/// Two power cuts: with swimlet and a shorter toleration, and with fencing.
pub(crate) async fn predictions(world: World) -> World {
    let victim = world.victim(0);
    workloads::create(&world).await;
    let mut misses = Vec::new();
    let alone = findings_on_victim(&world).await;
    let command = alone[SINGLE]["command"].as_str().unwrap();
    let guide = std::fs::read_to_string(repository().join("docs/operate/shorten-outage.md"));
    let (_, patch) = command.split_once(" -p ").unwrap();
    assert!(guide.unwrap().contains(patch), "{command}");
    shell(&world, command).await;
    world.install(Release::current(), Mode::Enforce).await;
    world.wait_healthy().await;
    doctor_names_a_blocked_port(&world).await;
    let marked = compare_with_power_cut(&world, &mut misses, || world.cut_power(&victim)).await;
    // 40 s until the Node's mark, 3 s until its taint, the toleration's 60 s, and 3 s for the new pod.
    assert_eq!(marked[SINGLE]["swimlet"]["seconds"], 106);
    world.power_on_and_rejoin(&victim).await;

    world.install_fencer().await;
    let bmcs = world.start_bmcs("bmc").await;
    let policy = fencing::policy(&[SPARE, VICTIM], bmcs.redfish_method(0), "Enforce", "Never");
    world.set_policy(&policy).await;
    let fenced = compare_with_power_cut(&world, &mut misses, || bmcs.switch(&victim, false)).await;
    let stays_down = fenced
        .iter()
        .filter(|(_, finding)| finding["swimlet"]["kind"] != "timed");
    assert!(
        stays_down
            .map(|(name, _)| name)
            .eq(["Deployment default/local"])
    );
    bmcs.switch(&victim, true);
    world.wait_fence_completed(&victim).await;
    world.wait_healthy().await;

    workloads::apply_other_changes(&world).await;
    let changed = findings_on_victim(&world).await;
    for gone in [SINGLE, SERVICE, WEBHOOK] {
        assert!(!changed.contains_key(gone), "{changed:#?}");
    }
    assert_eq!(changed[LEASE]["swimlet"]["seconds"], 15);
    assert!(
        changed
            .values()
            .all(|finding| finding["swimlet"]["kind"] == "timed")
    );
    assert!(misses.is_empty(), "{}", misses.join("\n"));
    world
}

/// A firewall drops the API server's requests to an aggregator.
async fn doctor_names_a_blocked_port(world: &World) {
    let node = &world.aggregator_nodes()[2];
    node.block_tcp(10_273).unwrap();
    let found = shell(world, "! kubectl swimlet doctor -o json").await;
    node.clear_firewall().unwrap();
    assert!(
        found.contains("allow TCP 10273 from the API server to it"),
        "{found}"
    );
}

/// Runs an operator's command line, which must succeed.
async fn shell(world: &World, line: &str) -> String {
    let admin = world.control_plane.kubeconfig(&User::Admin).await.unwrap();
    let mut shell = Command::new("/bin/sh");
    shell
        .env_clear()
        .env("PATH", kubectl_folder(world))
        .env("KUBECONFIG", admin);
    shell.env("HOME", world.control_plane.folder());
    let output = shell.args(["-c", line]).output().await.unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Moves the workloads to the victim, and returns its findings by workload.
async fn findings_on_victim(world: &World) -> BTreeMap<String, Value> {
    workloads::move_to_victim(world).await;
    let report = shell(world, &format!("kubectl swimlet impact {VICTIM} -o json")).await;
    let report: Value = serde_json::from_str(&report).unwrap();
    let findings = report["findings"].as_array().unwrap().iter();
    findings
        .map(|finding| {
            (
                finding["workload"].as_str().unwrap().to_owned(),
                finding.clone(),
            )
        })
        .collect()
}

/// Compares the estimates for swimlet with a power cut, and returns the findings. Times that are off
/// go to `misses`, so that one run shows them all.
async fn compare_with_power_cut(
    world: &World,
    misses: &mut Vec<String>,
    cut_power: impl FnOnce(),
) -> BTreeMap<String, Value> {
    let findings = findings_on_victim(world).await;
    let seconds =
        |(name, finding): (&String, &Value)| (name.clone(), finding["swimlet"]["seconds"].as_u64());
    let mut predicted: Outages = findings.iter().map(seconds).collect();
    // That is an upper bound, which depends on the client.
    predicted.remove("Open connections").unwrap();
    let limit_s = predicted.values().flatten().max().unwrap() + TOLERANCE_MAX_S;
    let leader = lease_holder(world).await.unwrap();

    let began = Instant::now();
    cut_power();
    // A request to the dead webhook takes 2 s, which must not delay the other samples.
    let webhook = async || {
        let admitted = workloads::dry_run_through_webhook(world).await;
        vec![(WEBHOOK.to_owned(), admitted.is_ok())]
    };
    let (mut measured, of_webhook) = tokio::join!(
        measure(began, limit_s, async || workload_states(world, &leader)
            .await),
        measure(began, limit_s, webhook),
    );
    measured.extend(of_webhook);
    eprintln!("predicted {predicted:?}\nmeasured  {measured:?}");
    let pods = world.kubectl("get pods -o wide").await;
    assert!(predicted.keys().eq(measured.keys()), "{pods}");
    for (name, predicted) in predicted {
        let agrees = match (predicted, measured[&name]) {
            (Some(predicted), Some(measured)) => {
                predicted.abs_diff(measured) <= predicted.div_ceil(2).min(TOLERANCE_MAX_S)
            }
            (predicted, measured) => predicted == measured,
        };
        misses.extend((!agrees).then(|| format!("{name}\n{pods}")));
    }
    findings
}

/// Samples whether each of some workloads works, until `limit_s` after `began`.
async fn measure(
    began: Instant,
    limit_s: u64,
    states: impl AsyncFn() -> Vec<(String, bool)>,
) -> Outages {
    let mut measured = Outages::new();
    while began.elapsed().as_secs() <= limit_s {
        for (name, works) in states().await {
            if !works {
                measured.entry(name).or_default();
            } else if let Some(back) = measured.get_mut(&name) {
                back.get_or_insert(began.elapsed().as_secs());
            }
        }
        sleep(SAMPLE_INTERVAL).await;
    }
    measured
}

/// Returns whether each workload but the webhook works without the victim.
async fn workload_states(world: &World, old_leader: &str) -> Vec<(String, bool)> {
    let slices = Api::<EndpointSlice>::default_namespaced(world.client.clone());
    let params = ListParams::default().labels("kubernetes.io/service-name=spread");
    let slices = slices.list(&params).await.unwrap();
    let is_stale = slices
        .into_iter()
        .flat_map(|slice| slice.endpoints)
        .any(|endpoint| {
            endpoint.node_name.as_deref() == Some(VICTIM)
                && endpoint.conditions.unwrap().ready == Some(true)
        });
    let mut states = vec![
        (SERVICE.to_owned(), !is_stale),
        (
            LEASE.to_owned(),
            lease_holder(world).await.unwrap() != old_leader,
        ),
    ];
    for (kind, name) in WORKLOADS {
        let ready = Workload::named(world, name)
            .ready(Some(&world.victim(0)))
            .await;
        states.push((format!("{kind} default/{name}"), ready.unwrap().is_some()));
    }
    states
}
