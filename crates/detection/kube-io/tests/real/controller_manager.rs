//! swimlet beside a real controller manager whose Lease cache is stale.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Event, Node, Pod};
use kube::Config;
use kube::api::{Api, ListParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde::Serialize;
use swimlet_fake_api::{Answer, FakeApi, HollowPod, KubeletSpec, Matcher, StatusCode, Verb};
use swimlet_kube_io::Mode;
use swimlet_rig::{ControlPlane, Options, User};

use swimlet_fixtures::control_plane::{clients, control_plane_with};
use swimlet_fixtures::kube_client::{Running, condition, config, decision, until};

/// The in-tree controller's grace period, shortened from 50 s. Kubelets renew every 10 s.
const GRACE: Duration = Duration::from_secs(25);
/// The user agent of the controller manager's informers. Its live reads use others.
const INFORMERS: &str = "shared-informers";

/// Restarts the controller manager behind a fault-injecting proxy.
async fn proxy_controller_manager(cluster: &ControlPlane) -> FakeApi {
    let file = cluster.kubeconfig(&User::Admin).await.unwrap();
    let (admin, context) = (
        Kubeconfig::read_from(&file).unwrap(),
        KubeConfigOptions::default(),
    );
    let admin = Config::from_custom_kubeconfig(admin, &context)
        .await
        .unwrap();
    let lending = swimlet_fake_api::Options {
        lend_credentials: true,
        ..swimlet_fake_api::Options::default()
    };
    let proxy = FakeApi::in_front_of(admin, lending).await.unwrap();
    let flag = format!("--master={}", proxy.url());
    let restarted = cluster.restart_controller_manager_with(&[flag]).await;
    restarted.unwrap();
    proxy
}

fn with_a_pod(name: &str) -> KubeletSpec {
    KubeletSpec {
        pods: vec![HollowPod {
            namespace: "default".to_owned(),
            name: format!("web-{name}"),
        }],
        ..KubeletSpec::new(name)
    }
}

/// Status and reason of the object's Ready condition.
fn ready(object: impl Serialize) -> (String, String) {
    let object = serde_json::to_value(object).unwrap();
    let ready = condition(&object, "Ready");
    let text = |field| ready[field].as_str().unwrap_or_default().to_owned();
    (text("status"), text("reason"))
}

/// With a stale Lease cache, every node looks silent to the in-tree controller. Since Kubernetes
/// 1.37 a live read shows it the lag, and it does nothing until the cache catches up. swimlet must
/// still mark the dead node and its pod, and no other.
#[tokio::test]
#[ignore = "needs Kubernetes 1.37, which .ci/full builds"]
async fn a_dead_node_is_marked_while_the_controllers_lease_cache_lags() {
    let options = Options::machine()
        .node_controllers()
        .grace_periods(GRACE, GRACE);
    let cluster = control_plane_with(options).await;
    let proxy = proxy_controller_manager(&cluster).await;
    let dies = proxy.kubelet(with_a_pod("dies")).await.unwrap();
    let _lives = proxy.kubelet(with_a_pod("lives")).await.unwrap();
    let was_requested =
        |matcher: &Matcher| proxy.requests().iter().any(|sent| matcher.matches(sent));
    let leases = Matcher::any().resource("leases");
    let caches = leases.clone().user_agent(INFORMERS);
    let watch = caches.clone().verb(Verb::Watch);
    until("it watches the Leases", async || was_requested(&watch)).await;
    // The controller opens its watch before its cache has synced, and monitors no node until it
    // has.
    let client = proxy.client_named("test").unwrap();
    let events = Api::<Event>::all(client.clone());
    until("the controller monitors the nodes", async || {
        let registered = ListParams::default().fields("reason=RegisteredNode");
        let registered = events.list(&registered).await.unwrap();
        registered
            .iter()
            .any(|event| event.involved_object.name.as_deref() == Some("lives"))
    })
    .await;

    let no_answer = Answer::status(
        StatusCode::SERVICE_UNAVAILABLE,
        "ServiceUnavailable",
        "staged",
    );
    proxy.answer_all(caches, no_answer);
    proxy.away().await.unwrap();
    proxy.back().await.unwrap();

    let mut kube = Running::with_clients(clients(&cluster).await, config("agg-0", Mode::Enforce));
    kube.leads().await;
    kube.node("dies").await;
    let live_read = leases.user_agent("kube-controller-manager").verb(Verb::Get);
    until("the controller reads a Lease live", async || {
        was_requested(&live_read)
    })
    .await;
    dies.stop().await.unwrap();
    let seen = kube.last_seen("dies").await;
    kube.write(&decision(&seen)).await;

    let nodes = Api::<Node>::all(client.clone());
    let pods = Api::<Pod>::default_namespaced(client);
    until("its pod is marked", async || {
        ready(pods.get("web-dies").await.unwrap()).0 == "False"
    })
    .await;
    tokio::time::sleep(GRACE).await;
    let (_, reason) = ready(nodes.get("dies").await.unwrap());
    assert_eq!(reason, "NodeUnreachableFromPeers");
    assert_eq!(ready(nodes.get("lives").await.unwrap()).0, "True");
    assert_eq!(ready(pods.get("web-lives").await.unwrap()).0, "True");

    proxy.clear_answers();
    until("it taints the dead node", async || {
        let spec = nodes.get("dies").await.unwrap().spec.unwrap_or_default();
        spec.taints.unwrap_or_default().len() == 2
    })
    .await;
    assert_eq!(ready(nodes.get("lives").await.unwrap()).0, "True");
}
