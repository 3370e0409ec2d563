//! The drill's pods, in namespaces and on nodes that do not admit every pod.

use super::*;

const LIFETIME: Duration = Duration::from_secs(60);

/// A cluster that creates the pods which `admit` accepts.
fn admitting(admit: impl Fn(Value) -> bool + Send + Sync + 'static) -> Cluster {
    server::cluster(move |request, body| {
        if request.uri.path().ends_with("/pods") && !admit(serde_json::from_slice(body).unwrap()) {
            return refusal(403, "exceeded quota");
        }
        ok(&json!({ "spec": { "clusterIP": "10.96.0.9" } }))
    })
}

#[tokio::test]
async fn a_pod_is_admitted_like_the_agent_and_refuses_sidecars_like_the_network_probe() {
    let (sender, created) = std::sync::mpsc::channel();
    let cluster = admitting(move |pod| sender.send(pod).is_ok());
    workload(&cluster).create(LIFETIME).await.unwrap();
    let pod = created.try_recv().unwrap();
    assert_eq!(
        pod["spec"]["containers"][0]["resources"],
        json!({ "requests": { "cpu": "50m" }, "limits": { "cpu": "1", "memory": "1Gi" } })
    );
    assert_eq!(pod["spec"]["tolerations"], json!([{ "key": "dedicated" }]));
    assert_eq!(pod["spec"]["priorityClassName"], Value::Null);
    let annotations = &pod["metadata"]["annotations"];
    assert_eq!(annotations["swimlet.dev/wait-for-node"], "false");

    let probe =
        include_str!("../../../../../../daemonset/components/pod-network/network-probe.yaml");
    let probe: Value = serde_saphyr::from_str(probe).unwrap();
    for kind in ["labels", "annotations"] {
        let fields = probe["spec"]["template"]["metadata"][kind]
            .as_object()
            .unwrap();
        for (key, value) in fields {
            let is_equal = pod["metadata"][kind][key] == *value;
            assert_eq!(is_equal, !key.starts_with("app.kubernetes.io/"), "{key}");
        }
    }
}

#[tokio::test]
async fn a_quota_ends_the_drill_only_if_it_refuses_the_target_or_every_client() {
    for (refused, expected) in [
        (&["a"][..], "left out: a"),
        (
            &["target"],
            "the pod on target cannot start: forbidden: exceeded quota",
        ),
        (
            &["a", "b"],
            "no client can run; on a: forbidden: exceeded quota; on b: forbidden: exceeded quota",
        ),
    ] {
        let cluster =
            admitting(move |pod| refused.iter().all(|node| pod["spec"]["nodeName"] != *node));
        let mut workload = workload(&cluster);
        let result = match workload.create(LIFETIME).await {
            Ok(()) => format!("left out: {}", workload.left_out[&1].node),
            Err(error) => error.to_string(),
        };
        assert_eq!(result, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_is_rejected_or_evicted_is_left_out() {
    let full = r#"{ "phase": "Failed", "reason": "OutOfcpu", "message": "full" }"#;
    let evicted = r#"{ "phase": "Failed", "reason": "Evicted", "message": "disk" }"#;
    for (client, words) in [
        ((-NEVER, full), "OutOfcpu: full\n\nCut the power"),
        (
            (1.0 - CUT_AFTER_S, evicted),
            "Evicted: disk\n\nCut the power",
        ),
        ((3.0, evicted), "Evicted: disk\n\nThe drill is complete"),
    ] {
        let outcome = Outage { client, ..ENFORCED }.drill().await.unwrap();
        assert_eq!(outcome.ending, Ending::Complete);
        outcome.assert_times(NewRequests, &[7.4], 0.15);
        let text = outcome.text;
        assert!(
            text.contains(&format!("Left out     the client on a: {words}")),
            "{text}"
        );
        assert_eq!(text.matches("Left out").count(), 1, "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_stays_pending_is_left_out_after_a_minute() {
    let cluster = server::cluster(|request, _| {
        let is_stuck = request.uri.path().ends_with("-2");
        ok(&json!({ "status": { "phase": if is_stuck { "Pending" } else { "Running" } } }))
    });
    let (mut workload, since) = (workload(&cluster), Instant::now());
    let pending = workload.pending(since).await.unwrap().unwrap();
    assert!(
        pending.starts_with("the pod on b is still Pending"),
        "{pending}"
    );
    sleep(Duration::from_secs(60)).await;
    assert_eq!(workload.pending(since).await.unwrap(), None);
    assert_eq!(Vec::from_iter(workload.clients()), [(1, "a")]);
}

#[tokio::test]
async fn a_full_quota_for_pods_with_or_without_a_deadline_leaves_no_pod_out() {
    for admits_deadline in [true, false] {
        let cluster =
            admitting(move |pod| pod["spec"]["activeDeadlineSeconds"].is_u64() == admits_deadline);
        let mut workload = workload(&cluster);
        workload.create(LIFETIME).await.unwrap();
        assert!(workload.left_out.is_empty());
    }
}
