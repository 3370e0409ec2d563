//! Verifies a device's certificate.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{KeyShareSelection, KeyShareSelector, WebPkiServerVerifier};
use rustls::crypto::{
    SupportedKxGroup, WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, NamedGroup, RootCertStore,
    SignatureScheme,
};
use tokio_rustls::TlsConnector;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::Problem;

/// Accepts a valid chain to a certificate of the bundle, or a server certificate that is itself in
/// the bundle. Most BMCs ship with a self-signed certificate that names no usable host. In both
/// cases the server must prove that it has the private key.
#[derive(Debug)]
struct Verifier {
    bundle: Vec<CertificateDer<'static>>,
    /// `None` if no certificate of the bundle can be a root.
    chains: Option<Arc<WebPkiServerVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Sends only the first group's key share. With ML-KEM's too, the first message would take two TCP
/// segments, and some old TLS servers reject that.
#[derive(Debug)]
struct OneKeyShare;

impl KeyShareSelector for OneKeyShare {
    fn select_key_shares(
        &self,
        hint: Option<usize>,
        _supported: &[&'static dyn SupportedKxGroup],
    ) -> KeyShareSelection {
        KeyShareSelection::new().with(hint.unwrap_or(0))
    }
}

/// Returns a connector that trusts only the PEM `bundle`; `None` if that is invalid or empty.
pub(super) fn connector(bundle: &str) -> Option<TlsConnector> {
    let bundle = CertificateDer::pem_slice_iter(bundle.as_bytes());
    let bundle: Vec<_> = bundle.collect::<Result<_, _>>().ok()?;
    if !bundle
        .iter()
        .any(|certificate| public_key(certificate).is_ok())
    {
        return None;
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(bundle.iter().cloned());
    let mut provider = aws_lc_rs::default_provider();
    (provider.kx_groups).sort_by_key(|group| group.name() != NamedGroup::X25519);
    let provider = Arc::new(provider);
    let chains = WebPkiServerVerifier::builder_with_provider(roots.into(), provider.clone());
    let verifier = Verifier {
        bundle,
        chains: chains.build().ok(),
        algorithms: provider.signature_verification_algorithms,
    };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .ok()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.kx_selector = &OneKeyShare;
    Some(Arc::new(config).into())
}

/// Explains a failed handshake, and how to fix it.
pub(super) fn problem(error: &std::io::Error) -> Problem {
    let cause = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<Error>());
    let advice = match cause {
        Some(Error::InvalidCertificate(cause)) if *cause != CertificateError::BadSignature => {
            "put the device's own certificate into ca.crt"
        }
        _ => {
            "the device needs TLS 1.2 with ECDHE and AES-GCM, and no RSA key below 2048 bits; \
             update its firmware or certificate, or use a fence agent such as fence_ipmilan"
        }
    };
    Problem::new("TLSFailed", format!("TLS failed: {error}; {advice}"))
}

/// rustls' own parser rejects the X.509 version 1 certificates of old BMCs.
fn public_key<'a>(certificate: &'a CertificateDer<'_>) -> Result<SubjectPublicKeyInfo<'a>, Error> {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    let (_, parsed) = parsed.map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed.tbs_certificate.subject_pki)
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.bundle.iter().any(|pinned| pinned == certificate) {
            return Ok(ServerCertVerified::assertion());
        }
        let chains = self.chains.as_ref();
        let chains = chains.ok_or(CertificateError::UnknownIssuer)?;
        chains.verify_server_cert(certificate, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // In TLS 1.2 a scheme does not name the curve, so it has several algorithms.
        let key = public_key(certificate)?.subject_public_key.data;
        let schemes = self.algorithms.mapping.iter();
        let offered = schemes.filter(|(scheme, _)| *scheme == signature.scheme);
        let mut algorithms = offered.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|algorithm| {
            algorithm
                .verify_signature(&key, message, signature.signature())
                .is_ok()
        }) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?.raw.into();
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
