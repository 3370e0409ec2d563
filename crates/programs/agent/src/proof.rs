//! Runs the proof check against this node's kubelet while aggregators ask for it (ADR 42).

use swimlet_member::Handle;
use swimlet_process::catalogue;
use swimlet_protocol::MemberKey;
use swimlet_roles::{PROOF_TIMEOUT, ProofCheck, ProofInput, ProofOutput};
use swimlet_transport::ProofClient;
use tokio::sync::watch;
use tokio::time::sleep_until;
use tracing::{info, warn};

/// The I/O of [`ProofCheck`].
pub(crate) struct Prover {
    /// `None` without a token file; the check then never passes.
    client: Option<ProofClient>,
    /// The result of the latest check, so that only changes are logged.
    passes: Option<bool>,
}

impl Prover {
    pub(crate) const fn new(client: Option<ProofClient>) -> Self {
        let passes = None;
        Self { client, passes }
    }

    /// Answers the aggregator that `requests` names, for ever. A request that arrives during a
    /// check is answered after it, with its result.
    pub(crate) async fn run(mut self, member: Handle, mut requests: watch::Receiver<MemberKey>) {
        let clock = member.clock();
        let mut schedule = ProofCheck::default();
        loop {
            while let Some(output) = schedule.poll() {
                match output {
                    ProofOutput::Check => {
                        let passed = self.check().await;
                        schedule.handle(clock.now(), ProofInput::Checked { passed });
                    }
                    ProofOutput::Member(input) => member.feed(input).await,
                }
            }
            let due = schedule.next_wake();
            if due.is_none() {
                self.stop();
            }
            let wake = clock.instant(due.unwrap_or_else(|| clock.now()));
            let input = tokio::select! {
                Ok(()) = requests.changed() => ProofInput::Requested { by: *requests.borrow() },
                () = sleep_until(wake), if due.is_some() => ProofInput::Wake,
                // The agent is shutting down.
                else => std::future::pending().await,
            };
            schedule.handle(clock.now(), input);
        }
    }

    async fn check(&mut self) -> bool {
        let result = match &mut self.client {
            Some(client) => client
                .check(PROOF_TIMEOUT)
                .await
                .map_err(|error| error.to_string()),
            None => Err("the setting proof-token-file is not set".to_owned()),
        };
        let passed = result.is_ok();
        if self.passes.replace(passed) != Some(passed) {
            match result {
                Ok(()) => info!("proof check passes: the kubelet reaches the API server"),
                Err(error) => warn!(
                    error,
                    "proof check fails; if it has never passed, this node must keep its default Lease"
                ),
            }
        }
        show(passed);
        passed
    }

    fn stop(&mut self) {
        if self.passes.take().is_some() {
            info!("proof check stopped: no aggregator asks for it");
            show(false);
        }
        if let Some(client) = &mut self.client {
            client.disconnect();
        }
    }
}

fn show(passing: bool) {
    metrics::gauge!(catalogue::SELF_CHECK, "check" => "proof").set(f64::from(u8::from(passing)));
}
