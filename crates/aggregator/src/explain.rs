//! Everything about one node, in words: who said what and when, which rule decided, and what would
//! change it.

use std::time::Duration;

use swimlet_protocol::{Moment, NodeName};
use swimlet_verdict::constants::{IN_TREE_GRACE, ROUNDS_MIN};
use swimlet_verdict::explain::{Accusation, Found, OwnWord, Word};
use swimlet_verdict::table::{Agent, Heartbeats, Port};
use swimlet_verdict::{
    Explanation, Judge, ReadyStatus, RequestStatus, Rule, Verdict, Weakness, Witness, WriteOutcome,
};

use super::history::{Entry, History};
use super::proof_view;
use super::units::ms;
use super::view::standing;
use swimlet_api::v1;

/// What `judge` holds about `name` at `now`, and what it decided before.
pub(super) fn report(
    judge: &Judge,
    history: &History,
    name: &NodeName,
    now: Moment,
) -> v1::NodeReport {
    let past = history.of(name).map(|entry| past(entry, now)).collect();
    let Some(held) = judge.explain(name) else {
        return v1::NodeReport {
            past,
            ..v1::NodeReport::default()
        };
    };
    v1::NodeReport {
        because: because(&held),
        changed_by: changed_by(&held, judge.request_status(name)),
        zone: held.seen.zone.to_string(),
        ready: held.seen.ready.as_ref().map(|ready| v1::Ready {
            status: status(ready.status).to_owned(),
            reason: ready.reason.clone(),
        }),
        found: held.found.as_ref().map(found),
        accusers: held.accusers.iter().map(|a| accuser(a, now)).collect(),
        verifiers: held.words.iter().map(|word| verifier(word, now)).collect(),
        heartbeat_ms_ago: held.heartbeat.map(|at| ms(now.since(at))),
        own_word: held.own.map(|own| own_word(own, now)),
        proof: Some(proof_view::of_node(judge.proof_status(name))),
        marks: marks(&held),
        past,
        standing: Some(standing(judge, held.standing, now)),
        ..v1::NodeReport::default()
    }
}

/// Why the verdict is what it is.
fn because(held: &Explanation) -> String {
    let standing = &held.standing;
    if held.withheld.is_none() && standing.verdict == Verdict::Alive && standing.suspected {
        return "Peers reported a failure, which is not confirmed yet.".to_owned();
    }
    let rule = held.withheld.unwrap_or(standing.rule);
    rule.sentence().to_owned()
}

/// What would change the verdict.
fn changed_by(held: &Explanation, request: RequestStatus) -> Vec<String> {
    let standing = &held.standing;
    let is_written = standing.verdict.reason().is_some();
    let change = match standing.verdict {
        _ if held.seen.ready.is_none() => Some(
            "Its kubelet has never reported a status, so Kubernetes' startup grace period applies.",
        ),
        Verdict::Withheld => way_out(held.withheld.unwrap_or(standing.rule)),
        Verdict::Alive if standing.suspected => {
            Some("Any response from its agent clears the suspicion.")
        }
        // In observe mode, or not yet written.
        _ if is_written
            && held
                .seen
                .ready
                .as_ref()
                .is_some_and(|it| it.status != ReadyStatus::Unknown) =>
        {
            Some("Its agent responds to a peer again.")
        }
        verdict => Some(change_of(verdict)),
    };
    let name = held.seen.node.name.as_str();
    let change = change.map(|text| fill(text, request).replace("NODE", name));
    let mut changes: Vec<String> = change.into_iter().collect();
    if is_written || held.seen.ready.is_none() {
        return changes;
    }
    if standing.suspected
        && let Some(found) = &held.found
        && found.verdict.reason().is_some()
        && !found.ripe
    {
        changes.push(format!(
            "The verdict becomes {} after {}.",
            found.verdict,
            fill(&missing(found, held.persistence).join(", "), request)
        ));
    }
    if !held.may_write {
        changes.push(
            "This aggregator cannot mark nodes right now: it is not the leader, has only just \
             become the leader, or its Node cache is stale."
                .to_owned(),
        );
    }
    changes
}

/// Replaces each `SILENCE` placeholder with what shows that this node's kubelet has stopped.
fn fill(text: &str, request: RequestStatus) -> String {
    let intervals = "two heartbeat intervals without a heartbeat";
    let cannot_ask = matches!(
        request,
        RequestStatus::NoPod | RequestStatus::Unsupported | RequestStatus::Failed { .. }
    );
    let silence = |time: &str| {
        if cannot_ask {
            intervals.to_owned()
        } else {
            format!(
                "{time} without an answer to a heartbeat request that other kubelets answer (or \
                 {intervals})"
            )
        }
    };
    text.replace("LONG_SILENCE", &silence("at least 46 s"))
        .replace("BREAKER_SILENCE", &silence("at least 15 s"))
        .replace("SILENCE", &silence("at least 4 s"))
}

