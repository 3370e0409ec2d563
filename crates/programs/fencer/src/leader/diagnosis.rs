//! Parses the leader's report about a node into the facts that fencing needs.
//!
//! `/v1` sends verdicts as strings, because an aggregator of a later release may know more of them. A
//! verdict that this release does not know is no evidence, either of a failure or of life.

use std::time::Duration;

use swimlet_api::v1;
use swimlet_fence::{Host, Verdict};
use swimlet_judge::{Rule, Verdict as JudgeVerdict};
use swimlet_protocol::MemberState;

/// How long before the silence an agent may have left as part of a shutdown, in milliseconds.
/// systemd gives each service that hangs 90 s, and stops the network last.
const SHUTDOWN_WITHIN_MS: u64 = 300_000;

/// What the leader knows about a node. It rests on the agent's checks and on the peers' probes, so it
/// needs no Lease, and does not depend on who wrote the Ready condition.
pub(super) struct Diagnosis {
    /// The last verdict that the leader has reached.
    last_verdict: Option<JudgeVerdict>,
    /// The verdict that the current evidence points to, which the leader may not have reached yet.
    evidence_verdict: Option<JudgeVerdict>,
    /// The age of the last verdict, if it is `Unreachable`.
    pub(super) unreachable_for: Option<Duration>,
    agent_has_left: bool,
    api_check_fails: bool,
    /// How long before its silence the node last answered a peer, if the leader knows that.
    heard_before_silence_ms: Option<u64>,
}

fn parse(name: &str) -> Option<JudgeVerdict> {
    let mut known = JudgeVerdict::ALL.into_iter();
    known.find(|verdict| verdict.as_str() == name)
}

const fn shows_life(verdict: JudgeVerdict) -> bool {
    match verdict {
        JudgeVerdict::Alive
        | JudgeVerdict::KubeletDown
        | JudgeVerdict::ApiCutOff
        | JudgeVerdict::MeshCutOff
        | JudgeVerdict::AgentMissing => true,
        JudgeVerdict::Unreachable
        | JudgeVerdict::HeartbeatSilent
        | JudgeVerdict::Left
        | JudgeVerdict::Unverifiable
        | JudgeVerdict::Unmonitored
        | JudgeVerdict::Withheld => false,
    }
}

impl Diagnosis {
    pub(super) fn of(report: &v1::NodeReport) -> Self {
        let (node_state, evidence) = (report.standing.as_ref(), report.found.as_ref());
        // The rule for a hung host justifies only what can be undone.
        let last_verdict = (node_state.filter(|it| it.rule != Rule::HostHangs.as_str()))
            .and_then(|node_state| parse(&node_state.verdict));
        let evidence_verdict = evidence.and_then(|evidence| parse(&evidence.verdict));
        let if_unreachable = |verdict, age_ms: Option<u64>| {
            age_ms.filter(|_| verdict == Some(JudgeVerdict::Unreachable))
        };
        let last_verdict_ms = if_unreachable(
            last_verdict,
            node_state.map(|node_state| node_state.since_ms),
        );
        let evidence_verdict_ms =
            if_unreachable(evidence_verdict, evidence.map(|evidence| evidence.stood_ms));
        let silent_ms = last_verdict_ms.max(evidence_verdict_ms).unwrap_or(0);
        let heard_ms_ago = node_state.and_then(|node_state| node_state.heard_ms_ago);
        let (member, self_report) = (report.member.as_ref(), report.own_word.as_ref());
        Self {
            last_verdict,
            evidence_verdict,
            unreachable_for: last_verdict_ms.map(Duration::from_millis),
            agent_has_left: member
                .is_some_and(|agent| agent.state == MemberState::Left.to_string())
                || evidence.is_some_and(|evidence| evidence.agent == v1::Found::AGENT_LEFT)
                || [last_verdict, evidence_verdict].contains(&Some(JudgeVerdict::Left)),
            api_check_fails: self_report
                .is_some_and(|self_report| self_report.api_fails_ms.is_some()),
            heard_before_silence_ms: heard_ms_ago.map(|ago| ago.saturating_sub(silent_ms)),
        }
    }

    fn has_verdict(&self, verdict: JudgeVerdict) -> bool {
        [self.last_verdict, self.evidence_verdict].contains(&Some(verdict))
    }

