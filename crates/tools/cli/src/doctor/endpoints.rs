//! Checks that the leader may mark the endpoints of a failed control-plane node.

use swimlet_api::v1::endpoints::Endpoints;

use super::Check;
use crate::aggregators::Discovery;
use crate::cluster::Cluster;

const NAME: &str = "endpoints";

/// Returns `None` if the setting is off, or the aggregator's release does not have it.
pub(super) async fn gather(
    cluster: &Cluster,
    discovery: &Discovery,
) -> Option<Result<Endpoints, String>> {
    if discovery.best_status()?.settings["mark-endpoints"]["value"] != "true" {
        return None;
    }
    Some(discovery.query_best(cluster, "endpoints").await)
}

/// Returns no check if the setting is off, or the control plane runs on no Node.
pub(super) fn check(gathered: Option<&Result<Endpoints, String>>, apply: &str) -> Option<Check> {
    let endpoints = match gathered? {
        Ok(endpoints) if !endpoints.has_control_plane_node => return None,
        Ok(endpoints) => endpoints,
        Err(why) => return Some(Check::unknown(NAME, why)),
    };
    Some(match endpoints.missing_rights.as_deref() {
        None => Check::unknown(NAME, "the aggregator cannot check its permissions"),
        Some([]) => Check::ok(
            NAME,
            "the aggregators have the permissions to mark a failed control-plane node's endpoints",
        ),
        Some(missing) => {
            let reason = format!(
                "the aggregators are not allowed to: {}. If the controller manager's node fails, its \
                 pods stay in their Services until another controller manager leads, which takes 15 \
                 to 60 s. Grant the ClusterRole swimlet-endpoints, or set mark-endpoints to false",
                missing.join("; ")
            );
            Check::warning(NAME, reason).next(apply)
        }
    })
}
