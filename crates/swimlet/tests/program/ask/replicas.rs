//! What `doctor` reads and says about the two steps of a mark.

use swimlet_fake_api::Verb;

use super::endpoints::{check, leader_after_a_failure};
use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn doctor_lists_all_pods_only_with_a_short_delay() {
    for (flags, is_short) in [(&[][..], false), (&["--node-mark-delay=0s"], true)] {
        let mut place = Place::new(23).await;
        // It has no toleration, so the taint of a marked Node evicts it at once.
        let client = place.fake_api.client().unwrap();
        swimlet_fixtures::control_plane::make_pod(&client, "node-1", "osd", Some("True")).await;
        place.start_aggregator_with(flags).await;
        let found = check(&place, "brief outages");
        let warns = found["reason"].to_string().contains("default/osd");
        assert_eq!((warns, found.is_null()), (is_short, !is_short), "{found:#}");

        let lists = Matcher::any().resource("pods").verb(Verb::List);
        let mut requests = place.fake_api.requests();
        requests.retain(|request| lists.matches(request) && request.namespace.is_none());
        // The aggregator's own lists have a label selector.
        requests.retain(|request| !request.query.contains("labelSelector"));
        assert_eq!(requests.len(), usize::from(is_short), "{requests:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_permissions_to_find_replicas_doctor_warns() {
    let mut place = Place::new(24).await;
    place.start_aggregator().await;
    // The check of the required permissions must have ended, so that it sees none of the answers below.
    place.until("the RBAC check", |place| {
        check(place, "RBAC")["health"] == "fine"
    });
    let check_with = |allowed: bool| {
        let review = json!({"spec": {}, "status": {"allowed": allowed}});
        let reviews = Matcher::any().resource("selfsubjectaccessreviews");
        place.fake_api.clear_answers();
        let answer = Answer::json(StatusCode::CREATED, &review);
        place.fake_api.answer_all(reviews, answer);
        check(&place, "replicas")
    };
    assert_eq!(check_with(true)["health"], "fine");
    let found = check_with(false);
    assert_eq!(found["health"], "odd", "{found:#}");
    for permission in ["list services", "list endpointslices", "get daemonsets"] {
        assert!(found.to_string().contains(permission), "{found:#}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_whose_mark_is_refused_is_named_until_it_is_marked() {
    let place = Place::new(25).await;
    let denial = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 403,
        "reason": "Forbidden", "message": "denied by guard\u{1b}[2J"});
    let marks = Matcher::any().resource("pods").verb(Verb::Patch);
    let answer = Answer::json(StatusCode::FORBIDDEN, &denial);
    place
        .fake_api
        .answer_all(marks.namespace("default").user_agent("swimlet/"), answer);
    let place = leader_after_a_failure(place, &[]).await;
    let series = r#"swimlet_pod_mark_refused{affected_node="dead",affected_pod="default/dead",refusal="denied"} 1"#;
    let is_exported = |place: &Place| raw(&place.address, "/metrics", "").contains(series);
    place.until(series, is_exported);

    let explained = words(&place.ask(&["explain", "dead"]));
    let row = "Pod refused default/dead is still Ready: forbidden: denied by guard";
    assert!(explained.contains(row), "{explained}");
    assert!(!explained.contains("\u{1b}[2J"), "{explained:?}");
    let other = place.json(&["explain", "node-1"]);
    assert_eq!(other["report"]["refused_pod"], Value::Null, "{other:#}");
    let sentence = "swimlet cannot mark the pod default/dead on dead: forbidden: denied by guard";
    for command in ["status", "doctor"] {
        let page = words(&place.ask(&[command]));
        assert!(page.contains(sentence), "{page}");
    }

    place.fake_api.clear_answers();
    place.until("the end of the series", |place| !is_exported(place));
    assert_eq!(check(&place, "pods")["health"], "fine");
}
