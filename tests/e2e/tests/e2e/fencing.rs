//! Fencing, with sushy-tools and with `ipmi_sim` behind a real fence agent.

mod bmc;

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::ensure;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde_json::{Value, json};
use swimlet_e2e::{Mode, NAMESPACE, Release, SOON, Setup, World, programs};
use swimlet_policy::{FencingStatus, NodeFence, NodeFenceStatus, NodeLivenessPolicy, Phase};
use swimlet_rig::{BUSYBOX_IMAGE, Node, User, eventually, holds};
use tokio::time::Instant;

use bmc::{Bmcs, PASSWORD};

const TAINT: &str = "node.kubernetes.io/out-of-service";
const WORKERS: [&str; 2] = ["node-4", "node-5"];
const FENCERS: &str = "app.kubernetes.io/component=fencer";

fn on_hosts(operator: &str) -> Value {
    let hosts = json!({"key": "kubernetes.io/hostname", "operator": operator, "values": WORKERS});
    let terms = json!({"nodeSelectorTerms": [{"matchExpressions": [hosts]}]});
    json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}})
}

/// A cluster with the fencer, and a StatefulSet whose pod appends its UID to a shared file.
pub(crate) async fn cluster() -> World {
    let world = World::start(Setup::new(5, 1), Mode::Enforce).await;
    // The test has no base image, so the fencer borrows the machine's fence agents.
    let mounts = [
        ("usr", "/usr"),
        ("lib", "/usr/lib"),
        ("lib64", "/usr/lib64"),
    ];
    let mounts = mounts
        .into_iter()
        .filter(|(_, path)| std::path::Path::new(path).exists());
    let (volumes, mounts): (Vec<_>, Vec<_>) = mounts
        .map(|(name, path)| {
            (
                json!({"name": name, "hostPath": {"path": path}}),
                json!({"name": name, "mountPath": format!("/{name}"), "readOnly": true}),
            )
        })
        .unzip();
    let fencer = json!({
        "enabled": true,
        "secrets": ["swimlet-fencing", "ipmi"],
        "agents": ["/usr/sbin/fence_ipmilan"],
        "affinity": on_hosts("NotIn"),
        "extraVolumes": volumes,
        "extraVolumeMounts": mounts,
    });
    let values = format!("--set-json=fencer={fencer}");
    let upgrade = [
        "upgrade",
        "swimlet",
        "daemonset",
        "-n",
        NAMESPACE,
        "--reuse-values",
        &values,
    ];
    world.helm(Release::current(), &upgrade).await;

    std::fs::create_dir(journal(&world).parent().unwrap()).unwrap();
    let append = "while echo $POD >>/shared/journal; do /bin/busybox usleep 200000; done";
    for (kind, name, script) in [
        ("StatefulSet", "db", append),
        ("Deployment", "web", "/bin/busybox sleep 1d"),
    ] {
        let pod = json!({"metadata": {"labels": {"app": name}}, "spec": {
            "affinity": on_hosts("In"),
            "volumes": [{"name": "shared", "hostPath": {"path": journal(&world).parent()}}],
            "containers": [{
                "name": name,
                "image": BUSYBOX_IMAGE,
                "command": ["/bin/busybox", "sh", "-c", script],
                "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}}],
                "volumeMounts": [{"name": "shared", "mountPath": "/shared"}],
            }],
        }});
        let replicas = if name == "db" { 1 } else { 2 };
        let spec = json!({"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": pod});
        let workload = json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        apply(&world, &workload).await.unwrap();
    }
    kubectl(
        &world,
        &format!("-n {NAMESPACE} rollout status deployment/swimlet-fencer"),
    )
    .await
    .unwrap();
    world
}

fn journal(world: &World) -> PathBuf {
    world.control_plane.folder().join("shared/journal")
}

async fn kubectl(world: &World, line: &str) -> anyhow::Result<String> {
    world
        .control_plane
        .kubectl(&line.split(' ').collect::<Vec<_>>())
        .await
}

