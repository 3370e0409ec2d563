//! The judge's notices, recorded as Events.

use kube::api::{Api, DynamicObject, ListParams};
use kube::core::{ApiResource, GroupVersionKind};
use serde_json::Value;
use swimlet_judge::{Breaker, Notice};
use swimlet_kube_io::Mode;

use crate::server::Server;
use crate::support::{Setup, our_requests, value};
use swimlet_fixtures::kube_client::until;

/// Notices about a node go on its Node, and those about the cluster on the leader Lease.
pub(crate) async fn notices_become_deduplicated_events(server: Server) {
    let Setup {
        server,
        client,
        kube,
        seen,
    } = Setup::of(server, Mode::Observe, &[]).await;
    let node = seen.node.name.clone();
    let gone = "nobody".parse().unwrap();
    for notice in [
        Notice::BrakeOn {
            breaker: Breaker::PoolLimit,
        },
        Notice::AgentMissing { node: node.clone() },
        Notice::AgentMissing { node: gone },
        Notice::Unverifiable {
            node: node.clone(),
            witnesses: 1,
            need: 3,
        },
        Notice::Unverifiable {
            node: node.clone(),
            witnesses: 2,
            need: 3,
        },
        Notice::MeshCutOff { node },
        Notice::BrakeOff {
            breaker: Breaker::PoolLimit,
        },
    ] {
        kube.handle.notice(&notice);
    }
    let stats = kube.handle.stats().events.clone();
    until("all are handled", async || {
        value(&stats.created) == 5 && value(&stats.repeated) == 1
    })
    .await;
    let kind = GroupVersionKind::gvk("", "v1", "Event");
    let resource = ApiResource::from_gvk(&kind);
    let events: Api<DynamicObject> = Api::all_with(client.clone(), &resource);
    let mut reported: Vec<(String, String, String)> = Vec::new();
    for event in events.list(&ListParams::default()).await.unwrap().items {
        let event: Value = serde_json::to_value(event).unwrap();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let about = &event["involvedObject"];
        assert!(
            !text(&about["uid"]).is_empty(),
            "kubectl describe needs the UID: {event}"
        );
        reported.push((
            text(&about["kind"]),
            text(&about["name"]),
            text(&event["reason"]),
        ));
    }
    reported.sort();
    let expected = [
        ("Lease", "swimlet-aggregator", "BrakeOff"),
        ("Lease", "swimlet-aggregator", "BrakeOn"),
        ("Node", "a", "AgentMissing"),
        ("Node", "a", "CutOffFromPeers"),
        ("Node", "a", "Unverifiable"),
    ];
    let expected =
        expected.map(|(kind, name, reason)| (kind.to_owned(), name.to_owned(), reason.to_owned()));
    assert_eq!(reported, expected);
    let changed = our_requests(&server, "nodes", "status", swimlet_fake_api::Verb::Patch);
    assert!(changed.is_empty());
}
