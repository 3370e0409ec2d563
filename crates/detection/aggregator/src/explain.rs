//! Builds the response of `/v1/nodes/NAME`: a node's evidence, the rule that decided its verdict,
//! and what would change it.

use std::time::Duration;

use swimlet_protocol::{Moment, NodeName};
use swimlet_verdict::constants::{IN_TREE_GRACE, ROUNDS_MIN};
use swimlet_verdict::explain::{Accusation, Found, OwnWord, Word};
use swimlet_verdict::table::{Agent, Heartbeats, Port};
use swimlet_verdict::{
    Explanation, Judge, NodeRef, ReadyStatus, RequestStatus, Rule, Verdict, WAITING_POD_DELAY,
    Wait, Weakness, Witness, WriteOutcome,
};

use super::history::{Entry, History};
use super::proof_view;
use super::units::ms;
use super::view::standing;
use crate::request_view;
use swimlet_api::v1;

const AWAITS_OBJECTION: &str = "Its kubelet has had no chance to object. The node is marked once it \
    leaves an accepted heartbeat request unanswered, misses a Lease renewal, or stays silent for 50 s. \
    A request does not count while a lost API server may have stalled the kubelet's watch.";

/// Returns the judge's current state for a node, and its earlier decisions.
pub(super) fn report(
    judge: &Judge,
    history: &History,
    name: &NodeName,
    now: Moment,
) -> v1::NodeReport {
    let past = history.of(name).map(|entry| past(entry, now)).collect();
    let Some(explanation) = judge.explain(name) else {
        return v1::NodeReport {
            past,
            ..v1::NodeReport::default()
        };
    };
    let (request, route) = request_view::latest_with_route(judge, name);
    let mut changed_by = changed_by(&explanation, request, |usual| match route {
        request_view::Route::Pod => judge.applicable_wait(name, usual),
        request_view::Route::Node => judge.applicable_wait(name, Wait::Full),
    });
    if explanation.withheld.is_none() && judge.awaits_objection(name) {
        changed_by.push(AWAITS_OBJECTION.to_owned());
    }
    v1::NodeReport {
        because: because(&explanation),
        changed_by,
        zone: explanation.seen.zone.to_string(),
        ready: explanation.seen.ready.as_ref().map(|ready| v1::Ready {
            status: status(ready.status).to_owned(),
            reason: ready.reason.clone(),
        }),
        found: explanation.found.as_ref().map(found),
        accusers: explanation
            .accusers
            .iter()
            .map(|a| accuser(a, now))
            .collect(),
        verifiers: explanation
            .words
            .iter()
            .map(|result| verifier(result, now))
            .collect(),
        heartbeat_ms_ago: explanation.heartbeat.map(|at| ms(now.since(at))),
        own_word: explanation.own.map(|own| self_report(own, now)),
        proof: Some(proof_view::of_node(
            judge.proof_status(name),
            explanation.standing.suspected,
        )),
        marks: flags(&explanation)
            .into_iter()
            .chain(delay_flag(judge, &explanation.seen.node))
            .collect(),
        past,
        standing: Some(standing(judge, explanation.standing, now)),
        ..v1::NodeReport::default()
    }
}

/// Names the pod that delays the Node's mark, or the proof that has ended the delay.
fn delay_flag(judge: &Judge, node: &NodeRef) -> Option<String> {
    if judge.is_proven_off(node) {
        return Some("proven off by the fencer, so no node mark delay applies".to_owned());
    }
    let (pod, seconds) = (judge.waiting_pod(&node.name)?, WAITING_POD_DELAY.as_secs());
    Some(format!("node mark delay of at least {seconds} s ({pod})"))
}

/// Explains the verdict in one sentence.
fn because(explanation: &Explanation) -> String {
    let standing = &explanation.standing;
    if explanation.withheld.is_none() && seems_to_hang(explanation) {
        return "The host seems to hang: its kernel accepts connections, but neither the kubelet \
                nor the agent responds. Check it for exhausted memory or a stalled disk."
            .to_owned();
    }
    if explanation.withheld.is_none() && is_silent(explanation) {
        return "The host seems to be down: witnesses get no packet from it. That does not \
                suffice for a mark yet."
            .to_owned();
    }
    if explanation.withheld.is_none() && is_unconfirmed(explanation) {
        return "A failure is suspected, but not confirmed yet.".to_owned();
    }
    let rule = explanation.withheld.unwrap_or(standing.rule);
    rule.sentence().to_owned()
}

