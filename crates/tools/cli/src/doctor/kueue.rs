//! Finds a Kueue that treats a node as failed once it has not been Ready for 30 s.
//!
//! Its topology-aware scheduling then moves the workload's place to another node, or evicts the
//! workload. The timer exists from 0.12. It is on by default from 0.15.7 and 0.16.4, and off from
//! 0.19. Feature gates such as `TASReplaceNodeDueToNotReadyOverFixedTime` change that, and they can
//! be set in a file that `doctor` does not read.

use std::ops::Range;

use k8s_openapi::api::core::v1::Pod;

use crate::cluster::Cluster;
use crate::objects::Metadata;
use crate::pagination;

/// The minor versions of Kueue 0 that get a warning.
const AFFECTED: Range<u32> = 12..19;
/// Kueue recognizes the pods of topology-aware workloads by these annotations.
const TOPOLOGY_ANNOTATIONS: [&str; 3] = [
    "kueue.x-k8s.io/podset-required-topology",
    "kueue.x-k8s.io/podset-preferred-topology",
    "kueue.x-k8s.io/podset-unconstrained-topology",
];

/// What the pods show of Kueue.
#[derive(Debug, Default)]
pub(super) struct Kueue {
    /// The namespace and name of one of its controller's pods.
    controller: Option<(String, String)>,
    /// Whether a topology-aware pod is on a node without the recommended delay.
    has_exposed_pod: bool,
}

impl Kueue {
    pub(super) fn add(&mut self, pod: &Metadata, is_delayed: bool) {
        if pod.label("app.kubernetes.io/name") == "kueue"
            && pod.label("control-plane") == "controller-manager"
        {
            self.controller = Some((pod.namespace.clone(), pod.name.clone()));
        }
        let has = |key: &&str| pod.annotations.contains_key(*key);
        self.has_exposed_pod |= !is_delayed && TOPOLOGY_ANNOTATIONS.iter().any(has);
    }

    /// Names the controller and its version, if it may be affected. Batch pods come and go, so their
    /// absence suppresses the warning only if some nodes have the delay.
    pub(super) async fn affected(
        self,
        cluster: &Cluster,
        has_delayed_nodes: bool,
    ) -> Option<String> {
        let (namespace, name) = self.controller?;
        if has_delayed_nodes && !self.has_exposed_pod {
            return None;
        }
        let mut version = None;
        let path = format!("/api/v1/namespaces/{namespace}/pods");
        let read = |pod: Pod| version = version_of(pod);
        drop(
            pagination::for_each(cluster, &path, Some(&format!("metadata.name={name}")), read)
                .await,
        );
        match version {
            Some((0, minor)) if AFFECTED.contains(&minor) => {
                Some(format!("{namespace}/{name} (0.{minor})"))
            }
            Some(_) => None,
            None => Some(format!("{namespace}/{name} (version unknown)")),
        }
    }
}

/// Returns the major and minor version in an image such as `registry:5000/kueue:v0.17.2@sha256:…`.
fn version_of(pod: Pod) -> Option<(u32, u32)> {
    let mut containers = pod.spec?.containers.into_iter();
    let image = containers
        .find(|container| container.name == "manager")?
        .image?;
    let (_, tag) = image.split('@').next()?.rsplit_once(":v")?;
    let mut numbers = tag.split('.').map(|number| number.parse().ok());
    numbers.next()?.zip(numbers.next()?)
}
