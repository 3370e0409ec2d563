//! The policy `swimlet-policies`, which keeps aggregators out of the fencer's part of a status.

use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::{Value, from_value, json};
use swimlet_fixtures::control_plane::{clients, control_plane};
use swimlet_fixtures::kube_client::until;
use swimlet_policy::NodeLivenessPolicy;
use swimlet_rig::User;

use crate::{MARK_TIME, refusal};

#[tokio::test]
async fn an_aggregator_cannot_write_the_fencing_status() {
    let cluster = control_plane().await;
    let admin = Api::<NodeLivenessPolicy>::all(cluster.client(&User::Admin).await.unwrap());
    let ours = Api::<NodeLivenessPolicy>::all(clients(&cluster).await.main);
    let spec = json!({"nodeSelector": {}, "mode": "Observe"});
    let policy = NodeLivenessPolicy::new("p", from_value(spec).unwrap());
    until("the CRD is established", async || {
        admin.create(&PostParams::default(), &policy).await.is_ok()
    })
    .await;
    let (params, dry_run) = (PatchParams::default(), PatchParams::default().dry_run());
    let patch = |status: &Value| Patch::Merge(json!({"status": status}));
    let write = async |status: &Value| ours.patch_status("p", &dry_run, &patch(status)).await;
    let problem = json!({"node": "a", "method": "m", "reason": "WrongMachine", "message": ""});
    let checked = json!({"fencing": {
        "observedGeneration": 1, "lastCheckTime": MARK_TIME, "healthyDevices": 0, "problems": [problem],
    }});
    until("the policy is in force", async || {
        write(&checked).await.is_err()
    })
    .await;
    let own = json!({"selectedNodes": 1});
    write(&own).await.unwrap();

    admin
        .patch_status("p", &params, &patch(&checked))
        .await
        .unwrap();
    write(&own).await.unwrap();
    for status in [
        json!({"fencing": {"problems": []}}),
        json!({"fencing": null}),
        json!(null),
    ] {
        let refused = refusal(&status.to_string(), write(&status).await);
        assert!(refused.message.contains("may not change"), "{refused:?}");
    }
}
