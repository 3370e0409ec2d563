//! Fencing, with sushy-tools and with `ipmi_sim` behind a real fence agent.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::api::{Api, ListParams};
use serde_json::{Value, json};
use swimlet_e2e::fencing::{self, Kind, PASSWORD, TAINT, Workload, agent_method, is_tainted};
use swimlet_e2e::{Mode, NAMESPACE, Release, SOON, Setup, World};
use swimlet_policy::{NodeFence, NodeFenceStatus, Phase};
use swimlet_rig::{CSI_DRIVER, Node, User, consistently, eventually};
use tokio::time::Instant;

const WORKERS: [&str; 2] = ["node-4", "node-5"];
const FENCERS: &str = "app.kubernetes.io/component=fencer";

/// A cluster with the fencer, and the StatefulSet `db` on one of two workers.
pub(crate) async fn cluster() -> World {
    start(Setup::new(5, 1)).await
}

pub(crate) async fn cluster_with_web_servers() -> World {
    let world = cluster().await;
    world
        .deploy_web_servers(&[world.nodes[0].clone(), world.victim(0)])
        .await;
    world
}

/// The grace period is 40 s, as before Kubernetes 1.32. So Kubernetes marks a hung kubelet before swimlet does,
/// and often a silent host too.
pub(crate) async fn cluster_with_a_short_grace_period() -> World {
    let mut setup = Setup::new(5, 1);
    setup.options.node_monitor_grace_period = Duration::from_secs(40);
    start(setup).await
}

async fn start(setup: Setup) -> World {
    let world = World::start(setup, Mode::Enforce).await;
    world.control_plane.install_csi_driver().await.unwrap();
    Workload::create(&world, Kind::StatefulSet, "db", &WORKERS).await;
    world.install_fencer().await;
    world
}

/// The same with the image of `Dockerfile.fence-agents`, and nothing of the machine's.
pub(crate) async fn cluster_with_agents_image() -> World {
    let (image, archive) = Release::current().fence_agents_image().unwrap();
    let world = World::start(Setup::new(5, 1), Mode::Enforce).await;
    world.control_plane.load_image(&archive).unwrap();
    Workload::create(&world, Kind::StatefulSet, "db", &WORKERS).await;
    world.install_fencer_with(json!({"image": image})).await;
    world
}

fn policy(method: Value, mode: &str, power_on: &str) -> Value {
    fencing::policy(&WORKERS, method, mode, power_on)
}

fn pods(world: &World) -> Api<Pod> {
    Api::namespaced(world.client.clone(), "default")
}

/// Waits for the StatefulSet's pod to be Ready, but not on `avoid`. Returns its UID and its node.
async fn wait_database(world: &World, avoid: Option<&Node>) -> (String, Node) {
    let (pod, name) = Workload::named(world, "db").wait_ready(avoid).await;
    let node = world.nodes.iter().find(|node| node.name() == name);
    (pod, node.unwrap().clone())
}

async fn wait_fence(world: &World, node: &Node, phase: Phase, phrase: &str) -> NodeFenceStatus {
    fencing::wait_fence(&world.client, node.name(), phase, phrase).await
}

async fn assert_not_released(world: &World, node: &Node, pod: &str) {
    let keeps = async || {
        let same = pods(world).get("db-0").await?.metadata.uid.as_deref() == Some(pod);
        Ok(same && !is_tainted(&world.node(node.name()).await?))
    };
    consistently(Duration::from_secs(3), "the node to keep its pod", keeps)
        .await
        .unwrap();
}

/// Waits until a fencer has read the Node again.
async fn wait_fencer_reads_node(world: &World, node: &Node) {
    let fencer = User::service_account(NAMESPACE, "swimlet-fencer").username();
    let began = Timestamp::now();
    let read = eventually(SOON, "the fencer to read the Node", async || {
        let reads = world.control_plane.audit_where(|request| {
            let call = (
                &*request.verb,
                &*request.resource,
                &*request.name,
                request.code,
            );
            request.user == fencer
                && request.received > began
                && call == ("get", "nodes", node.name(), 200)
        })?;
        Ok((!reads.is_empty()).then_some(()))
    });
    read.await.unwrap();
}

/// Waits for the node to return, and checks that no two pods have written at the same time.
async fn wait_return_without_overlap(world: &World, node: &Node) {
    world.wait_fence_completed(node).await;
    world.wait_healthy().await;
    let db = Workload::named(world, "db");
    db.handover().unwrap();
    assert_eq!(
        db.turns().pop().unwrap().pod,
        wait_database(world, None).await.0
    );
}

