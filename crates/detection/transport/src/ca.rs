//! A certificate authority that signs members' certificates.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::string::PrintableString;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateSigningRequestParams,
    DistinguishedName, DnType, DnValue, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use swimlet_protocol::{ClusterId, Identity};

use crate::certificate::{provider, validity_of};
use crate::credentials::{Trust, pem_fault};

/// How far `notBefore` is backdated to tolerate clock skew. A member's certificate is backdated by
/// at most a tenth of its lifetime.
const BACKDATE_MAX: Duration = Duration::from_secs(300);
const AUTHORITY_VALIDITY: Duration = Duration::from_secs(10 * 365 * 86_400);

/// The X.520 subject attribute `serialNumber`, which distinguishes subjects with the same name.
const SERIAL_NUMBER_OID: [u64; 4] = [2, 5, 4, 5];

/// A CA of one cluster, with its key in memory.
pub struct Authority {
    certificate_pem: String,
    issuer: Issuer<'static, KeyPair>,
    expires: SystemTime,
}

/// The subject of a certificate.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The member identity that the certificate names.
    pub identity: &'a Identity,
    /// The UID of the member's Node. A certificate with a UID is revoked when that Node is deleted.
    pub node_uid: Option<&'a str>,
}

/// A signed certificate and its private key.
#[derive(Clone)]
pub struct Issued {
    /// The certificate as PEM.
    pub certificate_pem: String,
    /// The certificate's private key as PEM (PKCS #8).
    pub key_pem: String,
}

/// The error for a certificate that could not be issued.
#[derive(Debug, thiserror::Error)]
#[error("cannot issue a certificate for {subject}: {source}")]
pub struct IssueError {
    subject: String,
    source: rcgen::Error,
}

/// The error for a certificate and key that are not a usable CA.
#[derive(Debug, thiserror::Error)]
#[error("invalid CA certificate or key: {0}")]
pub struct AuthorityError(String);

impl<'a> From<&'a Identity> for Subject<'a> {
    fn from(identity: &'a Identity) -> Self {
        Self {
            identity,
            node_uid: None,
        }
    }
}

impl Authority {
    /// Creates a CA for `cluster` with a new ECDSA P-256 key.
    ///
    /// # Errors
    /// If the system's random number generator fails.
    pub fn new(cluster: &ClusterId) -> Result<Self, IssueError> {
        let subject = format!("swimlet CA of {cluster}");
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(&subject);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let now = now();
        set_validity(&mut params, now - BACKDATE_MAX, now + AUTHORITY_VALIDITY);
        let key = new_key(&subject)?;
        let certificate = params.self_signed(&key).map_err(issue_error(&subject))?;
        Ok(Self {
            certificate_pem: certificate.pem(),
            issuer: Issuer::new(params, key),
            expires: now + AUTHORITY_VALIDITY,
        })
    }

    /// Loads a CA from the first certificate in `certificate_pem` and its private key.
    ///
    /// # Errors
    /// If the bundle or the key is invalid, the key does not match, or the certificate may not sign
    /// other certificates.
    pub fn from_pem(certificate_pem: &str, key_pem: &str) -> Result<Self, AuthorityError> {
        let not_pem = |error| invalid_ca(pem_fault(&error));
        let certificate =
            CertificateDer::from_pem_slice(certificate_pem.as_bytes()).map_err(not_pem)?;
        let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(not_pem)?;
        // This also checks that the key matches the certificate.
        CertifiedKey::from_der(vec![certificate.clone()], key, &provider()).map_err(invalid_ca)?;
        // Members load the whole bundle, so every certificate in it must be valid.
        Trust::parse(certificate_pem.as_bytes()).map_err(invalid_ca)?;
        let key = KeyPair::from_pem(key_pem);
        let key = key.map_err(|_| invalid_ca("the key must be a single PKCS #8 section"))?;
        let issuer = Issuer::from_ca_cert_der(&certificate, key).map_err(invalid_ca)?;
        if !issuer.key_usages().contains(&KeyUsagePurpose::KeyCertSign) {
            return Err(invalid_ca(
                "the certificate is not allowed to sign other certificates",
            ));
        }
        let (_, expires) = validity_of(&certificate).map_err(invalid_ca)?;
        Ok(Self {
            certificate_pem: certificate_pem.to_owned(),
            issuer,
            expires: UNIX_EPOCH + Duration::from_secs(expires),
        })
    }

    /// Returns when the signing CA expires.
    #[must_use]
    pub fn expires(&self) -> SystemTime {
        self.expires
    }

    /// Returns the CA's certificate as PEM. Concatenate several to form a CA bundle.
    #[must_use]
    pub fn pem(&self) -> String {
        self.certificate_pem.clone()
    }