async fn apply(world: &World, object: &Value) -> anyhow::Result<String> {
    let file = world.control_plane.folder().join("object.json");
    std::fs::write(&file, object.to_string())?;
    world
        .control_plane
        .kubectl(&["apply", "-f", file.to_str().unwrap()])
        .await
}

async fn store_secrets(world: &World, bmcs: &Bmcs, password: &str) {
    let ipmi = json!({"username": "admin", "password": password});
    let mut redfish = ipmi.clone();
    redfish["ca.crt"] = json!(bmcs.certificate);
    for (name, data) in [("ipmi", ipmi), ("swimlet-fencing", redfish)] {
        let metadata = json!({"name": name, "namespace": NAMESPACE});
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data});
        apply(world, &secret).await.unwrap();
    }
}

fn policy(method: Value, mode: &str, power_on: &str) -> Value {
    let workers = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": WORKERS});
    json!({
        "apiVersion": "swimlet.dev/v1alpha1",
        "kind": "NodeLivenessPolicy",
        "metadata": {"name": "workers"},
        "spec": {"nodeSelector": {"matchExpressions": [workers]}, "mode": "Enforce", "fencing": {
            "mode": mode,
            "maxFenced": "10%",
            "cooldownSeconds": 0,
            "powerOffDelaySeconds": 5,
            "repeatLimit": 32,
            "powerOn": power_on,
            "methods": [method],
        }},
    })
}

/// Applies the policy, and returns the check of its devices.
async fn set_policy(world: &World, policy: Value) -> FencingStatus {
    apply(world, &policy).await.unwrap();
    let policies = Api::<NodeLivenessPolicy>::all(world.client.clone());
    eventually(2 * SOON, "the devices to be checked", async || {
        let policy = policies.get("workers").await?;
        let check = policy.status.and_then(|status| status.fencing);
        Ok(check.filter(|it| Some(it.observed_generation) == policy.metadata.generation))
    })
    .await
    .unwrap()
}

async fn start_bmcs(world: &World, name: &str) -> Bmcs {
    let bmcs = Bmcs::start(world, name, &world.nodes[3..]).await;
    store_secrets(world, &bmcs, PASSWORD).await;
    bmcs
}

fn pods(world: &World) -> Api<Pod> {
    Api::namespaced(world.client.clone(), "default")
}

/// Waits for the StatefulSet's pod to be Ready, but not on `avoid`. Returns its UID and its node.
async fn database(world: &World, avoid: Option<&Node>) -> (String, Node) {
    eventually(2 * SOON, "the StatefulSet's pod to be Ready", async || {
        let pod = pods(world).get("db-0").await?;
        let name = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
        let mut conditions = pod
            .status
            .iter()
            .flat_map(|it| it.conditions.iter().flatten());
        let ready = conditions.any(|it| it.type_ == "Ready" && it.status == "True");
        ensure!(
            ready && name != avoid.map(|it| it.name()),
            "{}",
            kubectl(world, "get nodefences,pods -o wide").await?
        );
        Ok(pod.uid().zip(
            world
                .nodes
                .iter()
                .find(|it| Some(it.name()) == name)
                .cloned(),
        ))
    })
    .await
    .unwrap()
}

async fn wait_fence(world: &World, node: &Node, phase: Phase, words: &str) -> NodeFenceStatus {
    let fences = Api::<NodeFence>::all(world.client.clone());
    eventually(
        2 * SOON,
        &format!("the fence to be {phase:?} with {words:?}"),
        async || {
            let status = fences.get(node.name()).await?.status.unwrap_or_default();
            let text = format!("{}: {}", status.reason, status.message);
            ensure!(
                status.phase == phase && text.contains(words),
                "it is {:?} {text}",
                status.phase
            );
            Ok(Some(status))
        },
    )
    .await
    .unwrap()
}