async fn kill_fencers(world: &World) {
    world
        .kubectl(&format!(
            "-n {NAMESPACE} delete pods -l {FENCERS} --grace-period=0 --force"
        ))
        .await;
}

pub(crate) async fn crash(world: World) -> World {
    let bmcs = world.start_bmcs("bmc-crash").await;
    bmcs.control_power_during(world.workers(), async {
        let check = world
            .set_policy(&policy(bmcs.redfish_method(0), "Enforce", "AfterPowerOff"))
            .await;
        assert_eq!(check.healthy_devices, 2, "{check:?}");
        let (_, node) = wait_database(&world, None).await;
        let began = Instant::now();
        bmcs.switch(&node, false);
        let (replacement, _) = wait_database(&world, Some(&node)).await;
        eprintln!(
            "crash to a Ready replacement: {:.1} s",
            began.elapsed().as_secs_f64()
        );
        let status = wait_fence(&world, &node, Phase::Released, "AwaitingReturn").await;
        assert_eq!(
            (status.method.as_deref(), status.power_off_time),
            (Some("bmc"), None)
        );
        assert!(is_tainted(&world.node(node.name()).await.unwrap()));
        world.wait_event("Node", node.name(), "FenceReleased").await;
        let on_node = ListParams::default().fields(&format!("spec.nodeName={}", node.name()));
        assert!(pods(&world).list(&on_node).await.unwrap().items.is_empty());

        kill_fencers(&world).await;
        assert!(
            !bmcs.is_on(node.name()),
            "the fencer did not cut the power, so it must not restore it"
        );
        bmcs.switch(&node, true);
        wait_return_without_overlap(&world, &node).await;
        assert_eq!(wait_database(&world, None).await.0, replacement);
    })
    .await;
    world
}

/// The node runs behind a pulled cable, and its BMC fails in one way after the other.
pub(crate) async fn cable_out_with_faulty_bmc(world: World) -> World {
    let bmcs = world.start_bmcs("bmc-cut-off").await;
    bmcs.control_power_during(world.workers(), async {
        let check = world
            .set_policy(&policy(bmcs.redfish_method(1), "Enforce", "AfterPowerOff"))
            .await;
        assert!(
            check
                .problems
                .iter()
                .map(|problem| &problem.reason)
                .eq(["UUIDMismatch"; 2]),
            "{check:?}"
        );
        let (pod, node) = wait_database(&world, None).await;
        let blocked = async |phase, phrase| {
            let status = wait_fence(&world, &node, phase, phrase).await;
            assert_not_released(&world, &node, &pod).await;
            assert!(WORKERS.iter().all(|node| bmcs.is_on(node)));
            assert!(!status.message.contains(PASSWORD));
        };
        world.wait_fresh_lease(&node).await;
        node.link_down().unwrap();
        blocked(Phase::Pending, "the BMC's system is").await;
        bmcs.store_secrets(&world.client, "", "wrong").await;
        blocked(Phase::Pending, "rejected the credentials").await;
        world
            .apply(&policy(bmcs.redfish_method(0), "Observe", "AfterPowerOff"))
            .await
            .unwrap();
        bmcs.store_secrets(&world.client, "", PASSWORD).await;
        blocked(Phase::Pending, "WouldPowerOff").await;
        bmcs.set_fault(node.name(), "PoweringOff");
        world
            .apply(&policy(bmcs.redfish_method(0), "Enforce", "AfterPowerOff"))
            .await
            .unwrap();
        blocked(Phase::PoweringOff, "PowerOffTimedOut").await;

        kill_fencers(&world).await;
        bmcs.set_fault(node.name(), "");
        wait_database(&world, Some(&node)).await;
        wait_return_without_overlap(&world, &node).await;
    })
    .await;
    world
}

