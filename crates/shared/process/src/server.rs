//! The HTTP server behind every role's TCP port, and its limits.
//!
//! Anyone who reaches a port can connect. A connection costs at most about 250 KB, the kernel's
//! buffers included, so a full listener takes half of the smallest memory limit, 64 MiB.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use axum::Router;
use axum::serve::Listener;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{self, AsyncReadExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use crate::catalogue::HTTP_REFUSED;

/// Four times the long polls that an aggregator allows. Other requests take milliseconds.
const CONNECTIONS_MAX: usize = 128;
/// A token for `/v1` has up to 8 KiB, and proxies and browsers add headers of their own.
const HEAD_BYTES_MAX: usize = 32 * 1024;
/// Clients send the head at once, so this allows for four retransmissions.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// Covers the body and the response too. Every client of ours gives up sooner.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// Serves one request on each connection, until the future is dropped.
///
/// A full listener still accepts, and closes the oldest connection of the address that has the most.
/// A flood therefore displaces only itself. Room for loopback would not be enough: the kubelet probes
/// a fencer from an address of its node, and Prometheus and `/v1` must work too.
pub async fn serve(mut listener: TcpListener, router: Router) -> ! {
    let mut tasks = JoinSet::new();
    let mut open: Vec<(IpAddr, AbortHandle)> = Vec::new();
    loop {
        tokio::select! {
            biased;
            Some(_) = tasks.join_next() => {}
            // A displaced connection frees its memory before the next one is accepted.
            (stream, peer) = Listener::accept(&mut listener), if tasks.len() <= CONNECTIONS_MAX => {
                open.retain(|(_, task)| !task.is_finished());
                open.push((peer.ip(), tasks.spawn(connection(stream, router.clone()))));
                if open.len() > CONNECTIONS_MAX {
                    displace(&mut open);
                }
            }
        }
    }
}

/// Closes the oldest connection of the address that has the most. `open` starts with the oldest.
fn displace(open: &mut Vec<(IpAddr, AbortHandle)>) {
    let mut counts = HashMap::<IpAddr, usize>::new();
    for (peer, _) in &*open {
        *counts.entry(*peer).or_default() += 1;
    }
    let most = counts.values().max();
    if let Some(index) = open.iter().position(|(peer, _)| counts.get(peer) == most) {
        open.remove(index).1.abort();
        count("too_many_connections");
    }
}

async fn connection(mut stream: TcpStream, router: Router) {
    // After an ordinary close, the kernel would keep an unread response for minutes, and charge it to
    // this container. This fails only if the peer is already gone.
    let _ = stream.set_zero_linger();
    let exchange = async {
        let served = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .max_header_size(HEAD_BYTES_MAX)
            .max_buf_size(HEAD_BYTES_MAX)
            // Otherwise a client that reads nothing could queue megabytes of responses.
            .keep_alive(false)
            .serve_connection(TokioIo::new(&mut stream), TowerToHyperService::new(router))
            .await;
        match served {
            Ok(()) => {}
            Err(error) if error.is_parse_too_large() => count("head_too_large"),
            Err(error) if error.is_parse() => count("malformed"),
            Err(error) if error.is_timeout() => {
                // No response is waiting. A reset would end `kubectl port-forward`, and browsers open spare connections.
                let _ = socket2::SockRef::from(&stream).set_linger(None);
                return count("timeout");
            }
            Err(_) => return,
        }
        // Closing discards what is unsent, so the client closes first.
        let mut rest = (&mut stream).take(HEAD_BYTES_MAX as u64);
        let _ = io::copy(&mut rest, &mut io::sink()).await;
    };
    if timeout(CONNECTION_TIMEOUT, exchange).await.is_err() {
        count("timeout");
    }
}

fn count(reason: &'static str) {
    metrics::counter!(HTTP_REFUSED, "reason" => reason).increment(1);
}

#[cfg(test)]
mod tests;