/// What ends a verdict, whatever it rests on.
const fn change_of(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Unreachable
        | Verdict::KubeletDown
        | Verdict::ApiCutOff
        | Verdict::HeartbeatSilent => {
            "Only the kubelet sets Ready=True again, within about 10 s of reaching the API server."
        }
        Verdict::AgentMissing | Verdict::Left => {
            "Its agent responds again, or its kubelet port and heartbeats stop too."
        }
        Verdict::MeshCutOff => "A peer reaches it again. It is marked after SILENCE.",
        Verdict::Unverifiable => {
            "More hosts can reach its UDP port 10270 or TCP port 10250; check the firewalls \
             between the nodes."
        }
        Verdict::Unmonitored => {
            "An agent starts on it. Until then, the node lifecycle controller monitors it."
        }
        Verdict::Alive => {
            "Several hosts cannot reach its agent or its kubelet port, and no heartbeat is seen."
        }
        Verdict::Withheld => "The circuit breaker, shared cause, hold or pause ends.",
    }
}

/// What a verdict still waits for.
fn missing(found: &Found, persistence: Duration) -> Vec<String> {
    let evidence = &found.evidence;
    let mut missing = Vec::new();
    if evidence.rounds < ROUNDS_MIN {
        missing.push(format!(
            "{ROUNDS_MIN} verification rounds confirmed by {} hosts ({} so far, {} hosts in the \
             last round)",
            evidence.need,
            evidence.rounds,
            evidence.witnesses.len()
        ));
    }
    let wanted = match evidence.port {
        Port::Refuses | Port::AcceptsOnly => IN_TREE_GRACE,
        _ if evidence.agent == Agent::Answers => IN_TREE_GRACE,
        _ => persistence,
    };
    if evidence.stood < wanted {
        missing.push(format!(
            "{} s of continuous failure ({} s so far)",
            wanted.as_secs(),
            evidence.stood.as_secs()
        ));
    }
    if found.needs_silence {
        let is_long = found.verdict != Verdict::Unreachable;
        missing.push(if is_long { "LONG_SILENCE" } else { "SILENCE" }.to_owned());
    }
    if missing.is_empty() {
        missing.push("a live read of its Lease".to_owned());
    }
    missing
}

/// What lets the write go on; `NODE` stands for the node's name.
const fn way_out(rule: Rule) -> Option<&'static str> {
    Some(match rule {
        Rule::BrakeMinority => {
            "The circuit breaker resets. A node that runs an agent is exempt after BREAKER_SILENCE."
        }
        Rule::BrakeGraded => {
            "A host in every other reachable zone confirms the failure. An unanswered heartbeat \
             request exempts the node after at least 15 s."
        }
        Rule::PoolLimit => {
            "A marked node of its pool recovers or is deleted. The node is marked beyond the limit \
             after BREAKER_SILENCE."
        }
        Rule::SharedCause => {
            "Enough of the other nodes have proof of life again. A node that answers neither its \
             peers nor a heartbeat request is marked in any case."
        }
        Rule::Hold => {
            "The hold expires, or you remove it with `kubectl annotate node NODE \
             swimlet.dev/hold-`."
        }
        Rule::Paused => {
            "You remove the swimlet.dev/pause annotation from the leader election Lease."
        }
        Rule::Overtaken => "The leader evaluates the node again with the current evidence.",
        _ => return None,
    })
}

fn found(found: &Found) -> v1::Found {
    let evidence = &found.evidence;
    v1::Found {
        verdict: found.verdict.to_string(),
        rule: found.rule.to_string(),
        ripe: found.ripe,
        agent: match evidence.agent {
            _ if found.rule == Rule::SaidGoodbye => "said goodbye",
            Agent::Answers => "answers",
            Agent::Silent => "answers nobody",
            Agent::Left => "said goodbye",
        }
        .to_owned(),
        port: port(evidence.port).to_owned(),
        heartbeats: match evidence.heartbeats {
            Heartbeats::Moving => "seen since the evidence began",
            Heartbeats::Silent => "none since the evidence began",
            Heartbeats::None => "it has no Lease",
        }
        .to_owned(),
        heartbeats_silent_ms: ms(evidence.heartbeats_silent),
        stood_ms: ms(evidence.stood),
        witnesses: evidence.witnesses.len(),
        need: evidence.need,
        rounds: evidence.rounds,
        weakness: evidence.weakness.map(|weakness| {
            match weakness {
                Weakness::OnePath => "only one of the agent and kubelet ports was reachable before",
                Weakness::ManyAtOnce => {
                    "several nodes failed at once, and its kubelet cannot be asked"
                }
                Weakness::OthersLive => {
                    "another node that failed at the same time has renewed its Lease since"
                }
                Weakness::CameBack => "its kubelet has just reverted a mark",
                // The judge no longer produces these.
                Weakness::OneZone
                | Weakness::NeverHeard
                | Weakness::TakenBackLately
                | Weakness::FewWitnesses => "the evidence is weak",
            }
            .to_owned()
        }),
    }
}

