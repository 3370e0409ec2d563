//! Entry points that decode API server responses, only for the fuzz targets in `tests/fuzz/`.

use std::sync::LazyLock;

use k8s_openapi::api::authentication::v1::TokenReview;
use k8s_openapi::api::coordination::v1::Lease;
use kube::core::Status;
use swimlet_protocol::ClusterId;

use crate::certificates::tokens;
use crate::election;
use crate::objects::lease;
use crate::objects::node::NodeView;
use crate::objects::pod::PodView;
use crate::objects::pod_selectors::PodSelectors;

/// Fuzzes the decoding of an API server response as each type that the client reads.
///
/// # Panics
/// If a Node without a name is accepted.
pub fn answer(json: &[u8]) {
    if let Ok(node) = serde_json::from_slice(json) {
        see(&node);
    }
    if let Ok(lease) = serde_json::from_slice::<Lease>(json) {
        let _ = lease::renewed(&lease, Some(0));
        let _ = lease::is_in_use(&lease, Some(0));
        let _ = election::record_of(&lease);
        let _ = election::pause_reason(&lease);
    }
    if let Ok(pod) = serde_json::from_slice::<PodView>(json) {
        let _ = pod.into_pod(&PodSelectors::default());
    }
    if let Ok(review) = serde_json::from_slice::<TokenReview>(json) {
        let user = tokens::accepted(review.status.unwrap_or_default(), "swimlet");
        let _ = user.and_then(|user| tokens::node_of(&user, "swimlet-agent"));
    }
    if let Ok(status) = serde_json::from_slice::<Status>(json) {
        let _ = crate::connection::fault::fault_of_status(status).to_string();
    }
}

fn see(node: &NodeView) {
    static CLUSTER: LazyLock<Option<ClusterId>> = LazyLock::new(|| "fuzzed".parse().ok());
    let _ = node.annotated_hold().map(|hold| hold.to_string());
    let _ = node.is_control_plane();
    if let Some(seen) = CLUSTER.as_ref().and_then(|cluster| node.seen(cluster).ok()) {
        assert!(!seen.node.name.as_str().is_empty());
    }
}
