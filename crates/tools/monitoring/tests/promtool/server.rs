//! Prometheus, `VictoriaMetrics` and vmalert as child processes on loopback.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use serde_json::{Value, json};

const POLL_EVERY: Duration = Duration::from_millis(50);
/// Two minutes, because the machine may be busy.
const POLLS_MAX: usize = 2_400;

/// A process that ends when this is dropped.
pub(crate) struct Server {
    child: Child,
    log: PathBuf,
    port: u16,
}

impl Server {
    /// Starts Prometheus on `folder/data`. `interval_s` is its evaluation interval.
    pub(crate) fn prometheus(folder: &Path, interval_s: i64) -> Self {
        // JSON is YAML.
        let config = json!({"global": {"evaluation_interval": format!("{interval_s}s")}});
        fs::write(folder.join("prometheus.yaml"), config.to_string()).unwrap();
        let args = [
            "--config.file=prometheus.yaml",
            "--storage.tsdb.path=data",
            "--web.listen-address=127.0.0.1:0",
            "--web.enable-remote-write-receiver",
        ];
        Self::start("prometheus", &args, folder, "/-/ready")
    }

    /// Starts `VictoriaMetrics`. Its retention covers samples with a fixed date.
    pub(crate) fn victoria_metrics(folder: &Path) -> Self {
        let args = [
            "-storageDataPath=data",
            "-retentionPeriod=100y",
            "-httpListenAddr=127.0.0.1:0",
        ];
        Self::start("victoria-metrics", &args, folder, "/health")
    }

    /// Starts vmalert with these rules.
    pub(crate) fn vmalert(folder: &Path, rules: &Value, source: &Self) -> Self {
        fs::write(folder.join("rules.yaml"), rules.to_string()).unwrap();
        let url = format!("http://127.0.0.1:{}", source.port);
        let args = [
            "-rule=rules.yaml",
            "-httpListenAddr=127.0.0.1:0",
            &format!("-datasource.url={url}"),
            // vmalert needs a notifier. This one rejects the alerts, which vmalert only logs.
            &format!("-notifier.url={url}"),
        ];
        Self::start("vmalert", &args, folder, "/health")
    }

    fn start(program: &str, args: &[&str], folder: &Path, ready: &str) -> Self {
        let log = folder.join(format!("{program}.log"));
        let child = Command::new(program)
            .args(args)
            .current_dir(folder)
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap_or_else(|error| panic!("cannot run {program}: {error}; run tests/setup"));
        let mut server = Self {
            child,
            log,
            port: 0,
        };
        server.port = server.wait_for("a port", |server| listening_port(server.child.id()));
        server.wait_for("readiness", |server| server.request("GET", ready, &[]).ok());
        server
    }

    /// Polls until `check` returns something. Fails with the log if the process ends first.
    pub(crate) fn wait_for<T>(&mut self, what: &str, check: impl Fn(&Self) -> Option<T>) -> T {
        for _ in 0..POLLS_MAX {
            if self.child.try_wait().unwrap().is_some() {
                break;
            }
            if let Some(found) = check(self) {
                return found;
            }
            std::thread::sleep(POLL_EVERY);
        }
        let log = fs::read_to_string(&self.log).unwrap();
        panic!("waited in vain for {what}:\n{log}");
    }

    /// Returns the field `data` of an answer of `/api/v1`. `path` may end with parameters.
    pub(crate) fn api(&self, path: &str) -> Value {
        let answer = self.request("GET", &format!("/api/v1/{path}"), &[]);
        let mut answer: Value = serde_json::from_str(&answer.unwrap()).unwrap();
        answer["data"].take()
    }

    /// Like [`Self::api`], with `expr` as the last parameter.
    pub(crate) fn query(&self, path: &str, expr: &str) -> Value {
        let path = expr
            .bytes()
            .fold(format!("{path}&query="), |mut path, byte| {
                write!(path, "%{byte:02X}").unwrap();
                path
            });
        self.api(&path)
    }

    /// Returns the body of a success, or else the whole answer. With HTTP/1.0, it ends with the connection.
    pub(crate) fn request(&self, method: &str, path: &str, body: &[u8]) -> Result<String, String> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).unwrap();
        let length = body.len();
        let head = format!("{method} {path} HTTP/1.0\r\nContent-Length: {length}\r\n\r\n");
        stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        match answer.split_once("\r\n\r\n") {
            Some((head, body)) if head.starts_with("HTTP/1.0 2") => Ok(body.to_owned()),
            _ => Err(answer),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The port that the kernel gave to a process. `VictoriaMetrics` does not log it, and a port that the test
/// chose could be taken before the process binds it.
fn listening_port(pid: u32) -> Option<u16> {
    const LISTENING: &str = "0A";
    let files = fs::read_dir(format!("/proc/{pid}/fd")).ok()?;
    let files = Vec::from_iter(files.filter_map(|file| fs::read_link(file.ok()?.path()).ok()));
    let sockets = fs::read_to_string(format!("/proc/{pid}/net/tcp")).ok()?;
    sockets.lines().find_map(|line| {
        let fields = Vec::from_iter(line.split_whitespace());
        let (address, state, inode) = (fields[1], fields[3], fields[9]);
        let is_ours = state == LISTENING && files.contains(&format!("socket:[{inode}]").into());
        let (_, port) = address.split_once(':').filter(|_| is_ours)?;
        u16::from_str_radix(port, 16).ok()
    })
}
