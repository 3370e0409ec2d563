//! The enrolment messages between a node without a certificate and an aggregator.
//!
//! One stream carries one request and one response, each delimited by the end of the stream. An
//! unauthenticated peer may send anything here, so every length is checked before anything is
//! stored.

use bincode::{Decode, Encode};

use crate::bounded::Bounded;

/// Largest encoded message in bytes.
pub const ENROL_BYTES_MAX: usize = 16 * 1_024;
/// The maximum token length in bytes. ServiceAccount tokens are 1 to 2 KB.
pub(crate) const TOKEN_BYTES_MAX: usize = 8 * 1_024;
/// The maximum length of a signing request in bytes. One for a P-256 key is about 250 bytes.
pub(crate) const CSR_BYTES_MAX: usize = 1_024;
/// The maximum length of a certificate chain in bytes. One certificate is about 800 bytes.
pub const CHAIN_BYTES_MAX: usize = 8 * 1_024;
/// The maximum length of a refusal reason in bytes.
pub const REASON_BYTES_MAX: usize = 512;

/// One message of an enrolment.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub enum EnrolMessage {
    /// An agent's request for a certificate, authenticated by its token.
    Request {
        /// A ServiceAccount token that is bound to the agent's pod.
        token: Bounded<u8, TOKEN_BYTES_MAX>,
        /// A PKCS #10 signing request in DER. Only its key is used; any names in it are ignored.
        csr: Bounded<u8, CSR_BYTES_MAX>,
    },
    /// The aggregator issued a certificate.
    Signed {
        /// The certificate and its chain to the CA, as PEM.
        chain: Bounded<u8, CHAIN_BYTES_MAX>,
    },
    /// The aggregator refused to issue a certificate.
    Refused {
        /// A human-readable reason for the refusal.
        reason: Bounded<u8, REASON_BYTES_MAX>,
    },
}

impl std::fmt::Debug for EnrolMessage {
    /// Shows no token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Request { .. } => "Request",
            Self::Signed { .. } => "Signed",
            Self::Refused { .. } => "Refused",
        })
    }
}
