//! Marking one Node: what is written, and what prevents it.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kube::Client;
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use kube::core::{ApiResource, GroupVersionKind};
use serde_json::{Value, json};
use swimlet_fake_api::{Matcher, Verb};
use swimlet_judge::{Input, PodOrder, PodReport, WriteOutcome};
use swimlet_kube_io::{Deadlines, Mode, Timing};

use crate::server::Server;
use crate::support::{
    Setup, USER_AGENT, annotate, assert_read_back, dead_node, decide_and_hold, events, kubelet,
    our_requests, read, request_to, set_ready, start_with, status_patch, value,
};
use swimlet_fixtures::kube_client::{RELAXED, condition, config, decision, unreachable, until};

/// `lastHeartbeatTime` is unchanged, the Node and its pods get Events, and nothing else is patched.
pub(crate) async fn the_second_step_marks_the_pods_and_a_decision_the_node(server: Server) {
    let _alive = kubelet(&server, "b", &["other"]).await;
    let mut setup = Setup::of(server, Mode::Enforce, &["web", "db"]).await;
    let client = setup.client.clone();
    let before = read(&client, "Node", "a").await;

    setup.kube.order("a", PodOrder::MarkAll);
    assert_eq!(setup.report().await, PodReport::AllMarked);
    for (pod, status) in [("web", "False"), ("db", "False"), ("other", "True")] {
        assert_eq!(setup.ready(pod).await, status, "{pod}");
    }
    assert_eq!(read(&client, "Node", "a").await, before);
    setup.kube.write(&decision(&setup.seen)).await;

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

    let marked = setup.event("a", "NodeUnreachableFromPeers").await;
    assert_eq!(marked["type"], "Warning");
    // As the node lifecycle controller records it.
    let not_ready = setup.event("a", "NodeNotReady").await;
    assert_eq!(not_ready["type"], "Normal");
    assert_eq!(not_ready["message"], "Node a status is now: NodeNotReady");
    for pod in ["web", "db"] {
        assert_eq!(
            setup.event(pod, "NodeNotReady").await["message"],
            "swimlet marked the pod NotReady, because its node a is not ready"
        );
    }
    assert_eq!(events(&client).await.len(), 4);
    let node_patches = our_requests(&setup.server, "nodes", "status", Verb::Patch);
    assert_eq!((node_patches.len(), setup.pod_patches().len()), (1, 2));
    setup.kube.stopped().await.unwrap();
}

/// KEP-6371 promises one such Event for each transition, and its controller records that.
pub(crate) async fn the_external_regime_leaves_the_event_node_not_ready_to_kubernetes(
    server: Server,
) {
    let mut setup = Setup::of(server, Mode::Enforce, &["web"]).await;
    setup.kube.handle.declare_external_source();
    let regime = setup.kube.handle.regime();
    until("the regime is external", async || {
        regime.borrow().is_external()
    })
    .await;

    setup.kube.write(&decision(&setup.seen)).await;
    setup.event("a", "NodeUnreachableFromPeers").await;
    // A pod's Event is sent after those of its Node.
    setup.carry_out(PodOrder::MarkAll).await;
    setup.event("web", "NodeNotReady").await;
    assert_eq!(events(&setup.client).await.len(), 2);
    setup.kube.stopped().await.unwrap();
}

/// Scenario 22.
pub(crate) async fn a_status_report_between_read_and_patch_is_not_overwritten(server: Server) {
    let Setup {
        server,
        client,
        mut kube,
        seen,
    } = Setup::of(server, Mode::Enforce, &[]).await;
    let patch = decide_and_hold(&server, &mut kube, &seen, status_patch()).await;
    set_ready(&client, "a", "True", "KubeletReady", "2030-01-01T00:00:00Z").await;
    patch.release();
    assert_eq!(kube.outcome().await, WriteOutcome::Conflict);
    let ready = read(&client, "Node", "a").await;
    assert_eq!(condition(&ready, "Ready")["status"], "True");
    // The patch is not retried; the judge decides again.
    assert_eq!(
        our_requests(&server, "nodes", "status", Verb::Patch).len(),
        1
    );
}

