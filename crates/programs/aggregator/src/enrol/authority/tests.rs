//! The CA survives the deletion of its Secret and ConfigMap as long as an aggregator runs.

use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kube::Client;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use swimlet_fake_api::{FakeApi, Options};
use swimlet_kube_io::{CA_CERTIFICATES, NEXT_CA_KEY, ROTATE_ANNOTATION, ROTATION_ANNOTATION};
use temp_dir::TempDir;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::*;

const NAMESPACE: &str = "swimlet-system";
const CA: &str = "swimlet-ca";
/// Shorter than the periodic read, so that a test passes only if the watches work.
const TIMEOUT: Duration = Duration::from_secs(60);

struct Installed {
    _fake_api: FakeApi,
    client: Client,
    secrets: Api<Secret>,
    bundles: Api<ConfigMap>,
    dir: TempDir,
}

fn object<K: DeserializeOwned>(value: Value) -> K {
    serde_json::from_value(value).unwrap()
}

fn empty<K: DeserializeOwned>() -> K {
    object(json!({"metadata": {"name": CA}}))
}

impl Installed {
    async fn new(test: &str) -> Self {
        let options = Options {
            namespaces: vec![NAMESPACE.to_owned()],
            ..Options::default()
        };
        let fake_api = FakeApi::start(options).await.unwrap();
        let client = fake_api.client_named("test").unwrap();
        let this = Self {
            _fake_api: fake_api,
            secrets: Api::namespaced(client.clone(), NAMESPACE),
            bundles: Api::namespaced(client.clone(), NAMESPACE),
            client,
            dir: TempDir::with_prefix(test).unwrap(),
        };
        let params = PostParams::default();
        this.secrets.create(&params, &empty()).await.unwrap();
        this.bundles.create(&params, &empty()).await.unwrap();
        this
    }

    fn aggregator(&self, name: &str, lifetimes: Lifetimes) -> CaManager {
        let dir = self.dir.child(name);
        std::fs::create_dir_all(&dir).unwrap();
        let identity = format!("spiffe://test/aggregator/{name}").parse().unwrap();
        let store = TrustStore::new(self.client.clone(), NAMESPACE, CA);
        CaManager::new(identity, store, &dir, lifetimes)
    }

    async fn add_ready_pod(&self) {
        let pods = Api::<Pod>::namespaced(self.client.clone(), NAMESPACE);
        let pod = object(json!({
            "metadata": {"name": "old", "labels": {
                "app.kubernetes.io/name": "swimlet", "app.kubernetes.io/component": "aggregator",
            }},
            "spec": {"containers": [{"name": "swimlet", "image": "swimlet"}]},
        }));
        pods.create(&PostParams::default(), &pod).await.unwrap();
        let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        let (params, ready) = (PatchParams::default(), Patch::Strategic(ready));
        pods.patch_status("old", &params, &ready).await.unwrap();
    }

    /// Empties both objects, as `helm upgrade --force-replace` does.
    async fn replace(&self) {
        let params = PostParams::default();
        self.secrets.replace(CA, &params, &empty()).await.unwrap();
        self.bundles.replace(CA, &params, &empty()).await.unwrap();
    }

    /// Waits until both objects have data, and returns it with the stage of the rotation.
    async fn stored(&self) -> Value {
        let read = async || {
            let secret = self.secrets.get_opt(CA).await.unwrap()?;
            let bundle = self.bundles.get_opt(CA).await.unwrap()?.data?;
            let stage = secret
                .metadata
                .annotations
                .unwrap_or_default()
                .remove(ROTATION_ANNOTATION);
            Some(json!([secret.data?, bundle.get(CA_CERTIFICATES)?, stage]))
        };
        let wait = async {
            loop {
                match read().await {
                    Some(stored) => return stored,
                    None => sleep(Duration::from_millis(50)).await,
                }
            }
        };
        timeout(TIMEOUT, wait).await.unwrap()
    }
}

#[tokio::test]
async fn a_running_aggregator_restores_both_objects_even_during_a_rotation() {
    let cluster = Installed::new("restore").await;
    let request = Patch::Merge(json!({"metadata": {"annotations": {ROTATE_ANNOTATION: "test"}}}));
    let params = PatchParams::default();
    cluster.bundles.patch(CA, &params, &request).await.unwrap();
    let mut aggregator = cluster.aggregator("a", Lifetimes::SHIPPED);
    aggregator.obtain().await;
    let before = cluster.stored().await;
    assert!(before[0][NEXT_CA_KEY].is_string() && before[2].is_string());
    let mut tasks = JoinSet::new();
    tasks.spawn(aggregator.renew_forever());

    let now = DeleteParams::default();
    for _ in 0..2 {
        cluster.replace().await;
        assert_eq!(cluster.stored().await, before);
        cluster.secrets.delete(CA, &now).await.unwrap();
        assert_eq!(cluster.stored().await, before);
        cluster.bundles.delete(CA, &now).await.unwrap();
        assert_eq!(cluster.stored().await, before);
    }
}

/// An upgrade starts a new aggregator just after it has emptied the Secret.
#[tokio::test]
async fn a_new_aggregator_waits_for_a_running_one_to_restore_the_ca() {
    let cluster = Installed::new("wait").await;
    let [mut old, mut new] =
        ["old", "new"].map(|name| cluster.aggregator(name, Lifetimes::SHIPPED));
    old.obtain().await;
    cluster.add_ready_pod().await;
    let before = cluster.stored().await;
    cluster.replace().await;
    for _ in 0..2 {
        let error = new.refresh().await.unwrap_err().to_string();
        assert!(error.contains("may still restore it"), "{error}");
    }
    old.refresh().await.unwrap();
    new.refresh().await.unwrap();
    assert_eq!(cluster.stored().await, before);
}

/// The documented way to replace the CA stops all aggregators first. A pod with a stale Ready
/// condition only delays the replacement.
#[tokio::test]
async fn an_empty_secret_that_no_aggregator_restores_gets_a_new_ca() {
    let cluster = Installed::new("replace").await;
    cluster.aggregator("a", Lifetimes::SHIPPED).obtain().await;
    let first = cluster.stored().await;
    cluster.replace().await;
    let mut aggregator = cluster.aggregator("b", Lifetimes::SHIPPED);
    aggregator.refresh().await.unwrap();
    let second = cluster.stored().await;
    assert_ne!(second, first);

    cluster.replace().await;
    cluster.add_ready_pod().await;
    let no_wait = Lifetimes {
        secret_read_interval: Duration::ZERO,
        ..Lifetimes::SHIPPED
    };
    let mut aggregator = cluster.aggregator("c", no_wait);
    aggregator.refresh().await.unwrap_err();
    aggregator.refresh().await.unwrap();
    assert_ne!(cluster.stored().await, second);
}
