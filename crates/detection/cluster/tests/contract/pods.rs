//! Marking the pods of a marked Node.

use std::collections::BTreeSet;
use std::time::Duration;

use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;
use swimlet_cluster::{Clients, Mode};
use swimlet_fake_api::{Answer, Verb};
use swimlet_judge::{Decision, Input, PodOrder, ReadyStatus, Regime, Verdict, WriteOutcome};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::regime::serve_gauge;
use crate::server::Server;
use crate::support::{
    Setup, annotate, dead_node, decide_and_hold, objects, our_requests, pod_marker_list, reached,
    read, ready_status, request_to, set_ready, set_unknown, start, start_with, status_patch, value,
};
use swimlet_fixtures::kube_client::{RELAXED, Running, condition, config, decision, until};

/// The previous leader died after marking the Node.
pub(crate) async fn a_new_leader_marks_the_pods_that_its_predecessor_missed(server: Server) {
    let client = server.client().unwrap();
    dead_node(&server, "a", &["web"]).await;
    set_unknown(&client, "a", "NodeUnreachableFromPeers").await;
    let mut kube = start(&server, Mode::Enforce);
    kube.last_seen("a").await;
    kube.order("a", PodOrder::Mark);
    until("the pod is marked", async || {
        condition(&read(&client, "Pod", "web").await, "Ready")["status"] == "False"
    })
    .await;
    kube.stopped().await.unwrap();
}

pub(crate) async fn marking_stops_when_the_node_recovers(server: Server) {
    let Setup {
        server,
        client,
        mut kube,
        seen,
    } = Setup::of(server, Mode::Enforce, &["web"]).await;
    let mut hold = server.hold(pod_marker_list());
    kube.write(&decision(&seen)).await;
    reached(&mut hold).await;
    set_ready(&client, "a", "True", "KubeletReady", "2030-01-01T00:00:00Z").await;
    loop {
        let ready = kube.node("a").await.ready.unwrap();
        if ready.status == ReadyStatus::True
            && ready.heartbeat > seen.ready.as_ref().unwrap().heartbeat
        {
            break;
        }
    }
    hold.release();
    let stats = kube.handle.stats().pods.clone();
    until("the pass is interrupted", async || {
        stats.overtaken.load(std::sync::atomic::Ordering::Relaxed) > 0
    })
    .await;
    assert!(our_requests(&server, "pods", "status", Verb::Patch).is_empty());
}

/// The judge withdraws a decision for many reasons, such as a short API outage, and its patch may still apply.
pub(crate) async fn pods_follow_the_order_for_a_node_whose_decision_is_withdrawn_during_the_patch(
    server: Server,
) {
    let client = server.client().unwrap();
    dead_node(&server, "a", &["web"]).await;
    // Only the writer reports the mark, so no pass starts before its attempt has ended.
    let _watch = server.hold(request_to(Verb::Watch, "nodes"));
    let mut kube = start_with(&server, config("agg-0", Mode::Enforce), RELAXED);
    let seen = kube.node("a").await;
    kube.leads().await;
    let patch = decide_and_hold(&server, &mut kube, &seen, status_patch()).await;
    let withdrawal = Decision {
        verdict: Verdict::Withheld,
        ..decision(&seen)
    };
    kube.decide(withdrawal);
    kube.order("a", PodOrder::Leave);
    patch.release();
    assert_eq!(kube.outcome().await, WriteOutcome::Written);
    assert_eq!(kube.handle.pods_pending(), Some(Vec::new()));
    assert!(our_requests(&server, "pods", "status", Verb::Patch).is_empty());
    kube.order("a", PodOrder::Mark);
    let is_marked = async || ready_status(&client, "Pod", "web").await == "False";
    until("the pod is marked", is_marked).await;
}

pub(crate) async fn a_pod_that_changes_meanwhile_is_read_again_and_marked(server: Server) {
    let Setup {
        server,
        client,
        mut kube,
        seen,
    } = Setup::of(server, Mode::Enforce, &["web"]).await;
    let patch = request_to(Verb::Patch, "pods");
    let mut hold = server.hold(patch);
    kube.write(&decision(&seen)).await;
    reached(&mut hold).await;
    let label = json!({"metadata": {"labels": {"touched": "yes"}}});
    let pods = objects(&client, "Pod", "pods", true);
    pods.patch("web", &PatchParams::default(), &Patch::Merge(label))
        .await
        .unwrap();
    hold.release();
    // The Pod changes before the response to the patch is logged.
    let stats = kube.handle.stats().pods.clone();
    until("the pass is done", async || value(&stats.nodes) == 1).await;
    assert_eq!(ready_status(&client, "Pod", "web").await, "False");
    let codes: Vec<u16> = our_requests(&server, "pods", "status", Verb::Patch)
        .iter()
        .map(|request| request.code)
        .collect();
    assert_eq!(codes, [409, 200]);
}

/// The watch lags, so only a live read shows that the kubelet is back.
pub(crate) async fn the_node_is_read_again_before_a_delayed_pod_patch(server: Server) {
    let client = server.client().unwrap();
    let pods = ["p1", "p2", "p3", "p4", "p5"];
    dead_node(&server, "a", &pods).await;
    // Block the watch, so that the cache keeps the listed Node.
    let _watch = server.hold(request_to(Verb::Watch, "nodes"));
    let mut kube = start(&server, Mode::Enforce);
    let seen = kube.node("a").await;
    kube.leads().await;
    let mut holds = [(); 2].map(|()| server.hold(request_to(Verb::Patch, "pods")));
    kube.write(&decision(&seen)).await;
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
    let stats = kube.handle.stats().pods.clone();
    until("the pass is interrupted", async || {
        value(&stats.overtaken) > 0
    })
    .await;
    for pod in pods.into_iter().filter(|pod| !held.contains(*pod)) {
        assert_eq!(ready_status(&client, "Pod", pod).await, "True", "{pod}");
    }
    // On a busy machine a held patch times out, and is then missing from the log.
    for patch in our_requests(&server, "pods", "status", Verb::Patch) {
        let name = patch.name.as_ref().unwrap();
        assert!(held.remove(name), "not in flight before: {patch}");
    }
}