pub(crate) async fn a_ready_condition_newer_than_the_evidence_prevents_the_mark(server: Server) {
    let Setup {
        server,
        client,
        mut kube,
        seen,
    } = Setup::of(server, Mode::Enforce, &[]).await;
    for (status, reason, heartbeat) in [
        ("True", "KubeletReady", "2030-01-01T00:00:00Z"),
        ("False", "KubeletNotReady", "2030-01-01T00:00:10Z"),
        // The in-tree controller marked the Node first.
        ("Unknown", "NodeStatusUnknown", "2030-01-01T00:00:10Z"),
    ] {
        set_ready(&client, "a", status, reason, heartbeat).await;
        kube.assert_outcome(&decision(&seen), WriteOutcome::Superseded)
            .await;
    }
    let mut unready = decision(&seen);
    unready.evidence.ready = None;
    kube.assert_outcome(&unready, WriteOutcome::Superseded)
        .await;
    assert!(our_requests(&server, "nodes", "status", Verb::Patch).is_empty());
}

/// Scenario 9.
pub(crate) async fn a_recreated_or_deleted_node_is_not_marked(server: Server) {
    let Setup {
        server,
        mut kube,
        seen,
        ..
    } = Setup::of(server, Mode::Enforce, &[]).await;
    let mut recreated = seen.node.clone();
    recreated.uid = "an-older-one".into();
    kube.assert_outcome(
        &unreachable(recreated, seen.ready.clone()),
        WriteOutcome::Gone,
    )
    .await;
    let mut missing = seen.node.clone();
    missing.name = "nobody".parse().unwrap();
    kube.assert_outcome(&unreachable(missing, seen.ready), WriteOutcome::Gone)
        .await;
    assert!(our_requests(&server, "nodes", "status", Verb::Patch).is_empty());
}

/// The patch may or may not have been applied.
pub(crate) async fn the_node_is_read_back_after_its_patch_times_out(server: Server) {
    let deadlines = Deadlines {
        patch_call: Deadlines::DEFAULT.patch_call,
        ..RELAXED
    };
    let Setup {
        server,
        mut kube,
        seen,
        ..
    } = Setup::with_deadlines(server, Mode::Enforce, &[], deadlines).await;
    assert_read_back(&server, &mut kube, &seen, None).await;
}

