//! An aggregator's candidacy, and what its election calls reveal about the API server.

use swimlet_judge::ApiHealth;
use swimlet_kube_logic::{CallHealth, Election, ElectionAction, LeaseSeen, Timing};
use swimlet_protocol::Moment;

use crate::event::Reply;

/// The production election, with at most one call in flight.
pub(super) struct Elector {
    election: Election,
    /// The last seen resourceVersion of the election's Lease.
    version: u64,
    /// The call in flight, and when it was sent.
    pending: Option<(ElectionAction, Moment)>,
    calls: CallHealth,
    api_health: Option<ApiHealth>,
    paused: bool,
}

/// What the election needs next.
pub(super) enum Next {
    /// A call, with the last seen version.
    Call(ElectionAction, u64),
    PollAt(Moment),
    Nothing,
}

impl Elector {
    pub(super) fn new(now: Moment, name: String, seed: u64) -> Self {
        Self {
            election: Election::new(now, name, Timing::DEFAULT, seed),
            version: 0,
            pending: None,
            calls: CallHealth::new(),
            api_health: None,
            paused: false,
        }
    }

    /// The production state machine, for the judge's advice on who should lead.
    pub(super) fn election(&mut self) -> &mut Election {
        &mut self.election
    }

    pub(super) fn leads(&self, now: Moment) -> bool {
        self.election.leads_until(now).is_some()
    }

    pub(super) fn is_paused(&self) -> bool {
        self.paused
    }

    /// Whether this aggregator may write.
    pub(super) fn may_act(&self, now: Moment) -> bool {
        self.leads(now) && !self.paused
    }

    /// `None` until the first call has ended.
    pub(super) fn api_health(&self) -> Option<ApiHealth> {
        self.api_health
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn poll(&mut self, now: Moment) -> Next {
        if self.pending.is_some() {
            let expiry = self.election.leads_until(now);
            return expiry.map_or(Next::Nothing, Next::PollAt);
        }
        match self.election.poll(now) {
            ElectionAction::Sleep(until) => Next::PollAt(until),
            ElectionAction::Stopped => Next::Nothing,
            action => {
                self.pending = Some((action, now));
                Next::Call(action, self.version)
            }
        }
    }

    /// Ends the call in flight. A missing reply is a timeout.
    pub(super) fn call_ended(&mut self, now: Moment, reply: Option<Reply>) {
        let Some((action, sent)) = self.pending.take() else {
            return;
        };
        self.api_health = Some(self.calls.note(now, reply.is_some()));
        let seen = match reply {
            Some(Reply::Elect {
                seen,
                version,
                paused,
            }) => {
                (self.version, self.paused) = (version, paused);
                seen
            }
            _ => LeaseSeen::Failed { after: None },
        };
        self.election.handle(sent, now, action, seen);
    }
}

impl super::KubeClient {
    /// The holder of the election's Lease as of the last read; empty if there is none.
    pub(crate) fn lease_holder(&self) -> &str {
        self.elector
            .election
            .record()
            .map_or("", |record| &record.holder)
    }
}
