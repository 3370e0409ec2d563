//! Which pods the first step marks, by what the API server says about their Services. No controller runs.

use std::time::Duration;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use swimlet_fake_api::{Answer, RequestRecord, Verb};
use swimlet_fixtures::kube_client::{condition, until};
use swimlet_judge::{Input, PodOrder};
use swimlet_kube_io::Mode;

use crate::raw_api::object;
use crate::server::{Server, TEST_LABEL};
use crate::support::{
    Setup, USER_AGENT, dead_node, node_pod_list, our_requests, reached, request_to, value,
};

/// The reads that tell whether a pod is a replica.
const READS: [(Verb, &str); 3] = [
    (Verb::List, "services"),
    (Verb::List, "endpointslices"),
    (Verb::Get, "daemonsets"),
];

/// Starts a leader that knows the Node "a" and these others.
async fn leader(server: Server, others: &[&str]) -> Setup {
    for node in others {
        dead_node(&server, node, &[]).await;
    }
    let mut setup = Setup::of(server, Mode::Enforce, &[]).await;
    for node in others {
        setup.kube.last_seen(node).await;
    }
    setup
}

fn merge(target: &mut Value, more: Value) {
    match (target, more) {
        (Value::Object(target), Value::Object(more)) => {
            for (key, value) in more {
                merge(target.entry(key).or_insert(Value::Null), value);
            }
        }
        (target, more) => *target = more,
    }
}

fn owned_by(kind: &str, name: &str) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": true});
    json!({"metadata": {"ownerReferences": [owner]}})
}

/// Creates the Ready pod `APP-NODE` of the ReplicaSet `APP`, with `more` merged in.
async fn pod(client: &Client, app: &str, node: &str, more: Value) {
    let name = format!("{app}-{node}");
    let mut pod = json!({
        "metadata": {"name": name, "labels": {"app": app}},
        "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}]},
    });
    merge(&mut pod, owned_by("ReplicaSet", app));
    merge(&mut pod, more);
    let pods = Api::<Pod>::default_namespaced(client.clone());
    let (pod, params) = (object(pod), PatchParams::default());
    pods.create(&PostParams::default(), &pod).await.unwrap();
    let conditions = ["ContainersReady", "Ready"].map(|it| json!({"type": it, "status": "True"}));
    let status =
        Patch::Strategic(json!({"status": {"phase": "Running", "conditions": conditions}}));
    pods.patch_status(&name, &params, &status).await.unwrap();
}

/// Creates a Service that selects the app of its name, unless `more` says otherwise. It has one slice.
async fn service(client: &Client, name: &str, more: Value, hosts: &[&str]) {
    let mut spec = json!({"selector": {"app": name}, "ports": [{"name": "http", "port": 80}]});
    merge(&mut spec, more);
    let metadata = json!({"name": name, "labels": {TEST_LABEL: ""}});
    let service = object(json!({"metadata": metadata, "spec": spec}));
    let (services, params) = (
        Api::<Service>::default_namespaced(client.clone()),
        PostParams::default(),
    );
    services.create(&params, &service).await.unwrap();
    slice(client, name, hosts, json!({})).await;
}

/// Adds a slice to a Service. The endpoint on a host that begins with `!` is not ready.
async fn slice(client: &Client, service: &str, hosts: &[&str], more: Value) {
    let endpoints = hosts.iter().zip(1..).map(|(host, index)| {
        let address = match more["addressType"].as_str() {
            Some("IPv6") => format!("fd00::{index}"),
            _ => format!("10.1.0.{index}"),
        };
        let (ready, node) = (!host.starts_with('!'), host.trim_start_matches('!'));
        json!({"addresses": [address], "conditions": {"ready": ready}, "nodeName": node})
    });
    let mut slice = json!({
        "metadata": {"generateName": format!("{service}-"), "labels": {"kubernetes.io/service-name": service, TEST_LABEL: ""}},
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 8080}],
        "endpoints": Value::from_iter(endpoints),
    });
    merge(&mut slice, more);
    let slices = Api::<EndpointSlice>::default_namespaced(client.clone());
    let (slice, params) = (object(slice), PostParams::default());
    slices.create(&params, &slice).await.unwrap();
}