pub(crate) async fn observe_mode_only_records_an_event(server: Server) {
    let Setup {
        server,
        client,
        mut kube,
        seen,
    } = Setup::of(server, Mode::Observe, &["web"]).await;
    let before = (
        read(&client, "Node", "a").await,
        read(&client, "Pod", "web").await,
    );
    kube.assert_outcome(&decision(&seen), WriteOutcome::WouldWrite)
        .await;
    until("the Event exists", async || {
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
        assert!(our_requests(&server, resource, "status", Verb::Patch).is_empty());
    }
}

pub(crate) async fn no_node_is_marked_without_leadership_or_in_a_pause(server: Server) {
    let Setup {
        server,
        client,
        mut kube,
        seen,
    } = Setup::of(server, Mode::Enforce, &[]).await;

    pause(&client, json!("maintenance")).await;
    kube.next("the pause", |input| {
        (input == Input::Paused(true)).then_some(())
    })
    .await;
    assert_eq!(kube.handle.pause().as_deref(), Some("maintenance"));
    kube.decide(decision(&seen));
    assert_eq!(kube.outcome().await, WriteOutcome::Failed);

    pause(&client, Value::Null).await;
    kube.next("the end of the pause", |input| {
        (input == Input::Paused(false)).then_some(())
    })
    .await;
    kube.handle.stand(false);
    kube.next("the end of leadership", |input| {
        (input == Input::Leadership(false)).then_some(())
    })
    .await;
    kube.decide(decision(&seen));
    assert_eq!(kube.outcome().await, WriteOutcome::Failed);
    assert!(our_requests(&server, "nodes", "status", Verb::Patch).is_empty());

    kube.handle.stand(true);
    kube.leads().await;
    kube.write(&decision(&seen)).await;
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

/// The live read finds the hold even if the watch has not delivered it yet.
pub(crate) async fn a_hold_set_after_the_decision_prevents_the_mark(server: Server) {
    let Setup {
        server,
        client,
        mut kube,
        seen,
    } = Setup::of(server, Mode::Enforce, &[]).await;
    let read = decide_and_hold(&server, &mut kube, &seen, request_to(Verb::Get, "nodes")).await;
    annotate(&client, "a", json!({"swimlet.dev/hold": "disk swap"})).await;
    read.release();
    assert_eq!(kube.outcome().await, WriteOutcome::Superseded);
    assert!(our_requests(&server, "nodes", "status", Verb::Patch).is_empty());

    annotate(&client, "a", json!({"swimlet.dev/hold": Value::Null})).await;
    kube.write(&decision(&seen)).await;
}

/// The Node does not change at the expiry, so no watch event announces it.
pub(crate) async fn an_expired_hold_is_reported_and_the_node_can_be_marked(server: Server) {
    let Setup {
        server: _running,
        client,
        mut kube,
        seen,
    } = Setup::of(server, Mode::Enforce, &[]).await;
    let hold_for = async |duration| {
        let end = Timestamp::now() + duration;
        let hold = format!("until {end}: disk swap");
        annotate(&client, "a", json!({"swimlet.dev/hold": hold})).await;
        end
    };
    let hold_is = |wanted| {
        move |input| match input {
            Input::Node(seen) if seen.hold == wanted => Some(()),
            _ => None,
        }
    };
    // This hold outlasts any slow request.
    hold_for(SignedDuration::from_hours(1)).await;
    kube.next("the hold", hold_is(true)).await;
    kube.assert_outcome(&decision(&seen), WriteOutcome::Superseded)
        .await;
    let end = hold_for(SignedDuration::from_secs(3)).await;
    kube.next("the hold's expiry", hold_is(false)).await;
    assert!(Timestamp::now() >= end);
    kube.write(&decision(&seen)).await;
}

/// Every response takes a second and many decisions are queued. The pause must still arrive with
/// the next renewal and cancel them.
pub(crate) async fn a_pause_takes_effect_while_the_api_server_is_slow(server: Server) {
    const NODES: usize = 60;
    for index in 0..NODES {
        dead_node(&server, &format!("n{index}"), &[]).await;
    }
    let client = server.client().unwrap();
    let mut config = config("agg-0", Mode::Enforce);
    // The default renew deadline would not survive slow responses and a stall together.
    config.election.timing.retry = Timing::DEFAULT.retry;
    let deadlines = Deadlines {
        queued: Deadlines::DEFAULT.queued,
        ..RELAXED
    };
    let mut kube = start_with(&server, config, deadlines);
    let listed = |input| (input == Input::NodesListed).then_some(());
    kube.next("the end of the list", listed).await;
    kube.leads().await;
    server.delay_all(
        Matcher::any().user_agent(USER_AGENT),
        Duration::from_secs(1),
    );
    for index in 0..NODES {
        let seen = kube.last_seen(&format!("n{index}")).await;
        kube.decide(decision(&seen));
    }
    pause(&client, json!("everything is slow")).await;
    let (mut paused, mut outcomes) = (false, 0);
    kube.next("the pause and every outcome", |input| {
        paused |= input == Input::Paused(true);
        outcomes += usize::from(matches!(input, Input::Written { .. }));
        (paused && outcomes == NODES).then_some(())
    })
    .await;
    let sent = our_requests(&server, "nodes", "status", Verb::Patch).len();
    assert!(sent < NODES, "{sent}");
    let last = kube.last_seen(&format!("n{}", NODES - 1)).await;
    kube.decide(decision(&last));
    assert_eq!(kube.outcome().await, WriteOutcome::Failed);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(
        our_requests(&server, "nodes", "status", Verb::Patch).len(),
        sent
    );
    let election = &kube.handle.stats().election;
    let renewals = value(&election.renewals);
    until("the paused leader renews its Lease", async || {
        value(&election.renewals) > renewals
    })
    .await;
    assert!(
        kube.handle.leadership().leads() && value(&election.lost) == 0,
        "a pause must not end leadership"
    );
}
