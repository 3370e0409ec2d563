//! `status`, `explain` and `doctor` as a person calls them: the built binary, a real aggregator,
//! and a stand-in for the API server with its pod proxy between them.

mod bundle;
#[cfg(all(
    target_os = "linux",
    target_env = "gnu",
    not(target_feature = "crt-static")
))]
mod clock_step;
mod election;
mod endpoints;
mod fencing;
mod history;
mod network;
mod overload;
mod replicas;
mod startup;

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use swimlet_fake_api::{Answer, FakeApi, KubeletSpec, Matcher, Options, StatusCode, claim_subnet};
use swimlet_fixtures::kubeconfig::write_kubeconfig;
use swimlet_fixtures::wait::Poll;
use swimlet_transport::Authority;
use temp_dir::TempDir;

const NAMESPACE: &str = "swimlet-system";
const POLL: Poll = Poll::every_ms(300, Duration::from_secs(60));

/// A cluster of one node with one aggregator, and a folder for its files.
struct Place {
    fake_api: FakeApi,
    folder: TempDir,
    aggregator: Option<Child>,
    /// A loopback address of this test alone.
    address: String,
}

impl Place {
    async fn new(test: u8) -> Self {
        let address = format!("127.{}.0.1", claim_subnet(64..=191).unwrap());
        let folder = TempDir::with_prefix(format!("ask-{test}-")).unwrap();
        let fake_api = FakeApi::start(Options {
            namespaces: vec![NAMESPACE.to_owned()],
            ..Options::default()
        });
        let place = Self {
            fake_api: fake_api.await.unwrap(),
            folder,
            aggregator: None,
            address,
        };
        write_kubeconfig(
            &place.folder.child("kubeconfig"),
            &place.fake_api.url().to_string(),
        );
        place
    }

    /// Starts an aggregator and its pod, and waits until it leads.
    async fn start_aggregator(&mut self) {
        self.start_aggregator_with(&[]).await;
    }

    async fn start_aggregator_with(&mut self, flags: &[&str]) {
        let cluster = "test".parse().unwrap();
        let authority = Authority::new(&cluster).unwrap();
        let identity = "spiffe://test/aggregator/node-1".parse().unwrap();
        let day = Duration::from_secs(48 * 3_600);
        let issued = authority.issue(&identity, day).unwrap();
        let file = |name: &str, text: &str| {
            let path = self.folder.child(name);
            std::fs::write(&path, text).unwrap();
            path.display().to_string()
        };
        let mut command = swimlet(self.folder.path());
        command
            .args(["aggregator", "--cluster-id=test", "--name=node-1"])
            .args(flags)
            .arg(format!("--advertise={}", self.address))
            .arg(format!("--admin-bind={}:10273", self.address))
            .arg(format!(
                "--kubeconfig={}",
                self.folder.child("kubeconfig").display()
            ))
            .arg(format!(
                "--cert-file={}",
                file("tls.crt", &issued.certificate_pem)
            ))
            .arg(format!("--key-file={}", file("tls.key", &issued.key_pem)))
            .arg(format!("--ca-file={}", file("ca.crt", &authority.pem())))
            .stderr(std::fs::File::create(self.folder.child("log")).unwrap());
        self.aggregator = Some(command.spawn().unwrap());
        self.pod().await;
        self.until("the aggregator to lead", |place| {
            let status = place.json(&["status"]);
            status["aggregators"][0]["status"]["leads"] == true
        });
    }

    /// The aggregator's pod, as its kubelet would report it.
    async fn pod(&self) {
        let pods: Api<Pod> = Api::namespaced(self.fake_api.client().unwrap(), NAMESPACE);
        let pod = json!({
            "metadata": { "name": "aggregator-1", "labels": {
                "app.kubernetes.io/name": "swimlet", "app.kubernetes.io/component": "aggregator",
            } },
            "spec": { "nodeName": "node-1", "hostNetwork": true, "containers": [{
                "name": "aggregator", "image": "swimlet",
                "ports": [{ "name": "mesh", "containerPort": 10271 }, { "name": "admin", "containerPort": 10273 }],
            }] },
        });
        let pod: Pod = serde_json::from_value(pod).unwrap();
        pods.create(&PostParams::default(), &pod).await.unwrap();
        let status = json!({ "status": {
            "phase": "Running", "podIP": self.address, "podIPs": [{ "ip": self.address }],
        } });
        let patch = Patch::Merge(&status);
        let params = PatchParams::default();
        pods.patch_status("aggregator-1", &params, &patch)
            .await
            .unwrap();
    }

