//! The CPU time of each kind of work, from profiles of `swimlet-bench scale` on a 2 GHz Xeon.

use std::time::Duration;

use swimlet_protocol::{Frame, Moment, PortAnswer, SyncPart};
use swimlet_roles::MemberOutput;

use super::inbox::Arrival;
use crate::event::{ClientEvent, LinkTimer, ProcessEvent};
use crate::packet::Packet;

/// A timer that fires.
pub(super) const WAKE: Duration = Duration::from_micros(20);
/// One end's work for a frame, with QUIC's acknowledgement.
const DATAGRAM: Duration = Duration::from_micros(40);
/// A client's key share and first packet, which an unanswered dial costs too.
const DIAL: Duration = Duration::from_micros(200);
/// The rest of a handshake, for each end.
const HANDSHAKE: Duration = Duration::from_micros(700);
/// A TCP connection attempt.
const PORT_CHECK: Duration = Duration::from_micros(60);
/// The TLS handshake and the request that follow if the kubelet answers.
const TLS_CHECK: Duration = Duration::from_micros(390);
const API_CALL: Duration = Duration::from_micros(500);
const WATCH_EVENT: Duration = Duration::from_micros(150);
/// One member of a sync, one membership update or one failure report.
const ENTRY: Duration = Duration::from_micros(3);
const TICK_PER_NODE: Duration = Duration::from_nanos(500);
const TICK_PER_SUSPECT: Duration = Duration::from_micros(30);

/// The cost of reading an input, without that of the outputs that it causes.
pub(super) fn of_arrival(arrival: &Arrival, now: Moment) -> Duration {
    match arrival {
        Arrival::Packet(_, packet) => match packet {
            Packet::Accept { .. } => HANDSHAKE,
            Packet::Finished { .. } => HANDSHAKE / 2,
            Packet::SyncResponse { parts, .. } => of_sync(parts),
            Packet::Frame {
                frame: Frame::Gossip(updates),
                ..
            } => with_entries(updates.len()),
            Packet::Frame {
                frame: Frame::Claims(claims),
                ..
            } => with_entries(claims.len()),
            _ => DATAGRAM,
        },
        Arrival::Event(event) => match event {
            ProcessEvent::Link(LinkTimer::Accept { answer_by, .. }) if now <= *answer_by => {
                HANDSHAKE / 2
            }
            ProcessEvent::PortChecked {
                answer: PortAnswer::Tls { .. },
                ..
            } => TLS_CHECK,
            ProcessEvent::Client(ClientEvent::CallEnded { reply: Some(_), .. }) => API_CALL,
            ProcessEvent::Client(ClientEvent::Watch(_)) => WATCH_EVENT,
            _ => WAKE,
        },
    }
}

pub(super) fn of_output(output: &MemberOutput) -> Duration {
    match output {
        MemberOutput::Send { .. } | MemberOutput::Close { .. } | MemberOutput::Sync { .. } => {
            DATAGRAM
        }
        MemberOutput::Dial { .. } | MemberOutput::Join { .. } => DIAL,
        MemberOutput::SyncReply { parts, .. } => of_sync(parts),
        MemberOutput::CheckPort { .. } => PORT_CHECK,
        MemberOutput::Event(_) => Duration::ZERO,
    }
}

/// The cost of one tick of the judge.
pub(super) fn of_tick(stats: &swimlet_judge::Stats) -> Duration {
    TICK_PER_NODE * stats.nodes as u32 + TICK_PER_SUSPECT * stats.suspects as u32
}

fn of_sync(parts: &[SyncPart]) -> Duration {
    with_entries(parts.iter().map(|part| part.members.len()).sum())
}

fn with_entries(count: usize) -> Duration {
    DATAGRAM + ENTRY * count as u32
}
