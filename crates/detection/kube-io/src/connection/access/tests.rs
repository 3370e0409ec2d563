use kube::client::Body;
use serde_json::{Value, json};
use swimlet_policy::NodeLivenessPolicy;

use super::*;
use crate::ElectionConfig;
use crate::objects::pools::summarize;
use swimlet_kube_logic::Timing;

/// An API server that grants every verb but `patch`.
fn read_only_client() -> kube::Client {
    let review = |request: http::Request<Body>| async move {
        let body = request.into_body().collect_bytes().await.unwrap();
        let mut review: Value = serde_json::from_slice(&body).unwrap();
        let allowed = review["spec"]["resourceAttributes"]["verb"] != "patch";
        review["status"] = json!({ "allowed": allowed });
        let body = Body::from(review.to_string().into_bytes());
        Ok::<_, !>(http::Response::new(body))
    };
    kube::Client::new(tower::service_fn(review), "default")
}

fn one_policy(mode: &str) -> Summaries {
    let spec = serde_json::from_value(json!({ "nodeSelector": {}, "mode": mode })).unwrap();
    let policies = [NodeLivenessPolicy::new("pool", spec)];
    Some(summarize(&policies, std::iter::empty()).into())
}

#[tokio::test(start_paused = true)]
async fn an_enforce_policy_needs_the_permissions_of_enforce_mode_while_it_exists() {
    let election = ElectionConfig {
        namespace: "swimlet-system".to_owned(),
        lease: "swimlet-aggregator".to_owned(),
        identity: "a".to_owned(),
        timing: Timing::DEFAULT,
    };
    let config = KubeClientConfig::new("test".parse().unwrap(), Mode::Observe, election, 7);
    let (client, pools) = (read_only_client(), watch::Sender::new(None));
    let (result, latest) = watch::channel(None);
    let patches = ["patch nodes/status", "patch pods/status"];
    let steps = async {
        for (mode, expected) in [
            ("Observe", &[][..]),
            ("Enforce", &patches),
            ("Observe", &[]),
        ] {
            pools.send_replace(one_policy(mode));
            tokio::time::sleep(Duration::from_secs(60)).await;
            let missing: Missing = latest.borrow().clone();
            let missing: Vec<_> = missing.unwrap().iter().map(Access::to_string).collect();
            assert_eq!(missing, expected, "{mode}");
        }
    };
    tokio::select! {
        () = follow(&client, &config, pools.subscribe(), 7, &result) => panic!("the check ended"),
        () = steps => {}
    }
}
