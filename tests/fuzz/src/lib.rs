//! Fuzz targets, one function for each kind of untrusted input. None may panic or hang.
//!
//! `tests/fuzz/run` hands them to libFuzzer. `corpus/` has a file of inputs for each function, in the
//! format of `tests/fuzz/pack`, and `tests/corpus.rs` replays them with every `cargo test`.

use std::fmt::Debug;
use std::str::from_utf8;

use swimlet_protocol::{
    ClusterId, Identity, NodeName, decode_enrol, decode_frame, decode_stream, encode_enrol,
    encode_frame, encode_stream,
};
use swimlet_transport::Authority;

mod callers;
mod commands;
mod probes;

pub use callers::callers;
pub use probes::probes;

/// A fuzz target, which accepts arbitrary bytes.
pub type Target = fn(&[u8]);

/// Every function here, by the name of its target and of its corpus.
pub const TARGETS: [(&str, Target); 7] = [
    ("answers", answers),
    ("callers", callers),
    ("certificates", certificates),
    ("frames", frames),
    ("pages", pages),
    ("probes", probes),
    ("settings", settings),
];

/// Fuzzes datagrams, stream messages and enrolments. A decoded message must survive a round trip.
///
/// # Panics
/// If it does not.
pub fn frames(bytes: &[u8]) {
    comes_back(bytes, decode_frame, encode_frame);
    comes_back(bytes, decode_stream, encode_stream);
    comes_back(bytes, decode_enrol, encode_enrol);
}

fn comes_back<T: Debug + PartialEq, D: Debug + PartialEq, E: Debug>(
    bytes: &[u8],
    decode: impl Fn(&[u8]) -> Result<T, D>,
    encode: impl Fn(&T) -> Result<Vec<u8>, E>,
) {
    if let Ok(message) = decode(bytes) {
        let again = encode(&message).map(|bytes| decode(&bytes));
        assert!(
            matches!(&again, Ok(Ok(same)) if *same == message),
            "{message:?} became {again:?}"
        );
    }
}

/// Fuzzes the certificates of peers and kubelets, signing requests, and responses from a kubelet's port.
pub fn certificates(bytes: &[u8]) {
    use std::sync::LazyLock;
    use std::time::Duration;
    static CA: LazyLock<Option<(Authority, Identity)>> = LazyLock::new(|| {
        let cluster: ClusterId = "fuzzed".parse().ok()?;
        let name = "spiffe://fuzzed/node/a".parse().ok()?;
        Some((Authority::new(&cluster).ok()?, name))
    });
    swimlet_transport::fuzz_certificate(bytes);
    swimlet_transport::fuzz_status_line(bytes);
    if let Some((authority, name)) = &*CA {
        let _ = authority.sign(name, bytes, Duration::from_secs(60));
    }
    if let Ok(Ok(name)) = from_utf8(bytes).map(str::parse::<NodeName>) {
        assert_eq!(name.as_str().as_bytes(), bytes);
    }
}

/// Fuzzes API server responses: Nodes, Leases, TokenReviews and errors.
pub fn answers(bytes: &[u8]) {
    swimlet_kube_io::fuzz_answer(bytes);
}

/// Fuzzes the responses that the CLI gets from an aggregator, or from an impostor.
pub fn pages(bytes: &[u8]) {
    commands::shown(bytes);
}

/// Settings files.
pub fn settings(bytes: &[u8]) {
    if let Ok(text) = from_utf8(bytes) {
        commands::settings(text);
    }
}
