//! Counters of traffic, drops, rejections and exceeded limits.

use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! counters {
    ($($(#[$doc:meta])+ $name:ident,)+) => {
        /// A snapshot of the counters, which are cumulative since the transport started.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct Stats {
            $($(#[$doc])+ pub $name: u64,)+
        }

        /// The live counters behind [`Stats`].
        #[derive(Debug, Default)]
        pub(crate) struct Counters {
            $(pub(crate) $name: Counter,)+
        }

        impl Counters {
            pub(crate) fn snapshot(&self) -> Stats {
                Stats { $($name: self.$name.value(),)+ }
            }
        }

        impl Stats {
            /// Each counter with its name.
            pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
                [$((stringify!($name), self.$name)),+].into_iter()
            }
        }
    };
}

#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

counters! {
    /// Frames handed to a link.
    frames_sent,
    /// Frames not sent: no link.
    frames_unsent_no_link,
    /// Frames not sent: the link's send buffer was full.
    frames_unsent_full,
    /// Frames not sent: too large for a datagram.
    frames_unsent_too_large,
    /// Frames received and queued as events.
    frames_received,
    /// Frames received and dropped, because the event queue was full.
    frames_dropped_queue_full,
    /// Received datagrams that could not be decoded as a frame.
    frames_malformed,
    /// Received datagrams with an unknown wire version or frame type.
    frames_other_version,
    /// UDP datagrams sent.
    udp_sent,
    /// UDP payload bytes sent, excluding the IP and UDP headers (28 bytes for IPv4, 48 for IPv6).
    udp_sent_bytes,
    /// UDP payloads dropped because they are not QUIC packets.
    udp_garbage,
    /// UDP payloads dropped because they are larger than any member sends.
    udp_oversized,
    /// Incoming handshakes that were admitted.
    handshakes_accepted,
    /// Incoming handshakes answered with a QUIC Retry to validate their address.
    handshakes_retried,
    /// Incoming handshakes refused at the total or per-address limit.
    handshakes_refused,
    /// Incoming handshakes that were ignored: those that would be answered too late, and those from
    /// unvalidated addresses at the total limit.
    handshakes_ignored,
    /// Incoming handshakes that timed out.
    handshakes_stalled,
    /// Incoming handshakes that failed, including those with a rejected certificate.
    handshakes_failed,
    /// Dials started.
    dials,
    /// Dials that failed at every address.
    dials_failed,
    /// Dials rejected because the dial queue was full.
    dials_queue_full,
    /// Dial attempts that a busy peer refused, and that were retried.
    dials_put_off,
    /// Events about rejected peers or dials over the limit, dropped because the queue was full.
    events_dropped_queue_full,
    /// Links that came up.
    links_up,
    /// Links that went down.
    links_down,
    /// Connections closed at once because the link table was full.
    links_refused_full,
    /// Duplicate connections from a peer that already had an open one.
    links_doubled,
    /// Duplicate connections that were resolved, by closing one or because one ended.
    links_settled,
    /// Duplicate connections from another IP address than the live one: two hosts share a name.
    links_of_namesakes,
    /// Links closed for malformed datagrams.
    links_closed_malformed,
    /// Syncs requested from peers.
    syncs_asked,
    /// Requested syncs that failed.
    syncs_failed,
    /// Syncs answered.
    syncs_answered,
    /// Incoming and outgoing syncs dropped at the concurrency limit.
    syncs_over_limit,
    /// Incoming sync streams that violated the protocol or timed out.
    syncs_bad,
    /// Enrolment requests answered with a certificate.
    enrolments_signed,
    /// Enrolment requests refused with a reason.
    enrolments_refused,
    /// Enrolment requests rejected because too many arrived at once.
    enrolments_over_limit,
    /// Enrolments that violated the protocol or timed out.
    enrolments_failed,
    /// Incoming and outgoing handshakes in which the peer's certificate was revoked.
    handshakes_revoked,
    /// Links closed because the Node of their certificate was deleted.
    links_closed_revoked,
    /// Reloads that switched to new credentials.
    credentials_reloaded,
    /// Reloads that found changed but unusable credential files.
    credentials_rejected,
}

impl Counter {
    pub(crate) fn add(&self, n: u64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    pub(crate) fn inc(&self) {
        self.add(1);
    }

    pub(crate) fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