async fn is_tainted(world: &World, node: &Node) -> anyhow::Result<bool> {
    let taints = world
        .node(node.name())
        .await?
        .spec
        .and_then(|spec| spec.taints);
    Ok(taints.iter().flatten().any(|taint| taint.key == TAINT))
}

async fn nothing_is_released(world: &World, node: &Node, pod: &str) {
    holds(
        Duration::from_secs(3),
        "the node to keep its pod",
        async || {
            let same = pods(world).get("db-0").await?.uid().as_deref() == Some(pod);
            Ok(same && !is_tainted(world, node).await?)
        },
    )
    .await
    .unwrap();
}

/// Waits for the node to return, and checks that no two pods have written at the same time.
async fn returns(world: &World, node: &Node) {
    wait_fence(world, node, Phase::Completed, "Returned").await;
    eventually(SOON, "the taint to go", async || {
        Ok((!is_tainted(world, node).await?).then_some(()))
    })
    .await
    .unwrap();
    world.settled().await;
    let journal = std::fs::read_to_string(journal(world)).unwrap();
    let mut writers: Vec<_> = journal.lines().collect();
    writers.dedup();
    let distinct: std::collections::BTreeSet<_> = writers.iter().collect();
    assert!(
        writers.len() > 1 && writers.len() == distinct.len(),
        "{writers:?}"
    );
    assert_eq!(writers.last(), Some(&&*database(world, None).await.0));
}

async fn kill_fencers(world: &World) {
    kubectl(
        world,
        &format!("-n {NAMESPACE} delete pods -l {FENCERS} --grace-period=0 --force"),
    )
    .await
    .unwrap();
}

pub(crate) async fn crash(world: World) -> World {
    let bmcs = start_bmcs(&world, "bmc-crash").await;
    bmcs.serve(async {
        let check = set_policy(
            &world,
            policy(bmcs.redfish_method(0), "Enforce", "AfterPowerOff"),
        )
        .await;
        assert_eq!(check.healthy_devices, 2, "{check:?}");
        let (_, node) = database(&world, None).await;
        let began = Instant::now();
        bmcs.switch(&node, false);
        let (replacement, _) = database(&world, Some(&node)).await;
        eprintln!(
            "crash to a Ready replacement: {:.1} s",
            began.elapsed().as_secs_f64()
        );
        let status = wait_fence(&world, &node, Phase::Released, "AwaitingReturn").await;
        assert_eq!(
            (status.method.as_deref(), status.power_off_time),
            (Some("bmc"), None)
        );
        assert!(is_tainted(&world, &node).await.unwrap());
        world.wait_event("Node", node.name(), "FenceReleased").await;
        let on_node = ListParams::default().fields(&format!("spec.nodeName={}", node.name()));
        assert!(pods(&world).list(&on_node).await.unwrap().items.is_empty());
        kubectl(&world, "rollout status deployment/web")
            .await
            .unwrap();

        kill_fencers(&world).await;
        assert!(
            !bmcs.is_on(&node),
            "the fencer did not cut the power, so it must not restore it"
        );
        bmcs.switch(&node, true);
        returns(&world, &node).await;
        assert_eq!(database(&world, None).await.0, replacement);
    })
    .await;
    world
}