/// Each workload gets exactly one new pod, and the machine stays off until its volume is detached.
pub(crate) async fn workloads_move(world: World) -> World {
    let bmcs = world.start_bmcs("bmc-workloads").await;
    bmcs.control_power_during(world.workers(), async {
        let policy = policy(bmcs.redfish_method(0), "Enforce", "AfterPowerOff");
        world.apply(&policy).await.unwrap();
        let (_, node) = wait_database(&world, None).await;
        let (spare, mut workloads) = (world.nodes[2].name(), Vec::new());
        for (kind, name) in [
            (Kind::StatefulSetWithVolume, "disk"),
            (Kind::Deployment, "web"),
            (Kind::Job, "batch"),
        ] {
            workloads.push(Workload::create(&world, kind, name, &[node.name(), spare]).await);
        }
        for workload in &workloads {
            assert_eq!(workload.wait_ready(None).await.1, node.name());
        }
        workloads.push(Workload::named(&world, "db"));
        assert_second_attachment_fails(&world, "disk", spare).await;

        let began = Timestamp::now();
        let mut processes = world.control_plane.host().running().into_iter();
        let attacher = processes
            .find(|process| process.name() == "csi-attacher")
            .unwrap();
        attacher.freeze().unwrap();
        node.link_down().unwrap();
        wait_fence(&world, &node, Phase::Released, "AwaitingDetach").await;
        let stays_off = async || Ok(!bmcs.is_on(node.name()));
        consistently(Duration::from_secs(6), "the machine to stay off", stays_off)
            .await
            .unwrap();
        attacher.thaw().unwrap();
        for workload in &workloads {
            workload.wait_ready(Some(&node)).await;
        }
        wait_return_without_overlap(&world, &node).await;
        for workload in &workloads {
            workload.handover().unwrap();
            assert_eq!(workload.pods().await.unwrap().len(), 1, "an old pod stays");
        }
        let created = world.control_plane.audit_where(|request| {
            let call = (
                &*request.verb,
                &*request.resource,
                &*request.subresource,
                &*request.namespace,
            );
            request.received > began
                && request.code == 201
                && call == ("create", "pods", "", "default")
        });
        let created = created.unwrap().len();
        assert_eq!(created, workloads.len(), "a replacement was deleted");
        let delete = "delete statefulset/disk deployment/web job/batch --cascade=foreground";
        world.kubectl(delete).await;
    })
    .await;
    world
}

/// Checks the test's CSI driver: a volume that moves must have been detached first.
async fn assert_second_attachment_fails(world: &World, volume: &str, node: &str) {
    let second = json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "VolumeAttachment",
        "metadata": {"name": "second"},
        "spec": {"attacher": CSI_DRIVER, "nodeName": node, "source": {"persistentVolumeName": volume}},
    });
    world.apply(&second).await.unwrap();
    let attachments = Api::<VolumeAttachment>::all(world.client.clone());
    eventually(SOON, "the attachment to fail", async || {
        let status = attachments.get("second").await?.status;
        Ok(status.and_then(|status| status.attach_error))
    })
    .await
    .unwrap();
    world.kubectl("delete volumeattachment second").await;
}

/// The agents run in the fencer's pod: without root, and on a read-only file system.
pub(crate) async fn agents_from_the_image(world: World) -> World {
    let bmcs = world.start_bmcs("bmc-image").await;
    bmcs.start_devices().await;
    bmcs.control_power_during(world.workers(), async {
        let outlets = WORKERS.map(|node| (node, bmcs.outlets(node, 0, &[1, 2])));
        let machines = WORKERS.map(|node| (node, bmcs.virtual_machine(node)));
        for method in [
            bmcs.ipmi_method(),
            agent_method("pdu", "fence_apc_snmp", &outlets),
            agent_method("vm", "fence_vmware_rest", &machines),
        ] {
            let policy = policy(method.clone(), "Enforce", "AfterPowerOff");
            let check = world.set_policy(&policy).await;
            assert_eq!(check.healthy_devices, 2, "{check:?}");
            let (_, node) = wait_database(&world, None).await;
            node.link_down().unwrap();
            wait_database(&world, Some(&node)).await;
            wait_return_without_overlap(&world, &node).await;
            let status = wait_fence(&world, &node, Phase::Completed, "").await;
            assert_eq!(json!(status.method), method["name"]);
        }
    })
    .await;
    world
}

/// The kubelet hangs, so the node is Unknown for another reason long before it is unreachable.
pub(crate) async fn hung_kubelet_then_power_loss(world: World) -> World {
    let bmcs = world.start_bmcs("bmc-frozen").await;
    bmcs.control_power_during(world.workers(), async {
        let policy = policy(bmcs.redfish_method(0), "Enforce", "Never");
        world.set_policy(&policy).await;
        let (pod, node) = wait_database(&world, None).await;
        node.kubelet().freeze().unwrap();
        let ready = eventually(2 * SOON, "the node to be Unknown", async || {
            Ok(Some(world.ready_condition(node.name()).await?)
                .filter(|ready| ready.status == "Unknown"))
        });
        let reason = ready.await.unwrap().reason.unwrap();
        assert_eq!(reason, "NodeStatusUnknown");
        assert_not_released(&world, &node, &pod).await;

        bmcs.switch(&node, false);
        wait_database(&world, Some(&node)).await;
        let status = wait_fence(&world, &node, Phase::Released, "swimlet-agent").await;
        assert_eq!(status.power_off_time, None);
        bmcs.switch(&node, true);
        wait_return_without_overlap(&world, &node).await;
    })
    .await;
    world
}