const fn port(port: Port) -> &'static str {
    match port {
        Port::AnswersTls => "answers",
        Port::AcceptsOnly => "accepts connections, and nothing answers",
        Port::Refuses => "refuses connections: the host lives",
        Port::Silent => "silent, on a path that had worked",
        Port::NeverReachable => "not known: nobody had a path that worked",
    }
}

fn accuser(accusation: &Accusation, now: Moment) -> v1::Accuser {
    v1::Accuser {
        who: who(&accusation.who),
        zone: accusation.who.zone.to_string(),
        since_ms: ms(now.since(accusation.since)),
        unasked: accusation.unasked,
    }
}

fn verifier(word: &Word, now: Moment) -> v1::Verifier {
    let found = if word.sick {
        "ignored: this verifier is degraded".to_owned()
    } else if !word.has_path {
        "ignored: this verifier has not reached the node before".to_owned()
    } else {
        let agent = if word.agent_silent {
            "no response from the agent"
        } else {
            "agent not reached before"
        };
        let port = word.port.map_or("not reached before", port);
        format!("{agent}; kubelet port: {port}")
    };
    v1::Verifier {
        who: who(&word.who),
        zone: word.who.zone.to_string(),
        ago_ms: ms(now.since(word.asked)),
        found,
    }
}

fn own_word(own: OwnWord, now: Moment) -> v1::OwnWord {
    let since = |at: Option<Moment>| at.map(|at| ms(now.since(at)));
    v1::OwnWord {
        ago_ms: ms(now.since(own.at)),
        kubelet_fails_ms: since(own.kubelet_fails_since),
        api_fails_ms: since(own.api_fails_since),
    }
}

fn marks(held: &Explanation) -> Vec<String> {
    let seen = &held.seen;
    let flags = [
        (seen.hold, "swimlet.dev/hold"),
        (seen.deleting, "being removed"),
        (seen.agentless, "marked as having no agent"),
    ];
    let lifecycle = seen.lifecycle.iter().map(|mark| mark.as_str());
    let flags = flags.into_iter().filter(|(on, _)| *on);
    flags
        .map(|(_, text)| text)
        .chain(lifecycle)
        .map(str::to_owned)
        .collect()
}

fn past(entry: &Entry, now: Moment) -> v1::Past {
    v1::Past {
        ago_ms: ms(now.since(entry.at)),
        by: String::new(),
        episode: entry.episode,
        verdict: entry.verdict.to_string(),
        rule: entry.rule.to_string(),
        summary: entry.summary.clone(),
        outcome: entry.outcome.map(|outcome| became(outcome).to_owned()),
    }
}

/// A Ready condition's status, as Kubernetes writes it.
pub(super) const fn status(status: ReadyStatus) -> &'static str {
    match status {
        ReadyStatus::True => "True",
        ReadyStatus::False => "False",
        ReadyStatus::Unknown => "Unknown",
    }
}

/// What became of a decision to write.
pub(super) const fn became(outcome: WriteOutcome) -> &'static str {
    match outcome {
        WriteOutcome::Written => "written",
        WriteOutcome::WouldWrite => "observe mode: not written",
        WriteOutcome::PodsOnly => "only pods marked: the Node's mark is delayed",
        WriteOutcome::WouldMarkPods => "observe mode: only pods would be marked",
        WriteOutcome::Superseded => "not written: a fresh read of the Node had overtaken it",
        WriteOutcome::Conflict => "not written: the Node had changed",
        WriteOutcome::Gone => "not written: the Node was gone",
        WriteOutcome::Failed => "failed, or in doubt",
    }
}

fn who(witness: &Witness) -> String {
    match (&witness.host, witness.aggregator) {
        (Some(host), false) => host.to_string(),
        (Some(host), true) => format!("aggregator on {host}"),
        (None, true) => "an aggregator".to_owned(),
        (None, false) => "an unknown member".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guards operators against waiting for a request that swimlet cannot make.
    #[test]
    fn the_way_out_of_a_breaker_names_a_request_only_if_the_kubelet_can_be_asked() {
        let text = |request| fill(way_out(Rule::BrakeMinority).unwrap(), request);
        let asked = text(RequestStatus::NotRequested);
        assert!(asked.contains("15 s without an answer"), "{asked}");
        let old = text(RequestStatus::Unsupported);
        assert!(old.contains("after two heartbeat intervals"), "{old}");
        assert!(
            !old.contains("request") && !old.contains("SILENCE"),
            "{old}"
        );
    }
}
