//! The server and the client in each of the drill's pods.
//!
//! A request is one byte, and the answer is 1 from the target and 0 from any other pod. The client
//! reports through its log, because firewalls often keep the API server from a pod's ports.

use std::cell::RefCell;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Arg, ArgMatches, Command, value_parser};
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use serde_json::json;
use swimlet_process::print_text;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{Instant, sleep, timeout};

/// Requests reach the dead endpoint at random. With six endpoints, the last failure is over a
/// second before the outage's end in one drill of 80,000 for each client.
const REQUEST_INTERVAL: Duration = Duration::from_millis(15);
/// Just under TCP's first retransmission, so that a request goes to one endpoint only.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(900);
const LOG_INTERVAL: Duration = Duration::from_millis(200);
/// Used in turn. The kernel would soon reuse the port of a failed request, whose conntrack entry
/// leads to the dead pod for two more minutes, and the last failure would be a matter of chance.
const SOURCE_PORTS: Range<u16> = 12_000..30_000;
/// Six clients have at most 61 connections each. Any more wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 512;

/// One line of the log, which supersedes all earlier ones. Times are seconds since the client started.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub(super) struct Sample {
    pub(super) now: f64,
    /// When the target last answered.
    pub(super) answered: f64,
    /// When the last failed request was sent.
    pub(super) failed: f64,
    pub(super) connection: Connection,
}

/// The connection that the client keeps open to the target. Like gRPC's, it has no timeout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
pub(super) enum Connection {
    #[default]
    NotYet,
    Open,
    Closed,
    /// It was closed, and another pod answered at this time.
    Recovered(f64),
}

pub(super) fn command() -> Command {
    Command::new("drill-pod").hide(true).args(
        [
            Arg::new("service").value_parser(value_parser!(SocketAddr)),
            Arg::new("seconds").value_parser(value_parser!(u64)),
            Arg::new("target").value_parser(value_parser!(bool)),
        ]
        .map(|argument| argument.required(true)),
    )
}

/// Runs the hidden subcommand `drill-pod` until its time is up.
pub async fn run(flags: &ArgMatches) -> Result<()> {
    let service: SocketAddr = *flags.get_one("service").context("no Service is given")?;
    let lifetime = Duration::from_secs(*flags.get_one("seconds").context("no time is given")?);
    let listener = TcpListener::bind((any_address(service), service.port())).await;
    let listener = listener.context("cannot listen on the Service's port")?;
    let log = |sample| print_text(&format!("{}\n", json!(sample)));
    tokio::select! {
        () = serve(&listener, flags.get_flag("target")) => {}
        () = send_requests(service, log) => {}
        () = sleep(lifetime) => {}
    }
    Ok(())
}

pub(super) async fn serve(listener: &TcpListener, is_target: bool) {
    let accepted = stream::repeat(()).then(|()| listener.accept());
    let answer = async |accepted: io::Result<(TcpStream, _)>| {
        let Ok((mut peer, _)) = accepted else {
            return sleep(REQUEST_TIMEOUT).await;
        };
        while peer.read_u8().await.is_ok() && peer.write_u8(is_target.into()).await.is_ok() {}
    };
    accepted.for_each_concurrent(CONNECTIONS_MAX, answer).await;
}

/// Sends each request on a new connection, and keeps the first one that reaches the target.
pub(super) async fn send_requests(service: SocketAddr, log: impl Fn(Sample)) {
    let (start, state) = (Instant::now(), RefCell::new(Sample::default()));
    let now = || start.elapsed().as_secs_f64();
    let send = async |port| {
        let sent = now();
        // Like an application's, the open connection gets an ephemeral port. On some data planes,
        // the cleaner has no other sign that this side opened it.
        let may_stay_open = state.borrow().connection == Connection::NotYet;
        let port = if may_stay_open { 0 } else { port };
        let answer = timeout(REQUEST_TIMEOUT, request(service, port)).await;
        let Sample {
            connection, failed, ..
        } = *state.borrow();
        match answer {
            Ok(Ok((mut target, true))) if connection != Connection::Open => {
                state.borrow_mut().connection = Connection::Open;
                while exchange(&mut target).await.is_ok() {
                    state.borrow_mut().answered = now();
                    sleep(REQUEST_INTERVAL).await;
                }
                state.borrow_mut().connection = Connection::Closed;
            }
            // After a brief outage, the open connection waits for its next retransmission.
            Ok(Ok((_, true))) => state.borrow_mut().answered = now(),
            Ok(Ok(_)) if connection == Connection::Closed => {
                state.borrow_mut().connection = Connection::Recovered(now());
            }
            Ok(Ok(_)) => {}
            // The open connection still has this port.
            Ok(Err(error)) if error.kind() == io::ErrorKind::AddrInUse => {}
            Ok(Err(_)) | Err(_) => state.borrow_mut().failed = failed.max(sent),
        }
    };
    let every = |interval| stream::repeat(interval).then(sleep);
    let ports = every(REQUEST_INTERVAL).zip(stream::iter(SOURCE_PORTS.cycle()));
    tokio::join!(
        ports.for_each_concurrent(None, |((), port)| send(port)),
        every(LOG_INTERVAL).for_each(async |()| log(Sample {
            now: now(),
            ..*state.borrow()
        })),
    );
}

async fn request(service: SocketAddr, port: u16) -> io::Result<(TcpStream, bool)> {
    let socket = match service {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.bind((any_address(service), port).into())?;
    let mut server = socket.connect(service).await?;
    let is_target = exchange(&mut server).await?;
    Ok((server, is_target))
}

/// Returns whether the target answered.
async fn exchange(server: &mut TcpStream) -> io::Result<bool> {
    server.write_u8(0).await?;
    Ok(server.read_u8().await? == 1)
}

fn any_address(family: SocketAddr) -> IpAddr {
    match family {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}
