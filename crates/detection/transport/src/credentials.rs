//! A member's certificate, key and trusted CAs, reloaded at run time.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::RootCertStore;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use swimlet_protocol::{Identity, lock};

use crate::certificate::{identity_of, provider, refusal_of, validity_of, verification_time};
use crate::event::Refusal;

/// The maximum size of a credential file, enough for a bundle of several hundred CAs.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// The source of a member's certificate chain, private key and CA bundle.
///
/// The bundle may contain several CAs. During a CA rotation members trust both the old and the new
/// one, so no link breaks.
#[derive(Clone, Debug)]
pub struct Credentials {
    source: Source,
}

/// Why credentials cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// A file cannot be read.
    #[error("cannot read credential file {} ({source}); check the path and the file permissions", .path.display())]
    Read {
        /// The path of the unreadable file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A file is too large to be a credential file.
    #[error("credential file {} has more than {FILE_BYTES_MAX} bytes; is it the right file?", .path.display())]
    TooLarge {
        /// The path of the oversized file.
        path: PathBuf,
    },
    /// The PEM data is malformed or lacks the expected item.
    #[error("the {what} is not valid PEM: {reason}")]
    Pem {
        /// The kind of credential: certificate chain, private key or CA bundle.
        what: &'static str,
        /// The reason that the PEM text is unusable.
        reason: String,
    },
    /// The private key does not match the certificate, or its type is unsupported.
    #[error("the certificate does not match the private key: {0}")]
    KeyPair(String),
    /// The certificate is malformed or has no valid member identity.
    #[error("this member's certificate is unusable: {0}")]
    Name(#[from] Refusal),
    /// No CA of the bundle signed the certificate, or it has expired.
    #[error("peers would reject this member's certificate: {0}")]
    Unusable(Refusal),
    /// The certificate's identity differs from the configured one.
    #[error("this member's certificate was issued for {found}, expected {expected}")]
    OtherName {
        /// The identity in the certificate.
        found: Box<Identity>,
        /// The configured identity.
        expected: Box<Identity>,
    },
}

#[derive(Clone, Debug)]
enum Source {
    Files {
        certificate: PathBuf,
        key: PathBuf,
        authorities: PathBuf,
    },
    Memory(Pem),
}

#[derive(Clone, PartialEq, Eq)]
struct Pem {
    certificate: Vec<u8>,
    key: Vec<u8>,
    authorities: Vec<u8>,
}

/// One parsed version of the credentials. A handshake uses the same snapshot throughout.
pub(crate) struct Snapshot {
    pub(crate) cert_resolver: Arc<SingleCertAndKey>,
    pub(crate) trust: Arc<Trust>,
    pub(crate) validity: Validity,
    chain: Vec<CertificateDer<'static>>,
    pem: Pem,
}

/// The CAs that are trusted to issue peer certificates.
pub(crate) struct Trust {
    pub(crate) roots: Arc<RootCertStore>,
    pub(crate) client_verifier: Arc<dyn ClientCertVerifier>,
}

/// The validity period of a certificate chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The latest start of validity of any certificate in the chain.
    pub from: SystemTime,
    /// The earliest expiry of any certificate in the chain.
    pub until: SystemTime,
}

impl Validity {
    /// Returns the length of the validity period.
    #[must_use]
    pub fn lifetime(&self) -> Duration {
        self.until.duration_since(self.from).unwrap_or_default()
    }

    pub(crate) fn has_ended(&self) -> bool {
        UNIX_EPOCH + Duration::from_secs(UnixTime::now().as_secs()) >= self.until
    }
}

/// The credentials in use.
pub(crate) struct Store {
    source: Source,
    expected: Identity,
    current: RwLock<Arc<Snapshot>>,
    /// Serializes reloads, so that older file contents never overwrite newer ones.
    reload_lock: Mutex<()>,
}

/// The result of a reload.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Reloaded {
    Unchanged,
    Updated,
}

