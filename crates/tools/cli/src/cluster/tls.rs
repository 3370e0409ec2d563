//! Client certificates that kubectl accepts and rustls does not, and the causes of TLS failures.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kube::{Client, Config};
use rustls::crypto::{CryptoProvider, KeyProvider, aws_lc_rs};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{Signer, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};
use swimlet_kube_io::{ClientError, client_of};

const OLD_VERSION: &str = "UnsupportedCertVersion";
/// Parts of rustls' error messages, and their causes. A `Fault` keeps only the text of an error.
const CAUSES: [(&str, &str); 6] = [
    (
        "failed to parse private key",
        "the client key must be RSA with 2048 to 8192 bits, ECDSA P-256, P-384 or P-521, Ed25519 or ML-DSA",
    ),
    (
        "UnknownIssuer",
        "the kubeconfig's certificate-authority must be the CA that signed the API server's \
         certificate; that certificate itself is not enough",
    ),
    (
        "CaUsedAsEndEntity",
        "the API server's certificate must not be a CA certificate",
    ),
    (
        OLD_VERSION,
        "the API server's certificate must be of X.509 version 3",
    ),
    (
        "invalid peer certificate",
        "cannot verify the API server's certificate",
    ),
    ("received fatal alert", "the server ended the TLS handshake"),
];

/// Set once the client certificate has turned out to be of X.509 version 1.
static SKIPS_KEY_CHECK: AtomicBool = AtomicBool::new(false);

/// Like [`client_of`], but also accepts a client certificate of X.509 version 1, as MicroK8s has.
///
/// rustls parses a client certificate only to compare its public key with the private key, and
/// skips that if the private key does not reveal its public key. The API server still verifies both.
/// kube takes no TLS settings, so this goes through the process's default crypto provider.
pub(super) fn client(config: Config) -> Result<Client, ClientError> {
    let provider = CryptoProvider {
        key_provider: &Keys,
        ..aws_lc_rs::default_provider()
    };
    // If another provider is installed, only version 1 certificates fail.
    drop(provider.install_default());
    match client_of(config.clone()) {
        Err(error) if error.to_string().contains(OLD_VERSION) => {
            SKIPS_KEY_CHECK.store(true, Ordering::Relaxed);
            client_of(config)
        }
        built => built,
    }
}

/// Returns the cause of a TLS error in plain words; `None` for other errors.
pub(super) fn cause(error: &str) -> Option<&'static str> {
    let known = CAUSES.into_iter().find(|(part, _)| error.contains(part));
    known.map(|(_, cause)| cause)
}

#[derive(Debug)]
struct Keys;

impl KeyProvider for Keys {
    fn load_private_key(
        &self,
        der: PrivateKeyDer<'static>,
    ) -> Result<Arc<dyn SigningKey>, rustls::Error> {
        let key = aws_lc_rs::sign::any_supported_type(&der)?;
        Ok(if SKIPS_KEY_CHECK.load(Ordering::Relaxed) {
            Arc::new(WithoutPublicKey(key))
        } else {
            key
        })
    }
}

#[derive(Debug)]
struct WithoutPublicKey(Arc<dyn SigningKey>);

impl SigningKey for WithoutPublicKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        self.0.choose_scheme(offered)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        self.0.algorithm()
    }
}
