//! One decision: what is written, and what forbids it.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kube::Client;
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use kube::core::{ApiResource, GroupVersionKind};
use serde_json::{Value, json};
use swimlet_cluster::Mode;
use swimlet_cluster::election::Timing;
use swimlet_standin::{Matcher, Verb};
use swimlet_verdict::{Input, WriteOutcome};

use crate::server::Server;
use crate::support::{
    Scene, US, annotate, assert_read_back, dead, decide_until_held, events, kubelet, ours, read,
    set_ready, start, status_patch, to,
};
use swimlet_fixtures::edge::{Running, condition, config, decision, unreachable, until};

/// Guards the whole way of a write: one condition, the heartbeat untouched, the pods after it,
/// Events on both, and nothing else written to either.
pub(crate) async fn a_decision_becomes_one_condition_and_the_pods_follow(server: Server) {
    let client = server.client().unwrap();
    let dead = kubelet(&server, "a", &["web", "db"]).await;
    let _alive = kubelet(&server, "b", &["other"]).await;
    dead.kill().await.unwrap();
    let mut edge = start(&server, Mode::Enforce);
    let seen = edge.node("a").await;
    edge.leads().await;
    let before = read(&client, "Node", "a").await;

    edge.write(&decision(&seen)).await;

    let after = read(&client, "Node", "a").await;
    let ready = condition(&after, "Ready");
    assert_eq!(ready["status"], "Unknown");
    assert_eq!(ready["reason"], "NodeUnreachableFromPeers");
    assert!(
        ready["message"].as_str().unwrap().contains("(b, c)"),
        "{ready}"
    );
    let heartbeat = &condition(&before, "Ready")["lastHeartbeatTime"];
    assert_eq!(&ready["lastHeartbeatTime"], heartbeat);
    for pod in ["web", "db"] {
        until("the pod is marked", async || {
            condition(&read(&client, "Pod", pod).await, "Ready")["status"] == "False"
        })
        .await;
    }
    until("the Events are there", async || {
        events(&client).await.len() == 3
    })
    .await;
    let on = |kind: &str| {
        let kind = kind.to_owned();
        move |event: &&Value| event["involvedObject"]["kind"] == kind.as_str()
    };
    let events = events(&client).await;
    let node: Vec<&Value> = events.iter().filter(on("Node")).collect();
    assert_eq!(node[0]["reason"], "NodeUnreachableFromPeers");
    assert_eq!(node[0]["type"], "Warning");
    assert_eq!(events.iter().filter(on("Pod")).count(), 2);
    assert_eq!(
        condition(&read(&client, "Pod", "other").await, "Ready")["status"],
        "True"
    );
    assert_eq!(ours(&server, "nodes", "status", Verb::Patch).len(), 1);
    assert_eq!(ours(&server, "pods", "status", Verb::Patch).len(), 2);
    edge.stopped().await.unwrap();
}

/// Scenario 22: the kubelet's word between read and patch is never overwritten.
pub(crate) async fn a_ready_that_lands_between_read_and_patch_wins(server: Server) {
    let Scene {
        server,
        client,
        mut edge,
        mut seen,
    } = Scene::of(server, Mode::Enforce, &[]).await;
    let mut heartbeat: Timestamp = "2030-01-01T00:00:00Z".parse().unwrap();
    edge.retry(async |edge| {
        let patch = decide_until_held(&server, edge, &seen, status_patch()).await;
        set_ready(&client, "a", "True", "KubeletReady", &heartbeat.to_string()).await;
        patch.release();
        // If the patch timed out, the next decision must know this heartbeat and meet a newer one.
        let ready = seen.ready.as_mut().unwrap();
        ready.heartbeat = Some(heartbeat.as_microsecond());
        ready.transition = ready.heartbeat;
        heartbeat += SignedDuration::from_secs(10);
        edge.outcome_is(WriteOutcome::Conflict).await
    })
    .await;
    let ready = read(&client, "Node", "a").await;
    assert_eq!(condition(&ready, "Ready")["status"], "True");
    // Decided anew, not tried again.
    assert_eq!(ours(&server, "nodes", "status", Verb::Patch).len(), 1);
}

