//! What a mark would hurt, from the API server's pages to the finding.

use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::super::status_loops::StatusLoops;
use super::*;
use crate::aggregators::Discovery;

const KEY: &str = "node.kubernetes.io/unreachable";

fn toleration(seconds: i64) -> Value {
    json!({ "key": KEY, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds })
}

fn pod(name: &str, tolerations: &[Value]) -> Value {
    json!({ "metadata": { "namespace": "ns", "name": name }, "spec": { "tolerations": tolerations } })
}

/// The finding in observe mode, and whether `doctor` still advises enforce mode.
async fn run_check(cluster: &Cluster) -> (Check, bool) {
    let mut facts = healthy();
    status(&mut facts, 0).mode = "observe".to_owned();
    facts.brief_outages = BriefOutages::gather(cluster, &facts.discovery).await;
    let mut checks = checks::all(&facts);
    let advises = checks.pop().unwrap().next.is_some();
    let check = checks
        .into_iter()
        .find(|check| check.name == "brief outages");
    (check.unwrap(), advises)
}

/// A cluster of `total` pods, and the size of each response in bytes.
fn counted(total: usize, pod: fn(usize) -> String) -> (Cluster, Arc<Mutex<Vec<usize>>>) {
    let sizes = Arc::<Mutex<Vec<usize>>>::default();
    let log = Arc::clone(&sizes);
    let cluster = server::cluster(move |request, _| {
        let page = server::page(request, total, pod);
        log.lock().unwrap().push(page.body().len());
        page
    });
    (cluster, sizes)
}

#[tokio::test]
async fn the_first_matching_toleration_decides_and_none_evicts_at_once() {
    let all = json!({ "operator": "Exists" });
    let pods = vec![
        pod("default", &[toleration(300)]),
        pod("sixty", &[toleration(60)]),
        pod("forever", &[all.clone(), toleration(5)]),
        pod("equal", &[json!({ "key": KEY })]),
        pod("a", &[toleration(59)]),
        pod("b", &[toleration(5), all]),
        pod("c", &[]),
        pod(
            "d",
            &[json!({ "operator": "Exists", "effect": "NoSchedule" })],
        ),
        pod("e", &[json!({ "key": KEY, "value": "other" })]),
        pod("f", &[json!({ "key": "other", "operator": "Exists" })]),
    ];
    let (check, advises) = run_check(&server::listing(pods[..4].to_vec())).await;
    assert_eq!((check.health, advises), (Health::Ok, true), "{check:?}");
    let (check, advises) = run_check(&server::listing(pods)).await;
    assert_eq!((check.health, advises), (Health::Warning, false));
    let names = "under 60 s: ns/a, ns/b, ns/c, ns/d, ns/e, ns/f. ";
    assert!(check.reason.contains(names), "{check:?}");
    assert!(check.reason.contains("nodeMarkDelaySeconds: 40"));
    assert!(check.next.unwrap().ends_with("--set nodeMarkDelay=40s"));
}

#[tokio::test]
async fn longhorn_is_found_whatever_its_tolerations() {
    let labelled = |name, labels| {
        let mut pod = pod(name, &[toleration(300)]);
        pod["metadata"]["labels"] = labels;
        pod
    };
    let pods = vec![
        labelled("manager", json!({ "app": "longhorn-manager" })),
        labelled("share", json!({ "longhorn.io/component": "share-manager" })),
        labelled("web", json!({ "app": "web" })),
    ];
    let (check, _) = run_check(&server::listing(pods)).await;
    assert_eq!(check.health, Health::Warning);
    assert!(check.reason.starts_with("Longhorn"), "{check:?}");
    assert!(
        check.reason.contains(": ns/manager, ns/share. "),
        "{check:?}"
    );
}

/// The check for these pods, where only a policy gives the node `slow` a delay.
async fn under_a_policy(mode: &str, selectors: &str, pods: Vec<Value>) -> Option<Check> {
    let cluster = server::cluster(move |request, _| {
        let mut query = form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes());
        let mut pods = pods.clone();
        if let Some((_, label)) = query.find(|(key, _)| key == "labelSelector") {
            pods.retain(|pod| pod["metadata"]["labels"][&*label].is_string());
        }
        let items = match request.uri.path() {
            "/api/v1/pods" => json!(pods),
            "/api/v1/nodes" => json!([
                { "metadata": { "name": "slow", "labels": { "pool": "db" } } },
                { "metadata": { "name": "fast" } },
            ]),
            _ => json!([{ "metadata": { "name": "db" }, "spec": { "mode": "Enforce",
                "nodeSelector": { "matchLabels": { "pool": "db" } }, "nodeMarkDelaySeconds": 40 } }]),
        };
        server::ok(&json!({ "metadata": {}, "items": items }))
    });
    let mut facts = healthy();
    status(&mut facts, 0).mode = mode.to_owned();
    status(&mut facts, 0).settings = json!({ "wait-for-node-selectors": { "value": selectors } });
    status(&mut facts, 0).policies.push(v1::Policy::default());
    facts.brief_outages = BriefOutages::gather(&cluster, &facts.discovery).await;
    checks::all(&facts)
        .into_iter()
        .find(|check| check.name == "brief outages")
}

