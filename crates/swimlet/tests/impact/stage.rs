//! Five Node objects, of which `n1` to `n3` are labelled as the control plane.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use k8s_openapi::api::batch::v1::{Job, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use swimlet_rig::{Component, ControlPlane, Options, User, eventually};

pub(crate) const VICTIM: &str = "n4";
/// Generous: the machine that runs this is shared.
const SOON: Duration = Duration::from_secs(120);
const JOB_LABEL: &str = "batch.kubernetes.io/job-name";

pub(crate) struct Stage {
    pub(crate) cluster: ControlPlane,
    client: Client,
}

fn ready() -> Value {
    json!([{ "type": "Ready", "status": "True" }])
}

impl Stage {
    pub(crate) async fn start() -> Self {
        let controllers = ["daemonset", "job", "replicaset", "taint-eviction"];
        let options = Options {
            controllers: Vec::from(controllers.map(|name| format!("{name}-controller"))),
            ..Options::machine()
        };
        let cluster = ControlPlane::start(options).await.unwrap();
        let client = cluster.client(&User::Admin).await.unwrap();
        let stage = Self { cluster, client };
        let nodes = [1, 2, 3, 4, 5].map(|index| {
            let role = if index <= 3 {
                "control-plane"
            } else {
                "worker"
            };
            json!({ "apiVersion": "v1", "kind": "Node", "status": { "conditions": ready() },
                "metadata": { "name": format!("n{index}"),
                    "labels": { format!("node-role.kubernetes.io/{role}"): "" } } })
        });
        stage.apply(&nodes).await;
        stage
    }

    pub(crate) async fn apply_file(&self, name: &str) {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/impact");
        self.create(&folder.join(name)).await;
    }

    pub(crate) async fn apply(&self, objects: &[Value]) {
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": objects });
        let file = self.cluster.folder().join("objects.json");
        std::fs::write(&file, list.to_string()).unwrap();
        self.create(&file).await;
    }

    async fn create(&self, file: &Path) {
        let arguments = ["create", "--validate=false", "-f", file.to_str().unwrap()];
        self.cluster.kubectl(&arguments).await;
    }

    /// Runs a command as the admin. It must succeed.
    async fn output(&self, command: &mut Command) -> String {
        let admin = self.cluster.kubeconfig(&User::Admin).await.unwrap();
        command.env_clear().env("HOME", self.cluster.folder());
        let output = command.env("KUBECONFIG", admin).output().unwrap();
        assert!(output.status.success(), "{command:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a line that starts with `kubectl` through a shell.
    pub(crate) async fn shell(&self, line: &str) {
        let kubectl = Component::Kubectl.command().unwrap();
        let script = format!(r#""$@" {}"#, line.strip_prefix("kubectl ").unwrap());
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &script, "sh"]).arg(kubectl.get_program());
        self.output(shell.args(kubectl.get_args())).await;
    }

    pub(crate) async fn impact(&self, arguments: &[&str]) -> String {
        let mut program = Command::new(env!("CARGO_BIN_EXE_swimlet"));
        self.output(program.arg("impact").args(arguments)).await
    }

    pub(crate) async fn report(&self, arguments: &[&str]) -> Value {
        let json = self.impact(&[arguments, &["-o", "json"]].concat()).await;
        serde_json::from_str(&json).unwrap()
    }

    /// Waits until the default namespace has this many pods with these labels.
    pub(crate) async fn pods(&self, labels: &str, count: usize) -> Vec<Pod> {
        let api = Api::<Pod>::default_namespaced(self.client.clone());
        let listed = eventually(SOON, labels, async || {
            let pods = api.list(&ListParams::default().labels(labels)).await?.items;
            Ok((pods.len() == count).then_some(pods))
        });
        listed.await.unwrap()
    }

    /// Binds a Job's pods to these nodes, and makes them Ready.
    pub(crate) async fn run_job(&self, job: &str, nodes: &[&str]) {
        self.schedule(&format!("{JOB_LABEL}={job}"), nodes).await;
    }

    /// Binds the pods with these labels to these nodes, and makes them Ready.
    pub(crate) async fn schedule(&self, labels: &str, nodes: &[&str]) {
        let pods = self.pods(labels, nodes.len()).await;
        let bindings = pods.iter().zip(nodes).map(|(pod, node)| {
            json!({ "apiVersion": "v1", "kind": "Binding", "metadata": { "name": pod.name_any() },
                "target": { "kind": "Node", "name": node } })
        });
        self.apply(&Vec::from_iter(bindings)).await;
        self.make_scheduled_pods_ready().await;
    }

    pub(crate) async fn make_scheduled_pods_ready(&self) {
        let pending = ListParams::default().fields("spec.nodeName!=,status.phase=Pending");
        let status = json!({ "phase": "Running", "conditions": ready() });
        self.set_status(&pending, &status).await;
    }

    pub(crate) async fn set_status_on_victim(&self, status: &Value) {
        self.set_status(&on_victim(), status).await;
    }

    pub(crate) async fn fail_job_pods_on_victim(&self) {
        let failed = json!({ "phase": "Failed" });
        (self.set_status(&on_victim().labels(JOB_LABEL), &failed)).await;
    }

    pub(crate) async fn finish_pending_pods(&self, job: &str) {
        let pending = ListParams::default().fields("status.phase=Pending");
        let pending = pending.labels(&format!("{JOB_LABEL}={job}"));
        (self.set_status(&pending, &json!({ "phase": "Succeeded" }))).await;
    }

    async fn set_status(&self, selected: &ListParams, status: &Value) {
        let pods = Api::<Pod>::all(self.client.clone()).list(selected).await;
        let patch = Patch::Strategic(json!({ "status": status }));
        for pod in pods.unwrap() {
            let api = Api::<Pod>::namespaced(self.client.clone(), &pod.namespace().unwrap());
            let (name, params) = (pod.name_any(), PatchParams::default());
            api.patch_status(&name, &params, &patch).await.unwrap();
        }
    }

    pub(crate) async fn until_job(&self, job: &str, is_reached: impl Fn(&JobStatus) -> bool) {
        let api = Api::<Job>::default_namespaced(self.client.clone());
        let reached = eventually(SOON, job, async || {
            let status = api.get(job).await?.status.unwrap_or_default();
            anyhow::ensure!(is_reached(&status), "{status:?}");
            Ok(Some(()))
        });
        reached.await.unwrap();
    }

    /// Waits until the API server has loaded the webhook.
    pub(crate) async fn until_deletion_is_refused(&self, labels: &str) {
        let refused = eventually(SOON, "the webhook", async || {
            let dry_run = ["delete", "pods", "--dry-run=server", "-l", labels];
            Ok(self.cluster.try_kubectl(&dry_run).await.err())
        });
        let error = refused.await.unwrap().to_string();
        assert!(error.contains("failed calling webhook"), "{error}");
    }

    pub(crate) async fn until_eviction_was_tried(&self, labels: &str, times: usize) {
        let name = self.pods(labels, 1).await[0].name_any();
        let tried = eventually(SOON, "the evictions", async || {
            let deletions = self.cluster.audit_where(|event| {
                event.verb == "delete" && event.name == name && event.user.contains("controller")
            })?;
            Ok((deletions.len() >= times).then_some(()))
        });
        tried.await.unwrap();
    }
}

fn on_victim() -> ListParams {
    ListParams::default().fields(&format!("spec.nodeName={VICTIM}"))
}
