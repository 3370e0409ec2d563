//! The evidence for a decision.

use std::fmt::Write as _;
use std::time::Duration;

use swimlet_protocol::{MemberKey, Moment, NodeName, Zone};

use crate::interface::node::{Lifecycle, ReadyCondition};
use crate::interface::table::{Agent, Heartbeats, Port};
use crate::interface::verdict::Rule;

/// The evidence for a decision, used by the writer, in messages and by `explain`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    /// When the failure began; no answer and no heartbeat was seen after this time.
    pub began: Moment,
    /// How long the failure had lasted when the decision was made.
    pub duration: Duration,
    /// The Ready condition as the judge saw it last.
    pub ready: Option<ReadyCondition>,
    /// The observed state of the node's agent.
    pub agent: Agent,
    /// The observed state of the kubelet's port.
    pub port: Port,
    /// The observed state of the kubelet's heartbeats.
    pub heartbeats: Heartbeats,
    /// How long the heartbeats were observed without a change.
    pub heartbeats_silent: Duration,
    /// The fingerprint of the node's Lease at the last read; `None` if it has no Lease. A live read
    /// with a different fingerprint invalidates the decision.
    pub lease: Option<u64>,
    /// The members that failed to reach the node over a path that had worked, one per host, in a
    /// stable order.
    pub witnesses: Vec<Witness>,
    /// The number of witnesses required.
    pub need: usize,
    /// The number of complete verification rounds that found the node silent.
    pub rounds: u32,
    /// The reason that the evidence is weak, if it is.
    pub weakness: Option<Weakness>,
    /// The lifecycle conditions that were set on the Node.
    pub lifecycle: Vec<Lifecycle>,
}

/// A member that failed to reach a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Witness {
    /// The zone of the member's host, according to the API server.
    pub zone: Zone,
    /// The Node it runs on; `None` for an aggregator whose host is unknown.
    pub host: Option<NodeName>,
    /// The member's key.
    pub member: MemberKey,
    /// Whether the member is an aggregator.
    pub aggregator: bool,
}

/// The reason that evidence is weak. Weak evidence counts only if the kubelet is silent too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Weakness {
    /// Only the agent's or only the kubelet's path had worked before, or the agent had left.
    OnePath,
    /// Several nodes failed within a minute, and this one's kubelet cannot be asked.
    ManyAtOnce,
    /// Another node that failed within the same minute has renewed its Lease since, so some nodes
    /// lost connectivity and not power.
    OthersLive,
    /// The node's kubelet has just reverted a mark.
    CameBack,
}

impl Evidence {
    /// Describes what `rule` has concluded from this evidence.
    pub(crate) fn describe(&self, rule: Rule) -> String {
        let silent_host = |request: &str| format!("{}{request}", self.summary());
        match rule {
            Rule::NoPacketFromHost | Rule::NoPacketAndHeartbeatsSilent => self.summary(),
            Rule::NoPacketAndNoEcho => {
                silent_host(" The kubelet did not answer a heartbeat request, although others did.")
            }
            Rule::NoPacketAndNoRequest => silent_host(" Heartbeat requests did not work."),
            // A rule that needs no evidence, such as a graceful leave, has no duration.
            _ if self.duration < Duration::from_secs(1) => rule.sentence().to_owned(),
            _ => {
                let began = format!("The evidence began {} earlier.", seconds(self.duration));
                self.with_details(format!("{} {began}", rule.sentence()))
            }
        }
    }

    /// Describes the evidence alone. [`crate::Decision::summary`] also knows the rule.
    #[must_use]
    pub fn summary(&self) -> String {
        let text = match (self.agent, self.port) {
            _ if self.is_heartbeats_alone() => {
                let silent = seconds(self.duration);
                return format!(
                    "No kubelet heartbeat for {silent}, and no peer can check this node."
                );
            }
            (Agent::Answers, _) => format!(
                "The swimlet agent responds, but the kubelet has given no proof of life for {}.",
                seconds(self.duration)
            ),
            (_, Port::Refuses | Port::AcceptsOnly) => format!(
                "The host responds, but its kubelet has not responded for {}.",
                seconds(self.duration)
            ),
            (_, Port::AnswersTls) => {
                "The kubelet responds, but the swimlet agent does not.".to_owned()
            }
            (_, Port::Silent | Port::NeverReachable) => {
                format!("No response from this host for {}.", seconds(self.duration))
            }
        };
        self.with_details(text)
    }

    fn with_details(&self, mut text: String) -> String {
        self.append_witnesses(&mut text);
        match self.heartbeats {
            Heartbeats::Moving => text.push_str(" A kubelet heartbeat has arrived since then."),
            Heartbeats::Silent => text.push_str(" No kubelet heartbeat has been seen since then."),
            Heartbeats::None => {}
        }
        if self
            .lifecycle
            .contains(&Lifecycle::GracefulNodeShutdownInProgress)
        {
            text.push_str(" Its status said that the node is shutting down.");
        } else if let Some(lifecycle) = self.lifecycle.first() {
            let _ = write!(text, " The Node has the condition {}.", lifecycle.as_str());
        }
        text
    }

    /// Whether no peer checked the node: it has no agent, or no peer had a path to it.
    fn is_heartbeats_alone(&self) -> bool {
        self.agent != Agent::Answers
            && self.port == Port::NeverReachable
            && self.heartbeats != Heartbeats::Moving
            && self.witnesses.is_empty()
    }

    fn append_witnesses(&self, text: &mut String) {
        /// The maximum number of witnesses that a message names.
        const NAMED_MAX: usize = 6;
        if self.witnesses.is_empty() {
            return;
        }
        let zones: std::collections::BTreeSet<&Zone> = self
            .witnesses
            .iter()
            .map(|witness| &witness.zone)
            .filter(|zone| !zone.is_unknown())
            .collect();
        let _ = write!(text, " Probes failed from {} hosts", self.witnesses.len());
        if zones.len() > 1 {
            let _ = write!(text, " in {} zones", zones.len());
        }
        let names: Vec<String> = self
            .witnesses
            .iter()
            .take(NAMED_MAX)
            .map(Witness::name)
            .collect();
        let _ = write!(text, " ({}", names.join(", "));
        if self.witnesses.len() > NAMED_MAX {
            text.push_str(", …");
        }
        let _ = write!(text, ") in {} verification rounds.", self.rounds);
    }
}

impl Witness {
    fn name(&self) -> String {
        match (&self.host, self.aggregator) {
            (Some(host), false) => host.to_string(),
            (Some(host), true) => format!("the aggregator on {host}"),
            (None, true) => "an aggregator".to_owned(),
            (None, false) => "an unknown member".to_owned(),
        }
    }
}

fn seconds(duration: Duration) -> String {
    let tenths = duration.as_millis() / 100;
    format!("{}.{} s", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests;
