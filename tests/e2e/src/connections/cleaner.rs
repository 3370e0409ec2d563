//! Installing the connection cleaner, and reading its metrics.

use anyhow::{Result, ensure};
use swimlet_rig::{Host, eventually, http_get, metric};

use crate::{Mode, SOON, World};

/// The series of the sockets that a cleaner has destroyed.
pub const CLOSED_SOCKETS: &str = r#"swimlet_cleaner_closed_total{kind="socket",mode="enforce"}"#;
const PORT: u16 = 10_277;

/// The Helm flags that enable the cleaner. Observe mode is left to the chart's default.
#[must_use]
pub fn cleaner_flags(mode: Mode) -> Vec<String> {
    let mut flags = vec!["--set=connectionCleaner.enabled=true".to_owned()];
    if mode == Mode::Enforce {
        flags.push("--set=connectionCleaner.mode=enforce".to_owned());
    }
    flags
}

/// Waits until the cleaner on every node has tested its kernel and reached the leader.
pub async fn wait_for_cleaners(world: &World) {
    let are_ready = async || {
        for node in &world.nodes {
            let page = get(node, "/readyz").await;
            let is_ready = page
                .as_ref()
                .is_ok_and(|response| response.contains(" 200 "));
            ensure!(is_ready, "{}: {page:?}", node.name());
        }
        Ok(Some(()))
    };
    eventually(2 * SOON, "the cleaners", are_ready)
        .await
        .unwrap();
}

/// One series of the cleaner on `host`.
///
/// # Errors
/// If the cleaner does not answer, or has no such series.
pub async fn cleaner_metric(host: &Host, series: &str) -> Result<f64> {
    metric(&get(host, "/metrics").await?, series)
}

async fn get(host: &Host, path: &str) -> Result<String> {
    http_get((host.address(), PORT).into(), path).await
}
