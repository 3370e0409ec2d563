//! Storage of the mesh CA, and authentication of the tokens with which agents enrol.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, ServiceAccount};
use kube::Client;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use serde_json::json;
use swimlet_judge::{NodeRef, NodeUid};
use swimlet_kube_io::{
    CA_CERTIFICATES, Clients, KeptCa, KubeClient, Mode, Presence, ROTATE_ANNOTATION,
    ROTATION_ANNOTATION, TokenError, TrustError, TrustStore, node_exists, node_of_token,
    review_token,
};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::raw_api::{create_node, nodes, object, within};
use crate::server::Server;
use swimlet_fixtures::kube_client::{config, until};

const NAMESPACE: &str = "swimlet-system";
const NAME: &str = "swimlet-ca";
const AUDIENCE: &str = "swimlet-enrolment";
const ACCOUNT: &str = "system:serviceaccount:swimlet-system:swimlet-agent";

/// Returns a store with the aggregator's credentials.
fn store(server: &Server) -> TrustStore {
    let clients = Clients::from_config(server.config()).unwrap();
    TrustStore::new(clients.main, NAMESPACE, NAME)
}

fn secrets(server: &Server) -> Api<Secret> {
    Api::namespaced(server.client_named("test").unwrap(), NAMESPACE)
}

fn bundles(server: &Server) -> Api<ConfigMap> {
    Api::namespaced(server.client_named("test").unwrap(), NAMESPACE)
}

/// Re-creates the Secret and the ConfigMap empty, as the manifests do.
async fn reset_ca_objects(server: &Server) {
    let params = PostParams::default();
    let (secrets, bundles) = (secrets(server), bundles(server));
    // An earlier case may have left them.
    let _ = secrets.delete(NAME, &DeleteParams::default()).await;
    let _ = bundles.delete(NAME, &DeleteParams::default()).await;
    let empty = json!({ "metadata": { "name": NAME } });
    secrets
        .create(&params, &object(empty.clone()))
        .await
        .unwrap();
    bundles.create(&params, &object(empty)).await.unwrap();
}

/// With different CAs the mesh would split.
pub(crate) async fn aggregators_that_start_together_agree_on_one_ca(server: Server) {
    reset_ca_objects(&server).await;
    let made = AtomicU32::new(0);
    let make = |kept: Option<&KeptCa>| {
        if kept.is_some() {
            return Ok(None);
        }
        let n = made.fetch_add(1, Ordering::Relaxed);
        Ok::<_, TrustError>(Some(KeptCa {
            certificates: format!("certificate {n}"),
            key: format!("key {n}"),
            ..KeptCa::default()
        }))
    };
    let store = store(&server);
    let (a, b, c) = tokio::join!(store.open(make), store.open(make), store.open(make));
    let ca = a.unwrap();
    assert_eq!((b.unwrap(), c.unwrap()), (ca.clone(), ca.clone()));
    let before = made.load(Ordering::Relaxed);
    assert_eq!(store.open(make).await.unwrap(), ca);
    assert_eq!(
        made.load(Ordering::Relaxed),
        before,
        "an existing CA is reused"
    );

    assert!(store.publish(&ca).await.unwrap().is_new);
    assert!(!store.publish(&ca).await.unwrap().is_new);
    let bundle = bundles(&server).get(NAME).await.unwrap().data.unwrap();
    assert_eq!(bundle[CA_CERTIFICATES], ca.certificates);
}

/// Requesting a rotation needs no access to the Secret. Concurrent aggregators make each step once.
pub(crate) async fn a_rotation_is_requested_on_the_config_map_and_stored_in_the_secret(
    server: Server,
) {
    reset_ca_objects(&server).await;
    let store = store(&server);
    let first = KeptCa {
        certificates: "old".to_owned(),
        key: "old key".to_owned(),
        ..KeptCa::default()
    };
    let make = |_: Option<&KeptCa>| Ok::<_, TrustError>(Some(first.clone()));
    let ca = store.open(make).await.unwrap();
    assert_eq!(store.publish(&ca).await.unwrap().asked, None);
    let asks = json!({"metadata": {"annotations": {ROTATE_ANNOTATION: "anna: leaked"}}});
    let (bundles, params) = (bundles(&server), PatchParams::default());
    let patch = Patch::Merge(asks);
    bundles.patch(NAME, &params, &patch).await.unwrap();
    let published = store.publish(&ca).await.unwrap();
    assert_eq!(published.asked.as_deref(), Some("anna: leaked"));

    let steps = AtomicU32::new(0);
    let step = |kept: Option<&KeptCa>| {
        let kept = kept.unwrap();
        if kept.rotation.is_some() {
            return Ok::<_, TrustError>(None);
        }
        let n = steps.fetch_add(1, Ordering::Relaxed);
        Ok(Some(KeptCa {
            next_key: Some(format!("key {n}")),
            rotation: Some("announced".to_owned()),
            ..kept.clone()
        }))
    };
    let (a, b) = tokio::join!(store.open(step), store.open(step));
    let ca = a.unwrap();
    assert_eq!(b.unwrap(), ca);
    assert!(ca.next_key.is_some());
    assert_eq!(store.publish(&ca).await.unwrap().asked, None);
    let shown = bundles.get(NAME).await.unwrap().metadata.annotations;
    assert_eq!(shown.unwrap()[ROTATION_ANNOTATION], "announced");

    let end = |_: Option<&KeptCa>| Ok::<_, TrustError>(Some(first.clone()));
    assert_eq!(store.open(end).await.unwrap(), first);
}

