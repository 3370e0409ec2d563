//! One workload for each kind of finding, and a well-spread Deployment.

use anyhow::{Context, Result, ensure};
use k8s_openapi::ByteString;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Api, PostParams};
use serde_json::{Value, json};
use swimlet_e2e::fencing::{Kind, Workload, bound_claim, host_programs, hostnames, on_hosts};
use swimlet_e2e::{SOON, World};
use swimlet_rig::{BUSYBOX_IMAGE, Component, eventually};

pub(super) const SPARE: &str = "node-4";
pub(super) const VICTIM: &str = "node-5";
pub(super) const WORKLOADS: [(&str, &str); 8] = [
    ("StatefulSet", "db"),
    ("Deployment", "single"),
    ("Deployment", "spread"),
    ("Deployment", "attached"),
    ("Deployment", "local"),
    ("Deployment", "elected"),
    ("Deployment", "guard"),
    ("Deployment", "guarded"),
];

pub(super) async fn create(world: &World) {
    world.control_plane.install_csi_driver().await.unwrap();
    world.kubectl(&format!("cordon {SPARE}")).await;
    let binding = "create clusterrolebinding elected --serviceaccount=default:default";
    world
        .kubectl(&format!(
            "{binding} --clusterrole=system:kube-controller-manager"
        ))
        .await;
    world
        .kubectl("create role elected --verb=get,update --resource=leases")
        .await;
    world
        .kubectl("create rolebinding elected --role=elected --serviceaccount=default:default")
        .await;
    Workload::create(world, Kind::StatefulSet, "db", &[VICTIM, SPARE]).await;
    let mut local = bound_claim("local");
    let terms = json!({"nodeSelectorTerms": [hostnames("In", &[VICTIM])]});
    local[0]["spec"]["nodeAffinity"] = json!({"required": terms});
    let workloads = [
        deployment("single", 1, idle_pod()),
        deployment("spread", 2, idle_pod()),
        service("spread", true),
        deployment("attached", 1, pod_with_volume("attached")),
        deployment("local", 1, pod_with_volume("local")),
        deployment("guarded", 1, with_toleration(5, idle_pod())),
        elected_deployment(30),
    ];
    world
        .apply_all(
            &[
                &local[..],
                &bound_claim("attached"),
                &workloads,
                &webhook_objects(),
            ]
            .concat(),
        )
        .await;
}

/// Makes the changes that `impact` describes in words.
pub(super) async fn apply_other_changes(world: &World) {
    world
        .kubectl("scale deployment single guard --replicas=2")
        .await;
    let changed = [
        service("spread", false),
        elected_deployment(15),
        deployment("local", 1, pod_with_volume("moved")),
    ];
    world
        .apply_all(&[&bound_claim("moved")[..], &changed].concat())
        .await;
}

/// Restarts all workloads, with the first replica and the leader on the victim.
pub(super) async fn move_to_victim(world: &World) {
    world.kubectl(&format!("cordon {SPARE}")).await;
    world.kubectl("delete pods -l app!=guarded").await;
    world.kubectl("delete leases --all").await;
    let is_placed = async || {
        let (holder, pods) = (
            lease_holder(world).await?,
            Workload::named(world, "elected").pods().await?,
        );
        ensure!(
            pods.iter().any(|pod| holder.starts_with(&pod.name_any())),
            "the Lease holder {holder} is not a current pod"
        );
        dry_run_through_webhook(world).await.map(Some)
    };
    eventually(2 * SOON, "the leader and the webhook", is_placed)
        .await
        .unwrap();
    world.kubectl("delete pods -l app=guarded").await;
    for (_, name) in WORKLOADS {
        let is_ready = async || Workload::named(world, name).ready(None).await;
        assert_eq!(
            eventually(2 * SOON, name, is_ready).await.unwrap().1,
            VICTIM
        );
    }
    world.kubectl(&format!("uncordon {SPARE}")).await;
    world
        .kubectl("wait pods --all --for=condition=Ready --timeout=60s")
        .await;
}

pub(super) async fn lease_holder(world: &World) -> Result<String> {
    let leases = Api::<Lease>::default_namespaced(world.client.clone());
    let lease = leases.get("elected").await?.spec;
    lease
        .and_then(|spec| spec.holder_identity)
        .context("no holder")
}

