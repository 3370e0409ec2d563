//! Safeguards that a test may turn off, to show what each one prevents.
//!
//! Without the `test-hooks` feature the type is private, and its default is its only value.

/// The judge's safeguards. All are enabled, except in tests that show what each one prevents.
#[cfg_attr(
    not(any(test, feature = "test-hooks")),
    expect(unreachable_pub, reason = "exported only as a test hook")
)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Switches {
    /// Whether verifiers must confirm that a node is unreachable. If not, observers' reports
    /// suffice.
    pub verification: bool,
    /// Whether a failed check counts only on a path that had worked.
    pub baseline: bool,
    /// Whether each circuit breaker is enabled: quorum, max-unhealthy and zone confirmation.
    pub brakes: [bool; 3],
    /// Several hosts must find a node silent; without, one is enough.
    pub distinct_accusers: bool,
}

impl Default for Switches {
    fn default() -> Self {
        Self {
            verification: true,
            baseline: true,
            brakes: [true; 3],
            distinct_accusers: true,
        }
    }
}
