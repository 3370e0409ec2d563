//! `swimlet bundle`: one archive for a bug report.
//!
//! It stores no Secret, pod spec or policy, because these can hold credentials.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::{Arg, ArgMatches, Command, value_parser};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::{ConfigMap, Event, Pod};
use kube::{Api, ResourceExt};
use serde::Serialize;
use serde_json::json;
use swimlet_process::{SettingsFor, setting_arguments};

use crate::aggregators::Discovery;
use crate::cluster::{API_TIMEOUT, Cluster};
use crate::config::Output;
use crate::text::{Page, Tone, as_u64, count};
use crate::{doctor, history, pagination, status};

/// The pods of each component whose logs and metrics are collected. A cluster may have 5,000 agents.
const PODS_MAX: usize = 8;
/// The end of each log that is collected.
const LOG_LINES: u32 = 20_000;
/// The Events of each list that are collected.
const EVENTS_MAX: usize = 10_000;
const REQUESTS_AT_ONCE: usize = 8;

pub(crate) struct Options {
    file: Option<PathBuf>,
}

/// The command's data. Its JSON output has the names of the files.
#[derive(Default)]
struct Bundle {
    files: Vec<(String, Vec<u8>)>,
    /// What could not be collected, and why.
    missing: Vec<String>,
}

/// What is kept of a pod.
#[derive(Serialize)]
struct PodInfo {
    name: String,
    component: String,
    node: String,
    image: String,
    ready: bool,
    restarts: i32,
    #[serde(skip)]
    admin_port: Option<i32>,
}

pub(super) fn command() -> Command {
    let file = Arg::new("file")
        .value_name("FILE")
        .value_parser(value_parser!(PathBuf));
    Command::new("bundle")
        .about("Write one archive for a bug report, with versions, settings, status, logs, metrics and Events")
        .after_help(
            "Works without a leader, and reads no Secret, token or key. The archive has the names and addresses of \
             nodes, pods and Services. Logs need get on pods/log in swimlet's namespace, and the Events of Nodes need \
             list on events in the namespace default. Exits with 0 if the archive was written, even if parts are \
             missing, otherwise with 1.",
        )
        .arg(file.help("The new archive; by default swimlet-bundle-TIME.tar.gz"))
        .args(setting_arguments(SettingsFor::Client))
}

impl Options {
    pub(crate) fn parse(flags: &ArgMatches) -> Self {
        Self {
            file: flags.get_one("file").cloned(),
        }
    }
}

pub(super) async fn run(
    cluster: &Cluster,
    options: Options,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let folder = format!(
        "swimlet-bundle-{}",
        cluster.now().strftime("%Y%m%dT%H%M%SZ")
    );
    let path = options
        .file
        .unwrap_or_else(|| format!("{folder}.tar.gz").into());
    let unwritable = || format!("cannot write {}", path.display());
    anyhow::ensure!(!path.exists(), "{}: it already exists", unwritable());
    let bundle = Bundle::gather(cluster).await;
    let time = cluster.now().as_second().unsigned_abs();
    bundle
        .write(&path, &folder, time)
        .with_context(unwritable)?;
    let names = Vec::from_iter(bundle.files.iter().map(|file| &file.0));
    let report =
        json!({ "file": path.to_string_lossy(), "files": names, "missing": bundle.missing });
    crate::print(output, &report, || {
        let mut page = Page::default();
        let files = count(as_u64(names.len()), "file");
        page.row(
            "Wrote",
            &format!("{}, with {files}", path.display()),
            Tone::Good,
        );
        for missing in &bundle.missing {
            page.row("Missing", missing, Tone::Warning);
        }
        page.paragraph(
            "It has the names and addresses of your nodes, so read it before you share it.",
        );
        page
    });
    Ok(ExitCode::SUCCESS)
}

