//! A client inside the cluster that sends requests to a Service at a fixed rate.

use std::net::SocketAddr;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Result;
use swimlet_rig::{Node, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

use crate::world::SOON;

const INTERVAL: Duration = Duration::from_millis(100);
/// Just under TCP's first retransmission, so that a request is sent to one endpoint only.
const TIMEOUT: Duration = Duration::from_millis(900);
/// With one dead endpoint of three, all requests of this period succeed once in 200,000 times.
const BASELINE: Duration = Duration::from_secs(3);

/// Ten HTTP requests a second, each on a new connection, from a node's network.
pub struct Traffic {
    stop: oneshot::Sender<()>,
    client: JoinHandle<Result<Vec<Request>>>,
}

/// One request of [`Traffic`].
#[derive(Debug)]
pub struct Request {
    /// When it was sent.
    pub sent: Instant,
    /// Whether it got no response in time.
    pub failed: bool,
}

impl Traffic {
    /// Starts requests that time out within a second.
    #[must_use]
    pub fn start(from: &Node, service: SocketAddr) -> Self {
        Self::with_timeout(from, service, TIMEOUT)
    }

    /// Starts requests that wait this long for their response.
    #[must_use]
    pub fn with_timeout(from: &Node, service: SocketAddr, limit: Duration) -> Self {
        let (stop, stopped) = oneshot::channel();
        let client = from.in_network(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            Ok(runtime.block_on(send(service, limit, stopped)))
        });
        Self {
            stop,
            client: client.unwrap(),
        }
    }

    /// Waits until all requests succeed for a while.
    pub async fn wait_until_served(from: &Node, service: SocketAddr) {
        eventually(2 * SOON, "all requests to succeed", async || {
            let traffic = Self::start(from, service);
            sleep(BASELINE).await;
            let requests = tokio::task::spawn_blocking(|| traffic.finish()).await?;
            Ok(requests.iter().all(|request| !request.failed).then_some(()))
        })
        .await
        .unwrap();
    }

    /// Waits for the requests in flight, and returns all.
    #[must_use]
    pub fn finish(self) -> Vec<Request> {
        drop(self.stop);
        self.client.join().unwrap().unwrap()
    }
}

async fn send(
    service: SocketAddr,
    limit: Duration,
    mut stopped: oneshot::Receiver<()>,
) -> Vec<Request> {
    let mut requests = JoinSet::new();
    let mut ticks = interval(INTERVAL);
    loop {
        tokio::select! {
            _ = &mut stopped => return requests.join_all().await,
            _ = ticks.tick() => requests.spawn(async move {
                let sent = Instant::now();
                let answer = timeout(limit, get(service)).await;
                let is_answered = matches!(answer, Ok(Ok(text)) if text.starts_with("HTTP/"));
                Request { sent, failed: !is_answered }
            }),
        };
    }
}

async fn get(service: SocketAddr) -> Result<String> {
    let (mut stream, mut text) = (TcpStream::connect(service).await?, String::new());
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    stream.read_to_string(&mut text).await?;
    Ok(text)
}