#[tokio::test]
async fn a_delay_that_only_a_policy_sets_protects_its_pool() {
    for (node, health) in [("slow", Health::Ok), ("fast", Health::Warning)] {
        let mut osd = pod("osd", &[toleration(5)]);
        osd["spec"]["nodeName"] = json!(node);
        assert_eq!(
            under_a_policy("observe", "", vec![osd])
                .await
                .unwrap()
                .health,
            health
        );
    }
}

#[tokio::test]
async fn cloudnative_pg_is_named_only_if_nothing_makes_its_pods_wait() {
    for (selectors, node, annotation, warns) in [
        ("cnpg.io/podRole=instance", "fast", None, false),
        ("app=db", "fast", None, false),
        ("", "slow", None, false),
        ("", "fast", None, true),
        ("", "fast", Some("true"), true),
        ("", "slow", Some("true"), false),
        ("", "fast", Some("false"), false),
    ] {
        let mut pod = pod("pg-1", &[toleration(300)]);
        pod["metadata"]["labels"] = json!({ "cnpg.io/podRole": "instance", "app": "db" });
        if let Some(value) = annotation {
            pod["metadata"]["annotations"] = json!({ "swimlet.dev/wait-for-node": value });
        }
        pod["spec"]["nodeName"] = json!(node);
        for mode in ["observe", "enforce"] {
            let check = under_a_policy(mode, selectors, vec![pod.clone()]).await;
            let warning = check.filter(|check| check.health != Health::Ok);
            assert_eq!(
                warning.is_some(),
                warns,
                "{selectors} {node} {annotation:?}"
            );
            if let Some(check) = warning {
                assert!(check.reason.ends_with("cover: ns/pg-1"), "{check:?}");
                assert!(check.next.unwrap().ends_with("rollout.md#databases"));
            }
        }
    }
}

#[tokio::test]
async fn edbs_edition_is_named_if_the_selectors_cover_only_cloudnative_pg() {
    let mut pod = pod("edb-1", &[toleration(300)]);
    pod["metadata"]["labels"] = json!({ "k8s.enterprisedb.io/podRole": "instance" });
    pod["spec"]["nodeName"] = json!("fast");
    for mode in ["observe", "enforce"] {
        let check = under_a_policy(mode, "cnpg.io/podRole=instance", vec![pod.clone()]).await;
        assert!(check.unwrap().reason.ends_with("cover: ns/edb-1"), "{mode}");
    }
}

/// The largest cluster that Kubernetes supports. The last pod is the only one of its workload.
#[tokio::test]
async fn reading_150_000_pods_takes_300_requests_and_keeps_one_name_per_workload() {
    let (cluster, sizes) = counted(150_000, |index| {
        let workload = if index == 149_999 { "osd" } else { "web" };
        format!(
            r#"{{"metadata":{{"namespace":"ns","name":"{workload}-{index}","generateName":"{workload}-"}},"spec":{{}}}}"#
        )
    });
    let (check, _) = run_check(&cluster).await;
    let names = ": ns/osd-149999, ns/web-0 and 149998 more. ";
    assert!(check.reason.contains(names), "{check:?}");
    let sizes = sizes.lock().unwrap();
    assert_eq!(sizes.len(), 300);
    assert!(sizes.iter().all(|bytes| *bytes < 64 * 1_024));
}

#[tokio::test]
async fn large_pages_travel_compressed_and_ten_pods_are_named() {
    let (cluster, sizes) = counted(500, |index| {
        let mut pod = pod(&format!("p{index}"), &[toleration(5)]);
        pod["status"] = json!({ "message": "what replicas have in common ".repeat(40) });
        pod.to_string()
    });
    let (check, _) = run_check(&cluster).await;
    assert!(check.reason.contains("ns/p9 and 490 more"), "{check:?}");
    let bytes: usize = sizes.lock().unwrap().iter().sum();
    assert!(bytes < 100_000, "{bytes} bytes for 600 kB of pods");
}

