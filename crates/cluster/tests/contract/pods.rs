//! Pods of a Node that bears our Unknown.

use std::collections::BTreeSet;
use std::time::Duration;

use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;
use swimlet_cluster::{Clients, Mode};
use swimlet_standin::{Answer, Verb};
use swimlet_verdict::{Decision, Input, ReadyStatus, Regime, Verdict};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::regime::serve_gauge;
use crate::server::Server;
use crate::support::{
    Scene, annotate, dead, objects, ours, reached, read, ready_status, set_ready, start, to,
    unknown, value,
};
use swimlet_fixtures::edge::{Running, condition, config, decision, until};

/// Guards that pods are not forgotten when a leader dies between the write and the marking.
pub(crate) async fn a_new_leader_marks_the_pods_that_the_last_one_left(server: Server) {
    let client = server.client().unwrap();
    dead(&server, "a", &["web"]).await;
    unknown(&client, "a", "NodeUnreachableFromPeers").await;
    let edge = start(&server, Mode::Enforce);
    until("the pod is marked", async || {
        condition(&read(&client, "Pod", "web").await, "Ready")["status"] == "False"
    })
    .await;
    edge.stopped().await.unwrap();
}

/// Guards the pods of a node that comes back while they are being marked.
pub(crate) async fn marking_stops_when_the_node_recovers(server: Server) {
    let Scene {
        server,
        client,
        mut edge,
        seen,
    } = Scene::of(server, Mode::Enforce, &["web"]).await;
    let mut hold = server.hold(to(Verb::List, "pods"));
    edge.write(&decision(&seen)).await;
    reached(&mut hold).await;
    set_ready(&client, "a", "True", "KubeletReady", "2030-01-01T00:00:00Z").await;
    loop {
        let ready = edge.node("a").await.ready.unwrap();
        if ready.status == ReadyStatus::True
            && ready.heartbeat > seen.ready.as_ref().unwrap().heartbeat
        {
            break;
        }
    }
    hold.release();
    let stats = edge.handle.stats().pods.clone();
    until("the pass is given up", async || {
        stats.overtaken.load(std::sync::atomic::Ordering::Relaxed) > 0
    })
    .await;
    assert!(ours(&server, "pods", "status", Verb::Patch).is_empty());
}

/// Guards that a pod which changes meanwhile is marked all the same, on what it then is.
pub(crate) async fn a_pod_that_changes_meanwhile_is_read_again_and_marked(server: Server) {
    let Scene {
        server,
        client,
        mut edge,
        seen,
    } = Scene::of(server, Mode::Enforce, &["web"]).await;
    let patch = to(Verb::Patch, "pods");
    let mut hold = server.hold(patch);
    edge.write(&decision(&seen)).await;
    reached(&mut hold).await;
    let label = json!({"metadata": {"labels": {"touched": "yes"}}});
    let pods = objects(&client, "Pod", "pods", true);
    pods.patch("web", &PatchParams::default(), &Patch::Merge(label))
        .await
        .unwrap();
    hold.release();
    // The Pod shows the mark before the answer to it is on record.
    let stats = edge.handle.stats().pods.clone();
    until("the pass is done", async || value(&stats.nodes) == 1).await;
    assert_eq!(ready_status(&client, "Pod", "web").await, "False");
    let codes: Vec<u16> = ours(&server, "pods", "status", Verb::Patch)
        .iter()
        .map(|request| request.code)
        .collect();
    assert_eq!(codes, [409, 200]);
}

