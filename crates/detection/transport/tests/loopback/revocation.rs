//! Revocation of the certificates of deleted Nodes.

use std::time::Duration;

use swimlet_fixtures::transport::{Member, VALIDITY, agent, authority, config, identity, until};
use swimlet_protocol::Identity;
use swimlet_transport::{
    Authority, Config, Credentials, DialError, Event, LinkLoss, Refusal, RefusedReason, Subject,
};

/// Starts a member that fetches revocations frequently, with `node_uid` in its certificate.
async fn member(authority: &Authority, identity: &Identity, node_uid: Option<&str>) -> Member {
    fetching_every(Duration::from_millis(300), authority, identity, node_uid).await
}

async fn fetching_every(
    interval: Duration,
    authority: &Authority,
    identity: &Identity,
    node_uid: Option<&str>,
) -> Member {
    let subject = Subject { identity, node_uid };
    let issued = authority.issue(subject, VALIDITY).unwrap();
    let credentials =
        Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, &authority.pem());
    let config = Config {
        revocation_interval: interval,
        ..config(identity)
    };
    Member::with(config, credentials).await
}

async fn aggregator(authority: &Authority, name: &str) -> Member {
    let identity = identity(&format!("spiffe://test/aggregator/{name}"));
    member(authority, &identity, None).await
}

async fn link(from: &mut Member, to: &mut Member) {
    from.dial(to);
    from.link_up(&to.identity).await;
    to.link_up(&from.identity).await;
}

async fn link_down(member: &mut Member, peer: &Member) -> LinkLoss {
    let key = peer.key();
    let down = |event| match event {
        Event::LinkDown { peer, reason } if peer == key => Some(reason),
        _ => None,
    };
    member.wait(down).await
}

async fn dial_error(member: &mut Member, peer: &Member) -> DialError {
    member.dial(peer);
    let failed = |event| match event {
        Event::DialFailed { reason, .. } => Some(reason),
        Event::LinkUp { peer, .. } => panic!("linked to {peer}"),
        _ => None,
    };
    member.wait(failed).await
}

/// A machine may outlive its Node. All members close their links to it, and reject new ones in both
/// directions.
#[tokio::test]
async fn a_deleted_nodes_certificate_is_refused_by_all() {
    let authority = authority();
    let mut hub = aggregator(&authority, "hub").await;
    let mut deleted = member(&authority, &agent("a"), Some("first")).await;
    let mut peer = member(&authority, &agent("b"), Some("other")).await;
    link(&mut deleted, &mut peer).await;
    link(&mut deleted, &mut hub).await;
    link(&mut peer, &mut hub).await;

    hub.transport.revocations().revoke("first");
    assert_eq!(link_down(&mut hub, &deleted).await, LinkLoss::Revoked);
    assert_eq!(link_down(&mut peer, &deleted).await, LinkLoss::Revoked);
    until("the revoked member has no link", || {
        deleted.transport.links() == 0
    })
    .await;
    let refused = Refusal::Revoked;
    assert_eq!(
        dial_error(&mut peer, &deleted).await,
        DialError::Certificate(refused.clone())
    );
    // Only a rejection by an aggregator makes it request a new certificate.
    let rejected = dial_error(&mut deleted, &peer).await;
    assert!(matches!(rejected, DialError::TurnedAway(_)), "{rejected}");
    let transport = deleted.transport.clone();
    let was_disowned = async || {
        tokio::time::timeout(Duration::ZERO, transport.disowned())
            .await
            .is_ok()
    };
    assert!(!was_disowned().await);
    dial_error(&mut deleted, &hub).await;
    assert!(was_disowned().await && !was_disowned().await);
    hub.wait(|event| match event {
        Event::Refused { reason, .. } => {
            assert_eq!(reason, RefusedReason::Certificate(refused.clone()));
            Some(())
        }
        _ => None,
    })
    .await;
    assert_eq!(hub.transport.stats().links_closed_revoked, 1);
    assert_eq!(hub.transport.stats().handshakes_revoked, 1);
    until("both handshakes are counted", || {
        peer.transport.stats().handshakes_revoked == 2
    })
    .await;

    // The Node is recreated with the same name and a new UID.
    let mut recreated = member(&authority, &agent("a"), Some("second")).await;
    link(&mut recreated, &mut hub).await;
    link(&mut recreated, &mut peer).await;
}

/// A compromised agent must not revoke live Nodes, and an aggregator's correction must reach the
/// agents.
#[tokio::test]
async fn agents_accept_revocations_and_corrections_only_from_aggregators() {
    let authority = authority();
    let mut hub = aggregator(&authority, "hub").await;
    let mut liar = member(&authority, &agent("liar"), None).await;
    let mut peer = member(&authority, &agent("b"), None).await;
    link(&mut peer, &mut liar).await;
    liar.transport.revocations().revoke("alive");
    liar.transport.revocations().revoke("alive too");
    hub.transport.revocations().revoke("gone");
    link(&mut peer, &mut hub).await;
    until("the agent has fetched the list", || {
        peer.transport.revocations().count() > 0
    })
    .await;
    assert_eq!(peer.transport.revocations().count(), 1);
    hub.transport.revocations().is_there("gone");
    until("the agent has dropped the revocation", || {
        peer.transport.revocations().count() == 0
    })
    .await;
}

/// A restarted aggregator fetches the list from the others. Until then it serves no list, so that
/// agents keep theirs.
#[tokio::test]
async fn a_restarted_aggregator_fetches_revocations_before_serving_them() {
    let authority = authority();
    let mut old = aggregator(&authority, "old").await;
    let mut peer = member(&authority, &agent("b"), None).await;
    old.transport.revocations().revoke("gone");
    link(&mut peer, &mut old).await;
    until("the agent has fetched the list", || {
        peer.transport.revocations().count() == 1
    })
    .await;
    let mut new = aggregator(&authority, "new").await;
    link(&mut new, &mut old).await;
    until("the new aggregator has fetched the list", || {
        new.transport.revocations().count() == 1
    })
    .await;

    old.transport.shutdown().await;
    until("the agent has no aggregator", || {
        peer.transport.links() == 0
    })
    .await;
    let (hour, alone) = (Duration::from_secs(3_600), "spiffe://test/aggregator/alone");
    let mut alone = fetching_every(hour, &authority, &identity(alone), None).await;
    link(&mut peer, &mut alone).await;
    until("the agent has requested the list", || {
        alone.transport.stats().syncs_answered > 1
    })
    .await;
    assert_eq!(peer.transport.revocations().count(), 1);
}
