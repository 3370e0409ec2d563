//! Certificates of deleted Nodes are worth nothing.

#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test's helpers fail the test as the test itself would"
)]

use std::time::Duration;

use swimlet_fixtures::transport::{Member, VALIDITY, agent, authority, config, identity, until};
use swimlet_protocol::Identity;
use swimlet_transport::ca::{Authority, Subject};
use swimlet_transport::{Config, Credentials, DialError, Event, LinkLoss, Refusal, RefusedReason};

/// A member that asks for revocations all the time; its certificate names a Node's UID, if any.
async fn member(authority: &Authority, identity: &Identity, node_uid: Option<&str>) -> Member {
    asking_every(Duration::from_millis(300), authority, identity, node_uid).await
}

async fn asking_every(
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

async fn loses(member: &mut Member, peer: &Member) -> LinkLoss {
    let key = peer.key();
    let down = |event| match event {
        Event::LinkDown { peer, reason } if peer == key => Some(reason),
        _ => None,
    };
    member.wait(down).await
}

async fn fails_to_dial(member: &mut Member, peer: &Member) -> DialError {
    member.dial(peer);
    let failed = |event| match event {
        Event::DialFailed { reason, .. } => Some(reason),
        Event::LinkUp { peer, .. } => panic!("linked to {peer}"),
        _ => None,
    };
    member.wait(failed).await
}

/// Guards the mesh from a machine that outlives its Node: all members part from it, whoever dials.
#[tokio::test]
async fn a_deleted_nodes_certificate_is_refused_by_all() {
    let authority = authority();
    let mut hub = aggregator(&authority, "hub").await;
    let mut gone = member(&authority, &agent("a"), Some("first")).await;
    let mut peer = member(&authority, &agent("b"), Some("other")).await;
    link(&mut gone, &mut peer).await;
    link(&mut gone, &mut hub).await;
    link(&mut peer, &mut hub).await;

    hub.transport.revocations().revoke("first");
    assert_eq!(loses(&mut hub, &gone).await, LinkLoss::Revoked);
    assert_eq!(loses(&mut peer, &gone).await, LinkLoss::Revoked);
    until("it has no link", || gone.transport.links() == 0).await;
    let refused = Refusal::Revoked;
    assert_eq!(
        fails_to_dial(&mut peer, &gone).await,
        DialError::Certificate(refused.clone())
    );
    // No agent's word makes it ask for another certificate.
    let turned_away = fails_to_dial(&mut gone, &peer).await;
    assert!(
        matches!(turned_away, DialError::TurnedAway(_)),
        "{turned_away}"
    );
    assert!(!gone.transport.was_disowned());
    fails_to_dial(&mut gone, &hub).await;
    assert!(gone.transport.was_disowned() && !gone.transport.was_disowned());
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

    // The Node was made again: the same name, and another certificate.
    let mut again = member(&authority, &agent("a"), Some("second")).await;
    link(&mut again, &mut hub).await;
    link(&mut again, &mut peer).await;
}

/// Guards living nodes: an agent's word revokes nobody, and an aggregator that errs is corrected.
#[tokio::test]
async fn only_aggregators_are_believed_and_what_is_there_counts_again() {
    let authority = authority();
    let mut hub = aggregator(&authority, "hub").await;
    let mut liar = member(&authority, &agent("liar"), None).await;
    let mut peer = member(&authority, &agent("b"), None).await;
    link(&mut peer, &mut liar).await;
    liar.transport.revocations().revoke("alive");
    liar.transport.revocations().revoke("alive too");
    hub.transport.revocations().revoke("gone");
    link(&mut peer, &mut hub).await;
    until("the agent has learnt", || {
        peer.transport.revocations().count() > 0
    })
    .await;
    assert_eq!(peer.transport.revocations().count(), 1);
    hub.transport.revocations().is_there("gone");
    until("the agent has learnt", || {
        peer.transport.revocations().count() == 0
    })
    .await;
}

/// Guards what was learnt from the restart of an aggregator: it asks the others, and its silence is
/// taken for no word before it has their answer.
#[tokio::test]
async fn an_aggregator_that_restarts_learns_from_the_others() {
    let authority = authority();
    let mut old = aggregator(&authority, "old").await;
    let mut peer = member(&authority, &agent("b"), None).await;
    old.transport.revocations().revoke("gone");
    link(&mut peer, &mut old).await;
    until("the agent has learnt", || {
        peer.transport.revocations().count() == 1
    })
    .await;
    let mut new = aggregator(&authority, "new").await;
    link(&mut new, &mut old).await;
    until("the new aggregator has learnt", || {
        new.transport.revocations().count() == 1
    })
    .await;

    old.transport.shutdown().await;
    until("the agent has no aggregator", || {
        peer.transport.links() == 0
    })
    .await;
    let (hour, alone) = (Duration::from_secs(3_600), "spiffe://test/aggregator/alone");
    let mut alone = asking_every(hour, &authority, &identity(alone), None).await;
    link(&mut peer, &mut alone).await;
    until("the agent has asked", || {
        alone.transport.stats().syncs_answered > 1
    })
    .await;
    assert_eq!(peer.transport.revocations().count(), 1);
}