/// Guards pods whose turn comes late: the look at the Node that permits a patch is a fresh one,
/// also when the watch lags and does not show that the kubelet is back.
pub(crate) async fn a_pod_whose_turn_comes_late_is_marked_only_after_a_fresh_look_at_the_node(
    server: Server,
) {
    let client = server.client().unwrap();
    let pods = ["p1", "p2", "p3", "p4", "p5"];
    dead(&server, "a", &pods).await;
    // The list shows the Node; no watch shows what comes after it.
    let _watch = server.hold(to(Verb::Watch, "nodes"));
    let mut edge = start(&server, Mode::Enforce);
    let seen = edge.node("a").await;
    edge.leads().await;
    let mut holds = [(); 2].map(|()| server.hold(to(Verb::Patch, "pods")));
    edge.write(&decision(&seen)).await;
    let mut held = BTreeSet::new();
    for hold in &mut holds {
        held.insert(reached(hold).await.name.unwrap());
    }
    set_ready(&client, "a", "True", "KubeletReady", "2030-01-01T00:00:00Z").await;
    // The read of the Node expires meanwhile.
    tokio::time::sleep(Duration::from_millis(2_200)).await;
    for hold in holds {
        hold.release();
    }
    let stats = edge.handle.stats().pods.clone();
    until("the pass is given up", async || value(&stats.overtaken) > 0).await;
    for pod in pods.into_iter().filter(|pod| !held.contains(*pod)) {
        assert_eq!(ready_status(&client, "Pod", pod).await, "True", "{pod}");
    }
    // On a busy machine a held patch times out, and is then missing from the log.
    for patch in ours(&server, "pods", "status", Verb::Patch) {
        let name = patch.name.as_ref().unwrap();
        assert!(held.remove(name), "not in flight before: {patch}");
    }
}

/// Guards the other side: a slow server delays the marking and does not end it.
pub(crate) async fn pods_are_all_marked_through_a_slow_server(server: Server) {
    // Two at a time, these outlast one read of the Node.
    let names: Vec<String> = (10..26).map(|index| format!("p{index}")).collect();
    let pods: Vec<&str> = names.iter().map(String::as_str).collect();
    let Scene {
        server,
        client,
        mut edge,
        seen,
    } = Scene::of(server, Mode::Enforce, &pods).await;
    server.delay_all(to(Verb::Patch, "pods"), Duration::from_millis(300));
    edge.write(&decision(&seen)).await;
    let stats = edge.handle.stats().pods.clone();
    until("all are dealt with", async || value(&stats.nodes) == 1).await;
    assert_eq!(ready_status(&client, "Pod", "p25").await, "False");
    assert_eq!(value(&stats.marked), 16);
    assert!(value(&stats.rechecked) > 0);
}

/// Guards the pods on one side of a partition that heals: the judge knows that a node lives before its kubelet
/// has taken our Unknown back. If it never does, its pods have their turn after all.
pub(crate) async fn pods_of_a_node_that_is_held_alive_are_left_alone_for_a_while(server: Server) {
    let Scene {
        server,
        client,
        mut edge,
        seen,
    } = Scene::of(server, Mode::Enforce, &["web"]).await;
    let mut hold = server.hold(to(Verb::List, "pods"));
    let dead = decision(&seen);
    edge.write(&dead).await;
    reached(&mut hold).await;
    let alive = Decision {
        verdict: Verdict::Alive,
        ..dead
    };
    edge.handle.decide(alive).unwrap();
    hold.release();
    let stats = edge.handle.stats().pods.clone();
    until("the pass is given up", async || value(&stats.overtaken) > 0).await;
    assert_eq!(ready_status(&client, "Pod", "web").await, "True");
    until("its turn has come", async || value(&stats.nodes) == 1).await;
    assert_eq!(ready_status(&client, "Pod", "web").await, "False");
}

/// Scenario 24 for pods: a server that wants to be left alone is not asked for one after the other.
pub(crate) async fn a_busy_server_is_asked_for_no_more_pods(server: Server) {
    let pods = ["p1", "p2", "p3", "p4", "p5", "p6", "p7", "p8", "p9"];
    let Scene {
        server,
        mut edge,
        seen,
        ..
    } = Scene::of(server, Mode::Enforce, &pods).await;
    let patch = to(Verb::Patch, "pods");
    server.answer_all(patch, Answer::too_many_requests(5));
    edge.write(&decision(&seen)).await;
    let stats = edge.handle.stats().pods.clone();
    until("it is refused", async || value(&stats.failed) > 0).await;
    let asked = ours(&server, "pods", "status", Verb::Patch).len();
    assert!(asked < pods.len(), "{asked}");
    server.clear_answers();
    until("all are dealt with", async || value(&stats.nodes) == 1).await;
}

/// Guards a node's other pods against two that cannot be patched, as for a webhook that hangs on them.
pub(crate) async fn pods_that_hang_keep_no_other_from_being_marked(server: Server) {
    let Scene {
        server,
        client,
        mut edge,
        seen,
    } = Scene::of(server, Mode::Enforce, &["p1", "p2", "p3", "p4"]).await;
    for name in ["p1", "p2"] {
        let patch = to(Verb::Patch, "pods").name(name);
        server.delay_all(patch, Duration::from_secs(60));
    }
    edge.write(&decision(&seen)).await;
    until("the others are marked", async || {
        ready_status(&client, "Pod", "p3").await == "False"
            && ready_status(&client, "Pod", "p4").await == "False"
    })
    .await;
}

