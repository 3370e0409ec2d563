//! The API server: its installation, and its load by its own metrics and audit log.

use std::time::Duration;

use anyhow::Result;
use futures::StreamExt;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, WatchParams};
use serde_json::{Value, json};
use swimlet_rig::{ControlPlane, Options, eventually, repository};
use temp_dir::TempDir;

use super::SMALL_NODES_MAX;
use super::options::Leases;
use crate::figures::{Figure, Unit};
use crate::machine::{ProcessWatch, Watch};
use crate::progress::Progress;
use crate::swarm::{Kubelets, Rest};

const CA_BUNDLE: &str = "/api/v1/namespaces/swimlet-system/configmaps/swimlet-ca";
/// The rates of requests, and the CPU use of the servers.
pub(super) struct Load {
    /// All of swimlet's writes, and those of them that go to Leases, per second.
    pub(super) own_writes: f64,
    pub(super) own_lease_writes: f64,
    /// The kubelets' Lease renewals per second.
    pub(super) renewals: f64,
    pub(super) others: Vec<Figure>,
    pub(super) cores: f64,
}

/// Starts a control plane with swimlet's manifests, in enforce mode. They have `size: large`, unless the phase
/// `endpoints` has too few nodes for that.
pub(super) async fn install(options: &super::Options) -> Result<ControlPlane> {
    // The API server reads the policy once, at its start.
    let folder = TempDir::new()?;
    let policy = folder.child("audit-policy.json");
    std::fs::write(&policy, audit_policy().to_string())?;
    let flags = [
        &format!("--audit-policy-file={}", policy.display()),
        // No controller would remove that plugin's taint.
        "--disable-admission-plugins=TaintNodesByCondition",
        // It would otherwise look for a default route, which an isolated run lacks.
        "--advertise-address=127.0.0.1",
    ];
    let mut base = Options::machine();
    if options.times_endpoints() {
        base = base.node_controllers();
    }
    let cluster = ControlPlane::start(Options {
        admission_plugins: "NodeRestriction",
        api_server_flags: flags.map(String::from).into(),
        ..base
    })
    .await?;
    if options.times_endpoints() {
        // It starts again once all nodes have joined, which leaves the CPU to them.
        cluster.controller_manager()?.kill()?;
    }
    let manifests = if options.times_endpoints() && options.nodes() <= SMALL_NODES_MAX {
        "daemonset/base"
    } else {
        "daemonset/overlays/large"
    };
    for folder in ["daemonset/crds", manifests] {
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

/// Logs only swimlet's writes. Metrics would not tell them from the kubelets' and the API server's own.
fn audit_policy() -> Value {
    json!({
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "omitStages": ["RequestReceived"],
        "rules": [
            // Reviews store nothing.
            {"level": "None", "resources": [{"group": "authentication.k8s.io"}, {"group": "authorization.k8s.io"}]},
            {
                "level": "Metadata",
                "userGroups": ["system:serviceaccounts:swimlet-system"],
                "verbs": ["create", "update", "patch", "delete", "deletecollection"],
            },
        ],
    })
}

/// Creates the pod from which aggregators learn the grace period. If it is long, they ask for proof checks.
pub(super) async fn show_grace_period(admin: &Rest, leases: Leases) -> Result<()> {
    let name = "kube-controller-manager";
    let flag = format!("--node-monitor-grace-period={}", leases.grace_period());
    let pod = json!({
        "metadata": {"name": name, "labels": {"component": name}},
        "spec": {"containers": [{"name": name, "image": name, "command": [name, flag]}]},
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
    kubelets: &Kubelets,
    time: Duration,
    progress: &mut Progress,
) -> Result<Load> {
    let before = requests(&kubelets.admin.get("/metrics").await?);
    let (earlier_writes, earlier_renewals) = (cluster.audit()?.len(), kubelets.renewals());
    let servers = [cluster.api_server()?, cluster.etcd()?];
    let servers = servers.map(|server| ProcessWatch::start(server.pid()));
    let watch = Watch::start();
    progress.wait("requests are counted", time).await;
    let seconds = watch.seconds();
    let [api_server, etcd] = servers.map(|server| server.cpu_s("") / seconds);
    let renewals = kubelets.renewals() - earlier_renewals;
    let writes = cluster.audit()?.split_off(earlier_writes);
    let after = requests(&kubelets.admin.get("/metrics").await?);
    let lease_writes = writes.iter().filter(|write| write.resource == "leases");
    let rate = |kind: usize| {
        Figure::new(
            KINDS[kind],
            Unit::PerSecond,
            (after[kind] - before[kind]) / seconds,
        )
    };
    let cpu = [
        Figure::new("API server CPU", Unit::Cores, api_server),
        Figure::new("etcd CPU", Unit::Cores, etcd),
    ];
    Ok(Load {
        own_writes: writes.len() as f64 / seconds,
        own_lease_writes: lease_writes.count() as f64 / seconds,
        renewals: renewals as f64 / seconds,
        others: (0..KINDS.len()).map(rate).chain(cpu).collect(),
        cores: api_server + etcd,
    })
}

const KINDS: [&str; 4] = [
    "Node status writes",
    "TokenReviews",
    "SubjectAccessReviews",
    "reads",
];

/// Counts all clients' requests of each of [`KINDS`].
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
        let [status, token_reviews, access_reviews, reads] = &mut counts;
        if is_read {
            *reads += count;
        } else if has("resource", "subjectaccessreviews") {
            *access_reviews += count;
        } else if has("resource", "tokenreviews") {
            *token_reviews += count;
        } else if has("resource", "nodes") && has("subresource", "status") {
            *status += count;
        }
    }
    counts
}

/// Watches the Leases for ever, as a controller manager does.
pub(super) async fn follow(leases: Api<Lease>) {
    loop {
        if let Ok(renewals) = leases.watch(&WatchParams::default(), "0").await {
            renewals.for_each(|_| std::future::ready(())).await;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_kind() {
        let metrics = r#"
apiserver_request_total{code="200",resource="leases",subresource="",verb="PUT"} 7
apiserver_request_total{code="200",resource="pods",subresource="status",verb="PATCH"} 1
apiserver_request_total{code="200",resource="nodes",subresource="status",verb="PATCH"} 2
apiserver_request_total{code="201",resource="tokenreviews",subresource="",verb="POST"} 3
apiserver_request_total{code="201",resource="subjectaccessreviews",subresource="",verb="POST"} 1e+06
apiserver_request_total{code="200",resource="leases",subresource="",verb="GET"} 5
apiserver_request_duration_seconds_count{group="",resource="leases",verb="GET"} 6"#;
        assert_eq!(requests(metrics), [2.0, 3.0, 1e6, 5.0]);
    }
}