/// Whether the host's kernel answers, and nothing that runs on it does. An agent that left gracefully
/// says nothing about its host.
fn seems_to_hang(explanation: &Explanation) -> bool {
    explanation.found.as_ref().is_some_and(|found| {
        let evidence = &found.evidence;
        (evidence.agent, evidence.port) == (Agent::Silent, Port::AcceptsOnly)
            && evidence.heartbeats != Heartbeats::Moving
    })
}

/// Whether the verdict says that the node has failed, whether or not it is marked.
pub(super) fn is_failure(verdict: Verdict) -> bool {
    verdict.reason().is_some() || verdict == Verdict::Withheld
}

/// Whether witnesses get no packet from the host, and its kubelet has not refuted them, while its
/// verdict is no failure yet. That can last for minutes, because a verdict stays until the next is due.
pub(super) fn is_silent(explanation: &Explanation) -> bool {
    let is_witnessed = |found: &Found| {
        matches!(found.evidence.port, Port::Silent | Port::NeverReachable)
            && found.evidence.rounds >= ROUNDS_MIN
            && found.verdict != Verdict::MeshCutOff
    };
    !is_failure(explanation.standing.verdict)
        && explanation.found.as_ref().is_some_and(is_witnessed)
}

/// Whether a failure is still being verified. A verdict stays until the next one is due, so it may
/// say that verifiers are missing, or that the kubelet answers, when that is no longer so.
fn is_unconfirmed(explanation: &Explanation) -> bool {
    let (standing, found) = (&explanation.standing, explanation.found.as_ref());
    match standing.verdict {
        Verdict::Alive => standing.suspected,
        Verdict::Unverifiable | Verdict::AgentMissing => {
            found.is_some_and(|found| found.verdict.reason().is_some() && !found.ripe)
        }
        _ => false,
    }
}

/// Whether the evidence is about the kubelet, so that a response from the agent would not refute it.
fn suspects_kubelet(explanation: &Explanation) -> bool {
    let mut found = explanation.found.iter();
    found
        .any(|found| found.evidence.agent == Agent::Answers || found.rule == Rule::HeartbeatExpired)
}

/// Lists what would change the verdict.
fn changed_by(
    explanation: &Explanation,
    request: RequestStatus,
    applicable: impl Fn(Wait) -> Wait,
) -> Vec<String> {
    let standing = &explanation.standing;
    let is_marked = standing.verdict.reason().is_some();
    let change = match standing.verdict {
        _ if explanation.seen.ready.is_none() => Some(
            "Its kubelet has never reported a status, so Kubernetes' startup grace period applies.",
        ),
        Verdict::Withheld => condition_to_resume(explanation.withheld.unwrap_or(standing.rule)),
        _ if is_unconfirmed(explanation) && suspects_kubelet(explanation) => {
            Some("A heartbeat from its kubelet clears the suspicion.")
        }
        _ if is_unconfirmed(explanation) || is_silent(explanation) => {
            Some("Any response from its agent clears the suspicion.")
        }
        // The Node is not marked: in observe mode, or while the write is pending.
        _ if is_marked
            && explanation
                .seen
                .ready
                .as_ref()
                .is_some_and(|ready| ready.status != ReadyStatus::Unknown) =>
        {
            Some(match standing.verdict {
                Verdict::Unreachable => "Its agent responds to a peer again.",
                _ => "Its kubelet sends heartbeats again.",
            })
        }
        verdict => Some(condition_to_change(verdict)),
    };
    let name = explanation.seen.node.name.as_str();
    let change = change.map(|text| fill_silence(text, request, &applicable).replace("NODE", name));
    let mut changes: Vec<String> = change.into_iter().collect();
    if is_marked || explanation.seen.ready.is_none() {
        return changes;
    }
    if standing.suspected
        && let Some(found) = &explanation.found
        && found.verdict.reason().is_some()
        && !found.ripe
    {
        changes.push(format!(
            "The verdict becomes {} after {}.",
            found.verdict,
            fill_silence(
                &missing_evidence(found, explanation.persistence).join(", "),
                request,
                &applicable
            )
        ));
    }
    if awaits_no_witness_rule(explanation, request) {
        let text = "If its host sends no packet, it is marked after NO_WITNESS_SILENCE.";
        changes.push(fill_silence(text, request, &applicable));
    }
    if !explanation.may_write {
        changes.push(
            "This aggregator cannot mark nodes right now: it is not the leader, has only just \
             become the leader, or its Node cache is stale."
                .to_owned(),
        );
    }
    changes
}