/// Guards that evidence older than the kubelet's last word is void, whatever that word was.
pub(crate) async fn what_is_newer_than_the_evidence_voids_it(server: Server) {
    let Scene {
        server,
        client,
        mut edge,
        seen,
    } = Scene::of(server, Mode::Enforce, &[]).await;
    for (status, reason, heartbeat) in [
        ("True", "KubeletReady", "2030-01-01T00:00:00Z"),
        ("False", "KubeletNotReady", "2030-01-01T00:00:10Z"),
        // Somebody was faster.
        ("Unknown", "NodeStatusUnknown", "2030-01-01T00:00:10Z"),
    ] {
        set_ready(&client, "a", status, reason, heartbeat).await;
        edge.decide_until(&decision(&seen), WriteOutcome::Superseded)
            .await;
    }
    let mut unready = decision(&seen);
    unready.evidence.ready = None;
    edge.decide_until(&unready, WriteOutcome::Superseded).await;
    assert!(ours(&server, "nodes", "status", Verb::Patch).is_empty());
}

/// Scenario 9: a Node re-created under the same name is another node.
pub(crate) async fn another_node_of_the_name_is_not_written(server: Server) {
    let Scene {
        server,
        mut edge,
        seen,
        ..
    } = Scene::of(server, Mode::Enforce, &[]).await;
    let mut stranger = seen.node.clone();
    stranger.uid = "an-older-one".into();
    edge.decide_until(
        &unreachable(stranger, seen.ready.clone()),
        WriteOutcome::Gone,
    )
    .await;
    let mut nobody = seen.node.clone();
    nobody.name = "nobody".parse().unwrap();
    edge.decide_until(&unreachable(nobody, seen.ready), WriteOutcome::Gone)
        .await;
    assert!(ours(&server, "nodes", "status", Verb::Patch).is_empty());
}

/// Guards that a call without an answer is not believed to have failed, nor to have worked.
pub(crate) async fn after_a_call_in_doubt_the_node_is_read_again(server: Server) {
    let Scene {
        server,
        mut edge,
        seen,
        ..
    } = Scene::of(server, Mode::Enforce, &[]).await;
    assert_read_back(&server, &mut edge, &seen, None).await;
}

/// Guards observe: nothing is changed, and it says what it would have done.
pub(crate) async fn observe_changes_nothing_and_says_so(server: Server) {
    let Scene {
        server,
        client,
        mut edge,
        seen,
    } = Scene::of(server, Mode::Observe, &["web"]).await;
    let before = (
        read(&client, "Node", "a").await,
        read(&client, "Pod", "web").await,
    );
    edge.decide_until(&decision(&seen), WriteOutcome::WouldWrite)
        .await;
    until("the Event is there", async || {
        !events(&client).await.is_empty()
    })
    .await;
    let event = &events(&client).await[0];
    assert_eq!(event["reason"], "WouldSetReadyUnknown");
    assert!(
        event["message"]
            .as_str()
            .unwrap()
            .contains("NodeUnreachableFromPeers")
    );
    let after = (
        read(&client, "Node", "a").await,
        read(&client, "Pod", "web").await,
    );
    assert_eq!(before, after);
    for resource in ["nodes", "pods"] {
        assert!(ours(&server, resource, "status", Verb::Patch).is_empty());
    }
}

/// Guards against writes by somebody who does not lead, and during a pause.
pub(crate) async fn nothing_is_written_without_leadership_or_in_a_pause(server: Server) {
    let Scene {
        server,
        client,
        mut edge,
        seen,
    } = Scene::of(server, Mode::Enforce, &[]).await;

    pause(&client, json!("maintenance")).await;
    edge.next("the pause", |input| {
        (input == Input::Paused(true)).then_some(())
    })
    .await;
    assert_eq!(edge.handle.pause().as_deref(), Some("maintenance"));
    edge.handle.decide(decision(&seen)).unwrap();
    assert_eq!(edge.outcome().await, WriteOutcome::Failed);

    pause(&client, Value::Null).await;
    edge.next("the pause's end", |input| {
        (input == Input::Paused(false)).then_some(())
    })
    .await;
    edge.handle.stand(false);
    edge.next("the end of leadership", |input| {
        (input == Input::Leadership(false)).then_some(())
    })
    .await;
    edge.handle.decide(decision(&seen)).unwrap();
    assert_eq!(edge.outcome().await, WriteOutcome::Failed);
    assert!(ours(&server, "nodes", "status", Verb::Patch).is_empty());

    edge.handle.stand(true);
    edge.leads().await;
    edge.write(&decision(&seen)).await;
}

