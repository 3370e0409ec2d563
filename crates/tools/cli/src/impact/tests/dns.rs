//! DNS caches behind a headless Service.

use super::*;

const SERVICE: &str = "Service ns/db";

fn headless() -> MockCluster {
    let spec = json!({ "selector": { "app": "db" }, "clusterIP": "None" });
    MockCluster::new().with("services", [object("db", spec)])
}

#[tokio::test]
async fn a_headless_service_keeps_a_lost_address_for_the_ttl_of_coredns() {
    let hosts = "hosts {\n ttl 60\n }";
    for (plugin, ttl_s) in [
        ("kubernetes local {\n pods insecure\n ttl 20 # s\n }", 20),
        ("kubernetes local {\n # ttl 20\n }", 5),
        ("kubernetes local {\n ttl 0\n }", 5),
        ("kubernetes local", 5),
        ("kubernetes local {\n ttl {$TTL}\n }", 30),
        ("import other", 30),
    ] {
        let corefile = format!(".:53 {{\n {hosts}\n {plugin}\n {hosts}\n cache 30\n}}");
        let mock = headless().with("coredns.data.Corefile", corefile);
        let expected = [Timed(50 + ttl_s), Timed(5 + ttl_s)];
        assert_eq!(mock.outages(SERVICE).await, Some(expected), "{plugin}");
        let text = mock.text().await;
        assert!(text.contains(&format!("for {ttl_s} s more")), "{text}");
        assert_eq!(text.contains("set CoreDNS's ttl"), ttl_s > 5, "{text}");
        assert_eq!(text.contains("assuming"), ttl_s == 30, "{text}");
    }
    let forbidden = headless().with("coredns", 403);
    assert_eq!(forbidden.swimlet(SERVICE).await, Timed(35));
}

#[tokio::test]
async fn dns_is_mentioned_only_where_it_follows_readiness() {
    for (field, value) in [
        ("clusterIP", json!("10.0.0.9")),
        ("publishNotReadyAddresses", json!(true)),
        ("selector.app", json!("another")),
    ] {
        let mock = headless().with(&format!("services.0.spec.{field}"), value);
        let text = mock.text().await;
        assert!(!text.contains("DNS"), "{text}");
    }
}
