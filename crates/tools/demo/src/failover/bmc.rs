//! A simulated machine, and its BMC: as much of Redfish as the fencer uses, over TLS on loopback.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::serve::Listener;
use axum::{Json, Router};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};
use swimlet_member::Tasks;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// The machine's SMBIOS UUID.
pub(super) const UUID: &str = "00112233-4455-6677-8899-aabbccddeeff";
const SYSTEM: &str = "/redfish/v1/Systems/1";
const RESET: &str = "/redfish/v1/Systems/1/Actions/ComputerSystem.Reset";
/// How long the machine keeps running after the BMC has accepted `ForceOff`.
const POWER_OFF_TIME: Duration = Duration::from_secs(2);
const BOOT_TIME: Duration = Duration::from_secs(7);
/// Handshakes run one at a time, so a stalled one must end.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// The machine's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Power {
    On,
    PoweringOff,
    Off,
    Booting,
}

pub(super) struct Machine {
    /// The Redfish URL of the system.
    pub(super) url: String,
    /// The BMC's self-signed certificate, in PEM.
    pub(super) certificate: String,
    /// The state, with the BMC's commands applied.
    commanded: watch::Sender<Power>,
    /// The state that [`step`](Self::step) returned last, and when.
    power: Power,
    since: Instant,
}

impl Machine {
    /// Starts the BMC of a running machine. It accepts any credentials.
    pub(super) async fn start(tasks: &mut Tasks) -> anyhow::Result<Self> {
        let certified = rcgen::generate_simple_self_signed(["bmc".to_owned()])?;
        let key = PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
        let config = ServerConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![certified.cert.der().clone()], key.into())?;
        let tcp = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let url = format!("https://{}{SYSTEM}", tcp.local_addr()?);
        let commanded = watch::Sender::new(Power::On);
        let routes = Router::new()
            .route(SYSTEM, get(system))
            .route(RESET, post(reset))
            .with_state(commanded.clone());
        let listener = TlsListener(tcp, Arc::new(config).into());
        tasks.spawn("BMC", async { drop(axum::serve(listener, routes).await) });
        Ok(Self {
            url,
            certificate: certified.cert.pem(),
            commanded,
            power: Power::On,
            since: Instant::now(),
        })
    }

    pub(super) fn power(&self) -> Power {
        self.power
    }

    /// Returns the new state, if it has changed. The BMC reports `Off` only after this has.
    pub(super) fn step(&mut self) -> Option<Power> {
        let next = match (self.power, self.since.elapsed()) {
            (Power::PoweringOff, time) if time >= POWER_OFF_TIME => Power::Off,
            (Power::Booting, time) if time >= BOOT_TIME => Power::On,
            _ => Some(*self.commanded.borrow()).filter(|commanded| *commanded != self.power)?,
        };
        (self.power, self.since) = (next, Instant::now());
        self.commanded.send_replace(next);
        Some(next)
    }
}

async fn system(State(power): State<watch::Sender<Power>>) -> Json<Value> {
    let state = match *power.borrow() {
        Power::On | Power::Booting => "On",
        Power::PoweringOff => "PoweringOff",
        Power::Off => "Off",
    };
    Json(json!({
        "UUID": UUID,
        "PowerState": state,
        "Actions": {"#ComputerSystem.Reset": {"target": RESET}},
    }))
}

async fn reset(State(power): State<watch::Sender<Power>>, Json(body): Json<Value>) -> StatusCode {
    let mut code = StatusCode::NO_CONTENT;
    power.send_modify(|power| match (body["ResetType"].as_str(), *power) {
        (Some("ForceOff"), Power::On | Power::Booting) => *power = Power::PoweringOff,
        (Some("On"), Power::Off) => *power = Power::Booting,
        _ => code = StatusCode::CONFLICT,
    });
    code
}

struct TlsListener(TcpListener, TlsAcceptor);

impl Listener for TlsListener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        loop {
            let (stream, peer) = Listener::accept(&mut self.0).await;
            // The fencer reports a failed handshake in the fence's message.
            if let Ok(Ok(stream)) = timeout(HANDSHAKE_TIMEOUT, self.1.accept(stream)).await {
                return (stream, peer);
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
