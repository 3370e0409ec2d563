//! Peer authentication and certificate rotation.

use std::time::Duration;

use swimlet_fixtures::transport::{
    FUTURE_S, Member, PAST_S, VALIDITY, agent, authority, cluster, config, credentials, dated,
    identity, linked, request, until,
};
use swimlet_protocol::Identity;
use swimlet_transport::{
    Authority, Config, Credentials, CredentialsError, DialError, Event, LinkLoss, Refusal,
    RefusedReason, StartError, Transport,
};
use temp_dir::TempDir;

async fn dial_error(member: &mut Member) -> DialError {
    member
        .wait(|event| match event {
            Event::DialFailed { reason, .. } => Some(reason),
            Event::LinkUp { peer, .. } => panic!("linked to {peer}"),
            _ => None,
        })
        .await
}

async fn refusal(member: &mut Member) -> RefusedReason {
    member
        .wait(|event| match event {
            Event::Refused { reason, .. } => Some(reason),
            Event::LinkUp { peer, .. } => panic!("linked to {peer}"),
            _ => None,
        })
        .await
}

/// Scenario 26: the server rejects a member of another cluster, and that member never reports the
/// link as up.
#[tokio::test]
async fn a_foreign_ca_is_refused() {
    let (ours, foreign) = (authority(), authority());
    let mut a = Member::start(&ours, &agent("a")).await;
    // It trusts us; we do not trust it.
    let mut outsider = Member::with(
        config(&agent("b")),
        credentials(&foreign, &agent("b"), &[&ours, &foreign]),
    )
    .await;
    outsider.dial(&a);
    assert_eq!(
        refusal(&mut a).await,
        RefusedReason::Certificate(Refusal::ForeignCa)
    );
    let reason = dial_error(&mut outsider).await;
    assert!(matches!(reason, DialError::TurnedAway(_)), "{reason}");
    assert_eq!(outsider.transport.stats().links_up, 0);
    // In the other direction, the client rejects the server.
    a.dial(&outsider);
    assert_eq!(
        dial_error(&mut a).await,
        DialError::Certificate(Refusal::ForeignCa)
    );
}

/// Scenario 26: the cluster in the SPIFFE ID is checked even if both clusters share a CA.
#[tokio::test]
async fn another_cluster_under_the_same_ca_is_refused() {
    let authority = authority();
    let other = identity("spiffe://other/node/b");
    let mut a = Member::start(&authority, &agent("a")).await;
    let mut b = Member::start(&authority, &other).await;
    let wrong = |found: &str| Refusal::WrongCluster {
        found: found.to_owned(),
    };
    a.dial(&b);
    assert_eq!(
        dial_error(&mut a).await,
        DialError::Certificate(wrong("other"))
    );
    a.transport.join(b.address(), request(&agent("a")));
    b.dial(&a);
    assert_eq!(
        dial_error(&mut b).await,
        DialError::Certificate(wrong("test"))
    );
    assert_eq!((a.transport.links(), b.transport.links()), (0, 0));
}

/// Scenario 27 and 8: the server's certificate must name the member that was dialled.
#[tokio::test]
async fn a_different_member_at_the_dialled_address_is_refused() {
    let authority = authority();
    let mut a = Member::start(&authority, &agent("a")).await;
    let b = Member::start(&authority, &agent("b")).await;
    a.transport.dial(&agent("c"), &[b.address()]);
    assert_eq!(
        dial_error(&mut a).await,
        DialError::Certificate(Refusal::WrongName {
            found: Box::new(agent("b"))
        })
    );
}

/// Scenario 27: the role is part of the identity, so an agent cannot pose as an aggregator of the
/// same name.
#[tokio::test]
async fn another_role_is_refused() {
    let authority = authority();
    let mut a = Member::start(&authority, &agent("a")).await;
    let b = Member::start(&authority, &agent("b")).await;
    let claimed = identity("spiffe://test/aggregator/b");
    a.transport.dial(&claimed, &[b.address()]);
    assert_eq!(
        dial_error(&mut a).await,
        DialError::Certificate(Refusal::WrongName {
            found: Box::new(agent("b"))
        })
    );
}

