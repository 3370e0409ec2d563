//! Marking the endpoints of a control-plane node's pods. No EndpointSlice controller runs.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Client;
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use swimlet_fake_api::{Answer, Hold, Verb};
use swimlet_fixtures::control_plane::make_pod;
use swimlet_fixtures::kube_client::{Running, decision, until};
use swimlet_judge::{Decision, NodeSeen, OrderBasis, PodOrder};
use swimlet_kube_io::Mode;

use crate::mode_switch;
use crate::pending_pods::pause;
use crate::raw_api::object;
use crate::server::{Server, TEST_LABEL};
use crate::support::{
    annotate, dead_node, leaves_early, our_requests, reached, read, ready_status, request_to,
    set_ready, set_unknown, start, value,
};

const SLICES: &str = "endpointslices";
/// Three times the wait for the controller. A write that must not happen would have been sent by then.
const QUIET: Duration = Duration::from_millis(1_500);

/// The control-plane Node "a" and the workers "b" and "c", each with a pod `web-NODE`, and the
/// Service "web" with the slice "web" of the pods on "b" and "a".
struct Cluster {
    server: Server,
    client: Client,
}

impl Cluster {
    async fn of(server: Server) -> Self {
        let client = server.client().unwrap();
        for node in ["a", "b", "c"] {
            dead_node(&server, node, &[&format!("web-{node}")]).await;
            let label = Patch::Merge(json!({"metadata": {"labels": {"app": "web"}}}));
            let (pods, name) = (
                Api::<Pod>::default_namespaced(client.clone()),
                format!("web-{node}"),
            );
            (pods.patch(&name, &PatchParams::default(), &label).await).unwrap();
        }
        let label = json!({"metadata": {"labels": {"node-role.kubernetes.io/control-plane": ""}}});
        let (nodes, params) = (Api::<Node>::all(client.clone()), PatchParams::default());
        nodes
            .patch("a", &params, &Patch::Merge(label))
            .await
            .unwrap();
        let cluster = Self { server, client };
        cluster.service("web", json!({})).await;
        cluster.add(cluster.slice("web", &["b", "a"]).await).await;
        cluster
    }

    /// Starts a leader, and returns it with the Node "a".
    async fn leader(&self) -> (Running, NodeSeen) {
        let mut kube = start(&self.server, Mode::Enforce);
        let seen = kube.last_seen("a").await;
        kube.last_seen("b").await;
        kube.last_seen("c").await;
        kube.leads().await;
        (kube, seen)
    }

    /// Marks "a", and returns when its endpoint pass waits for this request.
    async fn mark_until_request(&self, verb: Verb, resource: &str) -> (Running, Decision, Hold) {
        let (mut kube, seen) = self.leader().await;
        let mut hold = self.server.hold(request_to(verb, resource));
        let failed = decision(&seen);
        kube.write(&failed).await;
        reached(&mut hold).await;
        (kube, failed, hold)
    }

    async fn service(&self, name: &str, mut spec: Value) {
        spec["selector"] = json!({"app": "web"});
        spec["ports"] = json!([{"name": "http", "port": 80}]);
        let metadata = json!({"name": name, "labels": {TEST_LABEL: ""}});
        let service = object(json!({"metadata": metadata, "spec": spec}));
        let services = Api::<Service>::default_namespaced(self.client.clone());
        services
            .create(&PostParams::default(), &service)
            .await
            .unwrap();
    }

    /// Returns a slice of the Service `name` as the controller writes it, with these nodes' pods.
    async fn slice(&self, name: &str, nodes: &[&str]) -> Value {
        let mut endpoints = Vec::new();
        for node in nodes {
            let pod = format!("web-{node}");
            let uid = read(&self.client, "Pod", &pod).await["metadata"]["uid"].take();
            endpoints.push(json!({
                "addresses": [format!("10.1.0.{}", node.as_bytes()[0])],
                "conditions": {"ready": true, "serving": true, "terminating": false},
                "nodeName": node,
                "targetRef": {"kind": "Pod", "namespace": "default", "name": pod, "uid": uid},
            }));
        }
        json!({
            "metadata": {"name": name, "labels": {
                "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
                "kubernetes.io/service-name": name,
                TEST_LABEL: "",
            }},
            "addressType": "IPv4",
            "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
            "endpoints": endpoints,
        })
    }