/// Creates a DaemonSet in its second template generation, with a Service and a pod of `generation` on "a".
async fn daemon_set(client: &Client, name: &str, strategy: &str, generation: &str, more: Value) {
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let set = object(json!({
        "metadata": {"name": name, "labels": {TEST_LABEL: ""}, "annotations": {"deprecated.daemonset.template.generation": "2"}},
        "spec": {"selector": {"matchLabels": labels}, "template": template, "updateStrategy": {"type": strategy}},
    }));
    let sets = Api::<DaemonSet>::default_namespaced(client.clone());
    let set = sets.create(&PostParams::default(), &set).await.unwrap();
    let mut status = json!({
        "observedGeneration": set.metadata.generation, "desiredNumberScheduled": 2, "currentNumberScheduled": 2,
        "updatedNumberScheduled": 1, "numberMisscheduled": 0, "numberReady": 2,
    });
    merge(&mut status, more);
    let (params, status) = (
        PatchParams::default(),
        Patch::Merge(json!({"status": status})),
    );
    sets.patch_status(name, &params, &status).await.unwrap();
    let mut member = owned_by("DaemonSet", name);
    member["metadata"]["labels"] = json!({"pod-template-generation": generation});
    pod(client, name, "a", member).await;
    service(client, name, json!({}), &["a", "b"]).await;
}

/// Returns the names of the pods that are not Ready.
async fn marked(client: &Client) -> Vec<String> {
    let pods = Api::<Pod>::default_namespaced(client.clone());
    let pods = pods.list(&ListParams::default()).await.unwrap().into_iter();
    let marked = pods.filter(|pod| condition(&json!(pod), "Ready")["status"] == "False");
    let mut names = Vec::from_iter(marked.map(|pod| pod.name_any()));
    names.sort_unstable();
    names
}

pub(crate) async fn only_pods_whose_services_can_spare_them_leave_early(server: Server) {
    let setup = leader(server, &["b", "suspect"]).await;
    let (client, plain) = (&setup.client, || json!({}));
    let ingress = json!({"type": "NodePort", "externalTrafficPolicy": "Local"});
    let published = json!({"publishNotReadyAddresses": true});
    let leaders = json!({"selector": {"app": "leader", "role": "leader"}});
    for (app, spec, hosts) in [
        ("web", plain(), &["a", "b"][..]),
        ("ingress", ingress, &["a", "b"]),
        ("single", plain(), &["a"]),
        ("same-host", plain(), &["a", "a"]),
        ("unready", plain(), &["a", "!b"]),
        ("doubtful", plain(), &["a", "suspect"]),
        (
            "local",
            json!({"internalTrafficPolicy": "Local"}),
            &["a", "b"],
        ),
        ("published", published, &["a", "b"]),
        ("dual", plain(), &["a", "b"]),
        ("ports", plain(), &["a", "b"]),
        ("peers", plain(), &["a", "b"]),
    ] {
        pod(client, app, "a", plain()).await;
        service(client, app, spec, hosts).await;
    }
    slice(client, "dual", &["a"], json!({"addressType": "IPv6"})).await;
    slice(
        client,
        "ports",
        &["a"],
        json!({"ports": [{"name": "admin"}]}),
    )
    .await;
    let discovery = json!({"selector": {"app": "peers"}, "publishNotReadyAddresses": true});
    service(client, "discovery", discovery, &["a"]).await;
    pod(client, "no-service", "a", plain()).await;
    // One Service could spare the leader, and the other has only that pod.
    pod(
        client,
        "leader",
        "a",
        json!({"metadata": {"labels": {"role": "leader"}}}),
    )
    .await;
    service(client, "leader", plain(), &["a", "b"]).await;
    service(client, "only-leader", leaders, &["a"]).await;
    // Two workloads of one pod each.
    for (app, node) in [("blue", "a"), ("green", "b")] {
        let mut member = owned_by("ReplicaSet", app);
        member["metadata"]["labels"] = json!({"app": "shop"});
        pod(client, app, node, member).await;
    }
    service(client, "shop", plain(), &["a", "b"]).await;

    setup.kube.suspect(&["suspect"]);
    setup.carry_out(PodOrder::MarkReplicas).await;
    let expected = ["blue-a", "ingress-a", "peers-a", "web-a"];
    assert_eq!(marked(client).await, expected);
    let replicas = setup.kube.handle.marked_replicas(&setup.seen.node);
    assert_eq!(Vec::from_iter(replicas.iter().map(|it| &it.1)), expected);
    assert_eq!(
        setup.event("web-a", "NodeNotReady").await["message"],
        "swimlet marked the pod NotReady, because its node a is not responding, and each of its Services has \
         another endpoint"
    );
    assert_cost(&setup).await;
}

