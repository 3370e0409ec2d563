//! How a node without a certificate gets one.

#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test's helpers fail the test as the test itself would"
)]

use std::time::SystemTime;

use swimlet_fixtures::transport::{
    FUTURE_S, Member, PAST_S, VALIDITY, agent, authority, config, dated, identity,
};
use swimlet_transport::ca::Authority;
use swimlet_transport::enrol::{EnrolError, enrol};
use swimlet_transport::{Config, Credentials, DialError, Enrolment, Refusal};
use tokio::sync::mpsc;

/// An aggregator where nodes may enrol, and those who ask.
async fn hub(authority: &Authority) -> (Member, mpsc::Receiver<Enrolment>) {
    Member::enrolling(authority, identity("spiffe://test/aggregator/hub")).await
}

/// Guards the way into the mesh: a token against a certificate, with which a link comes up.
#[tokio::test]
async fn a_node_gets_a_certificate_and_links() {
    let authority = authority();
    let (mut hub, mut asked) = hub(&authority).await;
    let (name, bundle) = (agent("new"), authority.pem());
    let asking = enrol(&name, bundle.as_bytes(), hub.address(), "my token");
    let answering = async {
        let enrolment = asked.recv().await.unwrap();
        assert_eq!(enrolment.proof.token, "my token");
        // The name is the answering side's to give.
        let chain = authority.sign(&agent("new"), &enrolment.proof.csr, VALIDITY);
        enrolment.signed(chain.unwrap());
    };
    let (issued, ()) = tokio::join!(asking, answering);
    let issued = issued.unwrap();
    let credentials =
        Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, &authority.pem());
    let validity = credentials.examine(&name).unwrap();
    #[expect(
        clippy::disallowed_methods,
        reason = "certificates are about wall-clock time"
    )]
    let now = SystemTime::now();
    assert!(validity.from < now && validity.until > now);
    let mut node = Member::with(config(&name), credentials).await;
    node.dial(&hub);
    node.link_up(&hub.identity).await;
    hub.link_up(&name).await;
}

/// Guards the token: it is shown to an aggregator of this cluster alone.
#[tokio::test]
async fn a_token_goes_to_aggregators_alone() {
    let (ours, foreign) = (authority(), authority());
    let bundle = ours.pem();
    let (name, token) = (agent("new"), "my token");
    let (impostor, mut asked) = hub(&foreign).await;
    let refused = enrol(&name, bundle.as_bytes(), impostor.address(), token).await;
    assert!(
        matches!(
            &refused,
            Err(EnrolError::Dial(DialError::Certificate(Refusal::ForeignCa)))
        ),
        "{refused:?}"
    );
    assert!(asked.try_recv().is_err());
    // An agent that was taken over has a certificate of the same CA.
    let (peer, mut asked) = Member::enrolling(&ours, agent("peer")).await;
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
    assert!(asked.try_recv().is_err());
}

/// Guards nodes whose clock is years off. One that is behind enrols like any other; one that is ahead
/// holds everybody's certificate for expired, keeps its token, and says that it is about clocks.
#[tokio::test]
async fn a_clock_that_is_years_off_at_enrolment() {
    let authority = authority();
    let (name, bundle) = (agent("new"), authority.pem());
    let hub = identity("spiffe://test/aggregator/hub");
    let by_a_clock = async |from_s| {
        let (enrolments, asked) = mpsc::channel(1);
        let config = Config {
            enrolments: Some(enrolments),
            ..config(&hub)
        };
        let credentials = dated(&authority, &hub, from_s, from_s + 60);
        (Member::with(config, credentials).await, asked)
    };
    let (ahead, mut asked) = by_a_clock(PAST_S).await;
    let refused = enrol(&name, bundle.as_bytes(), ahead.address(), "my token").await;
    let text = refused.unwrap_err().to_string();
    assert!(text.contains("according to this host's clock"), "{text}");
    assert!(asked.try_recv().is_err());

    let (behind, mut asked) = by_a_clock(FUTURE_S).await;
    let asking = enrol(&name, bundle.as_bytes(), behind.address(), "my token");
    let answering = async {
        let enrolment = asked.recv().await.unwrap();
        let chain = authority.sign(&name, &enrolment.proof.csr, VALIDITY);
        enrolment.signed(chain.unwrap());
    };
    let (issued, ()) = tokio::join!(asking, answering);
    issued.unwrap();
    let early = dated(&authority, &name, FUTURE_S, FUTURE_S + 60);
    early.examine(&name).unwrap();
}

/// Guards people who look for the reason, and the place of a node whom nobody answers.
#[tokio::test]
async fn a_refusal_tells_why() {
    let authority = authority();
    let (hub, mut asked) = hub(&authority).await;
    let (name, bundle) = (agent("new"), authority.pem());
    for reason in ["the token is bound to no pod", ""] {
        let asking = enrol(&name, bundle.as_bytes(), hub.address(), "my token");
        let answering = async {
            let enrolment = asked.recv().await.unwrap();
            if !reason.is_empty() {
                enrolment.refused(reason);
            }
        };
        let (refused, ()) = tokio::join!(asking, answering);
        match refused {
            Err(EnrolError::Refused(told)) if !reason.is_empty() => assert_eq!(told, reason),
            Err(EnrolError::Refused(told)) => assert!(told.contains("try again"), "{told}"),
            other => panic!("{other:?}"),
        }
    }
    let stats = hub.transport.stats();
    assert_eq!((stats.enrolments_refused, stats.enrolments_failed), (2, 0));
}

/// Guards a CA that is kept in a Secret: what was edited to garbage signs nothing.
#[test]
fn an_authority_comes_back_from_its_texts_alone() {
    let (one, other) = (authority(), authority());
    let back = Authority::from_pem(&one.pem(), &one.key_pem()).unwrap();
    let issued = back.issue(&agent("a"), VALIDITY).unwrap();
    let trusting = |bundle: &str| {
        Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, bundle).examine(&agent("a"))
    };
    trusting(&one.pem()).unwrap();
    trusting(&other.pem()).unwrap_err();
    for (certificate, key) in [
        (one.pem(), other.key_pem()),
        (issued.certificate_pem.clone(), issued.key_pem.clone()),
        ("garbage".to_owned(), one.key_pem()),
        // Whoever replaces the CA pastes a second one.
        (one.pem() + &other.pem().replace('M', "m"), one.key_pem()),
        (one.pem(), String::new()),
    ] {
        assert!(Authority::from_pem(&certificate, &key).is_err());
    }
}