/// The node runs behind a pulled cable, and its BMC fails in one way after the other.
pub(crate) async fn cut_off(world: World) -> World {
    let bmcs = start_bmcs(&world, "bmc-cut-off").await;
    bmcs.serve(async {
        let check = set_policy(
            &world,
            policy(bmcs.redfish_method(1), "Enforce", "AfterPowerOff"),
        )
        .await;
        assert!(
            check
                .problems
                .iter()
                .map(|it| &it.reason)
                .eq(["UUIDMismatch"; 2]),
            "{check:?}"
        );
        let (pod, node) = database(&world, None).await;
        let blocked = async |phase, words| {
            let status = wait_fence(&world, &node, phase, words).await;
            nothing_is_released(&world, &node, &pod).await;
            assert!(world.nodes[3..].iter().all(|node| bmcs.is_on(node)));
            assert!(!status.message.contains(PASSWORD));
        };
        node.link_down().unwrap();
        blocked(Phase::Pending, "the BMC's system is").await;
        store_secrets(&world, &bmcs, "wrong").await;
        blocked(Phase::Pending, "rejected the credentials").await;
        apply(
            &world,
            &policy(bmcs.redfish_method(0), "Observe", "AfterPowerOff"),
        )
        .await
        .unwrap();
        store_secrets(&world, &bmcs, PASSWORD).await;
        blocked(Phase::Pending, "WouldPowerOff").await;
        bmcs.stuck.store(true, Ordering::Relaxed);
        apply(
            &world,
            &policy(bmcs.redfish_method(0), "Enforce", "AfterPowerOff"),
        )
        .await
        .unwrap();
        blocked(Phase::PoweringOff, "PowerOffTimedOut").await;

        kill_fencers(&world).await;
        bmcs.stuck.store(false, Ordering::Relaxed);
        database(&world, Some(&node)).await;
        returns(&world, &node).await;
    })
    .await;
    world
}

pub(crate) async fn fence_agent(world: World) -> World {
    let bmcs = start_bmcs(&world, "bmc-ipmi").await;
    bmcs.serve(async {
        let check = set_policy(
            &world,
            policy(bmcs.ipmi_method(), "Enforce", "AfterPowerOff"),
        )
        .await;
        assert_eq!(check.healthy_devices, 2, "{check:?}");
        let (_, node) = database(&world, None).await;
        node.link_down().unwrap();
        database(&world, Some(&node)).await;
        returns(&world, &node).await;
        let status = wait_fence(&world, &node, Phase::Completed, "").await;
        assert_eq!(status.method.as_deref(), Some("ipmi"));
    })
    .await;
    world
}

/// A running node has an old shutdown taint, and the BMC of a machine that is off.
pub(crate) async fn false_proof(world: World) -> World {
    const SHUTDOWN: &str = "node.cloudprovider.kubernetes.io/shutdown:NoSchedule";
    let bmcs = start_bmcs(&world, "bmc-false").await;
    bmcs.serve(async {
        let (pod, node) = database(&world, None).await;
        let taint = async |suffix| {
            let command = format!("taint node {} {SHUTDOWN}{suffix}", node.name());
            kubectl(&world, &command).await.unwrap();
        };
        taint("").await;
        bmcs.report(&node, false);
        let mut both = policy(bmcs.ipmi_method(), "Enforce", "Never");
        both["spec"]["fencing"]["methods"] =
            json!([bmcs.ipmi_method(), {"name": "cloud", "type": "CloudShutdownTaint"}]);
        let check = set_policy(&world, both).await;
        assert!(
            check
                .problems
                .iter()
                .map(|it| &it.reason)
                .eq(["WrongMachine"]),
            "{check:?}"
        );

        node.link_down().unwrap();
        wait_fence(&world, &node, Phase::Pending, "no shutdown taint appeared").await;
        nothing_is_released(&world, &node, &pod).await;
        taint("-").await;
        nothing_is_released(&world, &node, &pod).await;
        node.die().unwrap();
        taint("").await;
        let status = wait_fence(&world, &node, Phase::Released, "").await;
        assert_eq!(status.method.as_deref(), Some("cloud"));
        database(&world, Some(&node)).await;
        taint("-").await;
        bmcs.switch(&node, true);
        returns(&world, &node).await;
    })
    .await;
    world
}

