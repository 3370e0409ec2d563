//! The fields of a pod's status that heartbeat requests use.

use serde::Deserialize;
use serde::de::IgnoredAny;

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Status {
    pub(super) phase: String,
    pub(super) observed_generation: i64,
    container_statuses: Vec<Container>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Container {
    state: State,
}

#[derive(Debug, Default, Deserialize)]
struct State {
    running: Option<IgnoredAny>,
}

impl Status {
    /// Whether every container runs. The phase does not show this: it stays Running across a restart.
    pub(super) fn runs(&self) -> bool {
        let mut containers = self.container_statuses.iter();
        self.phase == "Running" && containers.all(|container| container.state.running.is_some())
    }
}