    fn ask(&self, args: &[&str]) -> Output {
        swimlet(self.folder.path())
            .args(args)
            .arg("--kubeconfig")
            .arg(self.folder.child("kubeconfig"))
            .output()
            .unwrap()
    }

    fn json(&self, args: &[&str]) -> Value {
        let args: Vec<&str> = args.iter().copied().chain(["-o", "json"]).collect();
        let output = self.ask(&args);
        let text = text(&output);
        serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    fn until(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        if POLL.becomes_true(|| holds(self)) {
            return;
        }
        let log = std::fs::read_to_string(self.folder.child("log")).unwrap_or_default();
        panic!("waited in vain for {what}:\n{log}");
    }

    fn kill_aggregator(&mut self) {
        if let Some(mut aggregator) = self.aggregator.take() {
            aggregator.kill().unwrap();
            aggregator.wait().unwrap();
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.kill_aggregator();
    }
}

fn swimlet(home: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_swimlet"));
    command.env_clear().env("HOME", home).stdin(Stdio::null());
    command
}

fn text(output: &Output) -> String {
    let out = String::from_utf8_lossy(&output.stdout);
    let error = String::from_utf8_lossy(&output.stderr);
    format!("{out}{error}")
}

/// What was printed, without its line breaks.
fn words(output: &Output) -> String {
    let text = text(output);
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// One request as a stranger sends it, who needs no API server to reach the port.
fn raw(address: &str, path: &str, header: &str) -> String {
    let mut stream = TcpStream::connect((address, 10_273)).unwrap();
    let request = format!("GET {path} HTTP/1.0\r\nHost: a\r\n{header}\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// From the kubeconfig to the leader's picture and back, through the pod proxy; then the leader
/// dies, and what can still be said is said.
#[tokio::test(flavor = "multi_thread")]
async fn a_person_sees_through_the_api_server_what_the_leader_holds() {
    let mut place = Place::new(1).await;
    let kubelet = place
        .fake_api
        .kubelet(KubeletSpec::new("node-1"))
        .await
        .unwrap();
    place.start_aggregator().await;

    let output = place.ask(&["status", "--verbose"]);
    let page = text(&output);
    assert!(output.status.success(), "{page}");
    for part in [
        "Leader",
        "node-1 (pod aggregator-1)",
        "observe",
        "1 Unmonitored",
        "can be asked for a heartbeat",
    ] {
        assert!(page.contains(part), "{part:?} is missing in:\n{page}");
    }
    assert!(
        page.lines()
            .all(|line| line.chars().count() <= 80 || line.contains('`')),
        "{page}"
    );
    assert!(!page.contains('\u{1b}'), "colour without a terminal");

    let output = place.ask(&["explain", "node-1"]);
    let page = text(&output);
    assert!(output.status.success(), "{page}");
    assert!(
        page.contains("NoAgentEver") && page.contains("Changes if"),
        "{page}"
    );
    let output = place.ask(&["explain", "node-2"]);
    assert_eq!(output.status.code(), Some(1), "{}", text(&output));

    let found = place.json(&["doctor"]);
    let checks = found["checks"].as_array().unwrap();
    let of = |name: &str| checks.iter().find(|check| check["name"] == name).unwrap();
    assert_eq!(of("leader")["health"], "fine", "{found:#}");
    assert_eq!(of("same nodes")["health"], "fine", "{found:#}");
    assert_eq!(of("agents")["health"], "odd", "{found:#}");
    let requests = of("heartbeat requests");
    assert_eq!(requests["health"], "unknown", "{found:#}");
    assert!(
        requests["reason"]
            .to_string()
            .contains("no node has an agent")
    );
    assert_eq!(place.ask(&["doctor"]).status.code(), Some(1));

    place.kill_aggregator();
    // Its pod is still Ready, so only the expiry of its Lease rules out a firewall.
    place.until("the Lease to expire", |place| {
        words(&place.ask(&["status"])).contains("State Unavailable")
    });
    let output = place.ask(&["status"]);
    let page = words(&output);
    assert_eq!(output.status.code(), Some(1), "{page}");
    assert!(
        page.contains("no aggregator responds") && page.contains("error trying to reach"),
        "{page}"
    );
    let output = place.ask(&["doctor"]);
    assert_eq!(output.status.code(), Some(2), "{}", text(&output));
    drop(kubelet);
}

/// Guards a node that does not return from a cluster restart: no aggregator has heard its agent.
#[tokio::test(flavor = "multi_thread")]
async fn an_unmonitored_node_is_down_once_kubernetes_marks_it() {
    let mut place = Place::new(4).await;
    let kubelet = place.fake_api.kubelet(KubeletSpec::new("node-1"));
    let kubelet = kubelet.await.unwrap();
    place.start_aggregator().await;
    let prints = |command: &'static str, part: &'static str| {
        place.until(part, |place| words(&place.ask(&[command])).contains(part));
    };
    prints("status", "0 of 1 node down");
    prints("doctor", "no node is down");

    kubelet.kill().await.unwrap();
    let unknown = Patch::Strategic(json!({ "status": { "conditions": [
        { "type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown" },
    ] } }));
    let nodes: Api<Node> = Api::all(place.fake_api.client().unwrap());
    let params = PatchParams::default();
    nodes
        .patch_status("node-1", &params, &unknown)
        .await
        .unwrap();
    prints("status", "1 of 1 node down");
    prints(
        "status",
        "Unmonitored; down: marked Ready=Unknown, but not by swimlet",
    );
    prints("doctor", "warning nodes: 1 node down: node-1");
    assert_eq!(place.json(&["status"])["down_unchecked"], json!(["node-1"]));

    place.kill_aggregator();
    let page = words(&place.ask(&["doctor"]));
    assert!(page.contains("(Running): its node is down"), "{page}");
}

/// Kubernetes' role `view` lists pods, but gets no token, and reads neither Leases nor Nodes.
#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_may_not_query_the_aggregators_is_not_told_that_they_are_down() {
    let place = Place::new(5).await;
    place.pod().await;
    let node = json!({ "metadata": { "name": "node-2" }, "status": { "conditions": [
        { "type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown" },
    ] } });
    let client = place.fake_api.client().unwrap();
    let (params, node) = (PostParams::default(), serde_json::from_value(node).unwrap());
    let nodes: Api<Node> = Api::all(client.clone());
    nodes.create(&params, &node).await.unwrap();
    swimlet_fixtures::control_plane::make_pod(&client, "node-2", "web", Some("True")).await;
    let forbid = |resource| {
        let requests = Matcher::any().resource(resource);
        place
            .fake_api
            .answer_all(requests, Answer::forbidden("denied"));
    };
    let is_told = |command: &[&str]| {
        let output = place.ask(command);
        let page = words(&output);
        assert_eq!(output.status.code(), Some(1), "{page}");
        assert!(
            page.contains("your account may not query the aggregators"),
            "{page}"
        );
        for wrong in ["no aggregator responds", "Unavailable", "FAILED"] {
            assert!(!page.contains(wrong), "{page}");
        }
    };
    forbid("serviceaccounts");
    forbid("leases");
    is_told(&["mark-pods"]);
    forbid("nodes");
    for command in [
        &["status"][..],
        &["explain", "node-1"],
        &["network"],
        &["doctor"],
    ] {
        is_told(command);
    }
    assert_eq!(place.json(&["doctor"])["health"], "unknown");
}

/// Observe mode is the default, and leaves such a cluster with no detector.
#[tokio::test(flavor = "multi_thread")]
async fn observe_mode_fails_if_the_controller_managers_leave_detection_to_swimlet() {
    let mut place = Place::new(7).await;
    let kubelet = place.fake_api.kubelet(KubeletSpec::new("node-1"));
    let _kubelet = kubelet.await.unwrap();
    let command = ["kube-controller-manager", "--node-liveness-source=external"];
    let manager = json!({
        "metadata": { "name": "manager", "labels": { "component": "kube-controller-manager" } },
        "spec": { "containers": [{ "name": "c", "image": "i", "command": command }] },
    });
    let pods: Api<Pod> = Api::namespaced(place.fake_api.client().unwrap(), "kube-system");
    let manager = serde_json::from_value(manager).unwrap();
    pods.create(&PostParams::default(), &manager).await.unwrap();
    place.start_aggregator().await;
    let fallback = "Kubernetes' own detection is off";
    for command in [&["status"][..], &["explain", "node-1"]] {
        place.until(fallback, |place| {
            words(&place.ask(command)).contains(fallback)
        });
    }
    let output = place.ask(&["doctor"]);
    let page = words(&output);
    assert!(
        page.contains(&format!("FAILED detection: {fallback}")),
        "{page}"
    );
    assert!(!page.contains("left to Kubernetes"), "{page}");
    assert_eq!(output.status.code(), Some(2));
}

/// An API server refuses lists while it fills its cache after a start.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_repeated_after_the_servers_delay() {
    let place = Place::new(6).await;
    place.pod().await;
    let pods = Matcher::any().resource("pods").no_subresource();
    let answer = Answer::too_many_requests(1);
    place.fake_api.answer_next(2, pods.clone(), answer);
    let overview = place.json(&["status"]);
    assert_eq!(
        overview["aggregators"][0]["pod"], "aggregator-1",
        "{overview:#}"
    );

    place
        .fake_api
        .answer_all(pods, Answer::too_many_requests(60));
    let page = words(&place.ask(&["status"]));
    assert!(
        page.contains("cannot be listed: the API server returned 429"),
        "{page}"
    );
}

/// `/v1` opens for a token of the right audience and the right permission, and for nothing else,
/// from the host's own loopback too.
#[tokio::test(flavor = "multi_thread")]
async fn loopback_is_no_identity() {
    let mut place = Place::new(2).await;
    place.start_aggregator().await;
    let address = place.address.clone();
    let token = |audience: &str| {
        let request = json!({ "spec": { "audiences": [audience], "expirationSeconds": 600 } });
        let client = place.fake_api.client().unwrap();
        async move {
            let path =
                format!("/api/v1/namespaces/{NAMESPACE}/serviceaccounts/swimlet-viewer/token");
            let request = axum::http::Request::post(path).body(request.to_string().into_bytes());
            let answer: Value = client.request(request.unwrap()).await.unwrap();
            let token = answer["status"]["token"].as_str().unwrap();
            format!("swimlet-token: {token}\r\n")
        }
    };
    let good = token("swimlet").await;
    let foreign = token("https://kubernetes.default.svc").await;
    let unprivileged = token("swimlet").await;
    assert!(raw(&address, "/v1/status", "").starts_with("HTTP/1.0 401"));
    assert!(
        raw(&address, "/v1/verdicts", "swimlet-token: invented\r\n").starts_with("HTTP/1.0 401")
    );
    assert!(raw(&address, "/v1/network", "").starts_with("HTTP/1.0 401"));
    assert!(raw(&address, "/v1/status", &foreign).starts_with("HTTP/1.0 401"));
    assert!(raw(&address, "/v1/status", &good).starts_with("HTTP/1.0 200"));

    // Clients recognize an aggregator that is too old for a path by this response.
    let answer = raw(&address, "/v1/newer", &good);
    assert!(answer.starts_with("HTTP/1.0 404") && answer.contains("swimlet-version"));

    let reviews = Matcher::any().resource("subjectaccessreviews");
    let no = json!({ "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview",
        "metadata": {}, "spec": {}, "status": { "allowed": false } });
    place
        .fake_api
        .answer_next(1, reviews, Answer::json(StatusCode::CREATED, &no));
    let answer = raw(&address, "/v1/status", &unprivileged);
    assert!(answer.starts_with("HTTP/1.0 403"), "{answer}");
    assert!(answer.contains("get aggregators.swimlet.dev"), "{answer}");
    // What strangers did is counted, and what is open to all stays open.
    let metrics = raw(&address, "/metrics", "");
    for count in ["no_token\"} 2", "unknown\"} 2", "forbidden\"} 1"] {
        assert!(
            metrics.contains(&format!("swimlet_v1_requests_total{{outcome=\"{count}")),
            "{metrics}"
        );
    }
}

/// A login page answers where the API server should: it is named for what it is.
#[test]
#[expect(clippy::disallowed_methods, reason = "a thread of a test")]
fn an_api_server_that_answers_html_is_none() {
    let folder = TempDir::new().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    write_kubeconfig(
        &folder.child("kubeconfig"),
        &format!("http://{}", listener.local_addr().unwrap()),
    );
    // It ends with the test process, like the listener.
    std::thread::spawn(move || {
        let page = "<!doctype html><title>Log in</title>";
        let answer = format!(
            "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{page}",
            page.len()
        );
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let _ = stream.read(&mut [0; 4_096]);
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    for (command, code) in [
        (&["status"][..], 1),
        (&["explain", "a"], 1),
        (&["doctor"], 2),
    ] {
        let output = swimlet(folder.path())
            .args(command)
            .arg("--kubeconfig")
            .arg(folder.child("kubeconfig"))
            .output()
            .unwrap();
        let text = text(&output);
        assert_eq!(output.status.code(), Some(code), "{text}");
        let words = words(&output);
        assert!(
            words.contains("it is not a Kubernetes API server"),
            "{text}"
        );
        assert!(words.contains("a web page (HTML)"), "{text}");
    }
}

#[test]
fn a_missing_kubeconfig_is_named_with_the_way_out() {
    let nowhere = Path::new("/nonexistent");
    let output = swimlet(nowhere).arg("status").output().unwrap();
    let text = text(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("--kubeconfig"), "{text}");
    let output = swimlet(nowhere)
        .args(["status", "-o", "xml"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(64));
}
