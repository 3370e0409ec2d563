//! The cost of the image's connection cleaner on a busy node: idle, and after a third of a large
//! cluster has died. `just report cleaner` runs it. It needs root, and makes its own namespaces.

#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a benchmark that cannot go on fails, and its tasks end with it"
)]

mod cilium;
mod node;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitCode};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

use procfs::process::Process;
use serde_json::{Value, json};
use swimlet_cleaner::{Failure, GROUP, Ledger, NodeState, serve};
use swimlet_member::CertificateFile;
use swimlet_process::{
    Clock, catalogue::cleaner::ADDRESSES, catalogue::cleaner::CLOSED, catalogue::cleaner::SWEEPS,
};
use swimlet_protocol::Identity;
use swimlet_report::{Limit, Run};
use swimlet_transport::{Authority, Config, Credentials, Transport};

/// Names the binary once this process runs in its own namespaces.
const PROGRAM: &str = "SWIMLET_BENCH_CLEANER";
const DEAD_NODES: u32 = 1_000;
const PODS_PER_NODE: u32 = 50;
const IDLE_FOR: Duration = Duration::from_secs(25);
const SAMPLES: usize = 9;
const LONG: Duration = Duration::from_hours(1);
const LIMITS: [(&str, u8); 4] = [
    ("/cheapest_sweep_per_bare_dump", 2),
    ("/peak_mb", 64),
    ("/idle/peak_mb", 20),
    ("/idle/sweeps", 0),
];

fn main() -> std::io::Result<ExitCode> {
    let Ok(program) = std::env::var(PROGRAM) else {
        // The PID namespace ends all children with this process.
        let mut apart = Command::new("unshare");
        apart.args(["--net", "--pid", "--kill-child", "--mount-proc"]);
        apart.env(PROGRAM, &swimlet_e2e::Release::current().program);
        return Err(apart.arg(std::env::current_exe()?).exec());
    };
    let sockets = node::create();
    // Observe mode leaves the tables full for enforce mode.
    let figures = json!({
        "namespaces": node::PODS,
        "observe": measure(&program, "observe", 0.0),
        "cilium_entries": cilium::ENTRIES,
        "cilium": cilium::with_full_map(&sockets, |walk_ms| measure(&program, "observe", walk_ms)),
        "enforce": measure(&program, "enforce", 0.0),
    });
    assert_eq!(
        figures["enforce"]["closed"],
        f64::from(node::ENTRIES.div_ceil(3)),
        "{figures:#}"
    );
    assert_eq!(
        figures["cilium"]["closed"],
        f64::from(node::ENTRIES.div_ceil(3) + node::SOCKETS.div_ceil(3)),
        "{figures:#}"
    );
    let limits = ["observe", "cilium", "enforce"].map(|mode| {
        LIMITS.map(|(at, max)| {
            Limit::at_most(
                format!("{mode}{at}"),
                max,
                figures[mode].pointer(at).cloned(),
            )
        })
    });
    Ok(Run::of_recipe("cleaner", &figures).finish(limits.as_flattened()))
}

