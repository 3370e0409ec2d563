//! Requests in flight, and what the client does with them when an API server is lost.

use std::time::Duration;

use swimlet_kube_logic::{ElectionAction, FINISH_WITHIN, HUNG_AFTER};
use swimlet_protocol::Moment;

use super::connections::{Pool, Status};
use super::{CALL_TIMEOUT, Call, KubeClient, Task, Work};
use crate::api::ApiServer;
use crate::env::Env;
use crate::event::{ClientEvent, Operation, ProcessEvent, Request};

const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit of a heartbeat request that was repeated.
const TIMEOUT_WITH_REPEATS: Duration = Duration::from_millis(4_500);

/// A call without a response so far.
pub(super) struct InFlight {
    call: Call,
    began: Moment,
    /// When its latest copy is sent. An aborted heartbeat request is repeated.
    sent_at: Moment,
    is_read: bool,
    /// The generation of its connection.
    generation: u64,
    delivery: Delivery,
}

enum Delivery {
    /// It waits for its connection to open, or TCP retransmits it.
    Waiting(Operation),
    /// It went into a connection to a dead server.
    Lost(Operation),
    Sent,
}

impl InFlight {
    /// When admission ends. The API server drops a request whose client gives up before that.
    fn admitted_at(&self, env: &Env) -> Moment {
        let node = match &self.call {
            Call::Heartbeat(name) => env.hosts.named(name),
            _ => None,
        };
        let latency = node.map(|node| env.settings.webhook_latency(node, env.now()));
        self.sent_at + latency.unwrap_or_default()
    }
}

impl Call {
    const fn pool(&self) -> Pool {
        match self {
            Self::Elect => Pool::Election,
            Self::Heartbeat(_) => Pool::Heartbeats,
            Self::List
            | Self::NodeHeartbeat(_)
            | Self::ReadLease(_)
            | Self::SampleLease(_)
            | Self::Write(_) => Pool::Main,
        }
    }
}

const fn is_read(operation: &Operation) -> bool {
    match operation {
        Operation::Elect(action, _) => matches!(action, ElectionAction::Read),
        Operation::Heartbeat(_) | Operation::NodeHeartbeat(..) | Operation::Patch { .. } => false,
        Operation::List
        | Operation::GetLease(_)
        | Operation::SampleLease(_)
        | Operation::GetNode(_) => true,
    }
}

impl KubeClient {
    /// Whether the real client would have heartbeat requests in its queue.
    pub(crate) fn has_request_backlog(&self) -> bool {
        let requests = self
            .calls
            .values()
            .filter(|in_flight| in_flight.call.pool() == Pool::Heartbeats);
        requests.count() > swimlet_kube_logic::REQUESTS_AT_ONCE
    }

    /// Starts a call and returns its ID.
    pub(super) fn call(
        &mut self,
        env: &mut Env,
        api: &ApiServer,
        call: Call,
        operation: Operation,
    ) -> u64 {
        let id = env.scheduler.next_id();
        let timeout = match call {
            Call::List => LIST_TIMEOUT,
            _ => CALL_TIMEOUT,
        };
        self.fail_after(env, id, timeout);
        let in_flight = InFlight {
            call,
            began: self.now(env),
            sent_at: self.now(env),
            is_read: is_read(&operation),
            generation: self.connections.generation(),
            delivery: Delivery::Waiting(operation),
        };
        self.calls.insert(id, in_flight);
        self.deliver(env, api);
        id
    }

    /// Sends the waiting requests that can get through now.
    pub(super) fn deliver(&mut self, env: &mut Env, api: &ApiServer) {
        let now = self.now(env);
        if !api.is_reachable(env, env.members.host(self.me)) {
            return;
        }
        let mut opens = Vec::new();
        for (&id, in_flight) in &mut self.calls {
            let Delivery::Waiting(operation) = &in_flight.delivery else {
                continue;
            };
            let (operation, admitted_at) = (operation.clone(), in_flight.admitted_at(env));
            if admitted_at > now {
                opens.push(admitted_at);
                continue;
            }
            match self.connections.status(env, now, in_flight.call.pool()) {
                Status::Open => {
                    let from = env.members.pid(self.me);
                    api.send(
                        env,
                        Request {
                            from,
                            id,
                            operation,
                        },
                    );
                    in_flight.delivery = Delivery::Sent;
                }
                Status::OpensAt(at) => opens.push(at),
                Status::SilentSince(_) => in_flight.delivery = Delivery::Lost(operation),
            }
        }
        if let Some(at) = opens.into_iter().min() {
            self.poll_after(env, at.since(now));
        }
    }

    /// Removes a call that has ended. If it hung, all connections are replaced.
    pub(super) fn end_call(&mut self, now: Moment, id: u64, is_answered: bool) -> Option<Call> {
        let ended = self.calls.remove(&id)?;
        let has_hung = !is_answered && now.since(ended.began) >= HUNG_AFTER;
        let is_current = ended.generation == self.connections.generation();
        if has_hung && is_current && ended.call.pool() != Pool::Heartbeats {
            self.connections.replace_all();
            self.watch.reconnect(now);
        }
        Some(ended.call)
    }

    /// Does what `KubeClientHandle::leave_api_server` does.
    pub(crate) fn leave_api_server(&mut self, env: &mut Env) -> Work {
        let now = self.now(env);
        self.connections.replace_all();
        self.watch.reconnect(now);
        self.elector.election().read_first();
        self.repeat_heartbeat_requests(env);
        let mut writes = Vec::new();
        for (&id, in_flight) in &mut self.calls {
            if !in_flight.is_read && in_flight.call.pool() != Pool::Heartbeats {
                writes.push((id, (in_flight.began + FINISH_WITHIN).since(now)));
            } else if let Delivery::Lost(operation) = &in_flight.delivery {
                in_flight.delivery = Delivery::Waiting(operation.clone());
            }
        }
        for (id, left) in writes {
            self.fail_after(env, id, left);
        }
        Work([Task::PollAt(now)].into())
    }

    /// Aborts the heartbeat requests that do not finish in time, and sends each again. The repeat of one
    /// that the server has already taken would change nothing.
    fn repeat_heartbeat_requests(&mut self, env: &mut Env) {
        let now = self.now(env);
        let aborted_at = |call: &InFlight| (call.sent_at + FINISH_WITHIN).max(now);
        let aborted = self.calls.extract_if(.., |_, call| match call.delivery {
            _ if call.call.pool() != Pool::Heartbeats || call.sent_at > now => false,
            Delivery::Waiting(_) => call.admitted_at(env) > aborted_at(call),
            Delivery::Lost(_) => true,
            Delivery::Sent => false,
        });
        for (_, mut call) in aborted.collect::<Vec<_>>() {
            call.sent_at = aborted_at(&call);
            if let Delivery::Lost(operation) = call.delivery {
                call.delivery = Delivery::Waiting(operation);
            }
            let id = env.scheduler.next_id();
            self.fail_after(env, id, (call.began + TIMEOUT_WITH_REPEATS).since(now));
            self.calls.insert(id, call);
        }
    }

    fn fail_after(&self, env: &mut Env, id: u64, delay: Duration) {
        let failed = ClientEvent::CallEnded { id, reply: None };
        env.set_timer(self.me, delay, ProcessEvent::Client(failed));
    }
}
