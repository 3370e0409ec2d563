//! Parts of the member that a test may switch off, to show what they guard.
//!
//! Only [`crate::Mesh::with_switches`] takes them: no configuration reaches them.

/// The member's safeguards. All are enabled, except in tests that show what each one prevents.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Switches {
    /// Whether Lifeguard's local health applies: timeouts stretch, and a member reports no failures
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
