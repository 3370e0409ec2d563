//! The API server: its installation, and its load by its own metrics.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use swimlet_rig::{ControlPlane, Options, eventually, repository};

use crate::figures::{Figure, Unit};
use crate::machine::{ProcessWatch, Watch};
use crate::progress::Progress;
use crate::swarm::{Kubelets, Rest};

const CA_BUNDLE: &str = "/api/v1/namespaces/swimlet-system/configmaps/swimlet-ca";

/// The rates of requests, and the CPU use of the servers.
pub(super) struct Load {
    pub(super) liveness_writes: Figure,
    pub(super) others: Vec<Figure>,
    pub(super) cores: f64,
}

/// Starts a control plane with the manifests of `size: large`, in enforce mode.
pub(super) async fn install() -> Result<ControlPlane> {
    // No controller would remove that plugin's taint.
    let flags = [
        "--audit-log-path=",
        "--disable-admission-plugins=TaintNodesByCondition",
    ];
    let cluster = ControlPlane::start(Options {
        admission_plugins: "NodeRestriction",
        api_server_flags: flags.map(String::from).into(),
        ..Options::machine()
    })
    .await?;
    for folder in ["daemonset/crds", "daemonset/overlays/large"] {
        let folder = repository().join(folder);
        cluster
            .try_kubectl(&["apply", "-k", &folder.to_string_lossy()])
            .await?;
    }
    let enforce = r#"--patch={"data":{"mode":"enforce"}}"#;
    cluster
        .try_kubectl(&[
            "patch",
            "--namespace=swimlet-system",
            "configmap/swimlet",
            enforce,
        ])
        .await?;
    Ok(cluster)
}

/// Creates the pod from which aggregators learn that Leases do not suffice, so that they ask for proof checks.
pub(super) async fn raise_grace_period(admin: &Rest) -> Result<()> {
    let name = "kube-controller-manager";
    let pod = json!({
        "metadata": {"name": name, "labels": {"component": name}},
        "spec": {"containers": [{"name": name, "image": name, "command": [name, "--node-monitor-grace-period=10m"]}]},
    });
    admin
        .create("/api/v1/namespaces/kube-system/pods", pod)
        .await
        .map(drop)
}

/// Waits until an aggregator has published the CA bundle, and mounts it for the agents.
pub(super) async fn mount_ca(kubelets: &Kubelets) -> Result<()> {
    let bundle = eventually(Duration::from_mins(1), "the aggregators' CA", async || {
        let config_map: Value = kubelets.admin.get(CA_BUNDLE).await?.parse()?;
        Ok(config_map["data"]["ca.crt"].as_str().map(str::to_owned))
    });
    Ok(std::fs::write(kubelets.ca_file(), bundle.await?)?)
}

/// Measures the load for `time`.
pub(super) async fn load(
    cluster: &ControlPlane,
    admin: &Rest,
    time: Duration,
    progress: &mut Progress,
) -> Result<Load> {
    let before = requests(&admin.get("/metrics").await?);
    let servers = [cluster.api_server()?, cluster.etcd()?];
    let servers = servers.map(|server| ProcessWatch::start(server.pid()));
    let watch = Watch::start();
    progress.wait("requests are counted", time).await;
    let [api_server, etcd] = servers.map(|server| server.cpu_s("") / watch.seconds());
    let after = requests(&admin.get("/metrics").await?);
    ensure!(
        after[1] > before[1],
        "the API server's metrics show no Lease renewal"
    );
    let rate = |kind: usize| {
        Figure::new(
            KINDS[kind],
            Unit::PerSecond,
            (after[kind] - before[kind]) / watch.seconds(),
        )
    };
    let cpu = [
        Figure::new("API server CPU", Unit::Cores, api_server),
        Figure::new("etcd CPU", Unit::Cores, etcd),
    ];
    Ok(Load {
        liveness_writes: rate(0),
        others: (1..KINDS.len()).map(rate).chain(cpu).collect(),
        cores: api_server + etcd,
    })
}

const KINDS: [&str; 6] = [
    "writes for liveness",
    "of which to Leases",
    "Node status writes",
    "TokenReviews",
    "SubjectAccessReviews",
    "reads",
];

/// Counts the requests of each of [`KINDS`]. Any write of no other kind is for liveness, so that none is overlooked.
fn requests(metrics: &str) -> [f64; KINDS.len()] {
    let mut counts = [0.0; KINDS.len()];
    let lines = metrics.lines();
    let series = lines.filter_map(|line| {
        line.strip_prefix("apiserver_request_total{")?
            .split_once("} ")
    });
    for (labels, count) in series {
        let has = |label: &str, value: &str| labels.contains(&format!(",{label}=\"{value}\""));
        let is_read = ["GET", "LIST", "WATCH"]
            .iter()
            .any(|verb| has("verb", verb));
        let count = count.parse().unwrap_or(f64::NAN);
        let [
            liveness,
            leases,
            status,
            token_reviews,
            access_reviews,
            reads,
        ] = &mut counts;
        if is_read {
            *reads += count;
        } else if has("resource", "subjectaccessreviews") {
            *access_reviews += count;
        } else if has("resource", "tokenreviews") {
            *token_reviews += count;
        } else if has("resource", "nodes") && has("subresource", "status") {
            *status += count;
        } else {
            *liveness += count;
            if has("resource", "leases") {
                *leases += count;
            }
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_write_but_a_status_report_or_a_review_is_for_liveness() {
        let metrics = r#"
apiserver_request_total{code="200",resource="leases",subresource="",verb="PUT"} 1e+06
apiserver_request_total{code="200",resource="pods",subresource="status",verb="PATCH"} 1
apiserver_request_total{code="200",resource="nodes",subresource="status",verb="PATCH"} 2
apiserver_request_total{code="201",resource="tokenreviews",subresource="",verb="POST"} 3
apiserver_request_total{code="201",resource="subjectaccessreviews",subresource="",verb="POST"} 4
apiserver_request_total{code="200",resource="leases",subresource="",verb="GET"} 5
apiserver_request_duration_seconds_count{group="",resource="leases",verb="PUT"} 6"#;
        assert_eq!(requests(metrics), [1_000_001.0, 1e6, 2.0, 3.0, 4.0, 5.0]);
    }
}
