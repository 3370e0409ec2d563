//! Builds the response of `/v1/nodes/NAME`: a node's evidence, the rule that decided its verdict,
//! and what would change it.

use std::time::Duration;

use swimlet_judge::{
    Accusation, Agent, Awaits, Cause, Explanation, Found, Health, Heartbeats, Judge, Missing,
    NodeRef, Port, ROUNDS_MIN, ReadyStatus, RequestStatus, Rule, SelfReport, Verdict,
    VerifierResult, WAITING_POD_DELAY, Wait, Weakness, Witness, WriteOutcome,
};
use swimlet_protocol::{Moment, NodeName};

use super::accounts::Accounts;
use super::history::{Entry, History};
use super::proof_view;
use super::units::ms;
use super::view::{ready_status, standing};
use crate::request_view;
use swimlet_api::v1;

const AWAITS_OBJECTION: &str = "Its kubelet has had no chance to object. The node is marked once it \
    leaves an accepted heartbeat request unanswered, misses a Lease renewal, or stays silent for 50 s. \
    A request does not count while a lost API server may have stalled the kubelet's watch.";

/// Returns the judge's current state for a node, and its earlier decisions.
pub(super) fn report(accounts: Accounts<'_>, history: &History, name: &NodeName) -> v1::NodeReport {
    let Accounts { judge, now, .. } = accounts;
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
    if explanation.standing.account.awaits == Awaits::Objection {
        changed_by.push(AWAITS_OBJECTION.to_owned());
    }
    v1::NodeReport {
        because: because(&explanation),
        changed_by,
        zone: explanation.seen.zone.to_string(),
        ready: explanation.seen.ready.as_ref().map(|ready| v1::Ready {
            status: ready_status(ready.status).to_owned(),
            reason: ready.reason.clone(),
        }),
        found: explanation.found.as_ref().map(found),
        accusers: explanation
            .accusers
            .iter()
            .map(|a| accuser(a, now))
            .collect(),
        verifiers: explanation
            .verifier_results
            .iter()
            .map(|result| verifier(result, now))
            .collect(),
        heartbeat_ms_ago: explanation.heartbeat.map(|at| ms(now.since(at))),
        own_word: explanation.self_report.map(|own| self_report(own, now)),
        proof: Some(proof_view::of_node(
            judge.proof_status(name),
            explanation.standing.suspected,
        )),
        marks: flags(&explanation)
            .into_iter()
            .chain(delay_flag(judge, &explanation.seen.node))
            .collect(),
        planned: explanation.seen.hold || accounts.of(&explanation.standing).account.plan.is_some(),
        past,
        standing: Some(standing(accounts, explanation.standing)),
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
    let account = &explanation.standing.account;
    match (explanation.withheld, account.cause, account.awaits) {
        (Some(rule), ..) => rule.sentence(),
        (_, Some(Cause::Hang), _) => {
            "The host seems to hang: its kernel accepts connections, but neither the kubelet nor the \
             agent responds. Check it for exhausted memory or a stalled disk."
        }
        (_, Some(Cause::Silent | Cause::Shutdown), Awaits::Evidence) if account.health == Health::Down => {
            "The host seems to be down: witnesses get no packet from it. That does not suffice for a \
             mark yet."
        }
        _ if is_unconfirmed(explanation) => "A failure is suspected, but not confirmed yet.",
        _ => explanation.standing.rule.sentence(),
    }
    .to_owned()
}

/// Whether a failure is being verified, and enough peers can do that.
fn is_unconfirmed(explanation: &Explanation) -> bool {
    let mut found = explanation.found.iter();
    let lacks_verifiers = explanation.standing.verdict == Verdict::Unverifiable
        && found.all(|found| found.verdict == Verdict::Unverifiable);
    // Only its kubelet ends that verdict, also while its agent runs.
    let hangs = explanation.standing.rule == Rule::HostHangs;
    explanation.standing.account.awaits == Awaits::Evidence && !lacks_verifiers && !hangs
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
        _ if is_unconfirmed(explanation) => {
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
        && !found.missing.is_empty()
    {
        changes.push(format!(
            "The verdict becomes {} after {}.",
            found.verdict,
            fill_silence(&missing_evidence(found).join(", "), request, &applicable)
        ));
    }
    if awaits_no_witness_rule(explanation, request) {
        let text = "If its host sends no packet, it is marked after <no-witness silence>.";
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

/// Replaces each placeholder, such as `<breaker silence>`, with what shows that this node's kubelet has stopped.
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
    text.replace("<full silence>", &silence(Wait::Full))
        .replace("<breaker silence>", &silence(Wait::Breaker))
        .replace("<cut-off silence>", &silence(Wait::CutOff))
        .replace("<no-witness silence>", &silence(Wait::NoWitness))
        .replace("<witness silence>", &silence(Wait::Witness))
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
        Verdict::MeshCutOff => "A peer reaches it again. It is marked after <cut-off silence>.",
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
fn missing_evidence(found: &Found) -> Vec<String> {
    let evidence = &found.evidence;
    let failure = |wait: &str, time: Duration| {
        let (needed, so_far) = (time.as_secs(), evidence.duration.as_secs());
        format!("{needed} s of continuous failure (the {wait}; {so_far} s so far)")
    };
    let describe = |missing: &Missing| match *missing {
        Missing::Rounds => format!(
            "{ROUNDS_MIN} verification rounds confirmed by {} hosts ({} so far, {} hosts in the \
             last round)",
            evidence.need,
            evidence.rounds,
            evidence.witnesses.len()
        ),
        Missing::Threshold(time) => failure("failure threshold", time),
        Missing::Grace(time) => failure("grace period", time),
        Missing::Silence(Wait::Full) => "<full silence>".to_owned(),
        Missing::Silence(_) => "<witness silence>".to_owned(),
        Missing::Expiry => {
            "a longer silence of its kubelet, and a live read of its Lease".to_owned()
        }
        Missing::LeaseRead => "a live read of its Lease".to_owned(),
    };
    found.missing.iter().map(describe).collect()
}

/// Describes what ends the suppression of a mark. `NODE` is a placeholder for the node's name.
const fn condition_to_resume(rule: Rule) -> Option<&'static str> {
    Some(match rule {
        Rule::BrakeMinority => {
            "The circuit breaker resets. A node that runs an agent is exempt after <breaker silence>."
        }
        Rule::BrakeGraded => {
            "A host in every other reachable zone confirms the failure. The node is exempt after \
             <breaker silence>."
        }
        Rule::PoolLimit => {
            "A marked node of its pool recovers or is deleted. The node is marked beyond the limit \
             after <breaker silence>."
        }
        Rule::SharedCause => {
            "Enough of the other nodes have proof of life again, or its kubelet ignores requests for \
             ten minutes. A node that has lost both its agent and its kubelet is exempt, and so is a \
             host that sends no packet after <witness silence>."
        }
        Rule::HangLimit => {
            "Few enough hosts hang, or were marked for that in the last five minutes. The limit \
             ends with the node's grace period of 50 s."
        }
        Rule::Hold => "The hold expires, or you end it with `swimlet resume --node NODE`.",
        Rule::Paused => "The pause expires, or you end it with `swimlet resume`.",
        Rule::Overtaken => "The leader evaluates the node again with the current evidence.",
        _ => return None,
    })
}

fn found(found: &Found) -> v1::Found {
    let evidence = &found.evidence;
    v1::Found {
        verdict: found.verdict.to_string(),
        rule: found.rule.to_string(),
        ripe: found.is_due,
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
        stood_ms: ms(evidence.duration),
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

fn verifier(result: &VerifierResult, now: Moment) -> v1::Verifier {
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

fn self_report(own: SelfReport, now: Moment) -> v1::OwnWord {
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
        (seen.cordoned, "cordoned"),
        (seen.deleting, "being removed"),
        (seen.reclaimed, "reclaimed by its cloud"),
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
        episode: entry.decision_id,
        verdict: entry.verdict.to_string(),
        rule: entry.rule.to_string(),
        summary: entry.summary.clone(),
        outcome: entry
            .outcome
            .map(|outcome| describe_outcome(outcome).to_owned()),
    }
}

const fn describe_outcome(outcome: WriteOutcome) -> &'static str {
    match outcome {
        WriteOutcome::Written => "written",
        WriteOutcome::WouldWrite => "observe mode: not written",
        WriteOutcome::PodsOnly => "first step: its replicas may be marked",
        WriteOutcome::WouldMarkPods => "observe mode: pods would be marked before the Node",
        WriteOutcome::Superseded => "not written: the Node, its Lease or its policy had changed",
        WriteOutcome::Withdrawn => "not written: withdrawn before its patch was sent",
        WriteOutcome::Late => "not written: too old by the time of its patch",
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
    use crate::suspect::tests::explained;

    #[test]
    fn a_failure_that_is_being_verified_is_not_blamed_on_a_firewall() {
        for (next, cause, expected) in [
            (
                Verdict::KubeletDown,
                Some(Cause::Hang),
                "host seems to hang",
            ),
            (
                Verdict::KubeletDown,
                Some(Cause::Kubelet),
                "not confirmed yet",
            ),
            (
                Verdict::Unreachable,
                Some(Cause::Silent),
                "seems to be down",
            ),
            (Verdict::Unverifiable, None, "check the firewalls"),
        ] {
            let mut explanation = explained("Any", next);
            let standing = &mut explanation.standing;
            (standing.verdict, standing.rule) = (Verdict::Unverifiable, Rule::TooFewVerifiers);
            (standing.account.cause, standing.account.awaits) = (cause, Awaits::Evidence);
            let changes = changed_by(&explanation, RequestStatus::NotRequested, |text| text);
            let text = format!("{} {}", because(&explanation), changes.join(" "));
            assert!(text.contains(expected), "{text}");
            assert_eq!(text.contains("firewalls"), cause.is_none(), "{text}");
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
            !old.contains("request") && !old.contains("silence>"),
            "{old}"
        );
    }
}