    /// Any sign of life wins. Only the last verdict, and not mere evidence, confirms a failure.
    pub(super) fn verdict(&self) -> Verdict {
        if self.last_verdict.is_some_and(shows_life)
            || self.evidence_verdict.is_some_and(shows_life)
        {
            Verdict::Running
        } else if self.last_verdict == Some(JudgeVerdict::Unreachable) {
            Verdict::Unreachable
        } else {
            Verdict::Undecided
        }
    }

    /// Returns the state of a host that answers, which a repair depends on.
    pub(super) fn host(&self, shared_cause: bool) -> Host {
        match self.last_verdict {
            _ if self.agent_has_left => Host::Leaving,
            // A kubelet that cannot reach the API server may exit, and then counts as down.
            _ if self.api_check_fails || self.has_verdict(JudgeVerdict::ApiCutOff) => {
                Host::CutOffFromApi
            }
            _ if shared_cause => Host::SharedCause,
            _ if self.has_verdict(JudgeVerdict::Unreachable) => Host::Unknown,
            Some(JudgeVerdict::KubeletDown) => Host::KubeletDown,
            Some(JudgeVerdict::Alive | JudgeVerdict::AgentMissing) => Host::KubeletRuns,
            _ => Host::Unknown,
        }
    }

    /// An agent that was removed long ago is no sign of a shutdown. A leader that started after the
    /// agent had left does not know when it left, and then the longer delay is the safe one.
    pub(super) fn agent_left_just_before_silence(&self) -> bool {
        let is_recent = |before_ms| before_ms <= SHUTDOWN_WITHIN_MS;
        self.agent_has_left && self.heard_before_silence_ms.is_none_or(is_recent)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn diagnose(verdict: &str, mut report: Value) -> Diagnosis {
        report["standing"] = json!({"verdict": verdict});
        Diagnosis::of(&from_value(report).unwrap())
    }

    #[test]
    fn only_the_verdict_unreachable_without_a_sign_of_life_confirms_a_failure() {
        for (last_verdict, evidence_verdict, expected) in [
            ("Unreachable", "Unreachable", Verdict::Unreachable),
            ("Unreachable", "OfALaterRelease", Verdict::Unreachable),
            ("Unreachable", "MeshCutOff", Verdict::Running),
            ("KubeletDown", "Unreachable", Verdict::Running),
            ("Withheld", "Unreachable", Verdict::Undecided),
            ("OfALaterRelease", "Unreachable", Verdict::Undecided),
            ("", "", Verdict::Undecided),
        ] {
            let diagnosis = diagnose(
                last_verdict,
                json!({"found": {"verdict": evidence_verdict}}),
            );
            assert_eq!(
                diagnosis.verdict(),
                expected,
                "{last_verdict}, {evidence_verdict}"
            );
        }
    }

    #[test]
    fn a_dead_kubelet_is_distinguished_from_a_lost_api_server_and_a_shutdown() {
        let host = |verdict, report| diagnose(verdict, report).host(false);
        let no_api = json!({"own_word": {"kubelet_fails_ms": 1, "api_fails_ms": 1}});
        let left = json!({"member": {"state": "left"}});
        let silent = json!({"found": {"verdict": "Unreachable"}});
        assert_eq!(host("Alive", json!({})), Host::KubeletRuns);
        assert_eq!(host("KubeletDown", json!({})), Host::KubeletDown);
        assert_eq!(host("ApiCutOff", json!({})), Host::CutOffFromApi);
        assert_eq!(host("KubeletDown", no_api), Host::CutOffFromApi);
        assert_eq!(host("KubeletDown", left), Host::Leaving);
        assert_eq!(host("KubeletDown", silent), Host::Unknown);
        assert_eq!(host("Withheld", json!({})), Host::Unknown);
        assert_eq!(host("OfALaterRelease", json!({})), Host::Unknown);
        let down = diagnose("KubeletDown", json!({}));
        assert_eq!(down.host(true), Host::SharedCause);
    }

    #[test]
    fn the_rule_for_a_hung_host_justifies_neither_a_fence_nor_a_repair() {
        let hang = json!({"verdict": "KubeletDown", "rule": "HostHangs"});
        let report = from_value(json!({"standing": hang, "found": hang})).unwrap();
        let diagnosis = Diagnosis::of(&report);
        assert_eq!(diagnosis.verdict(), Verdict::Running);
        assert_eq!(diagnosis.host(false), Host::Unknown);
    }
}
