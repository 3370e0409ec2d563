//! Marks of pods that admission refuses or delays.

use std::time::Duration;

use swimlet_fake_api::{Answer, Verb};
use swimlet_fixtures::kube_client::until;
use swimlet_judge::{PodOrder, PodReport};
use swimlet_kube_io::{Fault, Mode, client_of, unknown_nodes};
use swimlet_kube_logic::CALL_TIMEOUT;

use crate::server::Server;
use crate::support::{
    Setup, dead_node, leaves_early, node_pod_list, our_requests, reached, ready_status, request_to,
    set_unknown, value,
};

/// Returns the pod and the fault of the only refusal, which must be on "a".
fn refusal(setup: &Setup) -> (String, Fault) {
    let [(node, refusal)] = setup.kube.handle.refused_pods().try_into().unwrap();
    assert_eq!(node.as_str(), "a");
    (refusal.pod.to_string(), refusal.fault)
}

async fn until_all_marked(setup: &mut Setup) {
    while setup.report().await != PodReport::AllMarked {}
    assert_eq!(setup.kube.handle.refused_pods(), []);
}

pub(crate) async fn a_refused_mark_is_reported_and_repeated(server: Server) {
    let mut setup = Setup::of(server, Mode::Enforce, &["guarded", "web"]).await;
    let (patch, message) = (request_to(Verb::Patch, "pods"), "only nodes may".to_owned());
    (setup.server).answer_all(patch.name("guarded"), Answer::forbidden(&message));
    setup.kube.order("a", PodOrder::MarkAll);
    assert!(matches!(setup.report().await, PodReport::Stuck { .. }));
    let fault = Fault::Forbidden { message };
    assert_eq!(refusal(&setup), ("default/guarded".to_owned(), fault));
    let event = setup.event("a", "PodMarkRefused").await["message"].to_string();
    for words in ["default/guarded", "only nodes may"] {
        assert!(event.contains(words), "{event}");
    }
    setup.until_ready_is("web", "False").await;
    assert_eq!(setup.ready("guarded").await, "True");

    setup.server.clear_answers();
    until_all_marked(&mut setup).await;
    assert_eq!(setup.ready("guarded").await, "False");
}

pub(crate) async fn only_the_second_step_waits_for_a_slow_webhook(server: Server) {
    let mut setup = Setup::of(server, Mode::Enforce, &["web"]).await;
    leaves_early(&setup.client, "web").await;
    let mut first = setup.server.hold(request_to(Verb::Patch, "pods"));
    let mut second = setup.server.hold(request_to(Verb::Patch, "pods"));
    let hung = ("default/web".to_owned(), Fault::Timeout(CALL_TIMEOUT));

    setup.kube.order("a", PodOrder::MarkReplicas);
    reached(&mut first).await;
    // The first step gives up, and reads the pod. Its next pass must not take the second hold.
    let next_pass = setup.server.hold(node_pod_list());
    let failed = &setup.kube.handle.stats().pods.failed;
    until("the pass has failed", async || value(failed) > 0).await;
    assert_eq!(our_requests(&setup.server, "pods", "", Verb::Get).len(), 1);
    assert_eq!(refusal(&setup), hung);

    setup.kube.order("a", PodOrder::MarkAll);
    next_pass.release();
    reached(&mut second).await;
    let report = setup.report().await;
    assert!(matches!(report, PodReport::Stuck { age } if age >= CALL_TIMEOUT));
    assert_eq!(refusal(&setup), hung);
    setup.event("a", "PodMarkRefused").await;
    // A cancelled patch would have ended by now, and no other can be stored.
    (setup.server).answer_all(request_to(Verb::Patch, "pods"), Answer::forbidden("no"));
    tokio::time::sleep(Duration::from_millis(500)).await;
    second.release();
    until_all_marked(&mut setup).await;
    assert_eq!(setup.pod_patches(), [200]);
    assert_eq!(setup.ready("web").await, "False");
}

/// `mark-pods` is the last resort.
pub(crate) async fn an_operator_waits_for_a_slow_webhook(server: Server) {
    let (client, admin) = (
        client_of(server.config()).unwrap(),
        server.client().unwrap(),
    );
    dead_node(&server, "a", &["web"]).await;
    set_unknown(&admin, "a", "NodeUnreachableFromPeers").await;
    let delay = CALL_TIMEOUT + Duration::from_secs(1);
    server.delay_all(request_to(Verb::Patch, "pods"), delay);
    let node = unknown_nodes(&client).await.unwrap().remove(0);
    let outcome = node.mark_pods(&client).await;
    assert_eq!((outcome.marked, outcome.complete), (1, Ok(true)));
    assert_eq!(ready_status(&admin, "Pod", "web").await, "False");
}
