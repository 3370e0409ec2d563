//! The binary as a user calls it: faults are told before anything is started.

use std::io::{BufRead, BufReader, Lines, Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::process::{Child, ChildStderr, Command, Output, Stdio};
use std::time::Duration;

use swimlet_fixtures::kubeconfig::write_kubeconfig;
use swimlet_transport::Authority;
use temp_dir::TempDir;

fn swimlet() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_swimlet"));
    command.env_clear();
    command
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// A process of ours that has started, and what it says.
struct Running {
    process: Child,
    log: Lines<BufReader<ChildStderr>>,
}

impl Running {
    /// Starts a member, and waits until it has said `line`.
    fn start(command: &mut Command, line: &str) -> Self {
        let mut process = command.stderr(Stdio::piped()).spawn().unwrap();
        let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
        let said = log.any(|said| said.unwrap().contains(line));
        assert!(said, "it ended without having said {line:?}");
        Self { process, log }
    }

    /// Stops it by SIGTERM, and returns what it said after its start. It must end with success.
    fn stop(mut self) -> Vec<String> {
        let pid = rustix::process::Pid::from_child(&self.process);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
        let rest: Vec<_> = self.log.map_while(Result::ok).collect();
        let status = self.process.wait().unwrap();
        assert!(status.success(), "{status}: {rest:#?}");
        rest
    }
}

/// A folder with a node's certificate, key and CA, and the flags that name them.
struct Pki {
    folder: TempDir,
    /// Where members serve their metrics.
    admin: &'static str,
}

impl Pki {
    fn new(test: &str) -> Self {
        let folder = TempDir::with_prefix(test).unwrap();
        let cluster = "test".parse().unwrap();
        let authority = Authority::new(&cluster).unwrap();
        for role in ["node", "aggregator"] {
            let identity = format!("spiffe://test/{role}/node-1").parse().unwrap();
            let issued = authority
                .issue(&identity, Duration::from_secs(3600))
                .unwrap();
            std::fs::write(folder.child(format!("{role}.crt")), issued.certificate_pem).unwrap();
            std::fs::write(folder.child(format!("{role}.key")), issued.key_pem).unwrap();
        }
        std::fs::write(folder.child("ca.crt"), authority.pem()).unwrap();
        Self {
            folder,
            admin: "127.0.0.1:0",
        }
    }

    fn agent(&self, name: &str, port: u16) -> Command {
        self.member("agent", "node", name, port)
    }

    fn aggregator(&self) -> Command {
        self.member("aggregator", "aggregator", "node-1", 0)
    }

    fn member(&self, command: &str, role: &str, name: &str, port: u16) -> Command {
        let file = |name: String| self.folder.child(name).display().to_string();
        let mut swimlet = swimlet();
        swimlet
            .args([command, "--cluster-id=test", "--advertise=127.0.0.1"])
            .arg(format!("--name={name}"))
            .arg(format!("--mesh-bind=127.0.0.1:{port}"))
            .arg(format!("--admin-bind={}", self.admin))
            .arg(format!("--cert-file={}", file(format!("{role}.crt"))))
            .arg(format!("--key-file={}", file(format!("{role}.key"))))
            .arg(format!("--ca-file={}", file("ca.crt".into())));
        swimlet
    }
}

#[test]
fn a_config_with_three_faults_names_all_three_and_exits_64() {
    let output = swimlet()
        .args([
            "aggregator",
            "--cluster-id=test",
            "--name=agg-1",
            "--advertise=10.0.0.1",
        ])
        .args(["--cert-file=a", "--key-file=b", "--ca-file=c"])
        .args(["--mode=write", "--profile=slow", "--seeds=nowhere"])
        .output()
        .unwrap();
    let text = text(&output);
    assert_eq!(output.status.code(), Some(64), "{text}");
    assert!(text.contains("3 errors"), "{text}");
    for fault in [
        "mode = \"write\"",
        "profile = \"slow\"",
        "seeds = \"nowhere\"",
    ] {
        assert!(text.contains(fault), "{fault} is missing in:\n{text}");
    }
}

#[test]
fn an_unknown_flag_or_command_exits_64() {
    for args in [&["agent", "--no-such-flag"][..], &["no-such-command"], &[]] {
        let output = swimlet().args(args).output().unwrap();
        assert_eq!(
            output.status.code(),
            Some(64),
            "{args:?}: {}",
            text(&output)
        );
    }
}

#[test]
fn help_and_version_are_no_errors() {
    let help = swimlet().args(["agent", "--help"]).output().unwrap();
    assert!(help.status.success());
    let help = String::from_utf8_lossy(&help.stdout);
    assert!(
        help.contains("--kubelet-port") && help.contains("SWIMLET_KUBELET_PORT"),
        "{help}"
    );
    assert!(!help.contains("--mode"), "an agent has no mode:\n{help}");
    let version = swimlet().arg("version").output().unwrap();
    let version = String::from_utf8_lossy(&version.stdout).into_owned();
    assert_eq!(
        version.trim(),
        format!("swimlet {}", env!("CARGO_PKG_VERSION"))
    );
}

#[test]
fn a_mesh_port_in_use_is_named() {
    let pki = Pki::new("port");
    let taken = UdpSocket::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let output = pki.agent("node-1", port).output().unwrap();
    let text = text(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains(&format!("127.0.0.1:{port}")), "{text}");
    assert!(text.contains("in use"), "{text}");
}

/// Scenario 27, at home: the certificate on disk must be the configured member's.
#[test]
fn a_certificate_of_another_name_is_refused_at_start() {
    let pki = Pki::new("name");
    let output = pki.agent("node-2", 0).output().unwrap();
    let text = text(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("node-1") && text.contains("node-2"), "{text}");
}

#[test]
fn missing_credentials_are_named_with_their_path() {
    let output = swimlet()
        .args([
            "agent",
            "--cluster-id=test",
            "--name=node-1",
            "--advertise=127.0.0.1",
        ])
        .args(["--mesh-bind=127.0.0.1:0", "--admin-bind=127.0.0.1:0"])
        .args([
            "--cert-file=/nonexistent/tls.crt",
            "--key-file=k",
            "--ca-file=c",
        ])
        .output()
        .unwrap();
    let text = text(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("/nonexistent/tls.crt"), "{text}");
}

/// A member that finds nobody to join, and whose seeds' name has no address, stops as
/// politely as any other: SIGTERM during start is an ordinary stop.
#[test]
fn sigterm_during_start_ends_with_success() {
    let pki = Pki::new("sigterm");
    let mut agent = pki.agent("node-1", 0);
    agent.arg("--seeds=127.0.0.1:9,no-such-name.invalid:10271");
    let rest = Running::start(&mut agent, "agent started").stop();
    let says = |word| rest.iter().any(|line| line.contains(word));
    assert!(says("SIGTERM") && !says("ERROR"), "{rest:#?}");
}

/// Whoever asks for metrics while the process ends holds nothing up, and takes no part of a page for the
/// whole: its head says how long it is.
#[test]
fn scrapes_during_a_shutdown_do_no_harm() {
    let mut pki = Pki::new("scrapes");
    pki.admin = "127.0.77.1:10272";
    let agent = Running::start(&mut pki.agent("node-1", 0), "agent started");
    let ask = |request: &str| {
        let mut stream = TcpStream::connect(pki.admin).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        stream
    };
    let mut asked = ask("GET /metrics HTTP/1.1\r\nHost: agent\r\n\r\n");
    let _half = ask("GET /metrics HTTP/1.1\r\n");
    let rest = agent.stop();
    let was_held = rest
        .iter()
        .any(|line| line.contains("shutdown timed out") || line.contains("were aborted"));
    assert!(!was_held, "{rest:#?}");
    let mut page = String::new();
    // A connection may be reset by then.
    let _ = asked.read_to_string(&mut page);
    let head = page.lines().take_while(|line| !line.is_empty());
    let sized = head
        .map(str::to_lowercase)
        .any(|line| line.starts_with("content-length: "));
    assert!(page.is_empty() || sized, "{page}");
}

/// An API server that is away is waited for, and said; it stops nothing else.
#[test]
fn an_aggregator_starts_without_an_api_server() {
    let pki = Pki::new("no-api");
    let kubeconfig = pki.folder.child("kubeconfig");
    write_kubeconfig(&kubeconfig, "http://127.0.0.1:9");
    let mut aggregator = pki.aggregator();
    aggregator.arg(format!("--kubeconfig={}", kubeconfig.display()));
    Running::start(&mut aggregator, "the API server is not responding").stop();
}

/// The binary, under a limit that `ulimit` sets with these options.
fn swimlet_under(limit: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    let script = format!(r#"ulimit {limit} && exec "$0" "$@""#);
    command
        .env_clear()
        .args(["-c", &script, env!("CARGO_BIN_EXE_swimlet")]);
    command
}

#[test]
fn the_demo_reports_a_hard_open_file_limit_that_is_too_low() {
    let output = swimlet_under("-n 256")
        .args(["demo", "--nodes", "500"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output).contains("the limit is 256"), "{output:?}");
}

/// The demo is the first thing that anyone sees; its JSON is what programs read.
#[test]
fn the_demo_writes_the_killed_node_and_no_other() {
    let _turn = crate::demo::take_turn();
    // The demo must raise this soft limit by itself.
    let output = swimlet_under("-Sn 32")
        .args(["demo", "--json", "--nodes", "5", "--kill", "1"])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let out = String::from_utf8(output.stdout.clone()).unwrap();
    assert!(output.status.success(), "{out}\n{}", text(&output));
    let lines: Vec<serde_json::Value> = out
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let at = |event: &str| {
        let found = lines.iter().position(|line| line["event"] == event);
        found.unwrap_or_else(|| panic!("no {event} in:\n{out}"))
    };
    let order = [
        "formed",
        "killed",
        "missed_probe",
        "accusation",
        "verification",
        "verdict",
        "replicas_not_ready",
        "paused",
        "paused_replica_not_ready",
        "resumed",
        "restored",
        "unknown",
        "pods_not_ready",
        "ready_again",
        "summary",
    ];
    for pair in order.windows(2) {
        assert!(
            at(pair[0]) < at(pair[1]),
            "{} after {}:\n{out}",
            pair[0],
            pair[1]
        );
    }
    let summary = lines.last().unwrap();
    assert_eq!(summary["event"], "summary");
    assert_eq!(summary["nodes"], 5);
    assert_eq!(summary["false_writes"], 0);
    assert_eq!(summary["killed"].as_array().map(Vec::len), Some(1));
    assert!(summary["unknown_ms"][0].as_u64() >= Some(39_000), "{out}");
    assert_eq!(summary["paused"]["node"], "node-04");
    // The simulated kubelet first reports 10 s after the pause, so only the leader can be sooner.
    let restored_after = summary["paused"]["restored_after_ms"].as_u64().unwrap();
    assert!(restored_after < 10_000, "{out}");
}
