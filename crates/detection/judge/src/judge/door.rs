//! The one way into the judge: each input goes to the transition that records it.

use swimlet_protocol::Moment;

use super::Judge;
use crate::interface::input::Input;

impl Judge {
    /// Handles one input. `now` must not go backwards; if it does, the latest time seen is used.
    pub fn handle(&mut self, now: Moment, input: Input) {
        match input {
            // These describe the process, and are no occasion to look at the nodes.
            Input::Worked(took) => self.scheduler.record_work(self.now, took),
            Input::Late(late) => self.delay.record(now, late),
            Input::LeaderHost(host) => self.leadership.set_holder_host(host),
            Input::RequestBacklog(has_backlog) => self.requester.set_backlog(has_backlog),
            Input::InTreeGrace(grace) => self.api.set_in_tree_grace(grace),
            input => self.step(now, input),
        }
    }

    /// Advances the time, applies the input, and ticks if that is due.
    fn step(&mut self, now: Moment, input: Input) {
        let before = self.now;
        self.now = self.now.max(now);
        let missed = match input {
            Input::Suspended { missed } => Some(missed),
            _ => None,
        };
        if let Some(missed) = self.scheduler.detect_pause(before, self.now, missed) {
            self.resume(missed);
        }
        self.scheduler.yield_to_inputs(before, self.now);
        self.dispatch(input);
        if self.now >= self.scheduler.next_tick() {
            self.tick();
        }
        self.node_requester.flush(&mut self.outbox);
    }

    #[expect(clippy::too_many_lines, reason = "a table with one row for each input")]
    fn dispatch(&mut self, input: Input) {
        match input {
            Input::Node(seen) => self.on_node(seen),
            Input::NodeGone(node) => self.on_node_deleted(&node),
            Input::Policy { node, policy } => self.on_policy(&node, policy),
            Input::Routes { node, routes } => self.on_routes(&node, routes),
            Input::WaitingPods(pods) => self.waiting_pods = pods,
            Input::ProvenOff { node, age } => self.on_proven_off(&node, self.now.before(age)),
            Input::NodesListed => self.on_nodes_listed(),
            Input::NodeWatch(health) => self.on_watch_health(health),
            Input::FailureReport {
                accuser,
                subject,
                finding,
                age,
                health,
            } => self.on_failure_report(accuser, subject, finding, age, health),
            Input::Report {
                node,
                age,
                kubelet_healthz,
                kubelet_port,
                api,
            } => self.on_self_checks(node, age, kubelet_healthz, kubelet_port, api),
            Input::Proof {
                node,
                passed,
                failing,
            } => self.on_proof(node, passed, failing),
            Input::LeasesSuffice(suffice) => self.on_leases_suffice(suffice),
            Input::Heard { node, age } => {
                self.on_heard(node, age);
                self.request_proof(node);
            }
            Input::Member {
                key,
                change,
                aggregator,
                host,
                heard_age,
            } => self.on_member(key, change, aggregator, host, heard_age),
            Input::AgentStarted(agent) => self.on_agent_started(agent),
            Input::Observers { subject, observers } => self.on_observers(subject, observers),
            Input::Verified {
                verifier,
                round,
                health,
                answers,
            } => self.on_verified(verifier, round, health, &answers),
            Input::Lease { node, read } => self.on_lease(&node, read),
            Input::Api(health) => self.on_api_health(health),
            Input::Leadership(leads) => self.on_leadership(leads),
            Input::Paused(paused) => self.on_operator_pause(paused),
            Input::Regime(seen) => self.on_regime(seen),
            Input::Written {
                node,
                decision_id,
                outcome,
            } => self.on_write_outcome(&node, decision_id, outcome),
            Input::Pods { node, report } => self.on_pod_report(&node, report),
            Input::PeerView { aggregator, seen } => self.on_peer_view(aggregator, seen),
            Input::AgentPod { node, pod } => self.on_agent_pod(node, pod),
            Input::RequestFailed(node) => self
                .requester
                .record_failure(self.now, self.world.nodes.get_mut(&node)),
            Input::ControlPlaneNode(node) => self.on_control_plane_node(&node),
            Input::ApiServerLost => self.echoes.lose_api_server(self.now),
            Input::NodeRequestEnded { node, is_stored } => {
                self.on_node_request_end(&node, is_stored)
            }
            Input::SignOfLifeDropped(agent) => self.restart_evidence(agent),
            // `handle` and `step` have dealt with these.
            Input::Suspended { .. }
            | Input::Wake
            | Input::Worked(_)
            | Input::Late(_)
            | Input::LeaderHost(_)
            | Input::RequestBacklog(_)
            | Input::InTreeGrace(_) => {}
        }
    }
}
