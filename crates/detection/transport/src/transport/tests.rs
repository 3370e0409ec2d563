use std::future::poll_fn;
use std::net::Ipv4Addr;
use std::pin::pin;

use temp_dir::TempDir;
use tokio::runtime::Builder;

use super::*;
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

#[tokio::test]
async fn a_handshake_that_waited_long_for_the_cpu_is_ignored() {
    let [(dialler, _dial_events), (listener, _events)] = pair().await;
    let shared = &listener.shared;
    // No task accepts connections on this endpoint.
    let (address, server) = ((Ipv4Addr::LOCALHOST, 0).into(), shared.server.clone());
    let counters = Arc::default();
    let bound = endpoint::bind(&shared.config, address, server, counters, &shared.cancel).unwrap();
    dialler.dial(listener.identity(), &[bound.address]);
    accept::admit(shared, bound.endpoint.accept().await.unwrap());
    // The handshake's task needs this thread.
    std::thread::sleep(shared.config.dial_attempt_timeout / 3);
    let outcomes = || {
        let stats = listener.stats();
        (stats.handshakes_ignored, stats.handshakes_accepted)
    };
    run_until(std::future::pending(), || outcomes() != (0, 0)).await;
    assert_eq!(outcomes(), (1, 0));
}

#[tokio::test]
async fn a_panic_stops_the_transport_unless_it_fails_only_a_request() {
    let [(transport, _events), _] = pair().await;
    let tasks = Tasks::new(transport.shared.cancel.clone());
    tasks.spawn("ends", async {});
    tasks.spawn_request(async { panic!("a request fails") });
    tasks.wait().await;
    assert!(!transport.shared.cancel.is_cancelled());
    (transport.shared.tasks).spawn("fails", async { panic!("a task fails") });
    let stopped = timeout(Duration::from_mins(1), transport.stopped());
    stopped.await.unwrap();
}

#[tokio::test]
async fn certificates_are_reloaded_after_a_time_in_which_no_thread_could_start() {
    let identity: Identity = "spiffe://test/node/a".parse().unwrap();
    let authority = Authority::new(&identity.cluster).unwrap();
    let folder = TempDir::new().unwrap();
    let [certificate, key, bundle] = ["crt", "key", "ca"].map(|name| folder.child(name));
    let issue = |hours| {
        let issued = authority.issue(&identity, Duration::from_hours(hours));
        let issued = issued.unwrap();
        std::fs::write(&certificate, issued.certificate_pem).unwrap();
        std::fs::write(&key, issued.key_pem).unwrap();
        std::fs::write(&bundle, authority.pem()).unwrap();
    };
    issue(1);
    let credentials = Credentials::from_files(&certificate, &key, &bundle);
    let store = Store::open(credentials, identity.clone()).unwrap();
    let config = Config {
        reload_interval: Duration::from_millis(20),
        ..Config::new(
            identity.clone(),
            vec![(Ipv4Addr::LOCALHOST, 0).into()],
            [7; 32],
        )
    };
    let shared = Arc::new(shared(config, store, mpsc::channel(1).0).unwrap());
    issue(48);
    let is_renewed = || shared.store.current().validity.lifetime() > Duration::from_hours(24);
    let mut watcher = pin!(watch_credentials(shared.clone()));

    // The kernel refuses every thread of this runtime, because its stack exceeds the address space.
    let mut starved = Builder::new_current_thread();
    let starved = starved.thread_stack_size(usize::MAX / 4).enable_time();
    let (starved, done) = (starved.build().unwrap(), CancellationToken::new());
    let (handle, _done) = (starved.handle().clone(), done.clone().drop_guard());
    tokio::task::spawn_blocking(move || starved.block_on(done.cancelled()));
    let without_threads = poll_fn(|context| {
        let _entered = handle.enter();
        watcher.as_mut().poll(context)
    });
    let failed_twice = || shared.counters.snapshot().credentials_rejected >= 2;
    run_until(without_threads, failed_twice).await;
    assert!(!is_renewed());

    run_until(watcher, is_renewed).await;
}

async fn run_until(task: impl Future<Output = ()>, condition: impl Fn() -> bool) {
    let met = async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        () = task => panic!("the task ended"),
        met = timeout(Duration::from_mins(1), met) => met.unwrap(),
    }
}
