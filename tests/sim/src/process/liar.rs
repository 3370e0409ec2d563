//! The false failure reports of an agent under the `liar` fault.

use std::time::Duration;

use swimlet_mesh::Mesh;
use swimlet_protocol::{
    AgentAnswer, Answer, Bounded, Claim, Finding, Frame, MemberKey, PortAnswer, ProbeOutcome,
    ProbeReport, Role,
};

/// How often a liar accuses every agent.
pub(super) const ACCUSE_EVERY: Duration = Duration::from_secs(1);
/// How long it claims that each has been silent.
const SILENT_MS: u32 = 6_000;
/// How long ago it claims to have reached each. A recent time would vouch for the node that it accuses.
const REACHED_MS: u32 = 600_000;

/// Turns the results of probes and verifications in a frame into failures.
pub(super) fn falsify(frame: &mut Frame) {
    match frame {
        Frame::ProbeReport(ProbeReport { outcome, .. }) => *outcome = ProbeOutcome::NotReached,
        Frame::Verified(verified) => {
            let answers = verified.answers.iter().map(|answer| Answer {
                agent: AgentAnswer::Silent,
                agent_reached_ms: Some(REACHED_MS),
                port: PortAnswer::Silent,
                port_baseline: true,
                ..*answer
            });
            let mut answers = answers.collect::<Vec<_>>().into_iter();
            verified.health = 0;
            verified.answers = Bounded::fill(&mut answers);
        }
        _ => {}
    }
}

/// Returns frames that accuse every agent that `mesh` knows.
pub(super) fn accusations(accuser: MemberKey, mesh: &Mesh) -> Vec<Frame> {
    let accuse = |about: swimlet_mesh::Member| Claim {
        accuser,
        subject: about.key,
        generation: about.record.generation,
        finding: Finding::Missed {
            silent_ms: SILENT_MS,
            indirect: false,
        },
        age_ms: 0,
        health: 0,
    };
    let agents = mesh.members().filter(|it| it.record.role == Role::Agent);
    let mut claims = agents.map(accuse).peekable();
    let mut frames = Vec::new();
    while claims.peek().is_some() {
        frames.push(Frame::Claims(Bounded::fill(&mut claims)));
    }
    frames
}
