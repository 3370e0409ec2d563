//! The account of one node: what is wrong with it, what has been done, and what comes next.

use serde::{Deserialize, Serialize};

/// The judge's account of a node, dated by the record of its incident.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Account {
    /// `up`, `impaired` (its agent is gone, or peers cannot check it), `suspect` or `down`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub health: Health,
    /// The verdict that applies now, even if its mark is suppressed.
    pub verdict: String,
    /// The cause, as in the history; empty if none is known.
    pub cause: String,
    /// How long ago the failure began; null if that is not known.
    pub for_ms: Option<u64>,
    /// Why the outage is planned, as in the history; empty if it is not.
    pub plan: String,
    /// What it has cost so far; null if that is not known.
    pub cost: Option<super::cost::Cost>,
    /// The same in words.
    pub cost_summary: Option<String>,
    /// What is marked: `no`, `replicas` or `node`. What observe mode only reported does not count.
    #[cfg_attr(test, schemars(with = "String"))]
    pub marked: Marked,
    /// What the next step waits for: `evidence`, `leader`, `objection`, `hold`, `pause`, `breaker`, `shared_cause`,
    /// `delay`, `write`, `return` or `revert`. Empty if no step is to come.
    pub awaits: String,
    /// The least time that the wait still takes; null unless a time is part of it.
    pub awaits_ms: Option<u64>,
    /// What has been done and what it waits for, in words.
    pub summary: String,
}

/// How a node is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// Nothing speaks against it.
    Up,
    /// A failure is being verified.
    Suspect,
    /// It has failed, witnesses get no packet from it, or it is `Ready=Unknown`.
    Down,
    /// Anything else.
    #[default]
    #[serde(other)]
    Impaired,
}

/// What is marked of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Marked {
    /// Its replicas, if it has any. The second step marks its other pods too, before the Node.
    Replicas,
    /// The Node, by any writer.
    Node,
    /// Nothing.
    #[default]
    #[serde(other)]
    No,
}

impl Account {
    /// The value of [`Self::awaits`] for a hold.
    pub const HOLD: &str = "hold";
    /// The same for the node mark delay.
    pub const DELAY: &str = "delay";

    /// Returns the cause in words.
    #[must_use]
    pub fn describe_cause(&self) -> &str {
        super::history::describe_cause(&self.cause)
    }
}
