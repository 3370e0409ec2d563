//! A StatefulSet's pod with a ReadWriteOnce volume. The fake API server has no controllers, so this
//! module acts as the StatefulSet controller, the scheduler and the attach-detach controller.

use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use serde_json::{from_value, json};
use swimlet_fence::TAINT_KEY;

use crate::snapshot::Snapshot;

pub(super) const POD: &str = "db-0";
pub(super) const VOLUME: &str = "data-db-0";

pub(super) fn pods(client: &Client) -> Api<Pod> {
    Api::namespaced(client.clone(), "default")
}

pub(super) fn is_tainted(node: &Node) -> bool {
    let mut taints = node
        .spec
        .iter()
        .flat_map(|spec| spec.taints.iter().flatten());
    taints.any(|taint| taint.key == TAINT_KEY)
}

/// Creates the pod, already Ready on `node`, and returns its UID.
pub(super) async fn start(client: &Client, node: &str) -> anyhow::Result<String> {
    let pod = place(client, node).await?;
    let ready = Patch::Merge(json!({
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    }));
    pods(client)
        .patch_status(POD, &PatchParams::default(), &ready)
        .await?;
    pod.uid().context("the pod has no UID")
}

/// Moves the volume of the deleted pod to a Ready node, creates the replacement there, and returns
/// that node. Its kubelet starts the pod with its next status report.
pub(super) async fn replace(client: &Client, from: &str, now: &Snapshot) -> anyhow::Result<String> {
    let node = Api::<Node>::all(client.clone()).get(from).await?;
    ensure!(
        is_tainted(&node),
        "{POD} was deleted, but {from} lacks the taint {TAINT_KEY}, so its volume stays attached"
    );
    let attachments = Api::<VolumeAttachment>::all(client.clone());
    attachments.delete(VOLUME, &DeleteParams::default()).await?;
    let mut others = now.nodes.keys().filter(|node| *node != from);
    let to = others.rfind(|node| now.status(node) == "True");
    let to = to.context("no other node is Ready")?;
    place(client, to).await?;
    Ok(to.clone())
}

/// Attaches the volume to the node, and binds a new pod to it.
async fn place(client: &Client, node: &str) -> anyhow::Result<Pod> {
    let attachment = from_value(json!({
        "metadata": {"name": VOLUME},
        "spec": {"attacher": "demo", "nodeName": node, "source": {"persistentVolumeName": VOLUME}},
    }))?;
    let attachments = Api::<VolumeAttachment>::all(client.clone());
    attachments
        .create(&PostParams::default(), &attachment)
        .await?;
    let pod = from_value(json!({
        "metadata": {"name": POD},
        "spec": {
            "nodeName": node,
            "containers": [{"name": "db"}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": VOLUME}}],
        },
    }))?;
    Ok(pods(client).create(&PostParams::default(), &pod).await?)
}
