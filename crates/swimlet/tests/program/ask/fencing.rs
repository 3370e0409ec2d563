//! Policies and fences in `status`, `explain` and `doctor`.

use k8s_openapi::api::core::v1::Node;
use swimlet_fixtures::fencing::{create, stalled_fence};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_show_fences_and_name_a_missing_permission() {
    let mut place = Place::new(9).await;
    let fake_api = &place.fake_api;
    let taint = |value| json!({ "key": "node.kubernetes.io/out-of-service", "value": value, "effect": "NoSchedule" });
    let nodes = Api::<Node>::all(fake_api.client().unwrap());
    for (name, value) in [("node-1", "swimlet"), ("node-2", "nodeshutdown")] {
        let node = json!({ "metadata": { "name": name }, "spec": { "taints": [taint(value)] } });
        let node = serde_json::from_value(node).unwrap();
        nodes.create(&PostParams::default(), &node).await.unwrap();
    }
    let policy = json!({ "nodeSelector": {}, "mode": "Enforce", "fencing": {} });
    create(fake_api, "NodeLivenessPolicy", "db", policy).await;
    stalled_fence(fake_api, "node-1", "no answer\u{1b}[2J").await;
    place.start_aggregator().await;

    let page = words(&place.ask(&["status"]));
    assert!(page.contains("Pending (NoProof), stalled"), "{page}");
    assert_eq!(place.json(&["status"])["fences"][0]["node"], "node-1");
    let page = words(&place.ask(&["explain", "node-1", "--verbose"]));
    for part in ["Policy db: Enforce", "NoProof: no answer\\u{1b}[2J"] {
        assert!(page.contains(part), "{part:?} is missing in:\n{page}");
    }
    let story = place.json(&["explain", "node-1", "--verbose"]);
    assert_eq!(story["policies"][0]["fencing"], "Observe", "{story:#}");
    assert_eq!(story["fence"]["reason"], "NoProof", "{story:#}");
    let page = words(&place.ask(&["doctor"]));
    for part in [
        "FAILED fencer: there is no fencer pod",
        "FAILED fences: 1 fence stalled: node-1",
        "on 1 node without a fence: node-1.",
    ] {
        assert!(page.contains(part), "{part:?} is missing in:\n{page}");
    }

    let lists = Matcher::any().resource("nodefences");
    place.fake_api.answer_all(lists, Answer::forbidden("no"));
    for command in [
        &["status"][..],
        &["explain", "node-1", "--verbose"],
        &["doctor"],
    ] {
        let page = words(&place.ask(command));
        let is_named = page.contains("not allowed to") && page.contains("list nodefences.");
        assert!(is_named, "{page}");
    }
}
