//! Mutual TLS by member identity.
//!
//! Chains are verified by rustls' webpki against the cluster's CAs. What is ours
//! is the name: exactly one URI SAN, which must be the SPIFFE ID of a member of
//! our cluster, and of the expected one where we dial. DNS names mean nothing.
//!
//! There is no session resumption, because a resumed session skips the verifiers,
//! so that a replaced CA or a changed name would go unnoticed for a ticket's life.
//! It would save about 0.4 ms of CPU for a link that lives for days.

use std::fmt;
use std::sync::{Arc, OnceLock};

use quinn::crypto::rustls::{HandshakeData, QuicClientConfig, QuicServerConfig};
use quinn::{Connection, ConnectionError, TransportErrorCode};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{
    ClientConfig, Resumption, WantsClientCert, verify_server_cert_signed_by_trust_anchor,
};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    AlertDescription, CertificateError, ConfigBuilder, DigitallySignedStruct, DistinguishedName,
    OtherError, SignatureScheme,
};
use swimlet_protocol::revocation::UidHash;
use swimlet_protocol::{Identity, MemberKey, Role};

use crate::certificate::{identity_of, node_uid, not_before_ignored, provider, refusal_of};
use crate::config::Config;
use crate::credentials::{Snapshot, Trust};
use crate::event::Refusal;
use crate::revocation::Revocations;

/// The application protocol; its number changes with the meaning of the streams.
const ALPN: &[u8] = b"swimlet/1";
/// The one under which a node without a certificate asks for one.
const ENROL_ALPN: &[u8] = b"swimlet-enrol/1";
/// The server name that every dial sends: a member is known by its URI SAN alone.
pub(crate) const SERVER_NAME: &str = "member.swimlet.internal";

/// What the peer's certificate turned out to be; set once per handshake.
pub(crate) type Outcome = Arc<OnceLock<Result<Identity, Refusal>>>;

/// Whom a handshake accepts.
#[derive(Clone, Debug)]
pub(crate) enum Expect {
    /// This member only.
    Exactly(Identity),
    /// The member with this key only.
    Key(MemberKey),
    /// Any member of our cluster but ourselves.
    AnyMember,
    /// Any aggregator of our cluster.
    AnyAggregator,
}

/// Checks the certificate of the peer of one handshake.
struct PeerVerifier {
    own: Identity,
    expect: Expect,
    trust: Arc<Trust>,
    revocations: Revocations,
    /// Whether a client may come without a certificate, to enrol.
    enrols: bool,
    provider: Arc<CryptoProvider>,
    outcome: Outcome,
}

/// The client's side of one dial.
pub(crate) fn client(
    config: &Config,
    expect: Expect,
    credentials: Arc<Snapshot>,
) -> Result<(Arc<QuicClientConfig>, Outcome), String> {
    let verifier = PeerVerifier {
        revocations: config.revocations.clone(),
        ..PeerVerifier::new(&config.identity, expect, credentials.trust.clone())
    };
    let outcome = verifier.outcome.clone();
    let config = client_builder(verifier)?.with_client_cert_resolver(credentials.own.clone());
    Ok((quic_client(config, ALPN)?, outcome))
}

/// The client's side of an enrolment: the aggregator shows a certificate, and `own` has none yet.
pub(crate) fn enrolling_client(
    own: &Identity,
    trust: Arc<Trust>,
) -> Result<(Arc<QuicClientConfig>, Outcome), String> {
    let verifier = PeerVerifier::new(own, Expect::AnyAggregator, trust);
    let outcome = verifier.outcome.clone();
    let config = client_builder(verifier)?.with_no_client_auth();
    Ok((quic_client(config, ENROL_ALPN)?, outcome))
}

fn client_builder(
    verifier: PeerVerifier,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, String> {
    Ok(ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier)))
}

fn quic_client(mut config: ClientConfig, alpn: &[u8]) -> Result<Arc<QuicClientConfig>, String> {
    config.alpn_protocols = vec![alpn.to_vec()];
    config.resumption = Resumption::disabled();
    let config = QuicClientConfig::try_from(config).map_err(|error| error.to_string())?;
    Ok(Arc::new(config))
}