/// Whether too few peers can check a Ready node whose kubelet has left a request unanswered.
fn awaits_no_witness_rule(explanation: &Explanation, request: RequestStatus) -> bool {
    let ready = explanation.seen.ready.as_ref();
    explanation.standing.verdict == Verdict::Unverifiable
        && !is_unconfirmed(explanation)
        && ready.is_some_and(|ready| ready.status == ReadyStatus::True)
        && matches!(request, RequestStatus::Unanswered { .. })
}

/// Replaces each `SILENCE` placeholder with what shows that this node's kubelet has stopped.
fn fill_silence(text: &str, request: RequestStatus, applicable: impl Fn(Wait) -> Wait) -> String {
    let intervals = "two heartbeat intervals without a heartbeat";
    let cannot_request = matches!(
        request,
        RequestStatus::NoPod | RequestStatus::Unsupported | RequestStatus::Failed { .. }
    );
    let silence = |usual: Wait| {
        let wait = applicable(usual);
        if cannot_request {
            intervals.to_owned()
        } else {
            format!(
                "the {}: at least {} s without an answer to a heartbeat request that other \
                 kubelets answer (or {intervals})",
                wait.name(),
                wait.duration().as_secs()
            )
        }
    };
    text.replace("LONG_SILENCE", &silence(Wait::Full))
        .replace("BREAKER_SILENCE", &silence(Wait::Breaker))
        .replace("CUT_OFF_SILENCE", &silence(Wait::CutOff))
        .replace("NO_WITNESS_SILENCE", &silence(Wait::NoWitness))
        .replace("SILENCE", &silence(Wait::Witness))
}

/// Describes what ends a verdict, whichever rule produced it.
const fn condition_to_change(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Unreachable
        | Verdict::KubeletDown
        | Verdict::ApiCutOff
        | Verdict::HeartbeatSilent => {
            "Only the kubelet sets Ready=True again, with its next status update."
        }
        Verdict::AgentMissing | Verdict::Left => {
            "Its agent responds again, or its kubelet port and heartbeats stop too."
        }
        Verdict::MeshCutOff => "A peer reaches it again. It is marked after CUT_OFF_SILENCE.",
        Verdict::Unverifiable => {
            "More hosts can reach its UDP port 10270 or TCP port 10250. If the node is up, check the \
             firewalls between the nodes."
        }
        Verdict::Unmonitored => "An agent starts on it. Until then, no peer probes it.",
        Verdict::Alive => {
            "Several hosts cannot reach its agent or its kubelet port and no heartbeat is seen, or \
             its kubelet stays silent for minutes."
        }
        Verdict::Withheld => "The circuit breaker, shared cause, hold or pause ends.",
    }
}

