//! Enrolment: a node exchanges its token for a certificate.

use std::time::SystemTime;

use swimlet_fixtures::transport::{
    FUTURE_S, Member, PAST_S, VALIDITY, agent, authority, config, dated, identity, until,
};
use swimlet_transport::{
    Authority, Config, Credentials, DialError, EnrolError, Enrolment, Refusal, enrol,
};
use tokio::sync::mpsc;

/// Starts an aggregator that accepts enrolments, and returns its request queue.
async fn hub(authority: &Authority) -> (Member, mpsc::Receiver<Enrolment>) {
    Member::enrolling(authority, identity("spiffe://test/aggregator/hub")).await
}

#[tokio::test]
async fn a_node_enrols_and_connects_with_its_new_certificate() {
    let authority = authority();
    let (mut hub, mut requests) = hub(&authority).await;
    let (name, bundle) = (agent("new"), authority.pem());
    let client = enrol(&name, bundle.as_bytes(), hub.address(), "my token");
    let server = async {
        let enrolment = requests.recv().await.unwrap();
        assert_eq!(enrolment.proof.token, "my token");
        // The aggregator chooses the identity, not the requester.
        let chain = authority.sign(&agent("new"), &enrolment.proof.csr, VALIDITY);
        enrolment.signed(chain.unwrap());
    };
    let (issued, ()) = tokio::join!(client, server);
    let issued = issued.unwrap();
    let credentials =
        Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, &authority.pem());
    let validity = credentials.examine(&name).unwrap();
    #[expect(
        clippy::disallowed_methods,
        reason = "X.509 validity is wall-clock time"
    )]
    let now = SystemTime::now();
    assert!(validity.from < now && validity.until > now);
    let mut node = Member::with(config(&name), credentials).await;
    node.dial(&hub);
    node.link_up(&hub.identity).await;
    hub.link_up(&name).await;
}

#[tokio::test]
async fn the_token_is_sent_only_to_an_aggregator_of_this_cluster() {
    let (ours, foreign) = (authority(), authority());
    let bundle = ours.pem();
    let (name, token) = (agent("new"), "my token");
    let (impostor, mut requests) = hub(&foreign).await;
    let refused = enrol(&name, bundle.as_bytes(), impostor.address(), token).await;
    assert!(
        matches!(
            &refused,
            Err(EnrolError::Dial(DialError::Certificate(Refusal::ForeignCa)))
        ),
        "{refused:?}"
    );
    assert!(requests.try_recv().is_err());
    // A compromised agent has a certificate from the same CA.
    let (peer, mut requests) = Member::enrolling(&ours, agent("peer")).await;
    let refused = enrol(&name, bundle.as_bytes(), peer.address(), token).await;
    assert!(
        matches!(
            &refused,
            Err(EnrolError::Dial(DialError::Certificate(
                Refusal::WrongName { .. }
            )))
        ),
        "{refused:?}"
    );
    assert!(requests.try_recv().is_err());
}

/// A node whose clock is years behind enrols normally. One whose clock is years ahead sees every
/// certificate as expired: it does not send its token, and its error mentions the clock.
#[tokio::test]
async fn enrolment_works_with_a_clock_behind_and_fails_with_one_ahead() {
    let authority = authority();
    let (name, bundle) = (agent("new"), authority.pem());
    let hub = identity("spiffe://test/aggregator/hub");
    let hub_valid_from = async |from_s| {
        let (enrolments, requests) = mpsc::channel(1);
        let config = Config {
            enrolments: Some(enrolments),
            ..config(&hub)
        };
        let credentials = dated(&authority, &hub, from_s, from_s + 60);
        (Member::with(config, credentials).await, requests)
    };
    let (ahead, mut requests) = hub_valid_from(PAST_S).await;
    let refused = enrol(&name, bundle.as_bytes(), ahead.address(), "my token").await;
    let text = refused.unwrap_err().to_string();
    assert!(text.contains("according to this host's clock"), "{text}");
    assert!(requests.try_recv().is_err());

    let (behind, mut requests) = hub_valid_from(FUTURE_S).await;
    let client = enrol(&name, bundle.as_bytes(), behind.address(), "my token");
    let server = async {
        let enrolment = requests.recv().await.unwrap();
        let chain = authority.sign(&name, &enrolment.proof.csr, VALIDITY);
        enrolment.signed(chain.unwrap());
    };
    let (issued, ()) = tokio::join!(client, server);
    issued.unwrap();
    let early = dated(&authority, &name, FUTURE_S, FUTURE_S + 60);
    early.examine(&name).unwrap();
}

/// Operators need the reason. A request that the owner drops is refused with "try again".
#[tokio::test]
async fn a_refused_enrolment_returns_the_reason() {
    let authority = authority();
    let (hub, mut requests) = hub(&authority).await;
    let (name, bundle) = (agent("new"), authority.pem());
    for reason in ["the token is bound to no pod", ""] {
        let client = enrol(&name, bundle.as_bytes(), hub.address(), "my token");
        let server = async {
            let enrolment = requests.recv().await.unwrap();
            if !reason.is_empty() {
                enrolment.refused(reason);
            }
        };
        let (refused, ()) = tokio::join!(client, server);
        match refused {
            Err(EnrolError::Refused(message)) if !reason.is_empty() => assert_eq!(message, reason),
            Err(EnrolError::Refused(message)) => {
                assert!(message.contains("try again"), "{message}")
            }
            other => panic!("{other:?}"),
        }
    }
    until("both outcomes are counted", || {
        let stats = hub.transport.stats();
        stats.enrolments_refused + stats.enrolments_failed == 2
    })
    .await;
    let stats = hub.transport.stats();
    assert_eq!((stats.enrolments_refused, stats.enrolments_failed), (2, 0));
}

/// The CA is stored in a Secret, and a corrupted one must not be used for signing.
#[test]
fn a_ca_loads_from_valid_pem_and_rejects_invalid_pem() {
    let (one, other) = (authority(), authority());
    let loaded = Authority::from_pem(&one.pem(), &one.key_pem()).unwrap();
    let issued = loaded.issue(&agent("a"), VALIDITY).unwrap();
    let examine_with = |bundle: &str| {
        Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, bundle).examine(&agent("a"))
    };
    examine_with(&one.pem()).unwrap();
    examine_with(&other.pem()).unwrap_err();
    for (certificate, key) in [
        (one.pem(), other.key_pem()),
        (issued.certificate_pem.clone(), issued.key_pem.clone()),
        ("garbage".to_owned(), one.key_pem()),
        // An operator appended a corrupted second CA during a rotation.
        (one.pem() + &other.pem().replace('M', "m"), one.key_pem()),
        (one.pem(), String::new()),
    ] {
        assert!(Authority::from_pem(&certificate, &key).is_err());
    }
}
