//! A leader that says what the test wants, behind a stand-in for the API server, and the built
//! `swimlet dashboard` before it.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path as UrlPath, Query, State};
use axum::routing::get;
use axum::{Json, Router};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use swimlet_standin::{Options, Standin};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

const NAMESPACE: &str = "swimlet-system";
/// As an aggregator does.
const OPEN_FOR: Duration = Duration::from_secs(3);

/// What the leader knows: how often it has changed, everything, and the last change.
#[derive(Clone, Default)]
struct Said {
    revision: u64,
    whole: Value,
    change: Value,
}

/// The leader and all that leads to it.
pub(crate) struct Leader {
    pub(crate) folder: Folder,
    said: Arc<watch::Sender<Said>>,
    standin: Standin,
    server: JoinSet<()>,
}

/// A folder that goes with its owner.
pub(crate) struct Folder(pub(crate) PathBuf);

/// The running command.
pub(crate) struct Dashboard {
    command: Child,
    pub(crate) url: String,
}

impl Leader {
    /// Starts one that tells `live`, an answer of `/v1/live`.
    pub(crate) async fn start(test: &str, live: Value) -> Self {
        let folder = Folder::new(test);
        let said = Arc::new(watch::Sender::new(Said::default()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut server = JoinSet::new();
        let router = router(said.clone());
        server.spawn(async move { axum::serve(listener, router).await.unwrap() });
        let options = Options {
            namespaces: vec![NAMESPACE.to_owned()],
            ..Options::default()
        };
        let standin = Standin::start(options).await.unwrap();
        pod(&standin, "aggregator-1", address).await;
        kubeconfig(&folder.0, &standin);
        let leader = Self {
            folder,
            said,
            standin,
            server,
        };
        leader.become_(live);
        leader
    }

    /// Everything is as `live` says from now on.
    pub(crate) fn become_(&self, live: Value) {
        self.said.send_modify(|said| {
            said.revision += 1;
            said.change = live.clone();
            said.whole = live;
        });
    }

    /// Tells a change alone; whoever asks for everything hears nothing of it.
    pub(crate) fn change(&self, change: Value) {
        self.said.send_modify(|said| {
            said.revision += 1;
            said.change = change;
        });
    }

    /// It dies, and answers nobody any more.
    pub(crate) async fn die(&mut self) {
        self.server.shutdown().await;
    }

    /// The command, asked to serve the page.
    pub(crate) fn dashboard(&self) -> Dashboard {
        Dashboard::start(&self.folder.0)
    }

    /// Ends the stand-in.
    pub(crate) async fn end(self) {
        self.standin.shutdown().await;
    }
}

impl Dashboard {
    /// Starts the command with the kubeconfig in `folder`.
    pub(crate) fn start(folder: &Path) -> Self {
        let mut command = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "--", env!("CARGO_BIN_EXE_swimlet")])
            .args(["dashboard", "--no-open", "-o", "json", "--kubeconfig"])
            .arg(folder.join("kubeconfig"))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("setpriv (util-linux) does not start: {error}"));
        let mut line = String::new();
        let mut told = BufReader::new(command.stdout.take().unwrap());
        told.read_line(&mut line).unwrap();
        let told: Value =
            serde_json::from_str(&line).unwrap_or_else(|error| panic!("it said {line:?}: {error}"));
        Self {
            command,
            url: told["url"].as_str().unwrap().to_owned(),
        }
    }
}

impl Drop for Dashboard {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.command.kill();
        let _ = self.command.wait();
    }
}