/// Sends a pod through the webhook as a dry run.
pub(super) async fn dry_run_through_webhook(world: &World) -> Result<Pod> {
    let pod =
        json!({"metadata": {"name": "probe", "labels": {"app": "guarded"}}, "spec": idle_pod()});
    let params = PostParams {
        dry_run: true,
        field_manager: None,
    };
    let pods = Api::default_namespaced(world.client.clone());
    Ok(pods.create(&params, &serde_json::from_value(pod)?).await?)
}

/// A Deployment with at most one pod on each worker.
fn deployment(name: &str, replicas: u32, mut pod: Value) -> Value {
    let selector = json!({"matchLabels": {"app": name}});
    let apart = json!([{"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"}]);
    pod["affinity"] = on_hosts("In", &[SPARE, VICTIM]);
    pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] = apart;
    pod["terminationGracePeriodSeconds"] = json!(1);
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": {
        "replicas": replicas, "selector": selector, "strategy": {"type": "Recreate"},
        "template": {"metadata": {"labels": {"app": name}}, "spec": pod},
    }})
}

fn service(name: &str, publishes_unready: bool) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": {
        "selector": {"app": name}, "ports": [{"port": 443}],
        "publishNotReadyAddresses": publishes_unready,
    }})
}

fn idle_pod() -> Value {
    json!({"containers": [{"name": "main", "image": BUSYBOX_IMAGE}]})
}

fn with_toleration(seconds: u32, mut pod: Value) -> Value {
    pod["tolerations"] = json!([{"key": "node.kubernetes.io/unreachable", "operator": "Exists",
        "effect": "NoExecute", "tolerationSeconds": seconds}]);
    pod
}

/// The short toleration shows that an eviction does not move the volume.
fn pod_with_volume(claim: &str) -> Value {
    let mut pod = with_toleration(5, idle_pod());
    pod["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]);
    pod["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    pod
}

/// Two candidates that use client-go's leader election: controller managers with one idle controller.
fn elected_deployment(lease_s: u32) -> Value {
    let program = Component::ControllerManager.command().unwrap();
    let program = std::fs::canonicalize(program.get_program()).unwrap();
    let (mut volumes, mut mounts) = host_programs();
    volumes.push(json!({"name": "program", "hostPath": {"path": program}}));
    mounts.push(json!({"name": "program", "mountPath": "/kube-controller-manager"}));
    let pod = json!({"volumes": volumes, "containers": [{
        "name": "main", "image": BUSYBOX_IMAGE, "volumeMounts": mounts,
        "command": [
            "/kube-controller-manager", "--controllers=ttl-after-finished-controller",
            "--secure-port=0", "--leader-elect-resource-namespace=default",
            "--leader-elect-resource-name=elected",
            format!("--leader-elect-lease-duration={lease_s}s"),
        ],
    }]});
    deployment("elected", 2, pod)
}

/// A fail-closed webhook for the pods of `guarded`, whose only backend is evicted later than they are.
fn webhook_objects() -> [Value; 3] {
    let key = rcgen::generate_simple_self_signed(["guard.default.svc".to_owned()]).unwrap();
    let (volumes, mounts) = host_programs();
    let pod = json!({"volumes": volumes, "containers": [{
        "name": "main", "image": BUSYBOX_IMAGE, "volumeMounts": mounts,
        "command": ["/usr/bin/python3", "-c", include_str!("webhook.py")],
        "env": [{"name": "PEM", "value": key.cert.pem() + &key.signing_key.serialize_pem()}],
    }]});
    let configuration = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "guard"},
        "webhooks": [{
            "name": "guard.swimlet.test", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "timeoutSeconds": 2, "objectSelector": {"matchLabels": {"app": "guarded"}},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"],
                "resources": ["pods"]}],
            "clientConfig": {"service": {"namespace": "default", "name": "guard"},
                "caBundle": ByteString(key.cert.pem().into_bytes())},
        }],
    });
    [
        deployment("guard", 1, with_toleration(15, pod)),
        service("guard", false),
        configuration,
    ]
}
