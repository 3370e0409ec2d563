//! The mode of a policy, and of its fencing.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Whether swimlet acts or only reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum Mode {
    /// Change nothing, and report what would be done.
    #[default]
    Observe,
    /// Act.
    Enforce,
}