    fn slices(&self) -> Api<EndpointSlice> {
        Api::default_namespaced(self.client.clone())
    }

    async fn add(&self, slice: Value) {
        let (params, slice) = (PostParams::default(), object(slice));
        self.slices().create(&params, &slice).await.unwrap();
    }

    async fn set_endpoints(&self, name: &str, endpoints: &Value) {
        let (params, patch) = (PatchParams::default(), json!({"endpoints": endpoints}));
        self.slices()
            .patch(name, &params, &Patch::Merge(patch))
            .await
            .unwrap();
    }

    /// Returns the nodes of the slice's endpoints that are ready or serving.
    async fn nodes_in_use(&self, slice: &str) -> Vec<String> {
        let mut endpoints = self.slices().get(slice).await.unwrap().endpoints;
        endpoints.retain(|endpoint| {
            let conditions = endpoint.conditions.as_ref().unwrap();
            (conditions.ready, conditions.serving) != (Some(false), Some(false))
        });
        let nodes = endpoints.into_iter().map(|endpoint| endpoint.node_name);
        nodes.map(Option::unwrap).collect()
    }

    async fn until_web_has_only_b(&self) {
        until("the endpoint is marked", async || {
            self.nodes_in_use("web").await == ["b"]
        })
        .await;
    }

    /// Returns the status codes of swimlet's patches of slices.
    fn patches(&self) -> Vec<u16> {
        let patches = our_requests(&self.server, SLICES, "", Verb::Patch);
        patches.iter().map(|request| request.code).collect()
    }

    async fn assert_no_patch_follows(&self, hold: Hold) {
        hold.release();
        tokio::time::sleep(QUIET).await;
        assert_eq!(self.patches(), [0; 0]);
    }
}

pub(crate) async fn only_the_conditions_of_a_marked_pods_endpoint_change(server: Server) {
    let cluster = Cluster::of(server).await;
    // An earlier pod of the same name, node and address is not the one that swimlet marked.
    let mut slice = cluster.slice("web", &["b", "a", "a"]).await;
    slice["endpoints"][1]["targetRef"]["uid"] = json!("an-earlier-pod");
    cluster.set_endpoints("web", &slice["endpoints"]).await;
    let (mut kube, seen) = cluster.leader().await;
    kube.write(&decision(&seen)).await;
    until("it is counted", async || {
        kube.handle.endpoints_marked() == 1
    })
    .await;
    slice["endpoints"][2]["conditions"] =
        json!({"ready": false, "serving": false, "terminating": false});
    let stored = json!(cluster.slices().get("web").await.unwrap());
    assert_eq!(stored["endpoints"], slice["endpoints"]);
    assert!(our_requests(&cluster.server, SLICES, "", Verb::Watch).is_empty());
    for list in our_requests(&cluster.server, SLICES, "", Verb::List) {
        assert!(list.query.contains("name+in+%28web%29"), "{}", list.query);
    }
}

pub(crate) async fn services_that_must_keep_the_endpoint_are_skipped(server: Server) {
    let cluster = Cluster::of(server).await;
    for (name, spec) in [
        ("published", json!({"publishNotReadyAddresses": true})),
        ("local", json!({"internalTrafficPolicy": "Local"})),
        ("foreign", json!({})),
    ] {
        cluster.service(name, spec).await;
        let mut slice = cluster.slice(name, &["b", "a"]).await;
        if name == "foreign" {
            slice["metadata"]["labels"]["endpointslice.kubernetes.io/managed-by"] = json!("mesh");
        }
        cluster.add(slice).await;
    }
    cluster
        .add(cluster.slice("deleted", &["b", "a"]).await)
        .await;
    cluster.service("last", json!({})).await;
    cluster.add(cluster.slice("last", &["a"]).await).await;
    let (mut kube, seen) = cluster.leader().await;
    kube.write(&decision(&seen)).await;
    cluster.until_web_has_only_b().await;
    tokio::time::sleep(QUIET).await;
    for name in ["published", "local", "foreign", "deleted"] {
        assert_eq!(cluster.nodes_in_use(name).await, ["b", "a"], "{name}");
    }
    assert_eq!(cluster.nodes_in_use("last").await, ["a"]);
}

