//! Mutual TLS by member identity.
//!
//! rustls and webpki verify the chain against the cluster's CAs, and this module verifies the name.
//! A certificate must have exactly one URI SAN: the SPIFFE ID of a member of this cluster and, for
//! a dial, of the expected member. DNS names are ignored.
//!
//! Session resumption is disabled because it skips the verifiers, so a replaced CA or a changed
//! name would go unnoticed until the ticket expired. It would save only about 0.4 ms of CPU on a
//! link that lasts for days.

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
use swimlet_protocol::{Identity, MemberKey, Role, UidHash};

use crate::certificate::{identity_of, node_uid, provider, refusal_of, verification_time};
use crate::config::Config;
use crate::credentials::{Snapshot, Trust};
use crate::event::Refusal;
use crate::revocation::Revocations;

/// The ALPN protocol ID of the mesh. Its version changes when the meaning of the streams does.
const ALPN: &[u8] = b"swimlet/1";
/// The ALPN protocol ID for enrolment.
const ENROL_ALPN: &[u8] = b"swimlet-enrol/1";
/// The SNI of every dial. It is a constant, because only the URI SAN identifies a member.
pub(crate) const SERVER_NAME: &str = "member.swimlet.internal";

/// The result of verifying the peer's certificate, set once per handshake.
pub(crate) type VerifyOutcome = Arc<OnceLock<Result<Identity, Refusal>>>;

/// The peers that a handshake accepts.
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
    /// Whether a client may connect without a certificate in order to enrol.
    allows_enrolment: bool,
    provider: Arc<CryptoProvider>,
    outcome: VerifyOutcome,
}

/// Returns the TLS configuration for one dial.
pub(crate) fn client(
    config: &Config,
    expect: Expect,
    credentials: Arc<Snapshot>,
) -> Result<(Arc<QuicClientConfig>, VerifyOutcome), String> {
    let verifier = PeerVerifier {
        revocations: config.revocations.clone(),
        ..PeerVerifier::new(&config.identity, expect, credentials.trust.clone())
    };
    let outcome = verifier.outcome.clone();
    let config =
        client_builder(verifier)?.with_client_cert_resolver(credentials.cert_resolver.clone());
    Ok((quic_client(config, ALPN)?, outcome))
}

/// Returns the TLS configuration for an enrolment, which authenticates only the aggregator.
pub(crate) fn enrolling_client(
    own: &Identity,
    trust: Arc<Trust>,
) -> Result<(Arc<QuicClientConfig>, VerifyOutcome), String> {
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

/// Returns the TLS configuration for one incoming handshake. The client certificate is optional if
/// enrolment is enabled.
pub(crate) fn server(
    config: &Config,
    credentials: &Snapshot,
) -> Result<(Arc<QuicServerConfig>, VerifyOutcome), String> {
    let allows_enrolment = config.enrolments.is_some();
    let trust = credentials.trust.clone();
    let verifier = PeerVerifier {
        revocations: config.revocations.clone(),
        allows_enrolment,
        ..PeerVerifier::new(&config.identity, Expect::AnyMember, trust)
    };
    let outcome = verifier.outcome.clone();
    let mut server = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| error.to_string())?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(credentials.cert_resolver.clone());
    server.alpn_protocols = vec![ALPN.to_vec()];
    if allows_enrolment {
        server.alpn_protocols.push(ENROL_ALPN.to_vec());
    }
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    let server = QuicServerConfig::try_from(server).map_err(|error| error.to_string())?;
    Ok((Arc::new(server), outcome))
}

/// Whether the connection negotiated the enrolment protocol.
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

/// Whether an aggregator closed the connection with the TLS alert `certificate_revoked`.
pub(crate) fn is_revoked_by_aggregator(error: &ConnectionError, peer: &VerifyOutcome) -> bool {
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
            allows_enrolment: false,
            provider: provider(),
            outcome: VerifyOutcome::default(),
        }
    }

    fn verify_peer(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        verify_chain: impl FnOnce(UnixTime) -> Result<(), rustls::Error>,
    ) -> Result<(), rustls::Error> {
        let verified = verification_time(now, leaf, intermediates)
            .and_then(|now| verify_chain(now).map_err(refusal_of))
            .and_then(|()| self.check_revocation(leaf))
            .and_then(|()| self.verify_name(leaf));
        let result = match &verified {
            Ok(_) => Ok(()),
            // The `certificate_revoked` alert lets the peer know that it must enrol again.
            Err(Refusal::Revoked) => Err(CertificateError::Revoked.into()),
            Err(refusal) => {
                Err(CertificateError::Other(OtherError(Arc::new(refusal.clone()))).into())
            }
        };
        // A handshake verifies one certificate, so the slot is empty.
        let _ = self.outcome.set(verified);
        result
    }

    fn verify_name(&self, leaf: &CertificateDer<'_>) -> Result<Identity, Refusal> {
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

    fn check_revocation(&self, leaf: &CertificateDer<'_>) -> Result<(), Refusal> {
        let is_revoked = node_uid(leaf)?.is_some_and(|uid| self.revocations.is_revoked(uid));
        if is_revoked {
            Err(Refusal::Revoked)
        } else {
            Ok(())
        }
    }

    fn verify_signature(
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
        self.verify_peer(end_entity, intermediates, now, |now| {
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
        self.verify_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

impl ClientCertVerifier for PeerVerifier {
    /// Sends no CA hints: a member has only one certificate, so they would only enlarge the
    /// handshake.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn client_auth_mandatory(&self) -> bool {
        !self.allows_enrolment
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.verify_peer(end_entity, intermediates, now, |now| {
            self.trust
                .client_verifier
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
        self.verify_signature(message, cert, dss)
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
