//! Reads X.509 certificates, and provides the cryptography that verifies them.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustls::CertificateError;
use rustls::crypto::aws_lc_rs::cipher_suite::{
    TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384, TLS13_CHACHA20_POLY1305_SHA256,
};
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, X25519};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, UnixTime};
use swimlet_protocol::{Identity, UidHash};
use x509_parser::extensions::GeneralName;
use x509_parser::oid_registry::OID_X509_SERIALNUMBER;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::event::Refusal;

/// The crypto provider of links and enrolment. It prefers AES-128-GCM, the cheapest suite on CPUs with AES
/// instructions, and X25519, the cheapest key exchange.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();
    PROVIDER
        .get_or_init(|| {
            Arc::new(CryptoProvider {
                cipher_suites: vec![
                    TLS13_AES_128_GCM_SHA256,
                    TLS13_AES_256_GCM_SHA384,
                    TLS13_CHACHA20_POLY1305_SHA256,
                ],
                // A rustls server would prefer P-384 or ML-KEM if they were here, and both cost more CPU time.
                kx_groups: vec![X25519, SECP256R1],
                ..aws_lc_rs::default_provider()
            })
        })
        .clone()
}

/// Returns the member identity in a certificate's only URI SAN.
pub(crate) fn identity_of(certificate: &CertificateDer<'_>) -> Result<Identity, Refusal> {
    let parsed = parse(certificate)?;
    let names = parsed
        .subject_alternative_name()
        .map_err(|error| Refusal::NoIdentity(error.to_string()))?
        .ok_or_else(|| Refusal::NoIdentity("it has no subject alternative name".to_owned()))?;
    let mut uris = names
        .value
        .general_names
        .iter()
        .filter_map(|name| match name {
            GeneralName::URI(uri) => Some(*uri),
            _ => None,
        });
    match (uris.next(), uris.next()) {
        (Some(uri), None) => uri
            .parse::<Identity>()
            .map_err(|error| Refusal::NoIdentity(error.to_string())),
        (None, _) => Err(Refusal::NoIdentity("it has no URI SAN".to_owned())),
        (Some(_), Some(_)) => Err(Refusal::NoIdentity("it has several URI SANs".to_owned())),
    }
}

/// Returns the hash of the Node UID in the subject's `serialNumber`. Aggregator certificates and
/// externally issued ones have no UID, and cannot be revoked.
pub(crate) fn node_uid(certificate: &CertificateDer<'_>) -> Result<Option<UidHash>, Refusal> {
    let parsed = parse(certificate)?;
    let mut found = parsed.subject().iter_by_oid(&OID_X509_SERIALNUMBER);
    let uid = found.next().and_then(|attribute| attribute.as_str().ok());
    Ok(uid.map(UidHash::of))
}

/// Returns `notBefore` and `notAfter` in seconds since the Unix epoch, clamped to 0.
pub(crate) fn validity_of(certificate: &CertificateDer<'_>) -> Result<(u64, u64), Refusal> {
    let parsed = parse(certificate)?;
    let seconds = |time: i64| u64::try_from(time).unwrap_or(0);
    Ok((
        seconds(parsed.validity().not_before.timestamp()),
        seconds(parsed.validity().not_after.timestamp()),
    ))
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Refusal> {
    X509Certificate::from_der(certificate)
        .map(|(_, parsed)| parsed)
        .map_err(|error| Refusal::Invalid(error.to_string()))
}

/// Returns the time at which to verify a chain: `now`, or its latest `notBefore` if that is later.
///
/// A node whose clock was reset to years ago must be able to rejoin. Enforcing `notBefore` adds no
/// security here, because the CA did sign the certificate. Expiry is still enforced.
pub(crate) fn verification_time(
    now: UnixTime,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
) -> Result<UnixTime, Refusal> {
    let (mut not_before, _) = validity_of(leaf)?;
    for certificate in intermediates {
        not_before = not_before.max(validity_of(certificate)?.0);
    }
    Ok(UnixTime::since_unix_epoch(Duration::from_secs(
        now.as_secs().max(not_before),
    )))
}

pub(crate) fn refusal_of(error: rustls::Error) -> Refusal {
    let rustls::Error::InvalidCertificate(error) = error else {
        return Refusal::Invalid(error.to_string());
    };
    match error {
        // Another CA with the same subject name as ours causes a bad signature.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => Refusal::ForeignCa,
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => Refusal::Expired,
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            Refusal::Usage
        }
        other => Refusal::Invalid(other.to_string()),
    }
}
