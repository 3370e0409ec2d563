use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};

use axum::routing::get;
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::net::TcpSocket;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use super::*;

const UNFINISHED: &str = "GET / HTTP/1.1\r\nX: ";
const LARGE_BYTES: usize = 8 << 20;

/// A blocking client. The paused clock moves only when the client advances it.
struct Client(SocketAddr);

impl Client {
    /// Connects from 127.0.0.`host`, and sends `text`.
    fn send(&self, host: u8, text: &str) -> std::net::TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        let stream = Handle::current().block_on(socket.connect(self.0));
        let mut stream = stream.unwrap().into_std().unwrap();
        stream.set_nonblocking(false).unwrap();
        let patience = Some(Duration::from_secs(60));
        stream.set_read_timeout(patience).unwrap();
        stream.write_all(text.as_bytes()).unwrap();
        stream
    }

    /// Returns once the server has started on all earlier connections.
    fn probe(&self, host: u8) {
        let response = read(self.send(host, "GET / HTTP/1.1\r\n\r\n"));
        assert!(response.unwrap().starts_with("HTTP/1.1 200"));
    }

    fn advance(&self, time: Duration) {
        self.probe(1);
        Handle::current().block_on(tokio::time::advance(time));
    }
}

fn read(mut stream: std::net::TcpStream) -> Result<String, ErrorKind> {
    let mut text = String::new();
    let read = stream.read_to_string(&mut text);
    read.map(|_| text).map_err(|error| error.kind())
}

/// Runs the client against a server, and returns the labels and values of the refusals.
async fn refusals(client: impl FnOnce(Client) + Send + 'static) -> Vec<String> {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _installed = metrics::set_default_local_recorder(&recorder);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let router = Router::new()
        .route("/", get(async || "ok"))
        .route("/large", get(async || "a".repeat(LARGE_BYTES)))
        .route("/never", get(std::future::pending::<()>));
    tokio::select! {
        never = serve(listener, router) => match never {},
        ended = spawn_blocking(move || client(Client(address))) => ended.unwrap(),
    }
    let page = recorder.handle().render();
    let lines = page.lines().filter_map(|it| it.strip_prefix(HTTP_REFUSED));
    lines.map(str::to_owned).collect()
}

#[tokio::test(start_paused = true)]
async fn a_flood_displaces_only_its_own_connections() {
    let counted = refusals(|client| {
        let mut slow = client.send(2, UNFINISHED);
        let flood = (0..CONNECTIONS_MAX + 9).map(|_| client.send(3, UNFINISHED));
        let mut flood: Vec<_> = flood.collect();
        for oldest in flood.drain(..10) {
            assert_eq!(read(oldest), Err(ErrorKind::ConnectionReset));
        }
        // A client that shares the flood's address is served too.
        client.probe(3);
        slow.write_all(b"a\r\n\r\n").unwrap();
        assert!(read(slow).unwrap().starts_with("HTTP/1.1 200"));
    });
    assert_eq!(counted.await, [r#"{reason="too_many_connections"} 11"#]);
}

#[tokio::test(start_paused = true)]
async fn a_head_is_served_up_to_its_limit() {
    let counted = refusals(|client| {
        let padding = "a".repeat(HEAD_BYTES_MAX - UNFINISHED.len() - 4);
        for (excess, status) in [("", "HTTP/1.1 200"), ("a", "HTTP/1.1 431")] {
            let head = format!("{UNFINISHED}{padding}{excess}\r\n\r\n");
            assert!(read(client.send(1, &head)).unwrap().starts_with(status));
        }
        client.probe(1);
    });
    assert_eq!(counted.await, [r#"{reason="head_too_large"} 1"#]);
}

#[tokio::test(start_paused = true)]
async fn a_malformed_request_is_counted() {
    let counted = refusals(|client| {
        let response = read(client.send(1, "\0\r\n\r\n"));
        assert!(response.unwrap().starts_with("HTTP/1.1 400"));
        client.probe(1);
    });
    assert_eq!(counted.await, [r#"{reason="malformed"} 1"#]);
}

#[tokio::test(start_paused = true)]
async fn a_silent_client_and_an_unfinished_head_time_out_without_a_reset() {
    let counted = refusals(|client| {
        let streams = ["", UNFINISHED].map(|text| client.send(1, text));
        client.advance(HEAD_TIMEOUT * 2);
        assert_eq!(streams.map(read), [const { Ok(String::new()) }; 2]);
    });
    assert_eq!(counted.await, [r#"{reason="timeout"} 2"#]);
}

/// The reset shows that the kernel has dropped the rest of the response.
#[tokio::test(start_paused = true)]
async fn an_unfinished_exchange_is_reset() {
    refusals(|client| {
        let [pending, unread] =
            ["never", "large"].map(|path| client.send(1, &format!("GET /{path} HTTP/1.1\r\n\r\n")));
        client.advance(CONNECTION_TIMEOUT * 2);
        assert_eq!(read(pending), Err(ErrorKind::ConnectionReset));
        client.probe(1);
        assert_eq!(read(unread).err(), Some(ErrorKind::ConnectionReset));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_connection_gets_one_whole_response() {
    let counted = refusals(|client| {
        let requests = "GET /large HTTP/1.1\r\n\r\n".repeat(2);
        let response = read(client.send(1, &requests)).unwrap();
        assert_eq!(
            response.split_once("\r\n\r\n").unwrap().1.len(),
            LARGE_BYTES
        );
    });
    assert!(counted.await.is_empty());
}
