use std::time::Duration;

use std::sync::atomic::{AtomicUsize, Ordering};

use futures::AsyncReadExt as _;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::*;

const PATIENCE: Duration = Duration::from_secs(60);

/// A server whose open connections can be made to hang, as if it had lost power behind a load
/// balancer. A response's body is the number of its connection.
#[derive(Default)]
struct Server {
    accepted: AtomicUsize,
    dead_below: AtomicUsize,
    requests: AtomicUsize,
}

impl Server {
    async fn start(tasks: &mut JoinSet<()>) -> (Arc<Self>, Config) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let server = Arc::new(Self::default());
        let shared = Arc::clone(&server);
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let number = shared.accepted.fetch_add(1, Ordering::SeqCst);
                connections.spawn(Arc::clone(&shared).serve(stream, number));
            }
        });
        (server, Config::new(url.parse().unwrap()))
    }

    async fn serve(self: Arc<Self>, stream: TcpStream, number: usize) {
        let mut lines = BufReader::new(stream).lines();
        let mut is_watch = false;
        while let Ok(Some(line)) = lines.next_line().await {
            is_watch |= line.contains("watch=true");
            self.requests
                .fetch_add(usize::from(line.is_empty()), Ordering::SeqCst);
            if line.is_empty() && number >= self.dead_below.load(Ordering::SeqCst) {
                let rest = if is_watch {
                    "transfer-encoding: chunked\r\n\r\n3\r\n{}\n\r\n".to_owned()
                } else {
                    format!("content-length: 4\r\n\r\n{number:04}")
                };
                let response = format!("HTTP/1.1 200 OK\r\n{rest}");
                lines
                    .get_mut()
                    .write_all(response.as_bytes())
                    .await
                    .unwrap();
            }
        }
    }

    async fn has_received(&self, requests: usize) {
        while self.requests.load(Ordering::SeqCst) < requests {
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Returns the number of the first connection that will work.
    fn lose_power(&self) -> usize {
        let accepted = self.accepted.load(Ordering::SeqCst);
        self.dead_below.store(accepted, Ordering::SeqCst);
        accepted
    }
}

fn get(path: &str) -> Request<Vec<u8>> {
    Request::get(path).body(Vec::new()).unwrap()
}

async fn connection(client: &Client) -> usize {
    let text = timeout(PATIENCE, client.request_text(get("/"))).await;
    text.expect("a dead connection was reused")
        .unwrap()
        .parse()
        .unwrap()
}

#[tokio::test]
async fn one_hung_request_discards_every_connection_and_ends_the_watches() {
    let mut tasks = JoinSet::new();
    let (server, config) = Server::start(&mut tasks).await;
    let generation = Generation::default();
    let hangs = Pool::client(&config, &generation, true).unwrap();
    let other = Pool::client(&config, &generation, false).unwrap();
    let mut watch = Box::pin(other.request_stream(get("/?&watch=true")).await.unwrap());
    let mut event = [0; 3];
    watch.read_exact(&mut event).await.unwrap();
    connection(&other).await;

    // Every connection hangs until the request is abandoned.
    server.dead_below.store(usize::MAX, Ordering::SeqCst);
    assert!(
        timeout(HUNG_AFTER * 2, hangs.request_text(get("/")))
            .await
            .is_err()
    );
    let first_alive = server.lose_power();

    assert!(connection(&other).await >= first_alive);
    assert!(connection(&hangs).await >= first_alive);
    let end = timeout(PATIENCE, watch.read(&mut event)).await;
    assert_eq!(end.expect("the watch stayed open").unwrap(), 0);
}

#[tokio::test]
async fn a_client_that_may_wait_for_webhooks_discards_nothing() {
    let mut tasks = JoinSet::new();
    let (server, config) = Server::start(&mut tasks).await;
    let generation = Generation::default();
    let discarded = generation.current().replaced;
    let client = Pool::client(&config, &generation, false).unwrap();
    server.dead_below.store(usize::MAX, Ordering::SeqCst);
    assert!(
        timeout(HUNG_AFTER * 2, client.request_text(get("/")))
            .await
            .is_err()
    );
    assert!(!discarded.is_cancelled());
}

#[tokio::test]
async fn after_the_loss_of_a_server_a_read_is_repeated_and_a_write_fails() {
    let mut tasks = JoinSet::new();
    let (server, config) = Server::start(&mut tasks).await;
    let generation = Generation::default();
    let client = Pool::client(&config, &generation, true).unwrap();
    let mut watch = Box::pin(client.request_stream(get("/?&watch=true")).await.unwrap());
    let mut event = [0; 3];
    watch.read_exact(&mut event).await.unwrap();

    server.dead_below.store(usize::MAX, Ordering::SeqCst);
    let write = Request::put("/").body(Vec::new()).unwrap();
    let loss = async {
        server.has_received(3).await;
        // A hung request ends the generation first, which must not hide the loss from these two.
        generation.current().replaced.cancel();
        generation.current();
        let first_alive = server.lose_power();
        generation.server_lost();
        first_alive
    };
    let write = timeout(PATIENCE, client.request_text(write));
    let (read, write, first_alive) = tokio::join!(connection(&client), write, loss);

    assert!(read >= first_alive);
    write.expect("the write kept waiting").unwrap_err();
    assert_eq!(server.requests.load(Ordering::SeqCst), 4);
    let end = timeout(PATIENCE, watch.read(&mut event)).await;
    assert_eq!(end.expect("the watch stayed open").unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_watch_whose_server_dies_inside_an_event_ends_too() {
    let server = tower::service_fn(|_: Request<Body>| async {
        let half = stream::iter([Ok::<_, BoxError>(Frame::data(Bytes::from("{")))]);
        Ok::<_, BoxError>(Response::new(StreamBody::new(
            half.chain(stream::pending()),
        )))
    });
    let client = Client::new(server, "default");
    let response = client.send(get("/").map(Body::from)).await.unwrap();
    let replaced = CancellationToken::new();
    let mut watch = until(response.into_body(), replaced.clone());
    watch.frame().await.unwrap().unwrap();
    replaced.cancel();
    let began = Instant::now();
    assert!(timeout(PATIENCE, watch.frame()).await.unwrap().is_none());
    assert_eq!(began.elapsed(), FINISH_WITHIN);
}
