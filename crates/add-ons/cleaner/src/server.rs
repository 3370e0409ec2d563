//! An aggregator's endpoint for cleaners. Standbys run it too, so that a new leader has its links
//! already.

use std::sync::Mutex;
use std::time::Duration;

use swimlet_process::Clock;
use swimlet_protocol::Role;
use swimlet_transport::{Event, OpaqueEvent, OpaqueReceiver, Transport};
use tokio::time::{Instant, sleep, sleep_until};

use crate::ledger::Ledger;
use crate::wire::{self, Format, Message};
use crate::{count_drops, lock};

/// How often cleaners that lack an order are woken, plus [`WAKE_SPACING`] for each of them. That is
/// at most 2,000 datagrams a second on average, however many cleaners have died.
const WAKE_INTERVAL: Duration = Duration::from_millis(100);
const WAKE_SPACING: Duration = Duration::from_micros(500);
/// The endpoint rests after this many events, so that it leaves CPU time for detection. A rest takes
/// 1 to 2 ms, which allows about 20,000 polls a second.
const EVENTS_PER_REST: u32 = 40;
const REST: Duration = Duration::from_millis(1);

/// Answers the cleaners' polls from `ledger`. Returns only if the transport fails.
pub async fn serve(
    transport: &Transport,
    mut events: OpaqueReceiver,
    ledger: &Mutex<Ledger>,
    clock: Clock,
) {
    lock(ledger).disconnect_all();
    let (mut next_wake, mut handled) = (Instant::now(), 0);
    loop {
        tokio::select! {
            () = transport.stopped() => return,
            Some(event) = events.recv() => {
                handle(transport, event, &mut lock(ledger), clock);
                handled = (handled + 1) % EVENTS_PER_REST;
                if handled == 0 {
                    sleep(REST).await;
                }
            }
            () = sleep_until(next_wake) => {
                let lagging = lock(ledger).lagging(clock.now());
                next_wake = Instant::now() + WAKE_INTERVAL + WAKE_SPACING * lagging.len() as u32;
                for cleaner in lagging {
                    let _ = transport.send_opaque(cleaner, wire::encode(&Message::Wake));
                }
            }
        }
    }
}

fn handle(transport: &Transport, event: OpaqueEvent, ledger: &mut Ledger, clock: Clock) {
    match event {
        OpaqueEvent::Datagram { from, bytes } => {
            let (format, poll) = match wire::decode(&bytes) {
                Some(Message::Poll(poll)) => (Format::Current, poll),
                Some(Message::PollV1(poll)) => (Format::V1, poll),
                _ => return count_drops("malformed", 1),
            };
            match ledger.answer(clock.now(), from, format, poll) {
                // The cleaner repeats a poll whose answer cannot be sent.
                Some(answer) => _ = transport.send_opaque(from, wire::encode(&answer)),
                None => count_drops("unauthorized", 1),
            }
        }
        OpaqueEvent::Link(Event::LinkUp { peer, .. }) if peer.role == Role::Agent => {
            ledger.connect(peer.key(), peer.name);
        }
        OpaqueEvent::Link(Event::LinkDown { peer, .. }) => ledger.disconnect(peer),
        OpaqueEvent::Link(_) => {}
    }
}