async fn pause(client: &Client, value: Value) {
    let kind = GroupVersionKind::gvk("coordination.k8s.io", "v1", "Lease");
    let resource = ApiResource::from_gvk(&kind);
    let leases: Api<DynamicObject> =
        Api::namespaced_with(client.clone(), "swimlet-system", &resource);
    let patch = json!({"metadata": {"annotations": {"swimlet.dev/pause": value}}});
    let params = PatchParams::default();
    leases
        .patch("swimlet-aggregator", &params, &Patch::Merge(patch))
        .await
        .unwrap();
}

/// Guards a person's word that the watch has not brought yet, and an autoscaler's: whoever says
/// so a moment before the patch is heard.
pub(crate) async fn a_hold_that_lands_after_the_decision_stops_the_write(server: Server) {
    let Scene {
        server,
        client,
        mut edge,
        seen,
    } = Scene::of(server, Mode::Enforce, &[]).await;
    let no_hold = json!({"swimlet.dev/hold": Value::Null});
    edge.retry(async |edge| {
        annotate(&client, "a", no_hold.clone()).await;
        let read = decide_until_held(&server, edge, &seen, to(Verb::Get, "nodes")).await;
        annotate(&client, "a", json!({"swimlet.dev/hold": "disk swap"})).await;
        read.release();
        edge.outcome_is(WriteOutcome::Superseded).await
    })
    .await;
    assert!(ours(&server, "nodes", "status", Verb::Patch).is_empty());

    annotate(&client, "a", no_hold).await;
    edge.write(&decision(&seen)).await;
}

/// Guards the end of a hold: nothing on the Node changes then, no watch tells of it, and yet the judge
/// hears it and the node is written.
pub(crate) async fn a_hold_ends_by_itself(server: Server) {
    let Scene {
        server: _running,
        client,
        mut edge,
        seen,
    } = Scene::of(server, Mode::Enforce, &[]).await;
    let hold_for = async |duration| {
        let end = Timestamp::now() + duration;
        let hold = format!("until {end}: disk swap");
        annotate(&client, "a", json!({"swimlet.dev/hold": hold})).await;
        end
    };
    let told = |wanted| {
        move |input| match input {
            Input::Node(seen) if seen.hold == wanted => Some(()),
            _ => None,
        }
    };
    // This hold outlasts any slow request.
    hold_for(SignedDuration::from_hours(1)).await;
    edge.next("the hold", told(true)).await;
    edge.decide_until(&decision(&seen), WriteOutcome::Superseded)
        .await;
    let end = hold_for(SignedDuration::from_secs(3)).await;
    edge.next("its end", told(false)).await;
    assert!(Timestamp::now() >= end);
    edge.write(&decision(&seen)).await;
}

/// Guards the kill switch when it is needed most: each answer takes a second, hundreds of writes wait,
/// and the pause still reaches the leader with its next renewal and ends them.
pub(crate) async fn a_pause_works_while_everything_is_slow(server: Server) {
    const NODES: usize = 60;
    for index in 0..NODES {
        dead(&server, &format!("n{index}"), &[]).await;
    }
    let client = server.client().unwrap();
    let mut config = config("agg-0", Mode::Enforce);
    config.election.timing = Timing::DEFAULT;
    let mut edge = Running::start(server.config(), config);
    let listed = |input| (input == Input::NodesListed).then_some(());
    edge.next("the list's end", listed).await;
    edge.leads().await;
    server.delay_all(Matcher::any().user_agent(US), Duration::from_secs(1));
    for index in 0..NODES {
        let seen = edge.last_seen(&format!("n{index}")).await;
        edge.handle.decide(decision(&seen)).unwrap();
    }
    pause(&client, json!("everything is slow")).await;
    let (mut paused, mut outcomes) = (false, 0);
    edge.next("the pause and every outcome", |input| {
        paused |= input == Input::Paused(true);
        outcomes += usize::from(matches!(input, Input::Written { .. }));
        (paused && outcomes == NODES).then_some(())
    })
    .await;
    let sent = ours(&server, "nodes", "status", Verb::Patch).len();
    assert!(sent < NODES, "{sent}");
    let last = edge.last_seen(&format!("n{}", NODES - 1)).await;
    edge.handle.decide(decision(&last)).unwrap();
    assert_eq!(edge.outcome().await, WriteOutcome::Failed);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(ours(&server, "nodes", "status", Verb::Patch).len(), sent);
    assert!(
        edge.handle.leadership().leads(),
        "a pause costs no leadership"
    );
}
