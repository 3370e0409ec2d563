//! A certificate authority that signs members' certificates.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::string::PrintableString;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateSigningRequestParams,
    DistinguishedName, DnType, DnValue, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, SanType,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use swimlet_protocol::{ClusterId, Identity};

use crate::certificate::{provider, validity_of};
use crate::credentials::Trust;

/// How far a certificate's validity begins in the past, for clocks that lag: never more than a tenth
/// of its life.
const BACKDATED: Duration = Duration::from_secs(300);
/// An authority's own life.
const AUTHORITY_VALIDITY: Duration = Duration::from_secs(10 * 365 * 86_400);

/// The subject attribute `serialNumber` (X.520), which tells things of one name apart.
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

/// Why a certificate could not be made.
#[derive(Debug, thiserror::Error)]
#[error("cannot issue a certificate for {subject}: {source}")]
pub struct IssueError {
    /// Whose certificate it was to be.
    subject: String,
    /// What the X.509 library said.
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
    /// A new CA for `cluster`, with a fresh ECDSA P-256 key.
    ///
    /// # Errors
    /// If the system yields no randomness.
    pub fn new(cluster: &ClusterId) -> Result<Self, IssueError> {
        let subject = format!("swimlet CA of {cluster}");
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(&subject);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let now = now();
        set_validity(&mut params, now - BACKDATED, now + AUTHORITY_VALIDITY);
        let key = KeyPair::generate().map_err(failed(&subject))?;
        let certificate = params.self_signed(&key).map_err(failed(&subject))?;
        Ok(Self {
            certificate_pem: certificate.pem(),
            issuer: Issuer::new(params, key),
            expires: now + AUTHORITY_VALIDITY,
        })
    }

    /// The CA whose certificate is the first of `certificate_pem`, with its private key.
    ///
    /// # Errors
    /// If one of them is unusable, or the key is another's.
    pub fn from_pem(certificate_pem: &str, key_pem: &str) -> Result<Self, AuthorityError> {
        let certificate =
            CertificateDer::from_pem_slice(certificate_pem.as_bytes()).map_err(no_authority)?;
        let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(no_authority)?;
        // This also checks that they belong together.
        CertifiedKey::from_der(vec![certificate.clone()], key, &provider())
            .map_err(no_authority)?;
        // Members read all of the bundle.
        Trust::parse(certificate_pem.as_bytes()).map_err(no_authority)?;
        let key = KeyPair::from_pem(key_pem).map_err(no_authority)?;
        let issuer = Issuer::from_ca_cert_der(&certificate, key).map_err(no_authority)?;
        if !issuer.key_usages().contains(&KeyUsagePurpose::KeyCertSign) {
            return Err(no_authority(
                "the certificate is not allowed to sign other certificates",
            ));
        }
        let (_, expires) = validity_of(&certificate).map_err(no_authority)?;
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

    /// The CA's certificate as PEM; several of them one after the other are a bundle.
    #[must_use]
    pub fn pem(&self) -> String {
        self.certificate_pem.clone()
    }

    /// Returns the CA's private key as PEM (PKCS #8).
    #[must_use]
    pub fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// A certificate for `subject` that is valid from now for `validity`, with a fresh key.
    ///
    /// # Errors
    /// If the system yields no randomness, or the UID is none that a certificate can hold.
    pub fn issue<'a>(
        &self,
        subject: impl Into<Subject<'a>>,
        validity: Duration,
    ) -> Result<Issued, IssueError> {
        let now = now();
        self.issue_between(subject, now - backdated(validity), now + validity)
    }

    /// A certificate with exactly this validity.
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
        let key = KeyPair::generate().map_err(failed(subject.identity))?;
        let certificate = self.certify(subject, &key, not_before, not_after)?;
        Ok(Issued {
            certificate_pem: certificate.pem(),
            key_pem: key.serialize_pem(),
        })
    }

    /// Issues a PEM certificate for `subject` and the key in a signing request (PKCS #10, DER),
    /// valid from now for `validity`. Any names in the request are ignored.
    ///
    /// # Errors
    /// If the request is malformed, or not signed by the key that it is about.
    pub fn sign<'a>(
        &self,
        subject: impl Into<Subject<'a>>,
        request: &[u8],
        validity: Duration,
    ) -> Result<String, IssueError> {
        let subject = subject.into();
        let request = CertificateSigningRequestParams::from_der(&request.into());
        let request = request.map_err(failed(subject.identity))?;
        let now = now();
        let key = &request.public_key;
        let certificate = self.certify(subject, key, now - backdated(validity), now + validity)?;
        Ok(certificate.pem())
    }

    fn certify(
        &self,
        Subject { identity, node_uid }: Subject<'_>,
        key: &impl PublicKeyData,
        not_before: SystemTime,
        not_after: SystemTime,
    ) -> Result<Certificate, IssueError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(identity.name.as_str());
        if let Some(uid) = node_uid {
            let uid = PrintableString::try_from(uid).map_err(failed(identity))?;
            let uid = DnValue::PrintableString(uid);
            params
                .distinguished_name
                .push(DnType::from_oid(&SERIAL_NUMBER_OID), uid);
        }
        params.subject_alt_names = vec![SanType::URI(
            identity.to_string().try_into().map_err(failed(identity))?,
        )];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        set_validity(&mut params, not_before, not_after);
        params
            .signed_by(key, &self.issuer)
            .map_err(failed(identity))
    }
}

/// A fresh private key as PEM, and the request (PKCS #10, DER) to have it signed for `identity`.
pub(crate) fn request(identity: &Identity) -> Result<(String, Vec<u8>), IssueError> {
    let key = KeyPair::generate().map_err(failed(identity))?;
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(identity.name.as_str());
    let request = params.serialize_request(&key).map_err(failed(identity))?;
    Ok((key.serialize_pem(), request.der().to_vec()))
}

fn backdated(validity: Duration) -> Duration {
    BACKDATED.min(validity / 10)
}

fn no_authority(reason: impl std::fmt::Display) -> AuthorityError {
    AuthorityError(reason.to_string())
}

fn failed(subject: &impl ToString) -> impl Fn(rcgen::Error) -> IssueError {
    let subject = subject.to_string();
    move |source| IssueError {
        subject: subject.clone(),
        source,
    }
}

/// A name for humans only; X.520 bounds it at 64 characters.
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
    /// Shows no key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Issued")
            .field("certificate_pem", &self.certificate_pem)
            .finish_non_exhaustive()
    }
}
