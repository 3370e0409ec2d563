use std::net::Ipv4Addr;

use super::*;
use crate::backlog::Backlog;
use crate::ca::Authority;

async fn start(authority: &Authority, name: &str) -> (Transport, EventReceiver) {
    let identity: Identity = format!("spiffe://test/node/{name}").parse().unwrap();
    let issued = authority.issue(&identity, Duration::from_hours(1)).unwrap();
    let credentials =
        Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, &authority.pem());
    let config = Config::new(identity, vec![(Ipv4Addr::LOCALHOST, 0).into()], [7; 32]);
    Transport::start(config, credentials).await.unwrap()
}

async fn pair() -> [(Transport, EventReceiver); 2] {
    let authority = Authority::new(&"test".parse().unwrap()).unwrap();
    [start(&authority, "a").await, start(&authority, "b").await]
}

async fn next(events: &mut EventReceiver) -> Option<Event> {
    timeout(Duration::from_mins(1), events.recv())
        .await
        .unwrap()
}

async fn link_up(events: &mut EventReceiver) {
    let event = next(events).await;
    assert!(matches!(event, Some(Event::LinkUp { .. })), "{event:?}");
}

async fn make_standing(backlog: &Backlog) {
    while !backlog.is_standing() {
        backlog.record_read(true);
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn a_dial_waits_for_a_standing_queue() {
    let [(dialler, mut events), (listener, _events)] = pair().await;
    let backlog = &dialler.shared.endpoints[0].backlog;
    make_standing(backlog).await;
    dialler.dial(listener.identity(), listener.local_addresses());
    for _ in 0..20 {
        sleep(Duration::from_millis(1)).await;
    }
    assert_eq!((dialler.stats().dials, dialler.stats().udp_sent), (1, 0));
    backlog.record_read(false);
    link_up(&mut events).await;
}

#[tokio::test]
async fn a_standing_queue_admits_no_handshake() {
    let [(dialler, mut events), (listener, _events)] = pair().await;
    let shared = &listener.shared;
    let (address, server) = ((Ipv4Addr::LOCALHOST, 0).into(), shared.server.clone());
    let mut bound = endpoint::bind(&shared.config, address, server, Arc::default()).unwrap();
    // The socket would find its own queue empty as soon as the dial arrives.
    bound.backlog = Arc::default();
    make_standing(&bound.backlog).await;
    shared
        .tasks
        .spawn(accept::run(shared.clone(), bound.clone()));
    dialler.dial(listener.identity(), &[bound.address]);
    let event = next(&mut events).await;
    assert!(matches!(event, Some(Event::DialFailed { .. })), "{event:?}");
    assert!(listener.stats().handshakes_ignored > 0);
    bound.backlog.record_read(false);
    dialler.dial(listener.identity(), &[bound.address]);
    link_up(&mut events).await;
}
