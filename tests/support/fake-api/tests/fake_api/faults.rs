use std::time::Duration;

use kube::api::{Patch, PatchParams};
use swimlet_fake_api::{Matcher, Verb};
use tokio::time::Instant;

use crate::support::{create_node, fake_api, nodes, ready, unknown, within};

fn status_patch() -> Matcher {
    Matcher::any()
        .verb(Verb::Patch)
        .resource("nodes")
        .subresource("status")
}

/// Guards the simulation of a slow server: matching requests are delayed and then executed, and others are not delayed.
#[tokio::test]
async fn delayed_requests_are_carried_out_after_their_time() {
    const DELAY: Duration = Duration::from_millis(200);
    let fake_api = fake_api().await;
    let nodes = nodes(&fake_api);
    create_node(&nodes, "n1").await;
    fake_api.delay_all(status_patch(), DELAY);
    let (params, patch) = (PatchParams::default(), Patch::Strategic(unknown()));
    for _ in 0..2 {
        let sent = Instant::now();
        nodes
            .patch_status("n1", &params, &patch)
            .await
            .expect("patches");
        assert!(sent.elapsed() >= DELAY);
    }
    assert_eq!(
        ready(&nodes.get("n1").await.expect("reads")).status,
        "Unknown"
    );
    fake_api.clear_answers();
    // If this delay were not cleared, the test would time out.
    fake_api.delay_all(status_patch().name("n2"), Duration::from_secs(3_600));
    within(
        "a patch of another Node",
        nodes.patch_status("n1", &params, &patch),
    )
    .await
    .expect("patches");
}

/// Guards that stopping leaves nothing behind: not a listener, and not a request that waits for ever.
#[tokio::test]
async fn shutdown_ends_everything() {
    let fake_api = fake_api().await;
    let nodes = nodes(&fake_api);
    create_node(&nodes, "n1").await;
    let address = fake_api.address();
    let mut hold = fake_api.hold(Matcher::any().verb(Verb::Get));
    let reading = tokio::join!(nodes.get("n1"), async {
        hold.reached().await.expect("arrives");
        within("the shutdown", fake_api.shutdown()).await;
    });
    assert!(reading.0.is_err());
    assert!(tokio::net::TcpStream::connect(address).await.is_err());
}