pub(crate) async fn an_invalid_or_missing_ca_is_reported_and_not_overwritten(server: Server) {
    reset_ca_objects(&server).await;
    let make = |_: Option<&KeptCa>| -> Result<Option<KeptCa>, TrustError> {
        panic!("no CA may be created")
    };
    let secrets = secrets(&server);
    let mut secret = secrets.get(NAME).await.unwrap();
    let half: Secret = object(json!({ "metadata": {}, "data": { "ca.crt": "Z2FyYmFnZQ==" } }));
    secret.data = half.data;
    let params = PostParams::default();
    let edited = secrets.replace(NAME, &params, &secret).await.unwrap();
    let store = store(&server);
    let error = store.open(make).await.unwrap_err();
    assert!(matches!(error, TrustError::Garbage { .. }), "{error}");
    assert_eq!(secrets.get(NAME).await.unwrap(), edited);
    secrets
        .delete(NAME, &DeleteParams::default())
        .await
        .unwrap();
    let error = store.open(make).await.unwrap_err();
    assert!(matches!(error, TrustError::Missing { .. }), "{error}");
    reset_ca_objects(&server).await;
}

/// An agent pod, for which tokens can be requested as its kubelet would.
struct AgentPod {
    accounts: Api<ServiceAccount>,
    uid: Option<String>,
}

impl AgentPod {
    async fn on(server: &Server, node: &str) -> Self {
        let admin = server.client_named("test").unwrap();
        let pods: Api<Pod> = Api::namespaced(admin.clone(), NAMESPACE);
        let pod: Pod = object(json!({
            "metadata": { "name": "agent-1" },
            "spec": {
                "nodeName": node,
                "serviceAccountName": "swimlet-agent",
                "automountServiceAccountToken": false,
                "containers": [{ "name": "agent", "image": "registry.example/swimlet:1" }],
            },
        }));
        let pod = pods.create(&PostParams::default(), &pod).await.unwrap();
        Self {
            accounts: Api::namespaced(admin, NAMESPACE),
            uid: pod.metadata.uid,
        }
    }

    async fn token(&self, audience: &str, bound: bool) -> String {
        let mut request = json!({ "metadata": {}, "spec": { "audiences": [audience] } });
        if bound {
            request["spec"]["boundObjectRef"] = json!({
                "apiVersion": "v1", "kind": "Pod", "name": "agent-1", "uid": self.uid,
            });
        }
        let request: TokenRequest = object(request);
        let params = PostParams::default();
        let answer = self
            .accounts
            .create_token_request("swimlet-agent", &params, &request);
        answer.await.unwrap().status.unwrap().token
    }

    /// Returns the Node that a new token is bound to.
    async fn node(&self, client: &Client) -> NodeRef {
        let user = review_token(client, &self.token(AUDIENCE, true).await, AUDIENCE).await;
        node_of_token(&user.unwrap(), ACCOUNT).unwrap()
    }
}

/// Enrolment relies on this.
pub(crate) async fn only_a_pod_bound_token_for_the_audience_identifies_a_node(server: Server) {
    create_node(&nodes(&server), "node-1").await;
    let pod = AgentPod::on(&server, "node-1").await;
    let client = Clients::from_config(server.config()).unwrap().main;
    let node = pod.node(&client).await;
    assert_eq!(node.name.as_str(), "node-1");
    node_exists(&client, &node).await.unwrap();

    let unbound = review_token(&client, &pod.token(AUDIENCE, false).await, AUDIENCE).await;
    assert_eq!(
        node_of_token(&unbound.unwrap(), ACCOUNT),
        Err(TokenError::Unbound)
    );
    for other in [
        pod.token("somebody-else", true).await,
        "no token".to_owned(),
    ] {
        let refused = review_token(&client, &other, AUDIENCE).await;
        assert!(
            matches!(refused, Err(TokenError::Unknown(_))),
            "{refused:?}"
        );
    }
}

/// A machine may outlive its Node. It must get no certificate, even after a new Node takes the
/// name.
pub(crate) async fn a_deleted_node_is_reported_and_its_token_is_rejected(server: Server) {
    let nodes = nodes(&server);
    create_node(&nodes, "node-1").await;
    let clients = Clients::from_config(server.config()).unwrap();
    let client = clients.main.clone();
    let (reported, mut fates) = mpsc::channel(64);
    let (kube, _handle, _inputs) = KubeClient::new(clients, config("agg-0", Mode::Observe));
    kube.report_presence(Arc::new(move |uid, fate| {
        reported.try_send((uid.clone(), fate)).unwrap();
    }));
    let mut tasks = JoinSet::new();
    tasks.spawn(kube.run(CancellationToken::new()));
    let mut expect_fate = async |uid: &NodeUid, fate: Presence| {
        let reported = async { while fates.recv().await.unwrap() != (uid.clone(), fate) {} };
        within("the Node's creation or deletion", reported).await;
    };

    let pod = AgentPod::on(&server, "node-1").await;
    let old = pod.node(&client).await;
    expect_fate(&old.uid, Presence::There).await;
    nodes
        .delete("node-1", &DeleteParams::default())
        .await
        .unwrap();
    expect_fate(&old.uid, Presence::Deleted).await;
    let refused = node_exists(&client, &old).await;
    assert_eq!(refused, Err(TokenError::Deleted("node-1".to_owned())));

    create_node(&nodes, "node-1").await;
    let refused = node_exists(&client, &old).await;
    assert_eq!(refused, Err(TokenError::Replaced("node-1".to_owned())));
    // The API server reads the Node from a cache that may lag.
    until("a new token names the new Node", async || {
        let user = review_token(&client, &pod.token(AUDIENCE, true).await, AUDIENCE).await;
        node_of_token(&user.unwrap(), ACCOUNT).is_ok_and(|node| node != old)
    })
    .await;
    let new = pod.node(&client).await;
    node_exists(&client, &new).await.unwrap();
    expect_fate(&new.uid, Presence::There).await;
}