impl Folder {
    pub(crate) fn new(test: &str) -> Self {
        let name = format!("swimlet-dashboard-{}-{test}", std::process::id());
        let folder = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&folder).unwrap();
        Self(folder)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// An aggregator's pod that answers at `address`.
pub(crate) async fn pod(standin: &Standin, name: &str, address: SocketAddr) {
    let pods: Api<Pod> = Api::namespaced(standin.client().unwrap(), NAMESPACE);
    let pod = json!({
        "metadata": { "name": name, "labels": {
            "app.kubernetes.io/name": "swimlet", "app.kubernetes.io/component": "aggregator",
        } },
        "spec": { "containers": [{
            "name": "aggregator", "image": "swimlet",
            "ports": [{ "name": "admin", "containerPort": address.port() }],
        }] },
    });
    let pod: Pod = serde_json::from_value(pod).unwrap();
    pods.create(&PostParams::default(), &pod).await.unwrap();
    let ip = address.ip();
    let status = json!({ "status": { "phase": "Running", "podIP": ip, "podIPs": [{ "ip": ip }] } });
    let (params, patch) = (PatchParams::default(), Patch::Merge(&status));
    pods.patch_status(name, &params, &patch).await.unwrap();
}

/// Writes the way to the stand-in into `folder`.
pub(crate) fn kubeconfig(folder: &Path, standin: &Standin) {
    let server = standin.url();
    let text = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: c\n\
         clusters: [{{name: c, cluster: {{server: '{server}'}}}}]\n\
         contexts: [{{name: c, context: {{cluster: c, user: u}}}}]\nusers: [{{name: u, user: {{}}}}]\n"
    );
    std::fs::write(folder.join("kubeconfig"), text).unwrap();
}

fn router(said: Arc<watch::Sender<Said>>) -> Router {
    let signed = axum::middleware::map_response(async |mut response: axum::response::Response| {
        let version = axum::http::HeaderValue::from_static("test");
        response.headers_mut().insert("swimlet-version", version);
        response
    });
    Router::new()
        .route(
            "/v1/status",
            get(async || Json(json!({ "name": "cp-1", "leads": true }))),
        )
        .route("/v1/live", get(live))
        .route("/v1/nodes/{name}", get(node))
        .with_state(said)
        .layer(signed)
}

async fn live(
    State(said): State<Arc<watch::Sender<Said>>>,
    Query(query): Query<Value>,
) -> Json<Value> {
    let mut said = said.subscribe();
    let asked = said.borrow_and_update().clone();
    let knows = |revision: u64| query["after"] == format!("test-{revision}");
    if knows(asked.revision) {
        let _ = timeout(OPEN_FOR, said.changed()).await;
    }
    let now = said.borrow().clone();
    let mut answer = if now.revision == asked.revision && knows(now.revision) {
        json!({ "whole": false, "words": [], "nodes": [], "gone": [], "episodes": null, "head": now.whole["head"] })
    } else if knows(now.revision - 1) {
        now.change
    } else {
        now.whole
    };
    answer["revision"] = json!(format!("test-{}", now.revision));
    Json(answer)
}

/// As much about a node as there can be, with its name wherever one can stand.
async fn node(UrlPath(name): UrlPath<String>) -> Json<Value> {
    let evil = super::EVIL;
    Json(json!({
        "told_by": "cp-1", "leads": true, "mode": "enforce", "zone": evil,
        "standing": { "name": name, "verdict": "Unreachable", "rule": "NoPacketFromHost", "since_ms": 4_000, "summary": evil,
            "heartbeat_request": { "state": "unanswered", "asked_ms_ago": 4_000, "summary": evil } },
        "ready": { "status": "Unknown", "reason": evil },
        "found": { "agent": "answers nobody", "port": evil, "heartbeats": "none", "heartbeats_silent_ms": 4_000,
            "witnesses": 3, "need": 3, "rounds": 4, "weakness": null },
        "because": evil, "changed_by": [evil],
        "accusers": [{ "who": evil, "zone": evil, "since_ms": 4_000, "unasked": true }],
        "verifiers": [{ "who": evil, "zone": evil, "ago_ms": 500, "found": evil }],
        "member": { "addresses": ["127.0.0.1:10270"] }, "marks": [evil],
        "past": [{ "ago_ms": 9_000, "by": "cp-1", "verdict": "Unreachable", "summary": evil, "outcome": "written" }],
    }))
}
