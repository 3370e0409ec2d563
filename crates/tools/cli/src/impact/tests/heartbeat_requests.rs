//! Nodes whose kubelet cannot be asked for a heartbeat.

use super::*;

const VERSION: &str = "nodes.0.status.nodeInfo.kubeletVersion";

fn with_lease(duration_s: u64) -> MockCluster {
    let lease = json!({ "metadata": { "namespace": "kube-node-lease", "name": "a1" },
        "spec": { "leaseDurationSeconds": duration_s,
            "renewTime": format!("{:.6}", jiff::Timestamp::now()) } });
    MockCluster::new().with("leases", [lease])
}

#[tokio::test]
async fn without_heartbeat_requests_the_default_lease_adds_ten_seconds() {
    let setting = "status.settings.heartbeat-requests.value";
    for (path, value, expected) in [
        (VERSION, json!("v1.34.0"), 311),
        (VERSION, json!("unknown"), 311),
        (VERSION, json!("v1.33.5-eks-113cf36"), 321),
        (setting, json!("auto"), 311),
        (setting, json!("never"), 321),
        ("status.heartbeat_requests.failing", json!(true), 321),
    ] {
        let mock = with_lease(40).with(path, &value);
        assert_eq!(mock.swimlet(WEB).await, Timed(expected), "{value}");
    }
}

#[tokio::test]
async fn without_heartbeat_requests_a_slow_lease_delays_detection_to_a_minute() {
    let command = ["kube-controller-manager", "--node-monitor-grace-period=10m"];
    let spec = json!({ "containers": [{ "name": command[0], "command": command }] });
    let mock = with_lease(480).with("managers", [object("manager", spec)]);
    assert_eq!(mock.swimlet(WEB).await, Timed(311));
    let old = mock.with(VERSION, "v1.30.3");
    assert_eq!(old.swimlet(WEB).await, Timed(366));
    let text = old.text().await;
    assert!(text.contains("On 1 node, the kubelet cannot be"), "{text}");
}
