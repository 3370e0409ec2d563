//! What the chart and an operator set up for a fencer, on the fake API server.

use std::fs::{self, DirBuilder};
use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::{Context, anyhow};
use k8s_openapi::ByteString;
use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{Pod, Secret, ServiceAccount};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};
use serde_json::{from_value, json};
use swimlet_api::v1::AUDIENCE;
use swimlet_fake_api::FakeApi;
use swimlet_fencer::FencerConfig;
use swimlet_member::Tasks;
use swimlet_policy::NodeLivenessPolicy;
use swimlet_process::{Layers, SettingErrors, SettingsFor, random_seed, serve_admin};
use tokio::net::TcpListener;

use super::bmc::{self, Machine};
use crate::cluster::DemoAggregator;
use crate::loopback::NAMESPACE;

/// Above the simulated boot time, as in production, and short enough for a demo.
pub(super) const POWER_OFF_DELAY_S: u32 = 10;
const SECRET: &str = "swimlet-fencing";

/// Serves an aggregator's `/v1`, and creates the pod through which the fencer finds it.
pub(super) async fn expose(
    client: &Client,
    aggregator: &DemoAggregator,
    tasks: &mut Tasks,
) -> anyhow::Result<()> {
    let DemoAggregator {
        name,
        identity,
        process,
        ..
    } = aggregator;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    let routes = process.routes(identity.clone(), client.clone(), NAMESPACE, tasks);
    tasks.spawn("/v1", serve_admin(listener, routes, tasks.stop.clone()));
    let labels = json!({
        "app.kubernetes.io/name": "swimlet",
        "app.kubernetes.io/component": "aggregator",
    });
    let port = json!({"name": "admin", "containerPort": address.port()});
    let pod = from_value(json!({
        "metadata": {"name": name, "labels": labels},
        // The fencer expects an aggregator to be named after its node.
        "spec": {"nodeName": name, "containers": [{"name": "aggregator", "ports": [port]}]},
    }))?;
    let pods = Api::<Pod>::namespaced(client.clone(), NAMESPACE);
    pods.create(&PostParams::default(), &pod).await?;
    let running = Patch::Merge(json!({"status": {"phase": "Running", "podIP": address.ip()}}));
    pods.patch_status(name, &PatchParams::default(), &running)
        .await?;
    Ok(())
}

/// Creates the policy that fences `node` through the machine's BMC, and its Secret.
pub(super) async fn policy(client: &Client, node: &str, machine: &Machine) -> anyhow::Result<()> {
    let bytes = |text: &str| ByteString(text.into());
    let secret = from_value(json!({
        "metadata": {"name": SECRET},
        "data": {
            "username": bytes("demo"),
            "password": bytes("demo"),
            "ca.crt": bytes(&machine.certificate),
        },
    }))?;
    let secrets = Api::<Secret>::namespaced(client.clone(), NAMESPACE);
    secrets.create(&PostParams::default(), &secret).await?;
    let target = json!({"node": node, "url": machine.url, "systemUUID": bmc::UUID});
    let spec = from_value(json!({
        "nodeSelector": {"matchLabels": {"kubernetes.io/hostname": node}},
        "mode": "Enforce",
        "fencing": {
            "mode": "Enforce",
            "powerOffDelaySeconds": POWER_OFF_DELAY_S,
            "powerOn": "AfterPowerOff",
            "methods": [{
                "name": "bmc",
                "type": "Redfish",
                "redfish": {"secretName": SECRET, "targets": [target]},
            }],
        },
    }))?;
    let policy = NodeLivenessPolicy::new("databases", spec);
    let policies = Api::<NodeLivenessPolicy>::all(client.clone());
    policies.create(&PostParams::default(), &policy).await?;
    Ok(())
}

/// A temporary directory with the fencer's kubeconfig and token. Dropping it removes them.
pub(super) struct Files(PathBuf);

impl Files {
    pub(super) fn new() -> anyhow::Result<Self> {
        let path = std::env::temp_dir().join(format!("swimlet-demo-{:016x}", random_seed()));
        #[cfg_attr(not(unix), expect(unused_mut, reason = "only Unix sets a mode"))]
        let mut directory = DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut directory, 0o700);
        directory.create(&path).with_context(|| {
            format!(
                "cannot create {}; set TMPDIR to a writable directory",
                path.display()
            )
        })?;
        Ok(Self(path))
    }

    fn write(&self, name: &str, text: &str) -> anyhow::Result<String> {
        let path = self.0.join(name);
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(path.display().to_string())
    }

    /// Writes the files, and returns the fencer's settings. They ignore the environment, so the
    /// fencer knows no other cluster.
    pub(super) async fn settings(&self, fake_api: &FakeApi) -> anyhow::Result<FencerConfig> {
        let accounts = Api::<ServiceAccount>::namespaced(fake_api.client()?, NAMESPACE);
        let request: TokenRequest = from_value(json!({"spec": {"audiences": [AUDIENCE]}}))?;
        let params = PostParams::default();
        let issued = accounts.create_token_request("swimlet-fencer", &params, &request);
        let token = issued.await?.status.context("no token was issued")?.token;
        let kubeconfig = json!({
            "current-context": "demo",
            "contexts": [{"name": "demo", "context": {"cluster": "demo"}}],
            "clusters": [{"name": "demo", "cluster": {"server": fake_api.url().to_string()}}],
        });
        let settings = json!({
            "admin-bind": "127.0.0.1:0",
            "lease-namespace": NAMESPACE,
            "kubeconfig": self.write("kubeconfig", &kubeconfig.to_string())?,
            "token-file": self.write("token", &token)?,
        });
        let mut errors = SettingErrors::default();
        let layers = Layers::of_file(SettingsFor::Fencer, &settings.to_string(), &mut errors);
        FencerConfig::parse(&layers, errors).map_err(|errors| anyhow!("{errors}"))
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        // A leftover is harmless: the token ends with the fake API server.
        let _ = fs::remove_dir_all(&self.0);
    }
}
