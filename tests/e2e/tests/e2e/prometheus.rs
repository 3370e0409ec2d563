//! A Prometheus with the shipped scrape job and rules.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde_json::{Value, json};
use swimlet_e2e::{NAMESPACE, World};
use swimlet_rig::{output_of, repository};
use tokio::task::JoinSet;

const DISCOVERY_INTERVAL: Duration = Duration::from_secs(3);

pub(crate) struct Prometheus {
    url: String,
    _discovery: JoinSet<std::io::Result<()>>,
}

impl Prometheus {
    /// Runs it beside the control plane, where it reaches every pod and no drain moves it.
    pub(crate) async fn start(world: &World) -> Self {
        let (host, shipped) = (
            world.control_plane.host(),
            repository().join("daemonset/monitoring"),
        );
        let config = fs::read_to_string(shipped.join("prometheus.yaml")).unwrap();
        let mut config: Value = serde_saphyr::from_str(&config).unwrap();
        config["global"] = json!({"evaluation_interval": "5s"});
        config["rule_files"] = json!([shipped.join("alerts.yaml")]);
        // Debian builds Prometheus without service discovery for Kubernetes.
        let targets = fs::canonicalize(host.folder())
            .unwrap()
            .join("targets.json");
        let job = config["scrape_configs"][0].as_object_mut().unwrap();
        job.remove("kubernetes_sd_configs");
        job.insert("file_sd_configs".to_owned(), json!([{"files": [targets]}]));
        let mut discovery = JoinSet::new();
        discovery.spawn(discover(
            Api::namespaced(world.client.clone(), NAMESPACE),
            targets,
        ));
        let file = host.folder().join("prometheus.yaml");
        fs::write(&file, config.to_string()).unwrap();
        let mut command = Command::new("prometheus");
        command.arg("--config.file").arg(file);
        command
            .arg("--storage.tsdb.path")
            .arg(host.folder().join("tsdb"));
        host.spawn("prometheus", &command).unwrap();
        Self {
            url: format!("http://{}:9090", host.address()),
            _discovery: discovery,
        }
    }

    /// Returns one line for each series of the result.
    pub(crate) fn query(&self, expression: &str) -> String {
        self.try_query(expression).unwrap()
    }

    /// Fails while Prometheus starts.
    pub(crate) fn try_query(&self, expression: &str) -> anyhow::Result<String> {
        let mut promtool = Command::new("promtool");
        promtool
            .env("NO_PROXY", "*")
            .args(["query", "instant", &self.url, expression]);
        Ok(output_of(&mut promtool)?.trim().to_owned())
    }

    /// The alerts of that severity which have fired at any time.
    pub(crate) fn fired(&self, severity: &str) -> String {
        let alerts = format!(r#"ALERTS{{alertstate="firing",severity="{severity}"}}"#);
        self.query(&format!(
            "count by (alertname) (max_over_time({alerts}[1d]))"
        ))
    }
}

/// Keeps the pods' targets in `file`, until the cluster's folder is gone.
async fn discover(pods: Api<Pod>, file: PathBuf) -> std::io::Result<()> {
    let unfinished = file.with_extension("new");
    loop {
        if let Ok(list) = pods.list(&ListParams::default()).await {
            let targets = Value::from_iter(list.items.iter().filter_map(target));
            fs::write(&unfinished, targets.to_string())?;
            fs::rename(&unfinished, &file)?;
        }
        tokio::time::sleep(DISCOVERY_INTERVAL).await;
    }
}

/// The pod's admin port, with the labels of the discovery role `pod` that the job uses.
fn target(pod: &Pod) -> Option<Value> {
    let (spec, status) = (pod.spec.as_ref()?, pod.status.as_ref()?);
    let mut ports = spec.containers.first()?.ports.iter().flatten();
    let port = ports.find(|port| port.name.as_deref() == Some("admin"))?;
    let address = format!("{}:{}", status.pod_ip.as_ref()?, port.container_port);
    let mut labels = json!({
        "__meta_kubernetes_pod_name": pod.name_any(),
        "__meta_kubernetes_pod_node_name": spec.node_name,
        "__meta_kubernetes_pod_phase": status.phase,
        "__meta_kubernetes_pod_container_port_name": port.name,
    });
    for (key, value) in pod.labels() {
        let key = key.replace(['.', '/', '-'], "_");
        labels[format!("__meta_kubernetes_pod_label_{key}")] = json!(value);
    }
    Some(json!({"targets": [address], "labels": labels}))
}
