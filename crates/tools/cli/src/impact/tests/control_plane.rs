//! The loss of one of three control-plane nodes.

use super::*;

const PROXY: &str = "kube-proxy";

impl MockCluster {
    /// `a1`, `b1` and `c1` are control-plane nodes, and `a1` leads the controller managers.
    fn with_control_plane(&self) -> Self {
        let role = json!({ "node-role.kubernetes.io/control-plane": "" });
        let mock = self.with("status.settings.mark-endpoints.value", "true");
        let mock = mock.with("aggregators.0.spec.nodeName", "c2");
        let with_role =
            |mock: Self, index| mock.with(&format!("nodes.{index}.metadata.labels"), &role);
        let mock = [0, 2, 4].into_iter().fold(mock, with_role);
        (mock.with("leases", json!([]))).with_lease("kube-controller-manager")
    }

    fn with_lease(&self, name: &str) -> Self {
        let now = format!("{:.6}", jiff::Timestamp::now());
        let lease = json!({ "metadata": { "namespace": "kube-system", "name": name },
            "spec": { "holderIdentity": "a1_0b-7c", "leaseDurationSeconds": 15, "renewTime": now } });
        self.with("leases.+", lease)
    }

    fn with_kube_proxy(&self, server: &str) -> Self {
        let kubeconfig = format!("clusters: [{{name: default, cluster: {{server: '{server}'}}}}]");
        let spec = json!({ "template": { "spec": { "containers": [{ "name": PROXY }] } } });
        let config = json!({ "data": { "kubeconfig.conf": kubeconfig } });
        (self.with(PROXY, object(PROXY, spec))).with("kube-proxy-config", config)
    }

    fn with_pings(&self, idle: &str, timeout: &str) -> Self {
        let env = json!([{ "name": "HTTP2_READ_IDLE_TIMEOUT_SECONDS", "value": idle },
            { "name": "HTTP2_PING_TIMEOUT_SECONDS", "value": timeout }]);
        self.with("kube-proxy.spec.template.spec.containers.0.env", env)
    }

    async fn kube_proxy_command(&self) -> Option<String> {
        self.find(Scope::AnyNode, PROXY).await?.command
    }
}

#[tokio::test]
async fn endpoints_wait_for_a_new_controller_manager_only_if_swimlet_cannot_mark_them() {
    let mock = MockCluster::new().with_control_plane();
    let mock = mock
        .with_kube_proxy("https://api.example")
        .with_pings("2", "3");
    assert_eq!(mock.new_requests("a2").await, [Timed(50), Timed(3)]);
    assert_eq!(mock.new_requests("a1").await, [Timed(65), Timed(6)]);
    let mock = mock.with("status.settings", json!({}));
    assert_eq!(mock.new_requests("a1").await, [Timed(65), Timed(17)]);
    assert_eq!(mock.new_requests("b1").await, [Timed(50), Timed(6)]);
}

#[tokio::test]
async fn kube_proxy_behind_a_shared_address_needs_short_pings() {
    let mock = MockCluster::new().with_control_plane();
    let mock = mock.with_kube_proxy("https://api.example:6443");
    assert_eq!(mock.outages(PROXY).await, Some([Timed(65), Timed(46)]));
    assert_eq!(mock.new_requests("a2").await, [Timed(50), Timed(3)]);
    let rows = "2 nodes Kubernetes alone: 50 s; with swimlet: 3 s (as for a2) \
                replicas after 3 s; the Node and other pods after 5 s \
                2 nodes Kubernetes alone: 50 s; with swimlet: 46 s (as for b1) 1 node";
    let text = mock.text().await;
    assert!(text.contains(rows), "{text}");
    let command = mock.kube_proxy_command().await.unwrap();
    assert!(command.ends_with("SECONDS=2 HTTP2_PING_TIMEOUT_SECONDS=3"));
    assert_eq!(mock.with_cleaner("enforce").swimlet(PROXY).await, Timed(46));

    let short = mock.with_pings("2", "3");
    assert_eq!(short.outages(PROXY).await, None);
    assert_eq!(short.new_requests("a1").await[1], Timed(6));
    let floating = short.with_lease("plndr-cp-lock");
    assert_eq!(floating.new_requests("a1").await[1], Timed(16));
    for (idle, timeout, seconds) in [("0", "3", 1_021), ("x", "3", 34), ("2", "0", 18)] {
        let mock = mock.with_pings(idle, timeout);
        assert_eq!(mock.swimlet(PROXY).await, Timed(seconds));
    }

    let large = (0..100).fold(mock, |mock, index| {
        mock.with("nodes.+", object(&format!("w{index}"), json!({})))
    });
    let command = large.kube_proxy_command().await.unwrap();
    assert!(command.ends_with("SECONDS=5 HTTP2_PING_TIMEOUT_SECONDS=10"));
}

#[tokio::test]
async fn other_routes_of_kube_proxy_get_other_advice() {
    let mock = MockCluster::new().with_control_plane();
    for server in ["https://localhost:6443", "https://[::1]:6443"] {
        let local = mock.with_kube_proxy(server);
        assert!(local.kube_proxy_command().await.is_some());
        assert_eq!(local.with_cleaner("enforce").outages(PROXY).await, None);
    }
    let address = json!([{ "type": "InternalIP", "address": "10.0.0.3" }]);
    let fixed = mock.with_kube_proxy("https://10.0.0.3:6443");
    let fixed = fixed.with("nodes.2.status.addresses", address);
    let found = fixed.find(Scope::AnyNode, PROXY).await.unwrap();
    assert_eq!(found.outages.swimlet, UntilNodeReturns);
    assert_eq!((found.node.as_deref(), found.command), (Some("b1"), None));

    let shared = mock.with_kube_proxy("https://api.example");
    let no_pods = json!({ "observedGeneration": 2, "desiredNumberScheduled": 0 });
    let disabled = shared.with("kube-proxy.status", no_pods);
    assert_eq!(disabled.outages(PROXY).await, None);
    let managed = MockCluster::new().with_kube_proxy("https://api.example");
    assert_eq!(managed.outages(PROXY).await, None);
    let text = shared.with("kube-proxy-config", 403).text().await;
    assert!(text.contains("not allowed to get ConfigMap kube-proxy"));
}

#[tokio::test]
async fn an_unknown_proxy_gets_no_time_for_the_loss_of_an_api_server() {
    let absent = MockCluster::new().with_control_plane();
    let known = absent
        .with_kube_proxy("https://api.example")
        .with_pings("2", "3");
    assert!(!known.text().await.contains("not known"));
    let mut cilium = pod("DaemonSet", "cilium", "b2");
    cilium["metadata"]["labels"]["k8s-app"] = json!("cilium");
    for (mock, why) in [
        (absent, "as kubeadm"),
        (known.with("kube-proxy-config", 404), "as kubeadm"),
        (known.with(PROXY, 403), "not allowed to get DaemonSet"),
        (known.with("pods.+", cilium), "because Cilium"),
    ] {
        assert_eq!(mock.new_requests("a1").await, [DependsOnProxy; 2], "{why}");
        assert_eq!(mock.new_requests("a2").await, [Timed(50), Timed(3)]);
        let text = mock.text().await;
        let row = "3 nodes not known here; see `swimlet drill --help` (as for a1)";
        assert!(text.contains(row) && text.contains(why), "{text}");
        assert!(!text.contains("Not checked"), "the exit code stays 0");
    }
    assert_eq!(json!(DependsOnProxy), json!(NotChecked));
}