/// Creates a Service whose only pod a graceful node shutdown ended at `at`.
async fn shut_down_pod(client: &Client, app: &str, at: jiff::Timestamp) {
    pod(client, app, "a", json!({})).await;
    service(client, app, json!({}), &[]).await;
    let conditions = json!([
        {"type": "Ready", "status": "False"}, {"type": "ContainersReady", "status": "False"},
        {"type": "DisruptionTarget", "status": "True", "reason": "TerminationByKubelet", "lastTransitionTime": at},
    ]);
    let status = Patch::Strategic(json!({"status": {"phase": "Failed", "conditions": conditions}}));
    let (pods, name) = (
        Api::<Pod>::default_namespaced(client.clone()),
        format!("{app}-a"),
    );
    pods.patch_status(&name, &PatchParams::default(), &status)
        .await
        .unwrap();
}

/// The cost follows the same rule, and also has the Services of the pods that wait anyway.
async fn assert_cost(setup: &Setup) {
    let note = setup.event("a", "ReplicasMarked").await;
    assert_eq!(
        note["message"],
        "swimlet set 4 of the node's replicas NotReady"
    );
    pod(&setup.client, "db", "a", owned_by("StatefulSet", "db")).await;
    service(&setup.client, "db", json!({}), &["a"]).await;
    let began = jiff::Timestamp::now();
    shut_down_pod(&setup.client, "stale", began - Duration::from_hours(1)).await;
    shut_down_pod(&setup.client, "ended", began).await;
    let (node, failed) = (setup.seen.node.clone(), ["suspect".parse().unwrap()].into());
    let failure = swimlet_kube_io::Failure {
        node,
        began,
        was_draining: false,
    };
    let (client, handle) = (&setup.client, &setup.kube.handle);
    let read = async || handle.read_cost(&failure, &failed).await.unwrap();
    until("the watch cache has the pod", async || {
        read().await.lost_services.contains("default/ended")
    })
    .await;
    let cost = read().await;
    let waiting = [
        ("last_endpoint", 7),
        ("no_service", 2),
        ("node_local", 1),
        ("stateful", 1),
    ];
    assert_eq!(
        (cost.marked, cost.unmarked, cost.waiting),
        (4, 0, waiting.into())
    );
    let lost = [
        "db",
        "doubtful",
        "dual",
        "ended",
        "only-leader",
        "ports",
        "same-host",
        "single",
        "unready",
    ];
    assert_eq!(
        cost.lost_services,
        lost.map(|name| format!("default/{name}")).into()
    );

    pod(client, "exporter", "a", owned_by("DaemonSet", "exporter")).await;
    service(&setup.client, "exporter", json!({}), &["a"]).await;
    until("the DaemonSet's Service is lost", async || {
        read().await.lost_services.contains("default/exporter")
    })
    .await;
    let drained = swimlet_kube_io::Failure {
        was_draining: true,
        ..failure
    };
    let cost = handle.read_cost(&drained, &failed).await.unwrap();
    assert_eq!(cost.lost_services.len(), lost.len());
}

