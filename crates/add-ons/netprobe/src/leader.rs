//! The leading aggregator's endpoint for probes, which runs the [`Analyzer`].

use std::net::SocketAddr;

use swimlet_podnet::{Analyzer, AnalyzerInput, AnalyzerOutput, Finding};
use swimlet_process::{Clock, random_seed};
use swimlet_protocol::{Identity, Role};
use swimlet_transport::{
    Config, Credentials, Enrolment, Event, OpaqueEvent, OpaqueReceiver, Revocations, StartError,
    Transport,
};
use tokio::sync::mpsc;
use tokio::time::sleep_until;

use crate::transport_config;

/// The most links at once. Probes connect only to report, and a few stay as verifiers.
const LINKS_MAX: usize = 2_048;

/// What the endpoint is started with.
#[derive(Clone)]
pub struct Spec {
    /// The identity in its certificate; see [`crate::identity_for`].
    pub identity: Identity,
    /// The UDP addresses to listen on.
    pub bind: Vec<SocketAddr>,
    /// Its certificate, key and CA bundle.
    pub credentials: Credentials,
    /// Receives the probes' certificate requests; `None` refuses them.
    pub enrolments: Option<mpsc::Sender<Enrolment>>,
    /// The deleted Nodes, whose probes are refused.
    pub revocations: Revocations,
    /// The analyzer's clock.
    pub clock: Clock,
}

/// A change of the findings.
#[derive(Clone, Debug)]
pub enum Change {
    /// A finding was confirmed.
    Raised(Finding),
    /// A finding no longer holds.
    Cleared(Finding),
}

/// A bound endpoint and its analyzer.
pub struct Leader {
    analyzer: Analyzer,
    clock: Clock,
    transport: Transport,
    events: OpaqueReceiver,
}

impl Leader {
    /// Binds the endpoint.
    ///
    /// # Errors
    /// If the port is in use, or the credentials are unusable.
    pub async fn start(spec: Spec) -> Result<Self, StartError> {
        let config = Config {
            links_max: LINKS_MAX,
            enrolments: spec.enrolments,
            revocations: spec.revocations,
            ..transport_config(spec.identity, spec.bind)
        };
        let (transport, events) = Transport::start_opaque(config, spec.credentials).await?;
        Ok(Self {
            analyzer: Analyzer::new(random_seed(), spec.clock.now()),
            clock: spec.clock,
            transport,
            events,
        })
    }

    /// Passes a change of the roster to the analyzer.
    pub fn handle(&mut self, input: AnalyzerInput) {
        self.analyzer.handle(self.clock.now(), input);
    }

    /// Returns the analyzer, for its findings and statistics.
    #[must_use]
    pub const fn analyzer(&self) -> &Analyzer {
        &self.analyzer
    }

    /// Serves the probes until the findings change; `None` if the transport failed. Cancel safe.
    pub async fn next(&mut self) -> Option<Change> {
        loop {
            while let Some(output) = self.analyzer.poll() {
                match output {
                    AnalyzerOutput::Send { to, bytes } => {
                        // The transport counts a failure, and the probe repeats its request.
                        let _ = self.transport.send_opaque(to, bytes);
                    }
                    AnalyzerOutput::Close { peer } => self.transport.close(peer),
                    AnalyzerOutput::Raised(finding) => return Some(Change::Raised(finding)),
                    AnalyzerOutput::Cleared(finding) => return Some(Change::Cleared(finding)),
                }
            }
            let wake = self.clock.instant(self.analyzer.next_wake());
            let input = tokio::select! {
                () = self.transport.stopped() => return None,
                event = self.events.recv() => input_of(event?),
                () = sleep_until(wake) => Some(AnalyzerInput::Tick),
            };
            if let Some(input) = input {
                self.handle(input);
            }
        }
    }

    /// Closes all links, so that the probes look for the next leader at once.
    pub async fn shutdown(self) {
        self.transport.shutdown().await;
    }
}

fn input_of(event: OpaqueEvent) -> Option<AnalyzerInput> {
    match event {
        OpaqueEvent::Datagram { from, bytes } => Some(AnalyzerInput::Datagram { from, bytes }),
        OpaqueEvent::Link(Event::LinkUp { peer, .. }) if peer.role == Role::Agent => {
            Some(AnalyzerInput::LinkUp { peer: peer.key() })
        }
        OpaqueEvent::Link(Event::LinkDown { peer, .. }) => Some(AnalyzerInput::LinkDown { peer }),
        OpaqueEvent::Link(_) => None,
    }
}
