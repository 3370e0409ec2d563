//! `doctor` says why no aggregator can lead.

use k8s_openapi::api::core::v1::ServiceAccount;
use swimlet_fake_api::Verb;

use super::endpoints::check;
use super::*;

fn until_reported(place: &Place, error: &str, cure: &str) {
    place.until(error, |place| {
        let leader = check(place, "leader");
        let reason = leader["reason"].as_str().unwrap();
        assert!(!reason.contains("takes over"), "{reason}");
        reason.contains(error) && leader["next"].to_string().contains(cure)
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_quotes_the_elections_error_and_gives_its_cure() {
    let mut place = Place::new(41).await;
    place.start_aggregator().await;
    let writes = Matcher::any().resource("leases").verb(Verb::Update);
    let rbac = r#"leases.coordination.k8s.io "a" is forbidden: User "b" cannot update resource"#;
    for (code, error, cure) in [
        (403, rbac, "kubectl apply"),
        (500, r#"failed calling webhook "a""#, "exempt the Leases"),
        (500, "etcdserver: mvcc: database space exceeded", "etcdctl"),
    ] {
        let answer = Answer::status(code.try_into().unwrap(), "", error);
        place.fake_api.clear_answers();
        place.fake_api.answer_all(writes.clone(), answer);
        until_reported(&place, error, cure);
    }

    let accounts = Api::<ServiceAccount>::namespaced(place.fake_api.client().unwrap(), NAMESPACE);
    let request = json!({"metadata": {}, "spec": {"audiences": ["swimlet"]}});
    let (params, request) = (
        PostParams::default(),
        serde_json::from_value(request).unwrap(),
    );
    let granted = accounts.create_token_request("swimlet-viewer", &params, &request);
    let header = format!(
        "swimlet-token: {}\r\n",
        granted.await.unwrap().status.unwrap().token
    );
    place.fake_api.clear_answers();
    place.until("the error to clear", |place| {
        raw(&place.address, "/v1/election", &header).ends_with(r#"{"error":null}"#)
    });
}

/// After the signing key is replaced, the aggregator cannot even review `doctor`'s token.
#[tokio::test(flavor = "multi_thread")]
async fn doctor_advises_a_restart_if_the_aggregators_token_is_invalid() {
    let mut place = Place::new(42).await;
    place.start_aggregator().await;
    for requests in [
        Matcher::any().verb(Verb::Update),
        Matcher::any().resource("tokenreviews"),
    ] {
        place.fake_api.answer_all(requests, Answer::unauthorized());
    }
    let error = "verify the token: the API server rejected the credentials: Unauthorized";
    until_reported(&place, error, "rollout restart deployment,daemonset");
}