/// `map_walk_ms` is the part of a bare dump that reads Cilium's map.
fn measure(program: &str, mode: &str, map_walk_ms: f64) -> Value {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (ledger, clock) = (Arc::new(Mutex::new(Ledger::new(1))), Clock::start());
    let mut cleaner = runtime.block_on(start(program, mode, ledger.clone(), clock));
    let process = Process::new(cleaner.id().cast_signed()).unwrap();
    let peak_mb = || process.status().unwrap().vmhwm.unwrap() as f64 * 1.024e-3;
    let cpu_ms = || {
        process
            .stat()
            .map(|it| (it.utime + it.stime) as f64)
            .unwrap()
            * 1e3
            / swimlet_report::TICKS_PER_S
    };
    sleep(IDLE_FOR);
    let idle = json!({ "peak_mb": peak_mb(), "sweeps": metric(SWEEPS) });

    let mut dumps = [(); SAMPLES].map(|()| node::bare_dump());
    dumps.sort_by(|a, b| a.0.total_cmp(&b.0));
    let (bare_ms, entries, sockets) = dumps[SAMPLES / 2];
    assert!(
        entries >= node::ENTRIES && sockets >= node::SOCKETS,
        "{dumps:?}"
    );

    let mut before = cpu_ms();
    let failures = (0..DEAD_NODES).map(failure).collect();
    ledger.lock().unwrap().update(clock.now(), failures, LONG);
    let sweeps_ms: [f64; SAMPLES] = std::array::from_fn(|done| {
        let mut counts = (0..1_000).map(|_| {
            sleep(Duration::from_millis(50));
            metric(SWEEPS)
        });
        assert!(
            counts.any(|it| it > done as f64),
            "the cleaner does not sweep"
        );
        let now = cpu_ms();
        now - std::mem::replace(&mut before, now)
    });
    let mut figures = json!({
        "idle": idle,
        "sockets": sockets,
        "conntrack_entries": entries,
        "dead_addresses": metric(ADDRESSES),
        "closed": metric(CLOSED),
        "bare_dump_cpu_ms": bare_ms,
        "bare_map_walk_cpu_ms": map_walk_ms,
        "sweeps_cpu_ms": sweeps_ms,
        "costliest_sweep_per_bare_dump": sweeps_ms.into_iter().fold(0.0, f64::max) / (bare_ms + map_walk_ms),
        "peak_mb": peak_mb(),
    });
    cleaner.kill().unwrap();
    cleaner.wait().unwrap();
    // Other work only adds CPU time, so the limit compares the cheapest samples. Load that began
    // during the sweeps slows the later dumps too.
    let later_ms = [(); SAMPLES].map(|()| node::bare_dump().0);
    let cheapest = |samples: [f64; SAMPLES]| samples.into_iter().fold(f64::MAX, f64::min);
    let baseline_ms = dumps[0].0.max(cheapest(later_ms)) + map_walk_ms;
    figures["cheapest_sweep_per_bare_dump"] = json!(cheapest(sweeps_ms) / baseline_ms);
    figures
}

/// The dead nodes have every third of the remote pods.
fn failure(node: u32) -> Failure {
    let pods = node * PODS_PER_NODE..(node + 1) * PODS_PER_NODE;
    Failure {
        id: node.into(),
        node: format!("node-{node}").parse().unwrap(),
        state: NodeState::DEAD,
        silent_for: Duration::from_secs(4),
        addresses: pods.map(|it| node::remote_pod(3 * it).into()).collect(),
    }
}

/// Serves `ledger`, and starts a cleaner that has its certificate already.
async fn start(program: &str, mode: &str, ledger: Arc<Mutex<Ledger>>, clock: Clock) -> Child {
    let [leader, cleaner]: [Identity; 2] = ["aggregator/a", "node/n"]
        .map(|it| format!("spiffe://{GROUP}.bench/{it}").parse().unwrap());
    let ca = Authority::new(&leader.cluster).unwrap();
    let [issued, cleaners] = [&leader, &cleaner].map(|it| ca.issue(it, LONG).unwrap());
    let credentials = Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, &ca.pem());
    let config = Config::new(leader, vec!["127.0.0.1:0".parse().unwrap()], [0; 32]);
    let (transport, events) = Transport::start_opaque(config, credentials).await.unwrap();
    let address = transport.local_addresses()[0];
    tokio::spawn(async move { serve(&transport, events, &ledger, clock).await });

    std::fs::write("/run/ca.crt", ca.pem()).unwrap();
    let mut file = CertificateFile::new(cleaner, Path::new("/run"), "/run/ca.crt".into());
    file.keep(&cleaners).unwrap();
    let arguments = format!(
        "connection-cleaner --cluster-id=bench --name=n --cleaner-mode={mode} --log-level=warn \
         --seeds={address} --cleaner-port={} --state-dir=/run --ca-file=/run/ca.crt \
         --token-file=/run/token",
        address.port()
    );
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).spawn().unwrap()
}

/// Returns the sum of a metric's series.
fn metric(name: &str) -> f64 {
    let (mut admin, mut text) = (
        TcpStream::connect("127.0.0.1:10277").unwrap(),
        String::new(),
    );
    admin.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    admin.read_to_string(&mut text).unwrap();
    let series = text.lines().filter(|it| it.starts_with(name));
    let values = series.map(|it| it.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
    values.reduce(|a, b| a + b).unwrap()
}