    /// Returns the CA's private key as PEM (PKCS #8).
    #[must_use]
    pub fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Issues a certificate with a new key for `subject`, valid from now for `validity`.
    ///
    /// # Errors
    /// If the system's random number generator fails, or the UID is not an ASN.1 `PrintableString`.
    pub fn issue<'a>(
        &self,
        subject: impl Into<Subject<'a>>,
        validity: Duration,
    ) -> Result<Issued, IssueError> {
        let now = now();
        self.issue_between(subject, now - backdate(validity), now + validity)
    }

    /// Like [`Self::issue`], but with an explicit validity period.
    ///
    /// # Errors
    /// As [`Self::issue`].
    pub fn issue_between<'a>(
        &self,
        subject: impl Into<Subject<'a>>,
        not_before: SystemTime,
        not_after: SystemTime,
    ) -> Result<Issued, IssueError> {
        let subject = subject.into();
        let key = new_key(subject.identity)?;
        let certificate = self.sign_certificate(subject, &key, not_before, not_after)?;
        Ok(Issued {
            certificate_pem: certificate.pem(),
            key_pem: key.serialize_pem(),
        })
    }

    /// Issues a PEM certificate for `subject` and the key in a signing request (PKCS #10, DER),
    /// valid from now for `validity`. Any names in the request are ignored.
    ///
    /// # Errors
    /// If the request is malformed or its signature is invalid.
    pub fn sign<'a>(
        &self,
        subject: impl Into<Subject<'a>>,
        request: &[u8],
        validity: Duration,
    ) -> Result<String, IssueError> {
        let subject = subject.into();
        let request = CertificateSigningRequestParams::from_der(&request.into());
        let request = request.map_err(issue_error(subject.identity))?;
        let now = now();
        let key = &request.public_key;
        let certificate =
            self.sign_certificate(subject, key, now - backdate(validity), now + validity)?;
        Ok(certificate.pem())
    }

    fn sign_certificate(
        &self,
        Subject { identity, node_uid }: Subject<'_>,
        key: &impl PublicKeyData,
        not_before: SystemTime,
        not_after: SystemTime,
    ) -> Result<Certificate, IssueError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(identity.name.as_str());
        if let Some(uid) = node_uid {
            let uid = PrintableString::try_from(uid).map_err(issue_error(identity))?;
            let uid = DnValue::PrintableString(uid);
            params
                .distinguished_name
                .push(DnType::from_oid(&SERIAL_NUMBER_OID), uid);
        }
        params.subject_alt_names = vec![SanType::URI(
            identity
                .to_string()
                .try_into()
                .map_err(issue_error(identity))?,
        )];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        set_validity(&mut params, not_before, not_after);
        params
            .signed_by(key, &self.issuer)
            .map_err(issue_error(identity))
    }
}

/// Returns a new private key (PEM) and a signing request (PKCS #10, DER) for `identity`.
pub(crate) fn signing_request(identity: &Identity) -> Result<(String, Vec<u8>), IssueError> {
    let key = new_key(identity)?;
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(identity.name.as_str());
    let request = params
        .serialize_request(&key)
        .map_err(issue_error(identity))?;
    Ok((key.serialize_pem(), request.der().to_vec()))
}

fn backdate(validity: Duration) -> Duration {
    BACKDATE_MAX.min(validity / 10)
}

fn invalid_ca(reason: impl std::fmt::Display) -> AuthorityError {
    AuthorityError(reason.to_string())
}

/// With P-384, which is rcgen's default, handshakes take several times as much CPU time.
fn new_key(subject: &impl ToString) -> Result<KeyPair, IssueError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(issue_error(subject))
}

fn issue_error(subject: &impl ToString) -> impl Fn(rcgen::Error) -> IssueError {
    let subject = subject.to_string();
    move |source| IssueError {
        subject: subject.clone(),
        source,
    }
}

/// The common name is only for display. X.520 limits it to 64 characters.
fn common_name(text: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(
        DnType::CommonName,
        text.chars().take(64).collect::<String>(),
    );
    name
}

fn set_validity(params: &mut CertificateParams, not_before: SystemTime, not_after: SystemTime) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let since = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default();
    params.not_before = epoch + since(not_before);
    params.not_after = epoch + since(not_after);
}

#[expect(
    clippy::disallowed_methods,
    reason = "X.509 validity is wall-clock time"
)]
pub(crate) fn now() -> SystemTime {
    SystemTime::now()
}

impl std::fmt::Debug for Issued {
    /// Omits the private key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Issued")
            .field("certificate_pem", &self.certificate_pem)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Credentials;

    #[test]
    fn the_keys_of_the_ca_and_the_members_are_p256() {
        let identity: Identity = "spiffe://test/node/a".parse().unwrap();
        let authority = Authority::new(&identity.cluster).unwrap();
        let issued = authority.issue(&identity, AUTHORITY_VALIDITY).unwrap();
        let (requested, _) = signing_request(&identity).unwrap();
        for pem in [
            authority.issuer.key().serialize_pem(),
            issued.key_pem,
            requested,
        ] {
            let key = KeyPair::from_pem(&pem).unwrap();
            assert_eq!(key.algorithm(), &PKCS_ECDSA_P256_SHA256);
        }
    }

    /// After a rollback, 0.6.0 reads these keys with ring, which accepts only this layout of PKCS #8.
    #[test]
    fn a_new_key_holds_its_public_key_and_names_its_curve_once() {
        const HEAD: &[u8] = b"\x30\x81\x87\x02\x01\x00\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\
            \x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x04\x6d\x30\x6b\x02\x01\x01\x04\x20";
        let key = new_key(&"test").unwrap();
        let der = key.serialize_der();
        assert!(der.starts_with(HEAD) && der.ends_with(key.public_key_raw()));
    }

    #[test]
    fn a_key_that_lost_its_line_breaks_is_not_quoted() {
        let identity: Identity = "spiffe://test/node/a".parse().unwrap();
        let authority = Authority::new(&identity.cluster).unwrap();
        let issued = authority.issue(&identity, AUTHORITY_VALIDITY).unwrap();
        let (certificate, ca) = (&issued.certificate_pem, authority.pem());
        let key = issued.key_pem.replace('\n', " ");
        let member = |certificate| Credentials::from_pem(certificate, &key, &ca).examine(&identity);
        for error in [
            member(certificate).unwrap_err().to_string(),
            member(&key).unwrap_err().to_string(),
            Authority::from_pem(&ca, &key).err().unwrap().to_string(),
        ] {
            assert!(error.ends_with("check the line breaks"), "{error}");
        }
    }
}