/// Lists the evidence that a verdict still needs.
fn missing_evidence(found: &Found, persistence: Duration) -> Vec<String> {
    if found.rule == Rule::HeartbeatExpired {
        return vec!["a longer silence of its kubelet, and a live read of its Lease".to_owned()];
    }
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
    let host_answers = matches!(evidence.port, Port::Refuses | Port::AcceptsOnly)
        || evidence.agent == Agent::Answers;
    let (wait, threshold) = if host_answers {
        ("grace period", IN_TREE_GRACE)
    } else {
        ("failure threshold", persistence)
    };
    if evidence.stood < threshold {
        missing.push(format!(
            "{} s of continuous failure (the {wait}; {} s so far)",
            threshold.as_secs(),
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

/// Describes what ends the suppression of a mark. `NODE` is a placeholder for the node's name.
const fn condition_to_resume(rule: Rule) -> Option<&'static str> {
    Some(match rule {
        Rule::BrakeMinority => {
            "The circuit breaker resets. A node that runs an agent is exempt after BREAKER_SILENCE."
        }
        Rule::BrakeGraded => {
            "A host in every other reachable zone confirms the failure. The node is exempt after \
             BREAKER_SILENCE."
        }
        Rule::PoolLimit => {
            "A marked node of its pool recovers or is deleted. The node is marked beyond the limit \
             after BREAKER_SILENCE."
        }
        Rule::SharedCause => {
            "Enough of the other nodes have proof of life again, or its kubelet ignores requests for \
             ten minutes. A node that has lost both its agent and its kubelet is exempt, and so is a \
             host that sends no packet after SILENCE."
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
            _ if found.rule == Rule::SaidGoodbye => v1::Found::AGENT_LEFT,
            Agent::Answers => "answers",
            Agent::Silent => "answers nobody",
            Agent::Left => v1::Found::AGENT_LEFT,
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
        who: witness_name(&accusation.who),
        zone: accusation.who.zone.to_string(),
        since_ms: ms(now.since(accusation.since)),
        unasked: accusation.unasked,
    }
}

fn verifier(result: &Word, now: Moment) -> v1::Verifier {
    let found = if result.sick {
        "ignored: this verifier is degraded".to_owned()
    } else if !result.has_path {
        "ignored: this verifier has not reached the node before".to_owned()
    } else {
        let agent = if result.agent_silent {
            "no response from the agent"
        } else {
            "agent not reached before"
        };
        let port = result.port.map_or("not reached before", port);
        format!("{agent}; kubelet port: {port}")
    };
    v1::Verifier {
        who: witness_name(&result.who),
        zone: result.who.zone.to_string(),
        ago_ms: ms(now.since(result.asked)),
        found,
    }
}

fn self_report(own: OwnWord, now: Moment) -> v1::OwnWord {
    let since = |at: Option<Moment>| at.map(|at| ms(now.since(at)));
    v1::OwnWord {
        ago_ms: ms(now.since(own.at)),
        kubelet_fails_ms: since(own.kubelet_fails_since),
        api_fails_ms: since(own.api_fails_since),
    }
}

fn flags(explanation: &Explanation) -> Vec<String> {
    let seen = &explanation.seen;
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
        outcome: entry
            .outcome
            .map(|outcome| describe_outcome(outcome).to_owned()),
    }
}

/// Returns the status as the Kubernetes API spells it.
pub(super) const fn status(status: ReadyStatus) -> &'static str {
    match status {
        ReadyStatus::True => "True",
        ReadyStatus::False => "False",
        ReadyStatus::Unknown => "Unknown",
    }
}

pub(super) const fn describe_outcome(outcome: WriteOutcome) -> &'static str {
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

fn witness_name(witness: &Witness) -> String {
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
    use crate::unreachable::tests::explained;

    #[test]
    fn a_host_that_only_accepts_connections_seems_to_hang_whatever_its_last_verdict() {
        let text = |last, verdict, port| {
            let mut explanation = explained("Any", verdict);
            let standing = &mut explanation.standing;
            ((standing.verdict, standing.rule), standing.suspected) = (last, true);
            let found = explanation.found.as_mut().unwrap();
            (found.ripe, found.evidence.agent, found.evidence.port) = (false, Agent::Silent, port);
            let changes = changed_by(&explanation, RequestStatus::NotRequested, |text| text);
            format!("{} {}", because(&explanation), changes.join(" "))
        };
        let too_few = (Verdict::Unverifiable, Rule::TooFewVerifiers);
        for last in [
            too_few,
            (Verdict::Alive, Rule::AgentAnswers),
            (Verdict::AgentMissing, Rule::PortAnswers),
            (Verdict::KubeletDown, Rule::PortDeadAndHeartbeatsSilent),
        ] {
            for (port, hangs) in [(Port::AcceptsOnly, true), (Port::Refuses, false)] {
                let text = text(last, Verdict::KubeletDown, port);
                assert_eq!(text.contains("host seems to hang"), hangs, "{text}");
                assert!(
                    !text.contains("firewalls") && !text.contains("Too few"),
                    "{text}"
                );
            }
        }
        let unreached = text(too_few, Verdict::Unverifiable, Port::NeverReachable);
        assert!(unreached.contains("check the firewalls"), "{unreached}");
    }

    #[test]
    fn a_witnessed_silence_is_reported_until_the_verdict_is_a_failure() {
        use Verdict::{Alive, Left, MeshCutOff, Unreachable, Withheld};
        for (last, next, port, rounds, expected) in [
            (Left, Unreachable, Port::Silent, 2, true),
            (Alive, Unreachable, Port::Silent, 2, true),
            (Alive, Unreachable, Port::NeverReachable, 2, true),
            (MeshCutOff, Unreachable, Port::Silent, 2, true),
            (Alive, Unreachable, Port::Silent, 1, false),
            (Alive, MeshCutOff, Port::Silent, 2, false),
            (Left, Verdict::KubeletDown, Port::Refuses, 2, false),
            (Unreachable, Unreachable, Port::Silent, 2, false),
            (Withheld, Unreachable, Port::Silent, 2, false),
        ] {
            let mut explanation = explained("Any", next);
            explanation.standing.verdict = last;
            let evidence = &mut explanation.found.as_mut().unwrap().evidence;
            evidence.port = port;
            evidence.rounds = rounds;
            let text = because(&explanation);
            assert_eq!(is_silent(&explanation), expected, "{last} {port:?}: {text}");
            assert_eq!(text.contains("seems to be down"), expected, "{text}");
        }
    }

    /// A missing echo proves nothing while no kubelet answers.
    #[test]
    fn a_mark_despite_a_shared_cause_is_promised_only_with_its_condition() {
        let advice = condition_to_resume(Rule::SharedCause).unwrap();
        let text = fill_silence(advice, RequestStatus::NotRequested, |text| text);
        assert!(text.contains("that other kubelets answer"), "{text}");
    }

    #[test]
    fn advice_names_the_wait_that_replaces_the_usual_one() {
        let advice = condition_to_resume(Rule::BrakeMinority).unwrap();
        let text = fill_silence(advice, RequestStatus::NotRequested, |_| Wait::ApiLoss);
        assert!(text.contains("API-loss wait: at least 50 s"), "{text}");
    }

    #[test]
    fn an_unverifiable_node_that_does_not_echo_is_given_the_no_witness_wait() {
        let text = |status, request| {
            let mut explanation = explained("Any", Verdict::Unverifiable);
            explanation.standing.verdict = Verdict::Unverifiable;
            explanation.seen.ready.as_mut().unwrap().status = status;
            changed_by(&explanation, request, |text| text).join(" ")
        };
        let unanswered = RequestStatus::Unanswered {
            at: Moment::default(),
            counts: true,
        };
        let waiting = text(ReadyStatus::True, unanswered);
        assert!(
            waiting.contains("marked after the no-witness wait: at least 35 s"),
            "{waiting}"
        );
        for other in [
            text(ReadyStatus::True, RequestStatus::Unsupported),
            text(ReadyStatus::False, unanswered),
        ] {
            assert!(!other.contains("marked after"), "{other}");
        }
    }

    /// An operator must not wait for a request that swimlet cannot send.
    #[test]
    fn breaker_advice_mentions_heartbeat_requests_only_where_they_work() {
        let text = |request| {
            fill_silence(
                condition_to_resume(Rule::BrakeMinority).unwrap(),
                request,
                |text| text,
            )
        };
        let supported = text(RequestStatus::NotRequested);
        assert!(
            supported.contains("breaker wait: at least 15 s without an answer"),
            "{supported}"
        );
        let old = text(RequestStatus::Unsupported);
        assert!(old.contains("after two heartbeat intervals"), "{old}");
        assert!(
            !old.contains("request") && !old.contains("SILENCE"),
            "{old}"
        );
    }
}