/// Such pages are requested ahead. On the last one, a pod's label looks like a continue token.
#[tokio::test]
async fn compressed_pages_are_each_read_once() {
    let (cluster, sizes) = counted(1_500, |_| {
        let mut pod = pod(&"p".repeat(250), &[toleration(300)]);
        pod["metadata"]["labels"] = json!({ "continue": "0" });
        pod.to_string()
    });
    let (check, _) = run_check(&cluster).await;
    assert!(check.reason.contains("none of 1500 pods"), "{check:?}");
    assert_eq!(sizes.lock().unwrap().len(), 4, "one guess is discarded");
}

#[tokio::test]
async fn pods_that_were_not_read_do_not_pass() {
    let forbidden = server::cluster(|_, _| server::refusal(403, "cannot list resource pods"));
    let (check, advises) = run_check(&forbidden).await;
    assert_eq!((check.health, advises), (Health::Unknown, false));
    let reason = "cannot check the pods of all namespaces: forbidden: cannot list resource pods";
    assert_eq!(check.reason, reason);

    let expired = server::cluster(|request, _| {
        if request.uri.query().unwrap().contains("continue") {
            return server::refusal(410, "The provided continue parameter is too old");
        }
        server::page(request, 600, |_| pod("p", &[toleration(300)]).to_string())
    });
    let (check, _) = run_check(&expired).await;
    assert_eq!(check.health, Health::Unknown);
    assert!(check.reason.contains("the first 500 pods"), "{check:?}");
}

/// During an incident, an operator should not wait for a list of all pods.
#[tokio::test]
async fn pods_are_read_only_where_a_delay_is_short_and_all_only_before_enforce_mode() {
    let lists = async |discovery: &Discovery| {
        let queries = Arc::<Mutex<Vec<String>>>::default();
        let log = Arc::clone(&queries);
        let cluster = server::cluster(move |request, _| {
            log.lock().unwrap().push(request.uri.to_string());
            server::page(request, 0, |_| String::new())
        });
        BriefOutages::gather(&cluster, discovery).await;
        let queries = queries.lock().unwrap();
        let count = |part| queries.iter().filter(|uri| uri.contains(part)).count();
        (count("/pods"), count("labelSelector"))
    };
    let (none, all, only_postgres) = ((0, 0), (1, 0), (2, 2));
    for (mode, delay, of_policy, expected) in [
        ("observe", "40s", None, none),
        ("enforce", "40s", None, none),
        ("observe", "1m", Some(40), none),
        ("observe", "39s", None, all),
        ("observe", "0s", None, all),
        ("observe", "40s", Some(39), all),
        ("enforce", "0s", None, only_postgres),
        ("enforce", "40s", Some(0), only_postgres),
    ] {
        let mut facts = healthy();
        let leader = status(&mut facts, 0);
        leader.mode = mode.to_owned();
        leader.settings = json!({ "node-mark-delay": { "value": delay } });
        let policy = json!({ "mode": mode, "nodes": 1, "node_mark_delay_s": of_policy });
        leader.policies = vec![serde_json::from_value(policy).unwrap()];
        let found = lists(&facts.discovery).await;
        assert_eq!(found, expected, "{mode} {delay} {of_policy:?}");
    }
    let before_the_installation = Discovery::default();
    assert_eq!(lists(&before_the_installation).await, none);
}

#[tokio::test]
async fn a_rare_status_loop_is_named_unless_the_mark_is_delayed() {
    let run = async |may_proxy: bool, delay: &str| {
        let cluster = server::cluster(move |request, body| {
            let Some(node) = request.uri.path().strip_suffix("/proxy/configz") else {
                let mut review: Value = serde_json::from_slice(body).unwrap();
                review["status"] = json!({ "allowed": may_proxy });
                return server::ok(&review);
            };
            assert!(may_proxy);
            let period = match node.rsplit('/').next().unwrap() {
                "slow" => "2m0s",
                "medium" => "20s",
                _ => return server::refusal(503, "no route to host"),
            };
            server::ok(&json!({ "kubeletconfig": { "nodeStatusUpdateFrequency": period } }))
        });
        let mut facts = healthy();
        status(&mut facts, 0).settings = json!({ "node-mark-delay": { "value": delay } });
        let nodes = vec!["medium", "slow", "unreachable"];
        facts.status_loops = StatusLoops::gather(&cluster, &facts.discovery, nodes).await;
        let mut checks = checks::all(&facts).into_iter();
        checks.find(|check| check.name == "status updates")
    };
    let words = [
        "of 2 kubelets read",
        "up to 2 min: slow. ",
        "--set nodeMarkDelay=40s",
    ];
    leases::assert_check(run(true, "0s").await, Health::Warning, &words);
    assert_eq!(run(true, "40s").await, None);
    assert_eq!(run(false, "0s").await, None);
}