pub(crate) async fn pods_are_all_marked_through_a_slow_server(server: Server) {
    // Two at a time, these outlast one read of the Node.
    let names: Vec<String> = (10..26).map(|index| format!("p{index}")).collect();
    let pods: Vec<&str> = names.iter().map(String::as_str).collect();
    let Setup {
        server,
        client,
        mut kube,
        seen,
    } = Setup::of(server, Mode::Enforce, &pods).await;
    server.delay_all(request_to(Verb::Patch, "pods"), Duration::from_millis(300));
    kube.write(&decision(&seen)).await;
    let stats = kube.handle.stats().pods.clone();
    until("all are handled", async || value(&stats.nodes) == 1).await;
    assert_eq!(ready_status(&client, "Pod", "p25").await, "False");
    assert_eq!(value(&stats.marked), 16);
    assert!(value(&stats.rechecked) > 0);
}

/// Scenario 24, for pods.
pub(crate) async fn a_429_suspends_the_marking_of_pods(server: Server) {
    let pods = ["p1", "p2", "p3", "p4", "p5", "p6", "p7", "p8", "p9"];
    let Setup {
        server,
        mut kube,
        seen,
        ..
    } = Setup::of(server, Mode::Enforce, &pods).await;
    let patch = request_to(Verb::Patch, "pods");
    server.answer_all(patch, Answer::too_many_requests(5));
    kube.write(&decision(&seen)).await;
    let stats = kube.handle.stats().pods.clone();
    until("a patch is throttled", async || value(&stats.failed) > 0).await;
    let asked = our_requests(&server, "pods", "status", Verb::Patch).len();
    assert!(asked < pods.len(), "{asked}");
    server.clear_answers();
    until("all are handled", async || value(&stats.nodes) == 1).await;
}

/// An admission webhook may hang on some pods.
pub(crate) async fn hanging_pod_patches_do_not_block_other_pods(server: Server) {
    let Setup {
        server,
        client,
        mut kube,
        seen,
    } = Setup::of(server, Mode::Enforce, &["p1", "p2", "p3", "p4"]).await;
    for name in ["p1", "p2"] {
        let patch = request_to(Verb::Patch, "pods").name(name);
        server.delay_all(patch, Duration::from_secs(60));
    }
    kube.write(&decision(&seen)).await;
    until("the others are marked", async || {
        ready_status(&client, "Pod", "p3").await == "False"
            && ready_status(&client, "Pod", "p4").await == "False"
    })
    .await;
}

/// Without the cache, some Kubernetes versions read every pod from etcd to list those of one Node.
pub(crate) async fn pods_are_listed_from_the_api_servers_cache(server: Server) {
    let Setup {
        server,
        mut kube,
        seen,
        ..
    } = Setup::of(server, Mode::Enforce, &["web"]).await;
    kube.write(&decision(&seen)).await;
    let stats = kube.handle.stats().pods.clone();
    until("the pods are handled", async || value(&stats.nodes) == 1).await;
    let mut of_all = server.requests();
    of_all.retain(|request| pod_marker_list().matches(request));
    assert!(!of_all.is_empty());
    for list in of_all {
        let asked: Vec<&str> = list.query.split('&').collect();
        assert!(asked.contains(&"resourceVersion=0"), "{asked:?}");
        assert!(!list.query.contains("limit="), "{asked:?}");
    }
}

/// The hold is set after the Node was marked.
pub(crate) async fn a_hold_stops_the_marking_of_pods(server: Server) {
    let client = server.client().unwrap();
    dead_node(&server, "a", &["web"]).await;
    let _watch = server.hold(request_to(Verb::Watch, "nodes"));
    let mut kube = start(&server, Mode::Enforce);
    let seen = kube.node("a").await;
    kube.leads().await;
    let mut list = server.hold(pod_marker_list());
    kube.write(&decision(&seen)).await;
    reached(&mut list).await;
    annotate(&client, "a", json!({"swimlet.dev/hold": ""})).await;
    list.release();
    let stats = kube.handle.stats().pods.clone();
    until("the pass is interrupted", async || {
        value(&stats.overtaken) > 0
    })
    .await;
    assert_eq!(ready_status(&client, "Pod", "web").await, "True");
}

/// The pod marker does not wait for the in-tree controller.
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
    let mut kube = Running::with_clients(clients.unwrap(), config("agg-0", Mode::Enforce));
    kube.next("the regime", |input| match input {
        Input::Regime(seen) => (seen.regime == Some(Regime::External)).then_some(()),
        _ => None,
    })
    .await;
    kube.leads().await;
    let seen = kube.last_seen("a").await;
    let began = Instant::now();
    kube.write(&decision(&seen)).await;
    until("the pod is marked", async || {
        ready_status(&client, "Pod", "web").await == "False"
    })
    .await;
    // A generous deadline for a few calls on loopback, and less than two controller passes.
    assert!(began.elapsed() < Duration::from_secs(10));
}