impl Credentials {
    /// Creates credentials from PEM files: the certificate chain (leaf first), its private key and
    /// the CA bundle. They are read at [`start`](crate::Transport::start), and reloaded when they
    /// change.
    #[must_use]
    pub fn from_files(
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        authorities: impl Into<PathBuf>,
    ) -> Self {
        Self {
            source: Source::Files {
                certificate: certificate.into(),
                key: key.into(),
                authorities: authorities.into(),
            },
        }
    }

    /// Creates credentials from PEM strings: the certificate chain, its private key and the CA
    /// bundle.
    #[must_use]
    pub fn from_pem(certificate: &str, key: &str, authorities: &str) -> Self {
        Self {
            source: Source::Memory(Pem {
                certificate: certificate.into(),
                key: key.into(),
                authorities: authorities.into(),
            }),
        }
    }

    /// Returns the identity in the certificate, from which a member learns its own name.
    ///
    /// # Errors
    /// If the credentials cannot be read or parsed, or contain no member identity.
    pub fn identity(&self) -> Result<Identity, CredentialsError> {
        let pem = self.source.read()?;
        let chain = certificates("certificate chain", &pem.certificate)?;
        Ok(leaf_identity(&chain)?)
    }

    /// Checks that other members would now accept these credentials as `expected`, and returns
    /// their validity period.
    ///
    /// # Errors
    /// If the credentials cannot be read, or would be refused.
    pub fn examine(&self, expected: &Identity) -> Result<Validity, CredentialsError> {
        let snapshot = Snapshot::parse(self.source.read()?, expected)?;
        let [leaf, intermediates @ ..] = &snapshot.chain[..] else {
            return Err(Refusal::NoIdentity("no certificate".to_owned()).into());
        };
        would_be_accepted(&snapshot.trust, leaf, intermediates)
            .map_err(CredentialsError::Unusable)?;
        Ok(snapshot.validity)
    }
}

impl Source {
    fn read(&self) -> Result<Pem, CredentialsError> {
        match self {
            Self::Files {
                certificate,
                key,
                authorities,
            } => {
                let chain = read(certificate)?;
                Ok(Pem {
                    // Read a combined file only once, so that a rotation cannot mismatch key and
                    // certificate.
                    key: if key == certificate {
                        chain.clone()
                    } else {
                        read(key)?
                    },
                    certificate: chain,
                    authorities: read(authorities)?,
                })
            }
            Self::Memory(pem) => Ok(pem.clone()),
        }
    }
}

impl Snapshot {
    fn parse(pem: Pem, expected: &Identity) -> Result<Self, CredentialsError> {
        let chain = certificates("certificate chain", &pem.certificate)?;
        let found = leaf_identity(&chain)?;
        if found != *expected {
            return Err(CredentialsError::OtherName {
                found: Box::new(found),
                expected: Box::new(expected.clone()),
            });
        }
        let validity = validity(&chain)?;
        let key =
            PrivateKeyDer::from_pem_slice(&pem.key).map_err(|error| CredentialsError::Pem {
                what: "private key",
                reason: pem_fault(&error).to_owned(),
            })?;
        // This also checks that the key matches the certificate. A half-written rotation fails
        // here, and the next reload picks up both files.
        let certified_key = CertifiedKey::from_der(chain.clone(), key, &provider())
            .map_err(|error| CredentialsError::KeyPair(error.to_string()))?;
        Ok(Self {
            cert_resolver: Arc::new(SingleCertAndKey::from(certified_key)),
            trust: Arc::new(Trust::parse(&pem.authorities)?),
            validity,
            chain,
            pem,
        })
    }
}

impl Trust {
    /// Parses a PEM bundle of CAs.
    pub(crate) fn parse(authorities: &[u8]) -> Result<Self, CredentialsError> {
        let mut roots = RootCertStore::empty();
        for authority in certificates("CA bundle", authorities)? {
            roots
                .add(authority)
                .map_err(|error| CredentialsError::Pem {
                    what: "CA bundle",
                    reason: error.to_string(),
                })?;
        }
        let roots = Arc::new(roots);
        let client_verifier =
            WebPkiClientVerifier::builder_with_provider(roots.clone(), provider())
                .build()
                .map_err(|error| CredentialsError::Pem {
                    what: "CA bundle",
                    reason: error.to_string(),
                })?;
        Ok(Self {
            roots,
            client_verifier,
        })
    }
}

