//! The lines of `swimlet-sim run --trace`.

use swimlet_protocol::MemberState;
use swimlet_sim::{MemberId, NodeId, Record, What};

/// The standard terms for the notices whose public names are not.
const NOTICES: [(&str, &str); 4] = [
    ("BrakeOn", "circuit breaker tripped"),
    ("BrakeOff", "circuit breaker reset"),
    ("Withheld", "mark suppressed"),
    ("TakenBack", "mark reverted"),
];

/// Replaces the notice's name at the start of `text` by its standard term, if it has one.
pub(super) fn in_plain_terms(text: &str) -> String {
    let replaced = |(name, term): (&str, &str)| Some(format!("{term}{}", text.strip_prefix(name)?));
    let mut found = NOTICES.into_iter().filter_map(replaced);
    found.next().unwrap_or_else(|| text.to_owned())
}

pub(super) fn format_record(record: &Record) -> String {
    let seconds = record.at.as_micros() / 1_000_000;
    let micros = record.at.as_micros() % 1_000_000;
    format!("{seconds:>5}.{micros:06} {}", describe(&record.what))
}

fn describe(what: &What) -> String {
    let node = |id: &NodeId, event: &str| format!("node {} {event}", id.0);
    let member = |id: &MemberId, event: &str| format!("member {} {event}", id.0);
    match what {
        What::FaultBegan { id, fault, nodes } => {
            let nodes: Vec<_> = nodes.iter().map(|it| it.0).collect();
            format!("fault {} begins on nodes {nodes:?}: {fault:?}", id.0)
        }
        What::FaultEnded { id } => format!("fault {} ends", id.0),
        What::Crashed { node: id } => node(id, "loses power"),
        What::Booted { node: id } => node(id, "boots"),
        What::Added { node: id } => node(id, "joins"),
        What::Removed { node: id } => node(id, "is deleted"),
        What::InTree { node: id } => node(id, "is marked by Kubernetes"),
        What::TakenBack {
            node: id,
            ours: true,
        } => node(id, "reverts swimlet's mark"),
        What::TakenBack { node: id, .. } => node(id, "reverts Kubernetes' mark"),
        What::Started { member: id } => member(id, "starts"),
        What::Stopped {
            member: id,
            goodbye: true,
        } => member(id, "leaves gracefully"),
        What::Stopped { member: id, .. } => member(id, "stops"),
        What::Refuted { member: id } => member(id, "refutes a suspicion"),
        What::Suspended { member: id, late } => member(id, &format!("was paused for {late:?}")),
        What::Leads { member: id } => member(id, "leads"),
        What::Follows { member: id } => member(id, "no longer leads"),
        What::StepsDown { member: id, reason } => member(id, &format!("steps down: {reason:?}")),
        What::Held { by, about, to, .. } => member(by, &considers(*about, *to)),
        What::Accused { at, by, about } => member(
            by,
            &format!("reports member {} to member {}", about.0, at.0),
        ),
        What::Decided { by, node, decision } => {
            let (verdict, rule, evidence) = (decision.verdict, decision.rule, &decision.evidence);
            member(
                by,
                &format!(
                    "finds node {} {verdict} by rule {rule}: {evidence:?}",
                    node.0
                ),
            )
        }
        What::Written {
            by, node, verdict, ..
        } => member(by, &format!("marks node {} as {verdict}", node.0)),
        What::PodsMarked { by, node, .. } => member(
            by,
            &format!("begins to mark the replicas of node {}", node.0),
        ),
        What::ReplicasLeft { node: id, by } => node(
            id,
            &format!("has no Ready replica left: marked by {}", by.name()),
        ),
        What::ReplicasReturned { node: id, by } => node(
            id,
            &format!("has all its replicas back: restored by {}", by.name()),
        ),
        What::NotWritten { by, node, outcome } => {
            member(by, &format!("does not mark node {}: {outcome:?}", node.0))
        }
        What::Noticed { by, notice } => member(
            by,
            &format!("notes: {}", in_plain_terms(&format!("{notice:?}"))),
        ),
    }
}

fn considers(about: MemberId, state: MemberState) -> String {
    format!("considers member {} {state:?}", about.0)
}