/// A running node has an old shutdown taint, and the BMC of a machine that is off.
pub(crate) async fn false_proof(world: World) -> World {
    const SHUTDOWN: &str = "node.cloudprovider.kubernetes.io/shutdown:NoSchedule";
    let bmcs = world.start_bmcs("bmc-false").await;
    bmcs.control_power_during(world.workers(), async {
        let (pod, node) = wait_database(&world, None).await;
        let taint = async |suffix| {
            let command = format!("taint node {} {SHUTDOWN}{suffix}", node.name());
            world.kubectl(&command).await;
        };
        taint("").await;
        bmcs.report(node.name(), false);
        let mut both = policy(bmcs.ipmi_method(), "Enforce", "Never");
        both["spec"]["fencing"]["methods"] =
            json!([bmcs.ipmi_method(), {"name": "cloud", "type": "CloudShutdownTaint"}]);
        let check = world.set_policy(&both).await;
        assert!(
            check
                .problems
                .iter()
                .map(|problem| &problem.reason)
                .eq(["WrongMachine"]),
            "{check:?}"
        );

        node.link_down().unwrap();
        wait_fence(&world, &node, Phase::Pending, "no shutdown taint appeared").await;
        assert_not_released(&world, &node, &pod).await;
        taint("-").await;
        // A taint is proof only if the fencer has seen the Node without it.
        wait_fencer_reads_node(&world, &node).await;
        assert_not_released(&world, &node, &pod).await;
        node.cut_power().unwrap();
        taint("").await;
        let status = wait_fence(&world, &node, Phase::Released, "").await;
        assert_eq!(status.method.as_deref(), Some("cloud"));
        wait_database(&world, Some(&node)).await;
        taint("-").await;
        bmcs.switch(&node, true);
        wait_return_without_overlap(&world, &node).await;
    })
    .await;
    world
}

/// A machine loses all power, and its BMC with it.
pub(crate) async fn operator_confirms(world: World) -> World {
    let bmcs = world.start_bmcs("bmc-operator").await;
    bmcs.control_power_during(world.workers(), async {
        world
            .set_policy(&policy(bmcs.redfish_method(0), "Enforce", "Never"))
            .await;
        let (pod, node) = wait_database(&world, None).await;
        assert!(
            !plugin_succeeds(&world, &["fence", "--yes", node.name()]).await,
            "the node is Ready"
        );
        bmcs.stop_redfish();
        bmcs.switch(&node, false);
        let status = wait_fence(&world, &node, Phase::Pending, "NoProof").await;
        assert!(
            status
                .conditions
                .iter()
                .any(|condition| condition.type_ == "Stalled" && condition.status == true.into())
        );
        assert!(
            !plugin_succeeds(&world, &["fence", node.name()]).await,
            "the command must fail without a confirmation"
        );
        assert_not_released(&world, &node, &pod).await;
        assert!(plugin_succeeds(&world, &["fence", "--yes", node.name()]).await);
        wait_database(&world, Some(&node)).await;

        assert!(plugin_succeeds(&world, &["unfence", node.name()]).await);
        world.wait_untainted(&node).await;
        world.kubectl(&format!("delete node {}", node.name())).await;
        let fences = Api::<NodeFence>::all(world.client.clone());
        let gone = async || Ok(fences.get_opt(node.name()).await?.is_none().then_some(()));
        eventually(SOON, "the fence to go with its Node", gone)
            .await
            .unwrap();
        bmcs.switch(&node, true);
        world.wait_healthy().await;
    })
    .await;
    world
}

async fn plugin_succeeds(world: &World, arguments: &[&str]) -> bool {
    let mut plugin = world.plugin(arguments).await;
    plugin.status().await.unwrap().success()
}

/// The API server rejects contradictory policies, and anything that the fencer has no need to do.
pub(crate) async fn admission(world: World) -> World {
    for (pointer, value, phrase) in [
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
        let error = format!("{:#}", world.apply(&invalid).await.unwrap_err());
        assert!(error.contains(phrase), "{error}");
    }
    wait_database(&world, None).await;
    let fencer = User::service_account(NAMESPACE, "swimlet-fencer").username();
    for (request, phrase) in [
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
        ("delete node node-4", "cannot delete resource"),
        ("-n swimlet-system get secret swimlet-ca", "forbidden"),
    ] {
        let error = world
            .try_kubectl(&format!("--as={fencer} {request}"))
            .await
            .unwrap_err();
        assert!(
            format!("{error:#}").contains(phrase),
            "{request}: {error:#}"
        );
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