/// Scenario 27: a sync request with another member's record is not delivered, and closes the link.
#[tokio::test]
async fn a_sync_with_another_members_record_is_refused() {
    let (mut a, mut b) = linked().await;
    a.transport.sync(b.key(), request(&agent("victim")));
    let reason = b
        .wait(|event| match event {
            Event::SyncRequested { from, .. } => panic!("accepted a sync request from {from}"),
            Event::Refused { reason, .. } => Some(reason),
            _ => None,
        })
        .await;
    assert_eq!(
        reason,
        RefusedReason::Impersonation {
            peer: Box::new(agent("a"))
        }
    );
    let lost = a
        .wait(|event| match event {
            Event::LinkDown { reason, .. } => Some(reason),
            _ => None,
        })
        .await;
    assert_eq!(lost, LinkLoss::ClosedByPeer);
}

#[tokio::test]
async fn an_expired_certificate_is_refused() {
    let authority = authority();
    let mut a = Member::start(&authority, &agent("a")).await;
    let b = agent("b");
    let expired = Member::with(config(&b), dated(&authority, &b, PAST_S, PAST_S + 60)).await;
    expired.dial(&a);
    assert_eq!(
        refusal(&mut a).await,
        RefusedReason::Certificate(Refusal::Expired)
    );
    a.dial(&expired);
    assert_eq!(
        dial_error(&mut a).await,
        DialError::Certificate(Refusal::Expired)
    );
}

/// Scenario 11: a member whose clock is years behind sees every certificate as not yet valid, and
/// must still be able to rejoin.
#[tokio::test]
async fn a_not_yet_valid_certificate_is_accepted() {
    let authority = authority();
    let mut a = Member::start(&authority, &agent("a")).await;
    let b = agent("b");
    let not_yet_valid =
        Member::with(config(&b), dated(&authority, &b, FUTURE_S, FUTURE_S + 60)).await;
    not_yet_valid.dial(&a);
    a.link_up(&b).await;
}

/// The error names both identities.
#[tokio::test]
async fn startup_fails_with_another_members_certificate() {
    let authority = authority();
    let foreign = credentials(&authority, &agent("b"), &[&authority]);
    assert_eq!(foreign.identity().unwrap(), agent("b"));
    let Err(error) = Transport::start(config(&agent("a")), foreign).await else {
        panic!("started with another member's certificate");
    };
    let text = error.to_string();
    assert!(text.contains("node/a") && text.contains("node/b"), "{text}");
    assert!(matches!(
        error,
        StartError::Credentials(CredentialsError::OtherName { .. })
    ));
}

/// A temporary directory with one member's credential files.
struct Files(TempDir);

impl Files {
    fn new(name: &str) -> Self {
        Self(TempDir::with_prefix(name).unwrap())
    }

    fn write(&self, file: &str, text: &str) {
        // Replace the file atomically, as a projected volume does.
        let new = self.0.child("new");
        std::fs::write(&new, text).unwrap();
        std::fs::rename(new, self.0.child(file)).unwrap();
    }

    fn issue(&self, authority: &Authority, identity: &Identity) {
        let issued = authority.issue(identity, VALIDITY).unwrap();
        self.write("tls.key", &issued.key_pem);
        self.write("tls.crt", &issued.certificate_pem);
    }

    fn trust(&self, authorities: &[&Authority]) {
        let bundle: String = authorities.iter().map(|one| one.pem()).collect();
        self.write("ca.crt", &bundle);
    }

    fn credentials(&self) -> Credentials {
        let at = |file| self.0.child(file);
        Credentials::from_files(at("tls.crt"), at("tls.key"), at("ca.crt"))
    }
}