/// A machine loses all power, and its BMC with it.
pub(crate) async fn operator(world: World) -> World {
    let bmcs = start_bmcs(&world, "bmc-operator").await;
    bmcs.serve(async {
        set_policy(&world, policy(bmcs.redfish_method(0), "Enforce", "Never")).await;
        let (pod, node) = database(&world, None).await;
        assert!(
            !plugin(&world, &["fence", "--yes", node.name()]).await,
            "the node is Ready"
        );
        bmcs.redfish.kill().unwrap();
        bmcs.switch(&node, false);
        let status = wait_fence(&world, &node, Phase::Pending, "NoProof").await;
        assert!(
            status
                .conditions
                .iter()
                .any(|it| it.type_ == "Stalled" && it.status == true.into())
        );
        assert!(
            !plugin(&world, &["fence", node.name()]).await,
            "the prompt has no answer"
        );
        nothing_is_released(&world, &node, &pod).await;
        assert!(plugin(&world, &["fence", "--yes", node.name()]).await);
        database(&world, Some(&node)).await;

        assert!(plugin(&world, &["unfence", node.name()]).await);
        eventually(SOON, "the taint to go", async || {
            Ok((!is_tainted(&world, &node).await?).then_some(()))
        })
        .await
        .unwrap();
        kubectl(&world, &format!("delete node {}", node.name()))
            .await
            .unwrap();
        let fences = Api::<NodeFence>::all(world.client.clone());
        let gone = async || Ok(fences.get_opt(node.name()).await?.is_none().then_some(()));
        eventually(SOON, "the fence to go with its Node", gone)
            .await
            .unwrap();
        bmcs.switch(&node, true);
        world.settled().await;
    })
    .await;
    world
}

async fn plugin(world: &World, arguments: &[&str]) -> bool {
    let kubeconfig = world.control_plane.kubeconfig(&User::Admin).await.unwrap();
    let mut command = tokio::process::Command::new(programs(world).join("kubectl-swimlet"));
    command
        .args(arguments)
        .env_clear()
        .env("KUBECONFIG", kubeconfig);
    command
        .stdin(Stdio::null())
        .status()
        .await
        .unwrap()
        .success()
}

/// The API server rejects contradictory policies, and anything that the fencer has no need to do.
pub(crate) async fn admission(world: World) -> World {
    for (pointer, value, words) in [
        ("/spec/mode", json!("Observe"), "needs mode Enforce"),
        ("/spec/fencing/maxFenced", json!("101%"), "percentage"),
        (
            "/spec/fencing/methods/0/type",
            json!("Redfish"),
            "redfish must be set",
        ),
        (
            "/spec/fencing/methods/0/name",
            json!("operator"),
            "reserved",
        ),
        (
            "/spec/nodeSelector/matchExpressions/0/operator",
            json!("Exists"),
            "take none",
        ),
    ] {
        let mut invalid = policy(
            json!({"name": "cloud", "type": "CloudShutdownTaint"}),
            "Enforce",
            "Never",
        );
        *invalid.pointer_mut(pointer).unwrap() = value;
        let error = format!("{:#}", apply(&world, &invalid).await.unwrap_err());
        assert!(error.contains(words), "{error}");
    }
    database(&world, None).await;
    let fencer = User::service_account(NAMESPACE, "swimlet-fencer").username();
    for (request, words) in [
        (
            &*format!("taint node node-4 {TAINT}=swimlet:NoSchedule"),
            "only a Node that is marked",
        ),
        ("taint node node-4 other=swimlet:NoSchedule", "only its own"),
        ("label node node-4 a=b", "metadata"),
        (
            r#"patch node node-4 -p {"spec":{"unschedulable":true}}"#,
            "only the taints",
        ),
        ("delete pod db-0 --wait=false", "only pods that have ended"),
        ("-n swimlet-system get secret swimlet-ca", "forbidden"),
    ] {
        let error = kubectl(&world, &format!("--as={fencer} {request}"))
            .await
            .unwrap_err();
        assert!(format!("{error:#}").contains(words), "{request}: {error:#}");
    }
    let client = world
        .control_plane
        .client(&User::service_account(NAMESPACE, "swimlet-fencer"))
        .await;
    let pods = Api::<Pod>::namespaced(client.unwrap(), "default");
    let failed = kube::api::Patch::Merge(json!({"status": {"phase": "Failed"}}));
    let error = pods
        .patch_status("db-0", &kube::api::PatchParams::default(), &failed)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("not Ready"), "{error}");
    world
}
