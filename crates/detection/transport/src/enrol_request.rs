//! The certificate request that an aggregator's transport hands to its owner.

use std::net::SocketAddr;

use tokio::sync::oneshot;

/// A certificate request from a node that has no certificate. Dropping it refuses the request.
#[derive(Debug)]
pub struct Enrolment {
    /// The requester's address.
    pub remote: SocketAddr,
    /// The requester's token and signing request, which have not been verified yet.
    pub proof: Proof,
    pub(crate) answer: oneshot::Sender<Result<String, String>>,
}

/// The credentials that a node presents to get a certificate.
#[derive(Clone, PartialEq, Eq)]
pub struct Proof {
    /// The ServiceAccount token of the agent's pod.
    pub token: String,
    /// The node's signing request (PKCS #10, DER). See [`Authority::sign`](crate::ca::Authority::sign).
    pub csr: Vec<u8>,
}

impl Enrolment {
    /// Whether the node is still waiting for the response.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        !self.answer.is_closed()
    }

    /// Responds with a PEM certificate chain.
    pub fn signed(self, chain: String) {
        // The requester may have disconnected.
        let _ = self.answer.send(Ok(chain));
    }

    /// Refuses the request with a reason; the node will retry.
    pub fn refused(self, reason: &str) {
        let _ = self.answer.send(Err(reason.to_owned()));
    }
}

impl std::fmt::Debug for Proof {
    /// Omits the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Proof").finish_non_exhaustive()
    }
}
