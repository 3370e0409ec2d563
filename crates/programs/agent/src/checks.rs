//! What an agent checks on its own node: its kubelet and its path to the API server.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use swimlet_mesh::Input as MeshInput;
use swimlet_process::catalogue;
use swimlet_protocol::{Check, NodeName, SelfReport};
use swimlet_roles::{Looked, MemberInput, SELF_CHECK_TIMEOUT, SelfCheckInput, SelfCheckOutput};
use swimlet_transport::{ProofClient, check_healthz, check_kubelet_port, check_tcp};
use tokio::time::{Instant, sleep_until, timeout};

use crate::config::AgentConfig;
use crate::proof::Prover;
use swimlet_member::{Handle, Seed};

/// For looking the API server's name up.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Between two of these look-ups: while the API server is away, every node looks for it each 2 s.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(30);

/// The checks of this node.
pub struct SelfChecks {
    healthz: SocketAddr,
    port: SocketAddr,
    node: NodeName,
    api: Option<ApiPath>,
    proof_token: Option<PathBuf>,
}

/// The way to the API server.
struct ApiPath {
    name: Seed,
    /// Where its name leads, the one that answered last in front.
    addresses: Vec<SocketAddr>,
    looked_up: Option<Instant>,
}

impl SelfChecks {
    /// The checks of the node that `config` describes.
    pub(crate) fn new(config: &AgentConfig) -> Self {
        let host = config
            .member
            .advertise
            .first()
            .map_or(IpAddr::from([127, 0, 0, 1]), SocketAddr::ip);
        Self::of(
            config.member.identity.name.clone(),
            config.kubelet_healthz,
            SocketAddr::new(host, config.kubelet_port.get()),
            config.api_server.clone(),
        )
        .with_proof_token(config.proof_token.clone())
    }

    /// The checks of a node that is given piece by piece.
    pub fn of(node: NodeName, healthz: SocketAddr, port: SocketAddr, api: Option<Seed>) -> Self {
        Self {
            healthz,
            port,
            node,
            api: api.map(ApiPath::to),
            proof_token: None,
        }
    }

    /// Sets the file with the token for the proof check. Without one, that check never passes.
    #[must_use]
    pub fn with_proof_token(mut self, file: Option<PathBuf>) -> Self {
        self.proof_token = file;
        self
    }

    /// Returns the proof check, which runs as a task of its own.
    pub(crate) fn prover(&self) -> Prover {
        let token = self.proof_token.clone();
        Prover::new(token.map(|token| ProofClient::new(self.port, token)))
    }

    /// Checks and reports again and again. Never returns.
    pub(crate) async fn run(mut self, member: Handle) {
        let clock = member.clock();
        let mut checks = swimlet_roles::SelfChecks::new(clock.now(), member.key());
        loop {
            while let Some(output) = checks.poll() {
                match output {
                    SelfCheckOutput::Look => {
                        let looked = self.look().await;
                        checks.handle(clock.now(), SelfCheckInput::Looked(looked));
                    }
                    SelfCheckOutput::Glance { api } => {
                        let (healthz, api) = tokio::join!(
                            check_healthz(self.healthz, SELF_CHECK_TIMEOUT),
                            is_open(self.api.as_mut().filter(|_| api)),
                        );
                        checks.handle(clock.now(), SelfCheckInput::Glanced { healthz, api });
                    }
                    SelfCheckOutput::Report(report) => {
                        show(&report);
                        member
                            .feed(MemberInput::Mesh(MeshInput::SelfReport(report)))
                            .await;
                    }
                }
            }
            // No look is under way here, so the next one is due some time.
            let due = checks.next_wake().unwrap_or_else(|| clock.now());
            sleep_until(clock.instant(due)).await;
            checks.handle(clock.now(), SelfCheckInput::Wake);
        }
    }

    async fn look(&mut self) -> Looked {
        let (healthz, port, api) = tokio::join!(
            check_healthz(self.healthz, SELF_CHECK_TIMEOUT),
            check_kubelet_port(self.port, Some(&self.node), SELF_CHECK_TIMEOUT),
            is_open(self.api.as_mut()),
        );
        Looked { healthz, port, api }
    }
}

/// `None` where there is no way to try.
async fn is_open(path: Option<&mut ApiPath>) -> Option<bool> {
    Some(path?.is_open().await)
}

fn show(report: &SelfReport) {
    for (check, standing) in [
        ("kubelet_healthz", report.kubelet_healthz),
        ("kubelet_port", report.kubelet_port),
        ("api", report.api),
    ] {
        let passing = f64::from(u8::from(standing == Check::Passing));
        metrics::gauge!(catalogue::SELF_CHECK, "check" => check).set(passing);
    }
}

impl ApiPath {
    const fn to(name: Seed) -> Self {
        Self {
            name,
            addresses: Vec::new(),
            looked_up: None,
        }
    }

    /// Whether the API server takes a TCP connection. Its name is looked up where none of the known addresses
    /// does.
    async fn is_open(&mut self) -> bool {
        self.reach().await || (self.look_up().await && self.reach().await)
    }

    async fn reach(&mut self) -> bool {
        for index in 0..self.addresses.len() {
            if check_tcp(self.addresses[index], SELF_CHECK_TIMEOUT).await {
                self.addresses.swap(0, index);
                return true;
            }
        }
        false
    }

    /// Whether it leads elsewhere now.
    async fn look_up(&mut self) -> bool {
        let is_early = |last: Instant| last.elapsed() < LOOKUP_INTERVAL;
        if self.looked_up.is_some_and(is_early) {
            return false;
        }
        self.looked_up = Some(Instant::now());
        let lookup = tokio::net::lookup_host((self.name.host.as_str(), self.name.port));
        let Ok(Ok(found)) = timeout(LOOKUP_TIMEOUT, lookup).await else {
            return false;
        };
        let found: Vec<_> = found.collect();
        let is_new = found
            .iter()
            .any(|address| !self.addresses.contains(address));
        if is_new {
            self.addresses = found;
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// Guards cluster DNS: every node looks for the API server at once while that is away, each 2 s.
    #[tokio::test]
    async fn the_api_servers_name_is_looked_up_when_it_moved_and_rarely() {
        let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let here = server.local_addr().expect("bound");
        let gone = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let elsewhere = gone.local_addr().expect("bound");
        drop(gone);
        let mut path = ApiPath::to(Seed {
            host: "localhost".to_owned(),
            port: here.port(),
        });
        path.addresses = vec![elsewhere];
        assert!(path.is_open().await);
        assert_eq!(path.addresses.first(), Some(&here));

        path.addresses = vec![elsewhere];
        assert!(!path.is_open().await, "it was looked up a moment ago");
    }
}
