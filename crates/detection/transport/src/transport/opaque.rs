//! Links that carry the owner's own datagrams instead of mesh frames.

use std::collections::VecDeque;
use std::net::SocketAddr;

use bytes::Bytes;
use swimlet_protocol::{Identity, MemberKey};
use tokio::sync::mpsc;

use super::{EVENTS_MIN, Transport};
use crate::config::{Config, StartError};
use crate::credentials::Credentials;
use crate::dial;
use crate::event::{DialError, Event, EventReceiver, SendError};
use crate::tls::Expect;

/// An event from an [`OpaqueReceiver`].
#[derive(Clone, Debug)]
pub enum OpaqueEvent {
    /// Any event but [`Event::Frame`].
    Link(Event),
    /// A datagram, as its sender passed it to [`Transport::send_opaque`].
    Datagram {
        /// The sender, as authenticated by its certificate.
        from: MemberKey,
        /// The payload.
        bytes: Bytes,
    },
}

/// The events of a transport from [`Transport::start_opaque`]. A peer's datagrams come after its
/// [`Event::LinkUp`] and before its [`Event::LinkDown`].
#[derive(Debug)]
pub struct OpaqueReceiver {
    events: EventReceiver,
    datagrams: mpsc::Receiver<(MemberKey, Bytes)>,
    /// Datagrams drained from their queue, so that those of a closed link can be delivered first.
    buffered: VecDeque<(MemberKey, Bytes)>,
    /// A `LinkDown` that is deferred until its peer's buffered datagrams have been delivered.
    pending_down: Option<(MemberKey, Event)>,
}

impl OpaqueReceiver {
    /// Returns the next event, or `None` once the transport is gone. Cancel safe.
    pub async fn recv(&mut self) -> Option<OpaqueEvent> {
        let datagram = |(from, bytes)| OpaqueEvent::Datagram { from, bytes };
        loop {
            if let Some((peer, _)) = &self.pending_down {
                let next = self.buffered.iter().position(|(from, _)| from == peer);
                return match next {
                    Some(index) => self.buffered.remove(index).map(datagram),
                    None => self
                        .pending_down
                        .take()
                        .map(|(_, it)| OpaqueEvent::Link(it)),
                };
            }
            // Link events go first, so a datagram never overtakes its LinkUp.
            if self.events.is_empty()
                && let Some(next) = self.buffered.pop_front()
            {
                return Some(datagram(next));
            }
            tokio::select! {
                biased;
                event = self.events.recv() => match event? {
                    event @ Event::LinkDown { peer, .. } => {
                        let queued = std::iter::from_fn(|| self.datagrams.try_recv().ok());
                        self.buffered.extend(queued);
                        self.pending_down = Some((peer, event));
                    }
                    event => return Some(OpaqueEvent::Link(event)),
                },
                next = self.datagrams.recv() => self.buffered.push_back(next?),
            }
        }
    }
}

impl Transport {
    /// Like [`start`](Self::start), but datagrams are passed on without being decoded.
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub async fn start_opaque(
        config: Config,
        credentials: Credentials,
    ) -> Result<(Self, OpaqueReceiver), StartError> {
        let (sender, datagrams) = mpsc::channel(config.events_max.max(EVENTS_MIN));
        let (transport, events) = Self::start_with(config, credentials, Some(sender)).await?;
        let receiver = OpaqueReceiver {
            events,
            datagrams,
            buffered: VecDeque::new(),
            pending_down: None,
        };
        Ok((transport, receiver))
    }

    /// Sends `bytes` as one datagram over the link to `to`. An empty one is not delivered.
    ///
    /// # Errors
    /// As for [`send`](Self::send).
    pub fn send_opaque(&self, to: MemberKey, bytes: Bytes) -> Result<(), SendError> {
        self.count_send(self.send_bytes(to, bytes))
    }

    /// Connects to the member with this key at `address`, unless it has a link already. Success is
    /// also reported by [`Event::LinkUp`].
    ///
    /// # Errors
    /// If no link was established.
    pub async fn connect(&self, peer: MemberKey, address: SocketAddr) -> Result<(), DialError> {
        if self.shared.pool().current(peer).is_some() {
            return Ok(());
        }
        let connected = dial::connect(&self.shared, &Expect::Key(peer), address).await;
        connected.map(drop)
    }

    /// Connects to whichever aggregator is at `address`, and returns its identity.
    ///
    /// # Errors
    /// If no link was established.
    pub async fn connect_aggregator(&self, address: SocketAddr) -> Result<Identity, DialError> {
        let connected = dial::connect(&self.shared, &Expect::AnyAggregator, address).await;
        connected.map(|(peer, _)| peer)
    }
}