/// The worker's endpoint stays ready, because no controller runs. It cannot take the traffic.
pub(crate) async fn a_failed_worker_causes_no_slice_request_and_does_not_count_as_a_live_endpoint(
    server: Server,
) {
    let cluster = Cluster::of(server).await;
    cluster.service("both-fail", json!({})).await;
    cluster
        .add(cluster.slice("both-fail", &["c", "a"]).await)
        .await;
    cluster.service("split", json!({})).await;
    cluster.add(cluster.slice("split", &["c", "a"]).await).await;
    let mut second = cluster.slice("split", &["b"]).await;
    second["metadata"]["name"] = json!("split-2");
    cluster.add(second).await;
    let (mut kube, seen) = cluster.leader().await;

    let worker = kube.last_seen("c").await;
    kube.write(&decision(&worker)).await;
    let pods = kube.handle.stats().pods.clone();
    until("its pods are marked", async || value(&pods.done) > 0).await;
    tokio::time::sleep(QUIET).await;
    assert!(our_requests(&cluster.server, SLICES, "", Verb::List).is_empty());

    kube.write(&decision(&seen)).await;
    until("the endpoint is marked", async || {
        cluster.nodes_in_use("split").await == ["c"]
    })
    .await;
    tokio::time::sleep(QUIET).await;
    assert_eq!(cluster.nodes_in_use("both-fail").await, ["c", "a"]);
}

pub(crate) async fn a_controller_that_is_faster_leaves_nothing_to_write(server: Server) {
    let cluster = Cluster::of(server).await;
    let (_kube, _, hold) = cluster.mark_until_request(Verb::List, SLICES).await;
    let mut slice = cluster.slice("web", &["b", "a"]).await;
    slice["endpoints"][1]["conditions"] = json!({"ready": false, "serving": false});
    cluster.set_endpoints("web", &slice["endpoints"]).await;
    cluster.assert_no_patch_follows(hold).await;
    assert!(our_requests(&cluster.server, "pods", "", Verb::Get).is_empty());
}

/// Without its precondition, the patch would hit the live pod that has moved to its index.
pub(crate) async fn a_slice_that_changes_meanwhile_is_read_again(server: Server) {
    let cluster = Cluster::of(server).await;
    let (_kube, _, hold) = cluster.mark_until_request(Verb::Patch, SLICES).await;
    let swapped = cluster.slice("web", &["a", "b"]).await;
    cluster.set_endpoints("web", &swapped["endpoints"]).await;
    hold.release();
    cluster.until_web_has_only_b().await;
}

pub(crate) async fn a_pod_that_is_ready_again_keeps_its_endpoint(server: Server) {
    let cluster = Cluster::of(server).await;
    let (_kube, _, hold) = cluster.mark_until_request(Verb::Get, "pods").await;
    let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    let pods = Api::<Pod>::default_namespaced(cluster.client.clone());
    let (params, ready) = (PatchParams::default(), Patch::Strategic(ready));
    pods.patch_status("web-a", &params, &ready).await.unwrap();
    cluster.assert_no_patch_follows(hold).await;
}

pub(crate) async fn a_new_order_stops_the_marking(server: Server) {
    let cluster = Cluster::of(server).await;
    let (kube, failed, hold) = cluster.mark_until_request(Verb::Get, "pods").await;
    kube.order_with(&failed.node, PodOrder::Leave, OrderBasis::default());
    cluster.assert_no_patch_follows(hold).await;
}

pub(crate) async fn a_heartbeat_that_the_watch_has_not_seen_stops_the_marking(server: Server) {
    let cluster = Cluster::of(server).await;
    let _watch = cluster.server.hold(request_to(Verb::Watch, "nodes"));
    let (_kube, _, hold) = cluster.mark_until_request(Verb::List, SLICES).await;
    let now = "2030-01-01T00:00:00Z";
    set_ready(&cluster.client, "a", "True", "KubeletReady", now).await;
    cluster.assert_no_patch_follows(hold).await;
}

pub(crate) async fn endpoints_wait_for_the_end_of_a_pause(server: Server) {
    let cluster = Cluster::of(server).await;
    let (kube, _, hold) = cluster.mark_until_request(Verb::Get, "pods").await;
    pause(&cluster.client, Some("a drill")).await;
    until("it is paused", async || kube.handle.pause().is_some()).await;
    cluster.assert_no_patch_follows(hold).await;
    pause(&cluster.client, None).await;
    cluster.until_web_has_only_b().await;
}

