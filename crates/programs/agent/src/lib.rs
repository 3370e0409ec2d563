//! `swimlet agent`: a node's member of the mesh. It makes no Kubernetes API request, and this
//! crate must not depend on a Kubernetes client (docs/adr/0003).

mod checks;
mod config;
#[cfg(target_os = "linux")]
mod connection_cleaner;
mod enrol;
mod network_probe;
mod proof;
mod relay;

use anyhow::Context;
use swimlet_process::{
    Metrics, Readiness, Shutdown, admin_router, bind_admin, serve_admin, supervise,
};
use swimlet_protocol::{MemberKey, Role};
use swimlet_roles::MemberEvent;
use swimlet_transport::{Credentials, Transport};
use tokio::sync::{mpsc, watch};
use tracing::info;

use crate::config::AgentCertificate;
pub use checks::SelfChecks;
pub use config::{AgentConfig, EnrolmentFiles};
#[cfg(target_os = "linux")]
pub use connection_cleaner::{CleanerConfig, run as run_cleaner};
pub use enrol::Enroller;
pub use network_probe::{ProbeConfig, run as run_network_probe};
use swimlet_member::{
    ADDRESSES_READY, Activity, Addresses, Handle, Lifetimes, ListedSeeds, MemberSpec, Subscriber,
    Tasks, follow_seed_file, leave_mesh, start_member,
};

/// What must hold before the agent is ready.
const READY: &[&str] = &["mesh", ADDRESSES_READY];

/// What an agent is made of.
pub struct Spec {
    /// Its mesh member.
    pub member: MemberSpec,
    /// Its checks of the local kubelet and the API server.
    pub checks: SelfChecks,
    /// The conditions behind `/readyz`.
    pub readiness: Readiness,
    /// Receives its mesh events.
    pub subscriber: Subscriber,
}

/// Runs an agent until it is told to stop.
pub async fn run(mut config: AgentConfig, mut shutdown: Shutdown) -> anyhow::Result<()> {
    let metrics = Metrics::install(Role::Agent).context("cannot set up metrics")?;
    let readiness = Readiness::new(READY);
    let listener = bind_admin(config.member.admin_bind).await?;
    let mut tasks = Tasks::new(shutdown.stop_token());
    let addresses = Addresses::choose(&mut config.member)?;
    tasks.spawn_until_stop("address watch", addresses.watch(readiness.clone()));
    // It answers while the certificate is waited for, or the kubelet would restart the pod.
    let router = admin_router(metrics, readiness.clone());
    let serve = serve_admin(listener, router, tasks.stop.clone());
    tasks.spawn("admin endpoint", serve);
    let (credentials, enroller) = tokio::select! {
        credentials = credentials(&config) => credentials,
        signal = shutdown.signalled() => {
            info!(signal, "stopping before a certificate was obtained");
            return Ok(());
        }
    };
    let listed_seeds = (config.seeds_file.clone()).map(|file| follow_seeds_file(file, &mut tasks));
    let spec = Spec {
        member: MemberSpec {
            listed_seeds,
            ..MemberSpec::from_config(&config.member, credentials, config.kubelet_port.get())
        },
        checks: SelfChecks::new(&config),
        readiness: readiness.clone(),
        subscriber: Subscriber::default(),
    };
    let (member, transport) = assemble(spec, &mut tasks).await?;
    if let Some(enroller) = enroller {
        let renewal = enroller.renew_forever(transport.clone());
        tasks.spawn_until_stop("certificate renewal", renewal);
    }
    if let Some(ports) = config.pod_network {
        for mesh in &config.member.bind {
            let relay = relay::run(*mesh, ports, member.clone());
            tasks.spawn_until_stop("pod-network relay", relay);
        }
    }
    let bind: Vec<_> = config.member.bind.iter().map(ToString::to_string).collect();
    info!(identity = %config.member.identity, bind = %bind.join(","), "agent started");
    supervise(tasks.set, shutdown, || async move {
        leave_mesh(&member, transport).await;
    })
    .await
}

fn follow_seeds_file(file: std::path::PathBuf, tasks: &mut Tasks) -> ListedSeeds {
    let (sender, listed) = watch::channel(Vec::new());
    tasks.spawn_until_stop("seeds file", follow_seed_file(file, sender));
    listed
}

/// The agent's certificate, as soon as there is one, and what keeps it fresh.
async fn credentials(config: &AgentConfig) -> (Credentials, Option<Enroller>) {
    match &config.certificate {
        AgentCertificate::Files(files) => (files.credentials(), None),
        AgentCertificate::Enrolled(files) => {
            let (who, seeds) = (config.member.identity.clone(), config.member.seeds.clone());
            let mut enroller = Enroller::new(who, seeds, files.clone(), Lifetimes::SHIPPED)
                .with_seeds_file(config.seeds_file.clone());
            (enroller.obtain().await, Some(enroller))
        }
    }
}

/// Starts an agent's tasks.
pub async fn assemble(spec: Spec, tasks: &mut Tasks) -> anyhow::Result<(Handle, Transport)> {
    let started = start_member(spec.member, tasks).await?;
    let member = started.handle;
    // Only the latest request matters. The initial value is never read.
    let (proof_requests, requested) = watch::channel(member.key());
    let prover = spec.checks.prover().run(member.clone(), requested);
    tasks.spawn_until_stop("proof check", prover);
    tasks.spawn_until_stop("self checks", spec.checks.run(member.clone()));
    let listen = listen(
        started.events,
        spec.readiness,
        member.key(),
        spec.subscriber,
        proof_requests,
    );
    tasks.spawn_until_stop("member events", listen);
    Ok((member, started.transport))
}

/// Sets readiness from mesh events, and passes them to the subscriber and the proof check.
async fn listen(
    mut events: mpsc::Receiver<MemberEvent>,
    readiness: Readiness,
    me: MemberKey,
    subscriber: Subscriber,
    proof_requests: watch::Sender<MemberKey>,
) {
    while let Some(event) = events.recv().await {
        match event {
            MemberEvent::Mesh(event) => {
                readiness.set("mesh", true);
                subscriber.notify(me, || Activity::Mesh(event));
            }
            MemberEvent::Heard(_) => readiness.set("mesh", true),
            MemberEvent::ProofRequested { by } => {
                proof_requests.send_replace(by);
            }
            // For aggregators; nobody sends or asks them of an agent.
            MemberEvent::Verified { .. }
            | MemberEvent::View { .. }
            | MemberEvent::Proof { .. }
            | MemberEvent::ProofsRelayed(_)
            | MemberEvent::Observers { .. }
            | MemberEvent::Refused { .. }
            | MemberEvent::Members(_) => {}
        }
    }
}
