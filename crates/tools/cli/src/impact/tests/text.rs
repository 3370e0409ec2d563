//! What the text lists, and in which order.

use super::*;

#[tokio::test]
async fn a_healthy_cluster_has_nothing_to_change() {
    let selector = json!({ "app": "db" });
    let peers =
        json!({ "selector": selector, "publishNotReadyAddresses": true, "clusterIP": "None" });
    let mock = MockCluster::new()
        .with("pods.0.spec.nodeName", "a2")
        .with("pods.+", pod("ReplicaSet", "web", "b1"))
        .with("pods.1", pod("ReplicaSet", "db", "a2"))
        .with("pods.+", pod("ReplicaSet", "db", "b1"))
        .with("services", [object("peers", peers)])
        .with("aggregators.+", object("b", json!({ "nodeName": "c2" })))
        .with_cleaner("enforce");
    let text = mock.text().await;
    let start = "Single points of failure, worst first Found nothing to change, within";
    assert!(text.starts_with(start), "{text}");
    let balanced = mock.with("services.0.spec.clusterIP", "10.0.0.9");
    assert!(balanced.text().await.contains("Service ns/peers"));
}

#[tokio::test]
async fn findings_with_a_larger_blast_radius_come_first() {
    let mut dns = pod("ReplicaSet", "dns", "b1");
    let mut service = object(
        "dns",
        json!({ "selector": { "app": "dns" }, "ports": [{ "port": 53 }] }),
    );
    for object in [&mut dns, &mut service] {
        object["metadata"]["namespace"] = json!("kube-system");
    }
    let front = json!({ "selector": { "app": "ingress" }, "type": "LoadBalancer" });
    let mut proxy = pod("ReplicaSet", "proxy", "b1");
    proxy["spec"]["containers"] = json!([{ "ports": [{ "hostPort": 443 }] }]);
    let mock = MockCluster::new()
        .with_webhook("DELETE", "pods")
        .with("services.+", service)
        .with("services.+", object("front", front))
        .with("pods.+", dns)
        .with("pods.+", proxy)
        .with("pods.+", pod("ReplicaSet", "ingress", "b1"));
    let findings = mock.report(Scope::AnyNode).await.unwrap().findings;
    let names = Vec::from_iter(findings.iter().map(|finding| &finding.workload));
    let expected = [
        "Deployment kube-system/dns",
        "Deployment ns/ingress",
        "Deployment ns/proxy",
        "Deployment ns/hook",
        HOOK,
        WEB,
        DB,
        "Open connections",
    ];
    assert_eq!(names, expected);
    let text = mock.text().await;
    let affects =
        "webhook, and so the replacement of pods Deployment ns/web (until an operator acts)";
    assert!(text.contains(affects) && !text.contains(HOOK), "{text}");
}

#[tokio::test]
async fn findings_that_read_the_same_share_an_entry() {
    let mock = (10..50).fold(MockCluster::new(), |mock, index| {
        mock.with("pods.+", pod("ReplicaSet", &format!("app-{index}"), "b1"))
    });
    let text = mock.text().await;
    assert_eq!(text.matches(" Cause ").count(), 3, "{text}");
    assert!(text.contains("Likewise Deployment ns/app-11 (on b1)"));
    assert!(text.contains("ns/app-20 (on b1) and 30 more"), "{text}");
}

#[tokio::test]
async fn a_webhook_that_adds_a_few_seconds_does_not_hide_the_cause() {
    let mock = MockCluster::new().with_webhook("CREATE", "pods");
    let mock = mock.with("pods.+", pod("ReplicaSet", "xray", "b1"));
    assert_eq!(mock.swimlet(WEB).await, Timed(316));
    let text = mock.text().await;
    assert!(text.contains("patch deployment/web"), "{text}");
    assert!(text.contains("Likewise Deployment ns/xray"), "{text}");
}

#[tokio::test]
async fn the_loss_of_the_control_plane_is_one_entry() {
    let role = json!({ "node-role.kubernetes.io/control-plane": "" });
    let mock = MockCluster::new().with("nodes.0.metadata.labels", role);
    let text = mock.text().await;
    let affects = "Affects Deployment ns/web StatefulSet ns/db Cause no majority";
    assert!(text.contains(affects), "{text}");
    assert_eq!(text.matches("no majority").count(), 1);
}

/// The text, without line breaks, and the JSON output.
async fn output(mock: &MockCluster, arguments: &[&str]) -> (String, Value) {
    let flags = command().get_matches_from([&["impact"], arguments].concat());
    let options = Options::parse(&flags);
    let expected = Expectation::gather(&mock.cluster(), &options)
        .await
        .unwrap();
    let text = expected.page().plain();
    (
        Vec::from_iter(text.split_whitespace()).join(" "),
        json!(expected),
    )
}

#[tokio::test]
async fn an_assumption_is_printed_only_where_it_applies_or_is_unknown() {
    let spec = json!({ "containers": [{ "name": "kube-controller-manager",
        "command": ["kube-controller-manager", "--node-monitor-grace-period=50s"] }] });
    let role = json!({ "node-role.kubernetes.io/control-plane": "" });
    let old = "v1.30.3";
    // None of these concerns `a1`.
    let mock = MockCluster::new()
        .with("managers", [object("manager", spec)])
        .with("nodes.1.status.nodeInfo.kubeletVersion", old)
        .with("nodes.2.metadata.labels", &role)
        .with("nodes.3.metadata.labels", &role)
        .with("nodes.4.metadata.labels", &role)
        .with("status.settings.wait-for-node-selectors.value", "app=pg")
        .with("pods.+", pod("StatefulSet", "pg", "a2"));
    let (brief, document) = output(&mock, &["a1"]).await;
    let (all, _) = output(&mock, &["a1", "--assumptions"]).await;
    let assumptions = document["assumptions"].as_array().unwrap();
    let printed = |text: &str| {
        let is_printed = |assumption: &&Value| text.contains(assumption.as_str().unwrap());
        assumptions.iter().filter(is_printed).count()
    };
    assert_eq!(
        [printed(&brief), printed(&all), assumptions.len()],
        [1, 7, 7],
        "{brief}"
    );
    assert!(brief.contains("--assumptions lists") && !all.contains("--assumptions"));

    let observed = mock.with("status.mode", "observe");
    let hooked = observed.with_webhook("UPDATE", "pods");
    assert!(
        !output(&observed, &["a1"])
            .await
            .0
            .contains("heartbeat requests")
    );
    for (changed, words) in [
        (observed, "is in observe mode"),
        (hooked, "Without heartbeat requests"),
        (mock.with("status.paused", "upgrade"), "is paused"),
        (
            mock.with("pods.2.spec.nodeName", "a1"),
            "a database's pod waits",
        ),
        (
            mock.with("nodes.0.status.nodeInfo.kubeletVersion", old),
            "the kubelet cannot be asked",
        ),
        (
            mock.with("managers", json!([])),
            "grace period is not visible",
        ),
        (
            mock.with("nodes.0.metadata.labels", &role),
            "leaves a dead API server is not known",
        ),
        (
            mock.with("pods.2.metadata.labels.k8s-app", "cilium"),
            "On Cilium",
        ),
    ] {
        let (text, _) = output(&changed, &["a1"]).await;
        assert!(text.contains(words), "{words}: {text}");
    }
}