impl Bundle {
    async fn gather(cluster: &Cluster) -> Self {
        let (mut bundle, namespace) = (Self::default(), &cluster.namespace);
        let history = async {
            let discovery = Discovery::run(cluster).await;
            history::Overview::gather(cluster, &discovery, &history::Filter::default()).await
        };
        let maps = Api::<ConfigMap>::namespaced(cluster.client.clone(), namespace);
        let of_nodes = |selector| list_events(cluster, "default", Some(selector));
        let (status, doctor, history, settings, pods, own_events, node_events, fence_events) = tokio::join!(
            status::gather(cluster),
            Box::pin(doctor::Findings::gather(cluster)),
            history,
            cluster.call(maps.get("swimlet")),
            list_pods(cluster),
            list_events(cluster, namespace, None),
            of_nodes("reportingComponent=swimlet.dev/aggregator"),
            of_nodes("reportingComponent=swimlet.dev/fencer"),
        );
        bundle.add_command("status", Ok((status::page(&status), &status)));
        bundle.missing.extend(
            status
                .why_incomplete()
                .map(|why| format!("the aggregators' state: {why}")),
        );
        bundle.add_command("doctor", Ok((doctor::page(&doctor), &doctor)));
        bundle.add_command(
            "history",
            history
                .as_ref()
                .map(|it| (it.page(), it))
                .map_err(Clone::clone),
        );
        bundle.add_json(
            "settings.json",
            settings
                .map(|map| map.data)
                .map_err(|fault| fault.to_string()),
        );
        for (name, events) in [
            ("events.json", own_events),
            ("node-events.json", node_events),
            ("fence-events.json", fence_events),
        ] {
            if events
                .as_ref()
                .is_ok_and(|events| events.len() == EVENTS_MAX)
            {
                bundle
                    .missing
                    .push(format!("{name}: any before the latest {EVENTS_MAX}"));
            }
            bundle.add_json(name, events);
        }
        let versions =
            json!({ "plugin": env!("CARGO_PKG_VERSION"), "kubernetes": cluster.version });
        bundle.add_json("versions.json", Ok(versions));
        bundle.add_json("pods.json", pods.as_ref().map_err(Clone::clone));
        bundle
            .add_logs_and_metrics(cluster, &pods.unwrap_or_default())
            .await;
        let missing = String::from_iter(bundle.missing.iter().map(|line| format!("{line}\n")));
        bundle.add("missing.txt", Ok(missing.into()));
        bundle
    }

    /// Takes those that restart first. Half are not ready, where there is a choice: their nodes may be down.
    async fn add_logs_and_metrics(&mut self, cluster: &Cluster, pods: &[PodInfo]) {
        let mut pods = Vec::from_iter(pods);
        pods.sort_by_key(|pod| (&pod.component, pod.ready, std::cmp::Reverse(pod.restarts)));
        let mut requests = Vec::new();
        for same in pods.chunk_by_mut(|one, other| one.component == other.component) {
            let unready = same.partition_point(|pod| !pod.ready);
            let half = unready.min(PODS_MAX / 2);
            same[half..].rotate_left(unready - half);
            if let Some(others) = same.get(PODS_MAX..).filter(|others| !others.is_empty()) {
                let (pods, component) = (
                    count(as_u64(others.len()), "more pod"),
                    &others[0].component,
                );
                self.missing.push(format!("the logs and metrics of {pods} of the {component}: only {PODS_MAX} are collected"));
            }
            requests.extend(
                same.iter()
                    .take(PODS_MAX)
                    .flat_map(|pod| pod.requests(&cluster.namespace)),
            );
        }
        let fetch = async |(name, path): (String, String)| (name, fetch(cluster, &path).await);
        let mut responses = stream::iter(requests).map(fetch).buffered(REQUESTS_AT_ONCE);
        while let Some((name, content)) = responses.next().await {
            self.add(&name, content);
        }
    }

    fn add_command(&mut self, name: &str, output: Result<(Page, &impl Serialize), String>) {
        if let Ok((page, _)) = &output {
            self.add(&format!("{name}.txt"), Ok(page.plain().into()));
        }
        self.add_json(
            &format!("{name}.json"),
            output.map(|(_, document)| document),
        );
    }

    fn add_json(&mut self, name: &str, document: Result<impl Serialize, String>) {
        let json =
            |document| serde_json::to_vec_pretty(&document).map_err(|error| error.to_string());
        self.add(name, document.and_then(json));
    }

    fn add(&mut self, name: &str, content: Result<Vec<u8>, String>) {
        match content {
            Ok(content) => self.files.push((name.to_owned(), content)),
            Err(why) => self.missing.push(format!("{name}: {why}")),
        }
    }