/// Guards the API server of a large cluster, which some versions have read every pod from etcd for the pods of
/// one dead Node.
pub(crate) async fn pods_are_listed_from_the_api_servers_cache(server: Server) {
    let Scene {
        server,
        mut edge,
        seen,
        ..
    } = Scene::of(server, Mode::Enforce, &["web"]).await;
    edge.write(&decision(&seen)).await;
    let stats = edge.handle.stats().pods.clone();
    until("they are dealt with", async || value(&stats.nodes) == 1).await;
    let lists = ours(&server, "pods", "", Verb::List);
    // The others look for the controller manager's flags.
    let of_all = lists.iter().filter(|list| list.namespace.is_none());
    let of_all: Vec<_> = of_all.collect();
    assert!(!of_all.is_empty());
    for list in of_all {
        let asked: Vec<&str> = list.query.split('&').collect();
        assert!(asked.contains(&"resourceVersion=0"), "{asked:?}");
        assert!(!list.query.contains("limit="), "{asked:?}");
    }
}

/// Guards a hold that is set after the write: it stops what is still to be done to the pods.
pub(crate) async fn a_hold_stops_the_marking_of_pods(server: Server) {
    let client = server.client().unwrap();
    dead(&server, "a", &["web"]).await;
    let _watch = server.hold(to(Verb::Watch, "nodes"));
    let mut edge = start(&server, Mode::Enforce);
    let seen = edge.node("a").await;
    edge.leads().await;
    let mut list = server.hold(to(Verb::List, "pods"));
    edge.write(&decision(&seen)).await;
    reached(&mut list).await;
    annotate(&client, "a", json!({"swimlet.dev/hold": ""})).await;
    list.release();
    let stats = edge.handle.stats().pods.clone();
    until("the pass is given up", async || value(&stats.overtaken) > 0).await;
    assert_eq!(ready_status(&client, "Pod", "web").await, "True");
}

/// Guards Services in the external regime: the pod marker does not wait for the in-tree controller.
pub(crate) async fn in_the_external_regime_pods_are_marked_at_once(server: Server) {
    let client = server.client().unwrap();
    let nodes = objects(&client, "Node", "nodes", false);
    for name in ["a", "b", "c"] {
        // No kubelet renews a Lease there.
        let time = "2026-01-02T03:04:05Z";
        let ready = json!({"type": "Ready", "status": "True", "reason": "KubeletReady",
                           "lastHeartbeatTime": time, "lastTransitionTime": time});
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
                          "status": {"conditions": [ready]}});
        let node = serde_json::from_value(node).unwrap();
        nodes.create(&PostParams::default(), &node).await.unwrap();
    }
    let pods = objects(&client, "Pod", "pods", true);
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"},
                     "spec": {"nodeName": "a", "containers": [{"name": "c", "image": "i"}]}});
    let pod = serde_json::from_value(pod).unwrap();
    pods.create(&PostParams::default(), &pod).await.unwrap();
    let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    let params = PatchParams::default();
    pods.patch_status("web", &params, &Patch::Strategic(ready))
        .await
        .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let mut gauge = JoinSet::new();
    gauge.spawn(serve_gauge(listener, "external"));
    let clients = Clients::from_config(server.config()).unwrap();
    let clients = clients.with_controllers(&[address.parse().unwrap()]);
    let mut edge = Running::with_clients(clients.unwrap(), config("agg-0", Mode::Enforce));
    edge.next("the regime", |input| match input {
        Input::Regime(seen) => (seen.regime == Some(Regime::External)).then_some(()),
        _ => None,
    })
    .await;
    edge.leads().await;
    let seen = edge.last_seen("a").await;
    let began = Instant::now();
    edge.write(&decision(&seen)).await;
    until("the pod is marked", async || {
        ready_status(&client, "Pod", "web").await == "False"
    })
    .await;
    // A generous deadline for a few calls on loopback, and less than two controller passes.
    assert!(began.elapsed() < Duration::from_secs(10));
}