/// Scenario 25: the CA is rotated with an overlap, and then the certificate. New handshakes use
/// them without a restart, and the existing link stays up.
#[tokio::test]
async fn certificates_and_cas_are_rotated_under_live_links() {
    let (old, new) = (authority(), authority());
    let files = Files::new("rotation");
    files.issue(&old, &agent("a"));
    files.trust(&[&old]);
    let mut a = Member::with(config(&agent("a")), files.credentials()).await;
    let mut b = Member::start(&old, &agent("b")).await;
    a.dial(&b);
    a.link_up(&agent("b")).await;
    b.link_up(&agent("a")).await;

    // A certificate from the new CA is rejected until the bundle contains that CA.
    let c = Member::with(
        config(&agent("c")),
        credentials(&new, &agent("c"), &[&old, &new]),
    )
    .await;
    a.dial(&c);
    let reason = a
        .wait(|event| match event {
            Event::DialFailed { reason, .. } => Some(reason),
            _ => None,
        })
        .await;
    assert_eq!(reason, DialError::Certificate(Refusal::ForeignCa));
    files.trust(&[&old, &new]);
    assert!(a.transport.reload().await.unwrap());
    a.dial(&c);
    a.link_up(&agent("c")).await;

    // A member that trusts only the new CA accepts the reissued certificate.
    files.issue(&new, &agent("a"));
    assert!(a.transport.reload().await.unwrap());
    assert!(!a.transport.reload().await.unwrap());
    let mut d = Member::start(&new, &agent("d")).await;
    d.dial(&a);
    d.link_up(&agent("a")).await;

    assert_eq!(a.transport.stats().credentials_reloaded, 2);
    assert_eq!(a.transport.stats().links_down, 0);
    a.reaches(&mut b, 1).await;
}

/// Scenario 25: a broken or half-written rotation changes nothing and is counted.
#[tokio::test]
async fn a_broken_rotation_keeps_the_former_credentials() {
    let authority = authority();
    let files = Files::new("broken");
    files.issue(&authority, &agent("a"));
    files.trust(&[&authority]);
    let mut a = Member::with(config(&agent("a")), files.credentials()).await;
    let expiry = a.transport.certificate_validity().until;

    files.write("ca.crt", "not a certificate");
    assert!(a.transport.reload().await.is_err());
    files.trust(&[&authority]);
    let other = authority.issue(&agent("a"), VALIDITY * 2).unwrap();
    files.write("tls.crt", &other.certificate_pem);
    let error = a.transport.reload().await.unwrap_err();
    assert!(matches!(error, CredentialsError::KeyPair(_)), "{error}");
    assert_eq!(a.transport.stats().credentials_rejected, 2);
    assert_eq!(a.transport.certificate_validity().until, expiry);
    let b = Member::start(&authority, &agent("b")).await;
    b.dial(&a);
    a.link_up(&agent("b")).await;

    files.write("tls.key", &other.key_pem);
    assert!(a.transport.reload().await.unwrap());
    assert!(a.transport.certificate_validity().until > expiry);
}

/// Scenario 25: the transport polls the files, without a call to `reload`.
#[tokio::test]
async fn changed_credential_files_are_reloaded_automatically() {
    let authority = authority();
    let files = Files::new("watch");
    files.issue(&authority, &agent("a"));
    files.trust(&[&authority]);
    let fast_reload = Config {
        reload_interval: Duration::from_millis(20),
        ..config(&agent("a"))
    };
    let a = Member::with(fast_reload, files.credentials()).await;
    files.trust(&[&authority, &Authority::new(&cluster("next")).unwrap()]);
    until("the new bundle is in use", || {
        a.transport.stats().credentials_reloaded == 1
    })
    .await;
}

/// The fixture's reload interval is an hour.
#[tokio::test]
async fn an_expired_certificate_is_replaced_before_the_next_periodic_reload() {
    let authority = authority();
    let files = Files::new("expired");
    let expired = authority.issue(&agent("a"), Duration::ZERO).unwrap();
    files.write("tls.key", &expired.key_pem);
    files.write("tls.crt", &expired.certificate_pem);
    files.trust(&[&authority]);
    let a = Member::with(config(&agent("a")), files.credentials()).await;
    files.issue(&authority, &agent("a"));
    until("the new certificate is in use", || {
        a.transport.stats().credentials_reloaded == 1
    })
    .await;
}