/// The server's side of one incoming handshake; where nodes may enrol, a client may have no
/// certificate.
pub(crate) fn server(
    config: &Config,
    credentials: &Snapshot,
) -> Result<(Arc<QuicServerConfig>, Outcome), String> {
    let enrols = config.enrolments.is_some();
    let trust = credentials.trust.clone();
    let verifier = PeerVerifier {
        revocations: config.revocations.clone(),
        enrols,
        ..PeerVerifier::new(&config.identity, Expect::AnyMember, trust)
    };
    let outcome = verifier.outcome.clone();
    let mut server = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| error.to_string())?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(credentials.own.clone());
    server.alpn_protocols = vec![ALPN.to_vec()];
    if enrols {
        server.alpn_protocols.push(ENROL_ALPN.to_vec());
    }
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    let server = QuicServerConfig::try_from(server).map_err(|error| error.to_string())?;
    Ok((Arc::new(server), outcome))
}

/// Whether a client has come to enrol.
pub(crate) fn is_enrolment(connection: &Connection) -> bool {
    let data = connection.handshake_data();
    let data = data.and_then(|data| data.downcast::<HandshakeData>().ok());
    data.and_then(|data| data.protocol).as_deref() == Some(ENROL_ALPN)
}

/// The Node UID in the certificate of a connection's peer.
pub(crate) fn node_uid_of(connection: &Connection) -> Option<UidHash> {
    let chain = connection.peer_identity()?;
    let chain = chain.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    node_uid(chain.first()?).ok()?
}

/// Whether an aggregator closed the connection because the Node of our certificate is gone.
pub(crate) fn disowns_us(error: &ConnectionError, peer: &Outcome) -> bool {
    let revoked = TransportErrorCode::crypto(AlertDescription::CertificateRevoked.into());
    matches!(error, ConnectionError::ConnectionClosed(close) if close.error_code == revoked)
        && matches!(peer.get(), Some(Ok(peer)) if peer.role == Role::Aggregator)
}

impl PeerVerifier {
    fn new(own: &Identity, expect: Expect, trust: Arc<Trust>) -> Self {
        Self {
            own: own.clone(),
            expect,
            trust,
            revocations: Revocations::default(),
            enrols: false,
            provider: provider(),
            outcome: Outcome::default(),
        }
    }

    fn judge(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        chain: impl FnOnce(UnixTime) -> Result<(), rustls::Error>,
    ) -> Result<(), rustls::Error> {
        let verdict = not_before_ignored(now, leaf, intermediates)
            .and_then(|now| chain(now).map_err(refusal_of))
            .and_then(|()| self.not_revoked(leaf))
            .and_then(|()| self.name(leaf));
        let answer = match &verdict {
            Ok(_) => Ok(()),
            // The peer is told so by TLS, and may enrol anew.
            Err(Refusal::Revoked) => Err(CertificateError::Revoked.into()),
            Err(refusal) => {
                Err(CertificateError::Other(OtherError(Arc::new(refusal.clone()))).into())
            }
        };
        // A handshake verifies one certificate, so the slot is empty.
        let _ = self.outcome.set(verdict);
        answer
    }

    fn name(&self, leaf: &CertificateDer<'_>) -> Result<Identity, Refusal> {
        let found = identity_of(leaf)?;
        if found.cluster != self.own.cluster {
            return Err(Refusal::WrongCluster {
                found: found.cluster.to_string(),
            });
        }
        if found == self.own {
            return Err(Refusal::Ourselves);
        }
        let is_expected = match &self.expect {
            Expect::Exactly(expected) => *expected == found,
            Expect::Key(key) => *key == found.key(),
            Expect::AnyAggregator => found.role == Role::Aggregator,
            Expect::AnyMember => true,
        };
        if is_expected {
            Ok(found)
        } else {
            let found = Box::new(found);
            Err(Refusal::WrongName { found })
        }
    }

    fn not_revoked(&self, leaf: &CertificateDer<'_>) -> Result<(), Refusal> {
        let is_revoked = node_uid(leaf)?.is_some_and(|uid| self.revocations.includes(uid));
        if is_revoked {
            Err(Refusal::Revoked)
        } else {
            Ok(())
        }
    }

    fn signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(
            message,
            certificate,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.judge(end_entity, intermediates, now, |now| {
            verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(end_entity)?,
                &self.trust.roots,
                intermediates,
                now,
                self.provider.signature_verification_algorithms.all,
            )
        })?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("QUIC has no TLS 1.2".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

impl ClientCertVerifier for PeerVerifier {
    /// None: a member has one certificate, and the hints would cost bytes.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn client_auth_mandatory(&self) -> bool {
        !self.enrols
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.judge(end_entity, intermediates, now, |now| {
            self.trust
                .clients
                .verify_client_cert(end_entity, intermediates, now)
                .map(|_| ())
        })?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("QUIC has no TLS 1.2".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

impl fmt::Debug for PeerVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerVerifier")
            .field("own", &self.own)
            .field("expect", &self.expect)
            .finish_non_exhaustive()
    }
}
