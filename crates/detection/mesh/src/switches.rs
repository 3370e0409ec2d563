//! Safeguards that a test can disable, to show what they prevent.
//!
//! Without the `test-hooks` feature the type is private and nothing can change its defaults.

/// The member's safeguards. All are enabled, except in tests that show what each one prevents.
#[cfg_attr(
    not(feature = "test-hooks"),
    expect(unreachable_pub, reason = "exported as a test hook")
)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Switches {
    /// Whether Lifeguard's local health applies: timeouts grow, and a member reports no failures
    /// if it is degraded, receives no packets, or alone fails to reach most of its subjects.
    pub local_health: bool,
    /// Whether declaring a member down takes several accusers. If not, one is enough.
    pub distinct_accusers: bool,
    /// Whether indirect probes are requested before a failure is reported. If not, one lost probe
    /// is enough.
    pub indirect_probes: bool,
}

impl Default for Switches {
    fn default() -> Self {
        Self {
            local_health: true,
            distinct_accusers: true,
            indirect_probes: true,
        }
    }
}
