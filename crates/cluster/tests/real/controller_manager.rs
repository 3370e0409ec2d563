//! The edge beside a real controller manager that sees too little.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Event, Node, Pod};
use kube::Config;
use kube::api::{Api, ListParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde::Serialize;
use swimlet_cluster::Mode;
use swimlet_rig::{ControlPlane, Options, User};
use swimlet_standin::{Answer, HollowPod, KubeletSpec, Matcher, Standin, StatusCode, Verb};

use swimlet_fixtures::control_plane::{clients, control_plane_with};
use swimlet_fixtures::edge::{Running, condition, config, decision, until};

/// Of the in-tree controller, so that nobody waits for 50 s; kubelets renew each 10 s.
const GRACE: Duration = Duration::from_secs(25);
/// As whom the controller manager keeps its caches; it reads single objects under other names.
const CACHES: &str = "shared-informers";

/// Lets the controller manager ask through a door, where its answers can be staged.
async fn ask_through_a_door(cluster: &ControlPlane) -> Standin {
    let file = cluster.kubeconfig(&User::Admin).await.unwrap();
    let (admin, context) = (
        Kubeconfig::read_from(&file).unwrap(),
        KubeConfigOptions::default(),
    );
    let admin = Config::from_custom_kubeconfig(admin, &context)
        .await
        .unwrap();
    let lending = swimlet_standin::Options {
        lend_credentials: true,
        ..swimlet_standin::Options::default()
    };
    let door = Standin::in_front_of(admin, lending).await.unwrap();
    let flag = format!("--master={}", door.url());
    let restarted = cluster.restart_controller_manager_with(&[flag]).await;
    restarted.unwrap();
    door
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

/// Guards deaths while the in-tree controller is blind. Its cache of Leases stands still, so all nodes
/// look silent to it; since 1.37 a live read tells it better, and it does nothing at all until its cache
/// has caught up. The death is written by us, its pod is marked, and who lives is left alone.
#[tokio::test]
async fn a_death_is_written_while_the_controllers_leases_lag() {
    let options = Options::machine()
        .node_controllers()
        .grace_periods(GRACE, GRACE);
    let cluster = control_plane_with(options).await;
    let door = ask_through_a_door(&cluster).await;
    let dies = door.kubelet(with_a_pod("dies")).await.unwrap();
    let _lives = door.kubelet(with_a_pod("lives")).await.unwrap();
    let asked = |matcher: &Matcher| door.requests().iter().any(|it| matcher.matches(it));
    let leases = Matcher::any().resource("leases");
    let caches = leases.clone().user_agent(CACHES);
    let watch = caches.clone().verb(Verb::Watch);
    until("it watches the Leases", async || asked(&watch)).await;
    // It asks for a watch before it knows a single Lease, and looks at no node until it knows all.
    let client = door.client_named("test").unwrap();
    let events = Api::<Event>::all(client.clone());
    until("it looks at the nodes", async || {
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
    door.answer_all(caches, no_answer);
    door.away().await.unwrap();
    door.back().await.unwrap();

    let mut edge = Running::with_clients(clients(&cluster).await, config("agg-0", Mode::Enforce));
    edge.leads().await;
    edge.node("dies").await;
    let live_read = leases.user_agent("kube-controller-manager").verb(Verb::Get);
    until("it doubts its cache", async || asked(&live_read)).await;
    dies.stop().await.unwrap();
    let seen = edge.last_seen("dies").await;
    edge.write(&decision(&seen)).await;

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

    door.clear_answers();
    until("it taints the dead node", async || {
        let spec = nodes.get("dies").await.unwrap().spec.unwrap_or_default();
        spec.taints.unwrap_or_default().len() == 2
    })
    .await;
    assert_eq!(ready(nodes.get("lives").await.unwrap()).0, "True");
}