pub(crate) async fn a_pods_own_conditions_keep_it_in_a_service_that_could_spare_it(server: Server) {
    let setup = leader(server, &["b"]).await;
    let volume = |volume: Value| json!({"spec": {"volumes": [volume]}});
    let claim =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let gates = json!([{"conditionType": "example.com/lb"}]);
    for (app, more) in [
        ("scratch", volume(json!({"name": "v", "emptyDir": {}}))),
        (
            "claim",
            volume(json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}})),
        ),
        (
            "ephemeral",
            volume(json!({"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}})),
        ),
        ("gate", json!({"spec": {"readinessGates": gates}})),
        (
            "critical",
            json!({"spec": {"priorityClassName": "system-node-critical"}}),
        ),
        (
            "dns",
            json!({"spec": {"priorityClassName": "system-cluster-critical"}}),
        ),
        ("db", owned_by("StatefulSet", "db")),
    ] {
        pod(&setup.client, app, "a", more).await;
        service(&setup.client, app, json!({}), &["a", "b"]).await;
    }
    setup.carry_out(PodOrder::MarkReplicas).await;
    assert_eq!(marked(&setup.client).await, ["dns-a", "scratch-a"]);
}

pub(crate) async fn an_outdated_pod_waits_only_if_its_daemon_set_would_delete_it(server: Server) {
    let setup = leader(server, &["b"]).await;
    let (client, rolling) = (&setup.client, "RollingUpdate");
    let misscheduled = json!({"updatedNumberScheduled": 2, "numberMisscheduled": 1});
    for (name, strategy, generation, status) in [
        ("current", rolling, "2", json!({})),
        ("outdated", rolling, "1", json!({})),
        ("manual", "OnDelete", "1", json!({})),
        (
            "rolled-back",
            rolling,
            "1",
            json!({"updatedNumberScheduled": 2}),
        ),
        ("misscheduled", rolling, "1", misscheduled),
    ] {
        daemon_set(client, name, strategy, generation, status).await;
    }
    pod(client, "orphan", "a", owned_by("DaemonSet", "orphan")).await;
    service(client, "orphan", json!({}), &["a", "b"]).await;
    setup.carry_out(PodOrder::MarkReplicas).await;
    let expected = ["current-a", "manual-a", "rolled-back-a"];
    assert_eq!(marked(client).await, expected);
}

pub(crate) async fn a_waiting_pod_leaves_once_another_endpoint_is_ready(server: Server) {
    let setup = leader(server, &["b", "suspect"]).await;
    let client = &setup.client;
    for (app, other) in [("doubtful", "suspect"), ("starting", "!b")] {
        pod(client, app, "a", json!({})).await;
        service(client, app, json!({}), &["a", other]).await;
    }
    setup.kube.suspect(&["suspect"]);
    setup.carry_out(PodOrder::MarkReplicas).await;
    assert_eq!(marked(client).await, [""; 0]);
    slice(client, "starting", &["b"], json!({})).await;
    setup.until_ready_is("starting-a", "False").await;
    assert_eq!(marked(client).await, ["starting-a"]);
    setup.kube.suspect(&[]);
    setup.until_ready_is("doubtful-a", "False").await;
}

/// The slice keeps it until the pod is garbage-collected.
pub(crate) async fn an_endpoint_on_a_deleted_node_does_not_count(server: Server) {
    let mut setup = leader(server, &["b", "deleted"]).await;
    for (app, other) in [("stranded", "deleted"), ("web", "b")] {
        pod(&setup.client, app, "a", json!({})).await;
        service(&setup.client, app, json!({}), &["a", other]).await;
    }
    let (nodes, params) = (
        Api::<Node>::all(setup.client.clone()),
        DeleteParams::default(),
    );
    nodes.delete("deleted", &params).await.unwrap();
    let is_gone = |input| matches!(input, Input::NodeGone(..)).then_some(());
    setup.kube.next("the deletion", is_gone).await;
    setup.carry_out(PodOrder::MarkReplicas).await;
    assert_eq!(marked(&setup.client).await, ["web-a"]);
}

pub(crate) async fn every_service_and_every_page_of_slices_counts(server: Server) {
    let setup = leader(server, &["b"]).await;
    let client = &setup.client;
    for app in ["many", "paged"] {
        pod(client, app, "a", json!({})).await;
    }
    let selects_many = || json!({"selector": {"app": "many"}, "clusterIP": "None"});
    service(client, "paged", json!({}), &["a"]).await;
    for index in 0..20 {
        service(
            client,
            &format!("many-{index}"),
            selects_many(),
            &["a", "b"],
        )
        .await;
        slice(client, "paged", &["!b"], json!({})).await;
    }
    // These sort last.
    service(client, "z", selects_many(), &["a"]).await;
    slice(client, "paged", &["b"], json!({"metadata": {"name": "z"}})).await;
    setup.carry_out(PodOrder::MarkReplicas).await;
    assert_eq!(marked(client).await, ["paged-a"]);
    let lists = our_requests(&setup.server, "endpointslices", "", Verb::List);
    assert!(lists.iter().any(|list| list.query.contains("continue=")));
}

/// Each consistent list waits up to 100 ms for the server's cache.
pub(crate) async fn lists_in_quick_succession_reuse_a_resource_version(server: Server) {
    let setup = leader(server, &["b"]).await;
    let client = &setup.client;
    for app in ["many", "web"] {
        pod(client, app, "a", json!({})).await;
    }
    // Six lists read the slices, four at a time. `many-a` waits for its first Service, so they repeat.
    for index in 0..100 {
        let spec = json!({"selector": {"app": "many"}, "clusterIP": "None"});
        let hosts = ["a", if index == 0 { "!b" } else { "b" }];
        service(client, &format!("many-{index}"), spec, &hosts).await;
    }
    service(client, "web", json!({}), &["a", "b"]).await;
    setup.carry_out(PodOrder::MarkReplicas).await;
    let is_reuse = |list: &RequestRecord| {
        list.query.contains("resourceVersionMatch=NotOlderThan") && list.code == 200
    };
    let lists = || our_requests(&setup.server, "endpointslices", "", Verb::List);
    until("a version is reused", async || lists().iter().any(is_reuse)).await;
    assert_eq!(marked(client).await, ["web-a"]);
}

pub(crate) async fn failed_nodes_share_the_reads_of_their_own_services(server: Server) {
    let setup = leader(server, &["b", "c", "d"]).await;
    let (server, client, failed) = (&setup.server, &setup.client, ["a", "c", "d"]);
    for node in failed {
        pod(client, "web", node, json!({})).await;
    }
    service(client, "web", json!({}), &["a", "b", "c", "d"]).await;
    service(client, "other", json!({}), &["b"]).await;
    let mut read = server.hold(request_to(Verb::List, "services"));
    for node in failed {
        setup.kube.order(node, PodOrder::MarkReplicas);
    }
    reached(&mut read).await;
    let (is_list, stats) = (node_pod_list(), &setup.kube.handle.stats().pods);
    let lists = || {
        server
            .requests()
            .iter()
            .filter(|it| is_list.matches(it))
            .count()
    };
    until("all pods are listed", async || lists() >= 3).await;
    read.release();
    until("all are marked", async || value(&stats.marked) == 3).await;

    let [services, slices, sets] = READS.map(|(verb, it)| our_requests(server, it, "", verb));
    assert_eq!((services.len(), slices.len(), sets.len()), (1, 1, 0));
    for read in [&services[0], &slices[0]] {
        assert_eq!(read.namespace.as_deref(), Some("default"));
    }
    let query = &slices[0].query;
    assert!(query.contains("service-name+in+%28web%29"), "{query}");
}

pub(crate) async fn no_request_is_made_without_an_order(server: Server) {
    let setup = leader(server, &["b"]).await;
    daemon_set(&setup.client, "web", "RollingUpdate", "2", json!({})).await;
    // It waits, so the passes repeat.
    pod(&setup.client, "single", "a", json!({})).await;
    service(&setup.client, "single", json!({}), &["a"]).await;
    let is_ours = |it: &RequestRecord| {
        let is_read = READS.iter().any(|(_, resource)| it.resource == *resource);
        // The client also looks for the controller managers, in their namespace.
        let is_on_pods = it.resource == "pods" && it.namespace.as_deref() != Some("kube-system");
        it.user_agent.starts_with(USER_AGENT) && (is_read || is_on_pods)
    };
    let requests = || Vec::from_iter(setup.server.requests().into_iter().filter(is_ours));
    assert_eq!(requests(), []);
    setup.carry_out(PodOrder::MarkReplicas).await;
    assert_eq!(marked(&setup.client).await, ["web-a"]);

    // A pass waits here, so no other request is in flight.
    let mut list = setup.server.hold(node_pod_list());
    reached(&mut list).await;
    setup.kube.order("a", PodOrder::Leave);
    let before = requests();
    list.release();
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    let later = requests().split_off(before.len());
    assert!(later.len() <= 1, "only the list may end: {later:?}");
    assert!(before.iter().all(|request| request.verb != Verb::Watch));
}

pub(crate) async fn pods_wait_while_a_read_is_forbidden(server: Server) {
    let setup = leader(server, &["b"]).await;
    let (server, client) = (&setup.server, &setup.client);
    daemon_set(client, "web", "RollingUpdate", "2", json!({})).await;
    let failed = &setup.kube.handle.stats().pods.failed;
    let denial = || Answer::forbidden("no role allows it");
    for (verb, resource) in READS {
        setup.kube.order("a", PodOrder::Wait);
        server.clear_answers();
        server.answer_all(request_to(verb, resource), denial());
        setup.kube.order("a", PodOrder::MarkReplicas);
        let is_denied =
            || (our_requests(server, resource, "", verb).iter()).any(|it| it.code == 403);
        until("the read is denied", async || is_denied()).await;
        let before = value(failed);
        until("a pass has failed", async || value(failed) > before).await;
        assert_eq!(marked(client).await, [""; 0], "{resource}");
    }
    // The second step needs none of them.
    for (verb, resource) in READS {
        server.answer_all(request_to(verb, resource), denial());
    }
    setup.carry_out(PodOrder::MarkAll).await;
    assert_eq!(marked(client).await, ["web-a"]);
}
