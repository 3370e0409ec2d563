//! The request that sets one Node condition.

use std::time::Duration;

use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};
use swimlet_judge::NodeRef;

use crate::FIELD_MANAGER;
use crate::connection::fault::{self, Fault};
use crate::objects::node::NodeView;

/// Patches one condition, merged by its `type`. The API server rejects the patch if the Node's UID
/// has changed, or its resourceVersion where `version` is given.
pub(crate) async fn patch(
    nodes: &Api<NodeView>,
    node: &NodeRef,
    version: Option<&str>,
    condition: Value,
    timeout: Duration,
) -> Result<(), Fault> {
    let mut patch = json!({
        "metadata": { "uid": node.uid.as_str() },
        "status": { "conditions": [condition] },
    });
    if let Some(version) = version {
        patch["metadata"]["resourceVersion"] = json!(version);
    }
    let params = PatchParams::apply(FIELD_MANAGER);
    let patch = Patch::Strategic(patch);
    let patched = nodes.patch_status(node.name.as_str(), &params, &patch);
    fault::timed(timeout, patched).await.map(drop)
}
