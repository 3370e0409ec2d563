//! Follows the `mode` in swimlet's ConfigMap, so that marking stops without a rollout. A rollout
//! waits while an aggregator's node is down, which is just when an operator rolls back.
//!
//! While the ConfigMap says `observe`, every Node without a policy gets one in observe mode. The
//! judge and every writer already obey a change of policy, also in work that has begun.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use swimlet_judge::{Mode, Policy};

use crate::connection::fault::{self, Fault};
use crate::tasks::context::Context;

/// The ConfigMap is polled, because a watch can be silent for 35 s and a volume lags by a minute.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// With [`POLL_INTERVAL`], a change takes effect within 10 s even if one read hangs.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Applies `observed` while the ConfigMap `name` does not say `enforce`. Never returns.
pub(crate) async fn run(context: Arc<Context>, name: String, observed: Policy) {
    let namespace = &context.config.election.namespace;
    let api = Api::namespaced(context.clients.main.clone(), namespace);
    let mut is_failing = false;
    loop {
        let next_poll = tokio::time::sleep(POLL_INTERVAL);
        let read = read_mode(&api, &name).await;
        match &read {
            Ok(text) => {
                // An operator who mistypes `observe` wants marking to stop.
                let mode = text.trim().parse().unwrap_or(Mode::Observe);
                if mode != context.store.default_mode() {
                    context
                        .store
                        .set_fallback((mode == Mode::Observe).then(|| observed.clone()));
                    tracing::warn!(%mode, config_map = name, value = text, "the ConfigMap changed the mode");
                }
            }
            Err(error) if !is_failing => {
                tracing::warn!(%error, config_map = name, "cannot read the mode; keeping the current one");
            }
            Err(_) => {}
        }
        is_failing = read.is_err();
        next_poll.await;
    }
}

async fn read_mode(api: &Api<ConfigMap>, name: &str) -> Result<String, Fault> {
    let data = fault::timed(TIMEOUT, api.get(name)).await?.data;
    let mode = data.unwrap_or_default().remove("mode");
    mode.ok_or_else(|| Fault::Unusable("it has no key \"mode\"".to_owned()))
}
