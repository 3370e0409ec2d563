//! Opens connections that do not wait for a dead API server.
//!
//! A Service or a load balancer keeps sending some new connections to a dead server for up to 25 s.
//! So a slow attempt is raced by further ones to the same address, much as in RFC 8305. TCP connects
//! race closely, because they cost a server almost nothing. Whole TLS handshakes race too, because a load
//! balancer accepts a connection before it has reached a server.

use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use http::Uri;
use http::uri::Scheme;
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use kube::client::{Body, ConfigExt};
use kube::{Client, Config};
use swimlet_kube_logic::{Race, SILENT_AFTER, TCP_RACE, TLS_RACE};
use tokio::time::{Instant, sleep_until};
use tower::{BoxError, Service, ServiceBuilder, ServiceExt};

/// The idle time before the first TCP keepalive probe, and between probes. Four in a row must be lost.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(1);

/// Builds a client with its own connection pool.
pub(super) fn client(config: &Config) -> Result<Client, kube::Error> {
    if config.proxy_url.is_some() {
        // kube does not export its proxy connectors.
        return Client::try_from(config.clone());
    }
    let mut config = config.clone();
    if config.cluster_url.scheme() == Some(&Scheme::HTTP) {
        // Otherwise kube loads the system's CA certificates, and fails if there are none.
        config.root_cert = Some(Vec::new());
    }
    let tls = config.rustls_https_connector_with_connector(Racing(tcp(), TCP_RACE))?;
    let mut connector = TimeoutConnector::new(Racing(tls, TLS_RACE));
    connector.set_connect_timeout(config.connect_timeout);
    connector.set_read_timeout(config.read_timeout);
    connector.set_write_timeout(config.write_timeout);
    connector.set_reset_reader_on_write(config.reset_reader_on_write);
    let http: legacy::Client<_, Body> = legacy::Builder::new(TokioExecutor::new()).build(connector);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(http);
    Ok(Client::new(service, config.default_namespace))
}

fn tcp() -> HttpConnector {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_keepalive(Some(KEEPALIVE_EVERY));
    tcp.set_keepalive_interval(Some(KEEPALIVE_EVERY));
    // This replaces the count of probes, and also limits the wait for unacknowledged data.
    #[cfg(target_os = "linux")]
    tcp.set_tcp_user_timeout(Some(SILENT_AFTER));
    tcp
}

/// A connector that races attempts of another.
#[derive(Clone)]
struct Racing<C>(C, Race);

impl<C> Service<Uri> for Racing<C>
where
    C: Service<Uri, Response: Send, Error: Send, Future: Send> + Clone + Send + 'static,
{
    type Response = C::Response;
    type Error = C::Error;
    type Future = BoxFuture<'static, Result<C::Response, C::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), C::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, address: Uri) -> Self::Future {
        let Self(connector, race) = self.clone();
        let winner = async move {
            let began = Instant::now();
            let mut starts = race.starts().skip(1).map(|after| began + after);
            let mut attempts = FuturesUnordered::new();
            attempts.push(connector.clone().oneshot(address.clone()));
            loop {
                let start = starts.next();
                tokio::select! {
                    biased;
                    Some(result) = attempts.next() => {
                        let retries = race.retries_failure && start.is_some();
                        if result.is_ok() || (attempts.is_empty() && !retries) {
                            return result;
                        }
                    }
                    () = sleep_until(start.unwrap_or(began)), if start.is_some() => {}
                }
                if start.is_some() {
                    attempts.push(connector.clone().oneshot(address.clone()));
                }
            }
        };
        winner.boxed()
    }
}

#[cfg(test)]
mod tests;