pub(crate) async fn endpoints_wait_for_the_end_of_a_hold(server: Server) {
    let cluster = Cluster::of(server).await;
    let (_kube, _, hold) = cluster.mark_until_request(Verb::List, SLICES).await;
    annotate(&cluster.client, "a", json!({"swimlet.dev/hold": "repair"})).await;
    cluster.assert_no_patch_follows(hold).await;
    annotate(&cluster.client, "a", json!({"swimlet.dev/hold": null})).await;
    cluster.until_web_has_only_b().await;
}

/// The previous leader died after marking the Node and its pod.
pub(crate) async fn a_new_leader_marks_endpoints_only_in_enforce_mode(server: Server) {
    let cluster = Cluster::of(server).await;
    set_unknown(&cluster.client, "a", "NodeUnreachableFromPeers").await;
    let marked = json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}});
    let pods = Api::<Pod>::default_namespaced(cluster.client.clone());
    let (params, marked) = (PatchParams::default(), Patch::Strategic(marked));
    pods.patch_status("web-a", &params, &marked).await.unwrap();

    let mut observer = start(&cluster.server, Mode::Observe);
    observer.last_seen("a").await;
    observer.order("a", PodOrder::MarkRemaining);
    let stats = observer.handle.stats().pods.clone();
    until("it has listed the pods", async || value(&stats.done) > 0).await;
    tokio::time::sleep(QUIET).await;
    assert!(our_requests(&cluster.server, SLICES, "", Verb::List).is_empty());
    observer.stopped().await.unwrap();

    let mut kube = start(&cluster.server, Mode::Enforce);
    kube.last_seen("a").await;
    kube.order("a", PodOrder::MarkRemaining);
    cluster.until_web_has_only_b().await;
}

pub(crate) async fn endpoints_do_not_wait_for_a_delayed_node_mark(server: Server) {
    let cluster = Cluster::of(server).await;
    leaves_early(&cluster.client, "web-a").await;
    let (kube, _) = cluster.leader().await;
    kube.order("a", PodOrder::MarkReplicas);
    cluster.until_web_has_only_b().await;
    assert_eq!(ready_status(&cluster.client, "Node", "a").await, "True");
}

pub(crate) async fn a_server_error_is_retried_and_a_denial_is_not(server: Server) {
    let cluster = Cluster::of(server).await;
    let patch = || request_to(Verb::Patch, SLICES);
    cluster
        .server
        .answer_next(1, patch(), Answer::internal_error());
    let (mut kube, seen) = cluster.leader().await;
    let denial = Answer::forbidden("no permission");
    cluster.server.answer_all(patch(), denial);
    kube.write(&decision(&seen)).await;
    until("it is denied", async || cluster.patches().contains(&403)).await;
    tokio::time::sleep(QUIET).await;
    assert_eq!(cluster.patches(), [500, 403]);
    assert_eq!(ready_status(&cluster.client, "Pod", "web-a").await, "False");
}

pub(crate) async fn a_pod_that_cannot_be_marked_does_not_delay_other_endpoints(server: Server) {
    let cluster = Cluster::of(server).await;
    make_pod(&cluster.client, "a", "guarded", Some("True")).await;
    let guarded = request_to(Verb::Patch, "pods").name("guarded");
    cluster
        .server
        .answer_all(guarded, Answer::forbidden("a webhook denies it"));
    let (mut kube, seen) = cluster.leader().await;
    kube.write(&decision(&seen)).await;
    cluster.until_web_has_only_b().await;
}

pub(crate) async fn a_mode_switch_stops_a_pass_that_has_begun(server: Server) {
    let cluster = Cluster::of(server).await;
    let server = &cluster.server;
    let (mut kube, seen) = mode_switch::leader(server, Mode::Enforce).await;
    kube.last_seen("c").await;
    let poll = mode_switch::prepare(server, "observe").await;
    let mut hold = server.hold(request_to(Verb::Get, "pods"));
    kube.write(&decision(&seen)).await;
    reached(&mut hold).await;
    mode_switch::switch(&kube, poll).await;
    cluster.assert_no_patch_follows(hold).await;
    mode_switch::prepare(server, "enforce").await.release();
    cluster.until_web_has_only_b().await;
}
