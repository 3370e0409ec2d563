//! Workloads of one pod, which appends to a file that all nodes share.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use serde_json::{Value, json};
use swimlet_rig::{BUSYBOX_IMAGE, CSI_DRIVER, Node, eventually};

use super::on_hosts;
use crate::world::is_ready;
use crate::{SOON, World};

/// Appends the pod's UID and the machine's uptime, which all nodes share, five times a second.
const APPEND: &str = "while read now _ </proc/uptime && echo $POD $now >>/data/journal; \
                      do /bin/busybox usleep 200000; done";

/// What runs the pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A StatefulSet without a PersistentVolume.
    StatefulSet,
    /// A StatefulSet with an attachable ReadWriteOnce volume.
    StatefulSetWithVolume,
    /// A Deployment.
    Deployment,
    /// A Job that tolerates disruptions but no other failure, and replaces only a pod that has ended.
    Job,
}

/// A workload in the namespace `default`.
pub struct Workload {
    name: String,
    pods: Api<Pod>,
    journal: PathBuf,
}

/// One pod's consecutive lines in the shared file.
#[derive(Clone, Debug)]
pub struct Turn {
    /// The pod's UID.
    pub pod: String,
    /// The uptime of the first line, in seconds.
    pub first: f64,
    /// The uptime of the last line, in seconds.
    pub last: f64,
}

impl Workload {
    /// Creates a workload that runs on one of `nodes`, and on the first if it can.
    pub async fn create(world: &World, kind: Kind, name: &str, nodes: &[&str]) -> Self {
        let folder = world.control_plane.volumes().join(name);
        let mut objects = Vec::new();
        let mut volume = json!({"name": "data"});
        if kind == Kind::StatefulSetWithVolume {
            objects.extend(bound_claim(name));
            volume["persistentVolumeClaim"] = json!({"claimName": name});
        } else {
            volume["hostPath"] = json!({"path": folder, "type": "DirectoryOrCreate"});
        }
        let mut affinity = on_hosts("In", nodes);
        let first = json!({"key": "metadata.name", "operator": "In", "values": [nodes[0]]});
        affinity["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] =
            json!([{"weight": 100, "preference": {"matchFields": [first]}}]);
        let pod = json!({"metadata": {"labels": {"app": name}}, "spec": {
            "affinity": affinity,
            "terminationGracePeriodSeconds": 1,
            "volumes": [volume],
            "containers": [{
                "name": "writer",
                "image": BUSYBOX_IMAGE,
                "command": ["/bin/busybox", "sh", "-c", APPEND],
                "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}}],
                "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            }],
        }});
        objects.push(controller(kind, name, pod));
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        world.apply(&list).await.unwrap();
        Self::named(world, name)
    }

    /// A workload that was created earlier.
    #[must_use]
    pub fn named(world: &World, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            pods: Api::namespaced(world.client.clone(), "default"),
            journal: world.control_plane.volumes().join(name).join("journal"),
        }
    }

    /// All of its pods, whatever their phase.
    pub async fn pods(&self) -> Result<Vec<Pod>> {
        let own = ListParams::default().labels(&format!("app={}", self.name));
        Ok(self.pods.list(&own).await?.items)
    }

    /// The UID and the node of a Ready pod that is not on `avoid`.
    pub async fn ready(&self, avoid: Option<&Node>) -> Result<Option<(String, String)>> {
        let ready = self.pods().await?.into_iter().filter(is_ready);
        let mut ready = ready.filter_map(|pod| pod.metadata.uid.zip(pod.spec?.node_name));
        Ok(ready.find(|(_, node)| avoid.is_none_or(|avoid| avoid.name() != node)))
    }

    /// Waits for [`Workload::ready`], and for that pod's first line.
    pub async fn wait_ready(&self, avoid: Option<&Node>) -> (String, String) {
        let what = format!("the pod of {} to be Ready", self.name);
        eventually(2 * SOON, &what, async || {
            let has_written = |pod: &str| self.turns().iter().any(|turn| turn.pod == pod);
            Ok(self.ready(avoid).await?.filter(|(pod, _)| has_written(pod)))
        })
        .await
        .unwrap()
    }

    /// The shared file, oldest turn first. Pods that overlap have several turns each.
    #[must_use]
    pub fn turns(&self) -> Vec<Turn> {
        let journal = std::fs::read_to_string(&self.journal).unwrap_or_default();
        let lines = journal.split_inclusive('\n');
        let mut turns: Vec<Turn> = Vec::new();
        for (pod, time) in lines.filter_map(|line| line.strip_suffix('\n')?.split_once(' ')) {
            let time = time.parse().unwrap();
            match turns.last_mut() {
                Some(turn) if turn.pod == pod => turn.last = time,
                _ => turns.push(Turn {
                    pod: pod.to_owned(),
                    first: time,
                    last: time,
                }),
            }
        }
        turns
    }

    /// Returns the time in which nothing was written before the latest pod began.
    ///
    /// # Errors
    /// If no pod has replaced another, or a pod wrote after its successor had begun.
    pub fn handover(&self) -> Result<Duration> {
        let turns = self.turns();
        let is_only = |turn: &Turn| turns.iter().filter(|other| other.pod == turn.pod).count() == 1;
        ensure!(turns.iter().all(is_only), "pods overlap: {turns:?}");
        let [.., old, new] = &turns[..] else {
            anyhow::bail!("{} has not moved: {turns:?}", self.name);
        };
        Ok(Duration::try_from_secs_f64(new.first - old.last)?)
    }
}

/// An attachable ReadWriteOnce volume and its claim.
#[must_use]
pub fn bound_claim(name: &str) -> [Value; 2] {
    let (modes, size) = (["ReadWriteOnce"], json!({"storage": "1Mi"}));
    let metadata = json!({"name": name});
    [
        json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": {
            "accessModes": modes,
            "capacity": size,
            "csi": {"driver": CSI_DRIVER, "volumeHandle": name},
        }}),
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": {
            "accessModes": modes,
            "resources": {"requests": size},
            "volumeName": name,
        }}),
    ]
}

fn controller(kind: Kind, name: &str, mut pod: Value) -> Value {
    let metadata = json!({"name": name});
    if kind == Kind::Job {
        pod["spec"]["restartPolicy"] = json!("Never");
        let disrupted = json!({"type": "DisruptionTarget", "status": "True"});
        let rule = json!({"action": "Ignore", "onPodConditions": [disrupted]});
        let spec =
            json!({"backoffLimit": 0, "podFailurePolicy": {"rules": [rule]}, "template": pod});
        return json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec});
    }
    let mut spec = json!({"selector": {"matchLabels": {"app": name}}, "template": pod});
    let kind = if kind == Kind::Deployment {
        "Deployment"
    } else {
        // Kubernetes 1.30 requires it.
        spec["serviceName"] = json!(name);
        "StatefulSet"
    };
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": metadata, "spec": spec})
}
