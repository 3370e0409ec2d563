//! Entry points that parse unauthenticated input, only for the fuzz targets in `tests/fuzz/`.

use std::sync::LazyLock;

use rustls::pki_types::CertificateDer;

use crate::ca::Authority;
use crate::certificate::{identity_of, validity_of};
use crate::check;
use crate::credentials::{Trust, would_be_accepted};

/// Fuzzes the parsing of a DER certificate from a mesh peer or a kubelet port.
///
/// # Panics
/// If an identity parsed from it does not round-trip through its text form.
pub fn certificate(der: &[u8]) {
    let certificate = CertificateDer::from(der);
    if let Ok(identity) = identity_of(&certificate) {
        assert_eq!(identity.to_string().parse().as_ref(), Ok(&identity));
    }
    let _ = validity_of(&certificate);
    let _ = check::certificate_names(&certificate);
    if let Some(trust) = &*TRUST {
        let verified = would_be_accepted(trust, &certificate, &[]);
        assert!(
            verified.is_err(),
            "a newly generated CA cannot have signed the input"
        );
    }
}

/// Fuzzes the parsing of the first bytes of a response from a kubelet port.
pub fn status_line(response: &[u8]) {
    let _ = check::parse_status(response);
}

static TRUST: LazyLock<Option<Trust>> = LazyLock::new(|| {
    let authority = Authority::new(&"fuzzed".parse().ok()?).ok()?;
    Trust::parse(authority.pem().as_bytes()).ok()
});
