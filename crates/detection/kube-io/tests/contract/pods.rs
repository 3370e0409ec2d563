//! Marking the pods of a marked Node.

use std::collections::BTreeSet;
use std::time::Duration;

use kube::api::{Patch, PatchParams};
use serde_json::json;
use swimlet_fake_api::{Answer, Verb};
use swimlet_judge::{PodOrder, ReadyStatus};
use swimlet_kube_io::Mode;
use swimlet_kube_logic::PODS_AT_ONCE;

use crate::server::Server;
use crate::support::{
    Setup, annotate, dead_node, node_pod_list, objects, our_requests, reached, read, ready_status,
    request_to, set_ready, set_unknown, start, value,
};
use swimlet_fixtures::kube_client::{condition, decision, until};

fn pod_names(count: usize) -> Vec<String> {
    (0..count).map(|index| format!("p{index}")).collect()
}

/// The previous leader died after marking the Node.
pub(crate) async fn a_new_leader_marks_the_pods_that_its_predecessor_missed(server: Server) {
    let client = server.client().unwrap();
    dead_node(&server, "a", &["web"]).await;
    set_unknown(&client, "a", "NodeUnreachableFromPeers").await;
    let mut kube = start(&server, Mode::Enforce);
    kube.last_seen("a").await;
    kube.order("a", PodOrder::MarkRemaining);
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
    let mut hold = server.hold(node_pod_list());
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
        value(&stats.interrupted) > 0
    })
    .await;
    assert!(our_requests(&server, "pods", "status", Verb::Patch).is_empty());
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
    until("the pass is done", async || value(&stats.done) > 0).await;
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
    let names = pod_names(PODS_AT_ONCE + 2);
    let pods = Vec::from_iter(names.iter().map(String::as_str));
    dead_node(&server, "a", &pods).await;
    // Block the watch, so that the cache keeps the listed Node.
    let _watch = server.hold(request_to(Verb::Watch, "nodes"));
    let mut kube = start(&server, Mode::Enforce);
    let seen = kube.node("a").await;
    kube.leads().await;
    let mut holds = [(); PODS_AT_ONCE].map(|()| server.hold(request_to(Verb::Patch, "pods")));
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
        value(&stats.interrupted) > 0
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
    // The last one's patch needs another read of the Node.
    let names = pod_names(2 * PODS_AT_ONCE + 1);
    let pods: Vec<&str> = names.iter().map(String::as_str).collect();
    let Setup {
        server,
        client,
        mut kube,
        seen,
    } = Setup::of(server, Mode::Enforce, &pods).await;
    server.delay_all(
        request_to(Verb::Patch, "pods"),
        Duration::from_millis(1_050),
    );
    kube.write(&decision(&seen)).await;
    let stats = kube.handle.stats().pods.clone();
    until("all are handled", async || value(&stats.done) > 0).await;
    for pod in pods {
        assert_eq!(ready_status(&client, "Pod", pod).await, "False", "{pod}");
    }
    // The first read was the Node writer's.
    assert!(our_requests(&server, "nodes", "", Verb::Get).len() >= 3);
}

/// Scenario 24, for pods.
pub(crate) async fn a_429_suspends_the_marking_of_pods(server: Server) {
    let names = pod_names(PODS_AT_ONCE + 1);
    let pods = Vec::from_iter(names.iter().map(String::as_str));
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
    until("all are handled", async || value(&stats.done) > 0).await;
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
    until("the pods are handled", async || value(&stats.done) > 0).await;
    let mut of_all = server.requests();
    of_all.retain(|request| node_pod_list().matches(request));
    assert!(!of_all.is_empty());
    for list in of_all {
        let asked: Vec<&str> = list.query.split('&').collect();
        assert!(
            asked.contains(&"resourceVersionMatch=NotOlderThan"),
            "{asked:?}"
        );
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
    let mut list = server.hold(node_pod_list());
    kube.write(&decision(&seen)).await;
    reached(&mut list).await;
    annotate(&client, "a", json!({"swimlet.dev/hold": ""})).await;
    list.release();
    let stats = kube.handle.stats().pods.clone();
    until("the pass is interrupted", async || {
        value(&stats.interrupted) > 0
    })
    .await;
    assert_eq!(ready_status(&client, "Pod", "web").await, "True");
}
