//! Carries decisions through the writer's schedule and its attempts.

use swimlet_judge::{Decision, Input, Mode, Rule, WriteOutcome};
use swimlet_kube_logic::{Begun, Ended, WriteEnd};
use swimlet_protocol::Moment;

use super::attempt::{self, Attempt};
use super::{Call, KubeClient, Task};
use crate::api::ApiServer;
use crate::env::Env;
use crate::record::What;

impl KubeClient {
    pub(super) fn queue_write(&mut self, env: &mut Env, decision: Decision) -> Task {
        if let Some(node) = env.hosts.named(&decision.node.name) {
            env.recorder.trace().text(decision.verdict.as_str());
            env.record(What::Decided {
                by: self.me,
                node,
                decision: Box::new(decision.clone()),
            });
        }
        let policy = decision.policy.as_ref();
        let mode = policy.map_or(Mode::Enforce, |policy| policy.mode);
        self.modes.insert(decision.node.name.clone(), mode);
        let now = self.now(env);
        match self.writes.put(now, decision) {
            Ok(()) => Task::StartWrites,
            Err(refused) => Task::ReportWrite(refused, WriteOutcome::Failed),
        }
    }

    pub(super) fn start_writes(&mut self, now: Moment) -> Vec<Task> {
        let may_act = self.elector.may_act(now);
        let due = self.writes.due(now, may_act);
        let start = |begun: Begun| {
            let mode = self.modes[&begun.decision.node.name];
            Task::Continue(Attempt::start(begun, mode, may_act))
        };
        let report = |(decision, outcome)| Task::ReportWrite(Box::new(decision), outcome);
        let started = due.begin.into_iter().map(start);
        let returned = due.back.into_iter().map(report);
        let backoff = self.writes.rests_until().map(Task::PollAt);
        started.chain(returned).chain(backoff).collect()
    }

    pub(super) fn continue_write(
        &mut self,
        env: &mut Env,
        api: &ApiServer,
        it: Box<Attempt>,
    ) -> Vec<Task> {
        match it.next(self.clock) {
            attempt::Next::Call(attempt, operation) => {
                self.call(env, api, Call::Write(attempt), operation);
            }
            attempt::Next::Done(begun, end) => {
                let decision = begun.decision;
                if matches!(end, WriteEnd::PodsOnly(Mode::Enforce))
                    && let Some(node) = env.hosts.named(&decision.node.name)
                {
                    let evidence_began = self.clock.global(decision.evidence.began);
                    env.record(What::PodsMarked {
                        by: self.me,
                        node,
                        is_node_due: decision.node_mark_in.is_some_and(|left| left.is_zero()),
                        is_for_hang: decision.rule == Rule::HostHangs,
                        evidence_began,
                        // No precondition can cover a status update that follows the read.
                        kubelet_wrote: api.store().kubelet_wrote_as_read(node, evidence_began),
                    });
                }
                let ended = self.writes.ended(self.now(env), decision, end.outcome());
                if let Ended::Tell(decision, outcome) = ended {
                    return vec![Task::ReportWrite(decision, outcome)];
                }
            }
        }
        Vec::new()
    }

    pub(super) fn report_write(
        &self,
        env: &mut Env,
        decision: Decision,
        outcome: WriteOutcome,
    ) -> Vec<Task> {
        if !matches!(outcome, WriteOutcome::Written | WriteOutcome::PodsOnly)
            && let Some(node) = env.hosts.named(&decision.node.name)
        {
            let by = self.me;
            env.record(What::NotWritten { by, node, outcome });
        }
        vec![Task::Notify(Input::Written {
            node: decision.node,
            decision_id: decision.decision_id,
            outcome,
        })]
    }
}
