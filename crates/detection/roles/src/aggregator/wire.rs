//! Converts frames to inputs for the judge.

use std::time::Duration;

use swimlet_judge::{AnswerSeen, Finding, Input};
use swimlet_protocol::{Answer, Claim, MemberKey, Proof, SelfReport, Verified};

pub(super) fn claim(claim: &Claim) -> Input {
    Input::FailureReport {
        accuser: claim.accuser,
        subject: claim.subject,
        finding: match claim.finding {
            swimlet_protocol::Finding::Missed { silent_ms, .. } => Finding::Missed {
                silent: millis(silent_ms),
            },
            swimlet_protocol::Finding::Answered => Finding::Answered,
        },
        age: millis(claim.age_ms),
        health: claim.health,
    }
}

pub(super) fn report(report: &SelfReport) -> Input {
    Input::Report {
        node: report.node,
        age: millis(report.age_ms),
        kubelet_healthz: report.kubelet_healthz,
        kubelet_port: report.kubelet_port,
        api: report.api,
    }
}

pub(super) fn verified(verifier: MemberKey, answers: Verified) -> Input {
    let convert = |answer: Answer| AnswerSeen {
        subject: answer.subject,
        index: answer.index,
        agent: answer.agent,
        agent_reached: answer.agent_reached_ms.map(millis),
        port: answer.port,
        port_baseline: answer.port_baseline,
    };
    Input::Verified {
        verifier,
        round: answers.round,
        health: answers.health,
        answers: answers.answers.into_iter().map(convert).collect(),
    }
}

fn millis(ms: u32) -> Duration {
    Duration::from_millis(ms.into())
}

pub(super) fn proof(node: MemberKey, proof: Proof) -> Input {
    let age = |ms: u32| Duration::from_millis(ms.into());
    Input::Proof {
        node,
        passed: proof.passed_ms.map(age),
        failing: proof.failing_ms.map(age),
    }
}
