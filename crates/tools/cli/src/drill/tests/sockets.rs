//! The pods' client and server, on loopback.

use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::drill::pod::{Connection, Sample, send_requests, serve};

#[tokio::test]
async fn the_open_connection_hangs_until_it_is_closed_although_new_requests_recover() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (log, mut samples) = watch::channel(Sample::default());
    let client = send_requests(listener.local_addr().unwrap(), |sample| {
        log.send(sample).unwrap()
    });
    let outage = async {
        let mut until = async |server: &mut (dyn Future<Output = ()> + Unpin),
                               is_reached: &dyn Fn(&Sample) -> bool| {
            tokio::select! {
                () = server => unreachable!(),
                sample = samples.wait_for(is_reached) => *sample.unwrap(),
            }
        };
        // A server that is not polled keeps its connections and answers none, like a dead one.
        let mut target = Box::pin(serve(&listener, true));
        let mut survivor = Box::pin(serve(&listener, false));
        let cut = until(&mut target, &|sample| sample.answered > 0.0).await;
        let failing = until(&mut std::future::pending(), &|sample| {
            sample.failed > cut.now
        })
        .await;
        let served = until(&mut survivor, &|sample| sample.now > sample.failed + 2.0).await;
        assert_eq!(
            (served.connection, served.answered),
            (Connection::Open, failing.answered)
        );
        drop(target);
        until(
            &mut survivor,
            &|sample| matches!(sample.connection, Connection::Recovered(at) if at > served.now),
        )
        .await;
    };
    tokio::select! {
        () = client => unreachable!(),
        ended = timeout(Duration::from_secs(60), outage) => ended.unwrap(),
    }
}