    fn write(&self, path: &Path, folder: &str, unix_time: u64) -> std::io::Result<()> {
        let mut options = OpenOptions::new();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options.write(true).create_new(true).open(path)?;
        let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        for (name, content) in &self.files {
            let mut header = tar::Header::new_gnu();
            header.set_size(as_u64(content.len()));
            header.set_mode(0o644);
            header.set_mtime(unix_time);
            archive.append_data(&mut header, format!("{folder}/{name}"), &content[..])?;
        }
        archive.into_inner()?.finish()?.flush()
    }
}

impl PodInfo {
    /// Returns `None` unless the pod is swimlet's.
    fn of(pod: Pod) -> Option<Self> {
        let label = |key: &str| {
            pod.labels()
                .get(&format!("app.kubernetes.io/{key}"))
                .cloned()
        };
        let component =
            label("component").filter(|_| label("name").as_deref() == Some("swimlet"))?;
        let (name, spec, status) = (pod.name_any(), pod.spec?, pod.status.unwrap_or_default());
        let container = spec.containers.into_iter().next().unwrap_or_default();
        let mut ports = container.ports.iter().flatten();
        let mut conditions = status.conditions.iter().flatten();
        Some(Self {
            name,
            component,
            node: spec.node_name.unwrap_or_default(),
            admin_port: ports
                .find(|it| it.name.as_deref() == Some("admin"))
                .map(|it| it.container_port),
            image: container.image.unwrap_or_default(),
            ready: conditions.any(|it| it.type_ == "Ready" && it.status == "True"),
            restarts: status
                .container_statuses
                .iter()
                .flatten()
                .map(|it| it.restart_count)
                .sum(),
        })
    }

    /// Returns the name and the API path of each of its files.
    fn requests(&self, namespace: &str) -> impl Iterator<Item = (String, String)> {
        let (name, pod) = (
            &self.name,
            format!("/api/v1/namespaces/{namespace}/pods/{}", self.name),
        );
        let log = format!("{pod}/log?tailLines={LOG_LINES}");
        let previous = (self.restarts > 0).then(|| {
            (
                format!("logs/{name}.previous.log"),
                format!("{log}&previous=true"),
            )
        });
        let metrics = self.admin_port.map(|port| {
            (
                format!("metrics/{name}.txt"),
                format!("{pod}:{port}/proxy/metrics"),
            )
        });
        [Some((format!("logs/{name}.log"), log)), previous, metrics]
            .into_iter()
            .flatten()
    }
}

async fn list_pods(cluster: &Cluster) -> Result<Vec<PodInfo>, String> {
    let (path, mut pods) = (
        format!("/api/v1/namespaces/{}/pods", cluster.namespace),
        Vec::new(),
    );
    let listed =
        pagination::for_each(cluster, &path, None, |pod| pods.extend(PodInfo::of(pod))).await;
    listed.map(|()| pods).map_err(|fault| fault.to_string())
}

async fn list_events(
    cluster: &Cluster,
    namespace: &str,
    fields: Option<&str>,
) -> Result<Vec<serde_json::Value>, String> {
    let (path, mut events) = (format!("/api/v1/namespaces/{namespace}/events"), Vec::new());
    let add = |event: Event| {
        let time = event
            .event_time
            .map(|it| it.0)
            .or(event.last_timestamp.map(|it| it.0));
        let (kind, name) = (event.involved_object.kind, event.involved_object.name);
        events.push((time, kind, name, event.reason, event.message));
    };
    pagination::for_each(cluster, &path, fields, add)
        .await
        .map_err(|fault| fault.to_string())?;
    events.sort();
    let latest = events.drain(events.len().saturating_sub(EVENTS_MAX)..);
    Ok(latest
        .map(|(time, kind, name, reason, message)| {
            json!({ "time": time.map(|it| it.to_string()), "kind": kind, "name": name, "reason": reason, "message": message })
        })
        .collect())
}

async fn fetch(cluster: &Cluster, path: &str) -> Result<Vec<u8>, String> {
    let response = cluster
        .send(path, None, API_TIMEOUT)
        .await
        .map_err(|fault| fault.to_string())?;
    match response.code {
        200 => Ok(response.body),
        code => Err(format!(
            "{code}: {}",
            response.status().unwrap_or_else(|| response.text())
        )),
    }
}
