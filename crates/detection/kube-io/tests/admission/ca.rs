//! The policy `swimlet-ca`, which restricts the aggregator's `create` on Secrets and ConfigMaps.

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{Api, PostParams};
use serde_json::{Value, from_value, json};
use swimlet_fixtures::control_plane::{clients, control_plane};
use swimlet_fixtures::kube_client::until;
use swimlet_kube_io::TrustStore;

use crate::refusal;

const NAMESPACE: &str = "swimlet-system";
const NAME: &str = "swimlet-ca";

#[tokio::test]
async fn an_aggregator_may_create_only_the_objects_of_the_ca_and_the_history() {
    let cluster = control_plane().await;
    let delete = ["delete", "-n", NAMESPACE, "secret,configmap", NAME];
    cluster.kubectl(&delete).await;
    let client = clients(&cluster).await.main;
    let secrets: Api<Secret> = Api::namespaced(client.clone(), NAMESPACE);
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    let dry_run = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    let secret = async |body: Value| secrets.create(&dry_run, &from_value(body).unwrap()).await;
    let other = json!({"metadata": {"name": "other"}});
    until("the policy is in force", async || {
        secret(other.clone()).await.is_err()
    })
    .await;
    let token = json!({
        "metadata": {"name": NAME, "annotations": {"kubernetes.io/service-account.name": "default"}},
        "type": "kubernetes.io/service-account-token",
    });
    let map = from_value(other.clone()).unwrap();
    let history = json!({"metadata": {"name": "swimlet-history"}});
    for refused in [
        refusal("a Secret for the history", secret(history.clone()).await),
        refusal("another Secret", secret(other).await),
        refusal("a token", secret(token).await),
        refusal("another ConfigMap", maps.create(&dry_run, &map).await),
    ] {
        assert!(refused.message.contains("may create only"), "{refused:?}");
    }

    let params = PostParams::default();
    let record = maps
        .create(&params, &from_value(history).unwrap())
        .await
        .unwrap();
    maps.replace("swimlet-history", &params, &record)
        .await
        .unwrap();
    let settings = maps.get("swimlet").await.unwrap();
    refusal(
        "the settings",
        maps.replace("swimlet", &params, &settings).await,
    );

    let store = TrustStore::new(client, NAMESPACE, NAME);
    for _ in 0..2 {
        store.recreate().await.unwrap();
        secrets.get(NAME).await.unwrap();
        maps.get(NAME).await.unwrap();
    }
}