/// Checks that a peer with the same CA bundle would accept this certificate now.
pub(crate) fn would_be_accepted(
    trust: &Trust,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
) -> Result<(), Refusal> {
    let now = verification_time(UnixTime::now(), leaf, intermediates)?;
    let verified = trust
        .client_verifier
        .verify_client_cert(leaf, intermediates, now);
    verified.map(|_| ()).map_err(refusal_of)
}

impl Store {
    /// Reads and parses `credentials`, which must be those of `expected`.
    pub(crate) fn open(
        credentials: Credentials,
        expected: Identity,
    ) -> Result<Self, CredentialsError> {
        let snapshot = Snapshot::parse(credentials.source.read()?, &expected)?;
        Ok(Self {
            source: credentials.source,
            expected,
            current: RwLock::new(Arc::new(snapshot)),
            reload_lock: Mutex::new(()),
        })
    }

    pub(crate) fn current(&self) -> Arc<Snapshot> {
        self.current
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Whether the credentials are in memory, and so never change.
    pub(crate) fn is_static(&self) -> bool {
        matches!(self.source, Source::Memory(_))
    }

    /// Reads the files, and switches to them if their contents changed. On an error, the current
    /// credentials stay in use.
    ///
    /// This compares contents instead of modification times: the three files are small, and the
    /// symlink swap of a projected volume changes no timestamp of the old files. It blocks on file
    /// I/O, so async code must not call it directly.
    pub(crate) fn reload(&self) -> Result<Reloaded, CredentialsError> {
        let _guard = lock(&self.reload_lock);
        let pem = self.source.read()?;
        if pem == self.current().pem {
            return Ok(Reloaded::Unchanged);
        }
        let snapshot = Arc::new(Snapshot::parse(pem, &self.expected)?);
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = snapshot;
        Ok(Reloaded::Updated)
    }
}

impl std::fmt::Debug for Pem {
    /// Omits the private key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pem").finish_non_exhaustive()
    }
}

fn read(path: &Path) -> Result<Vec<u8>, CredentialsError> {
    let failed = |source| CredentialsError::Read {
        path: path.to_owned(),
        source,
    };
    let mut bytes = Vec::new();
    File::open(path)
        .map_err(failed)?
        .take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(failed)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(CredentialsError::TooLarge {
            path: path.to_owned(),
        });
    }
    Ok(bytes)
}

fn certificates(
    what: &'static str,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, CredentialsError> {
    let found = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| CredentialsError::Pem {
            what,
            reason: pem_fault(&error).to_owned(),
        })?;
    if found.is_empty() {
        return Err(CredentialsError::Pem {
            what,
            reason: "it contains no certificate".to_owned(),
        });
    }
    Ok(found)
}

/// Describes a PEM error. Its own text quotes a line, which is the whole key if the line breaks were lost.
pub(crate) fn pem_fault(error: &pem::Error) -> &'static str {
    match error {
        pem::Error::NoItemsFound => "it has no section of the expected type",
        pem::Error::Base64Decode(_) => "a section is not base64",
        _ => "a BEGIN or END line is missing or malformed; check the line breaks",
    }
}

fn leaf_identity(chain: &[CertificateDer<'_>]) -> Result<Identity, Refusal> {
    match chain.first() {
        Some(leaf) => identity_of(leaf),
        None => Err(Refusal::NoIdentity("no certificate".to_owned())),
    }
}

/// Returns the intersection of the validity periods of all certificates in the chain.
fn validity(chain: &[CertificateDer<'_>]) -> Result<Validity, Refusal> {
    let (mut from, mut until) = (0, u64::MAX);
    for certificate in chain {
        let (begin, end) = validity_of(certificate)?;
        (from, until) = (from.max(begin), until.min(end));
    }
    let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
    Ok(Validity {
        from: at(from),
        until: at(until),
    })
}
