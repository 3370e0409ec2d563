//! The API server's side of each aggregator's connection.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_kube_logic::STALE_AFTER;
use swimlet_protocol::Moment;

use crate::env::Env;
use crate::event::{ClientEvent, Event, Pid, Reply, WatchEvent};
use crate::record::MemberId;

/// The longest time for which retransmissions hold back a watch. The client then resumes it on a new
/// connection.
const STALL_MAX: Duration = STALE_AFTER;

/// The connection of each aggregator whose process is up.
#[derive(Default)]
pub(crate) struct Sessions(BTreeMap<MemberId, Session>);

struct Session {
    /// The aggregator's holder identity in the leader election.
    candidate: String,
    watch: Watch,
    /// When the last reply or watch event arrives. A watch event never overtakes either.
    last_arrival: Moment,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Watch {
    Closed,
    /// The client waits for the reply to the list request with this ID.
    Requested(u64),
    Open,
}

impl Sessions {
    pub(crate) fn connect(&mut self, member: MemberId, candidate: String) {
        let session = Session {
            candidate,
            watch: Watch::Closed,
            last_arrival: Moment::ORIGIN,
        };
        self.0.insert(member, session);
    }

    pub(crate) fn disconnect(&mut self, member: MemberId) {
        self.0.remove(&member);
    }

    pub(super) fn candidate(&self, member: MemberId) -> Option<&str> {
        Some(&self.0.get(&member)?.candidate)
    }

    /// When the aggregator's watch catches up with the events that were sent so far.
    pub(super) fn caught_up_at(&self, member: MemberId) -> Option<Moment> {
        Some(self.0.get(&member)?.last_arrival)
    }

    /// Notes that the client has sent a list request, from which it wants to watch.
    pub(crate) fn request_watch(&mut self, member: MemberId, list: u64) {
        self.set_watch(member, Watch::Requested(list));
    }

    /// Opens the watch, unless the client has given up on that list request.
    pub(super) fn start_watch(&mut self, member: MemberId, list: u64) {
        let is_awaited = |session: &Session| session.watch == Watch::Requested(list);
        if self.0.get(&member).is_some_and(is_awaited) {
            self.set_watch(member, Watch::Open);
        }
    }

    pub(crate) fn close_watch(&mut self, member: MemberId) {
        self.set_watch(member, Watch::Closed);
    }

    fn set_watch(&mut self, member: MemberId, watch: Watch) {
        if let Some(session) = self.0.get_mut(&member) {
            session.watch = watch;
        }
    }

    /// Sends a reply, unless the path is blocked.
    pub(super) fn reply(&mut self, env: &mut Env, to: Pid, id: u64, reply: Reply) {
        let host = env.members.host(to.member);
        if !env.net.api_open(host) {
            return;
        }
        let at = env.now() + env.net.api_delay(host);
        if let Some(session) = self.0.get_mut(&to.member) {
            session.last_arrival = session.last_arrival.max(at.min(env.now() + STALL_MAX));
        }
        let reply = Some(Box::new(reply));
        let event = ClientEvent::CallEnded { id, reply };
        env.scheduler.at(at, Event::FromApi(to, event));
    }

    /// Sends an event to every open watch, `lag` later than the network alone would deliver it.
    pub(super) fn publish(&mut self, env: &mut Env, event: &WatchEvent, lag: Duration) {
        for member in env.members.aggregators().to_vec() {
            let at = env.now() + env.net.api_delay(env.members.host(member)).min(STALL_MAX) + lag;
            if let Some(session) = self.0.get_mut(&member)
                && session.watch == Watch::Open
            {
                session.last_arrival = session.last_arrival.max(at);
                let event = ClientEvent::Watch(Box::new(event.clone()));
                let event = Event::FromApi(env.members.pid(member), event);
                env.scheduler.at(session.last_arrival, event);
            }
        }
    }
}
