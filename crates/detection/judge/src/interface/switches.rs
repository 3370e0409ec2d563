//! Rules and safeguards that a test may turn off, to show what each one is for.
//!
//! Without the `test-hooks` feature the types are private, and everything is on.

#![cfg_attr(
    not(feature = "test-hooks"),
    expect(unreachable_pub, reason = "exported only as a test hook")
)]

/// The judge's safeguards. All are enabled, except in tests that show what each one prevents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Switches {
    /// Whether verifiers must confirm that a node is unreachable. If not, observers' reports
    /// suffice.
    pub verification: bool,
    /// Whether a failed check counts only on a path that had worked.
    pub baseline: bool,
    /// Whether several hosts must find a node silent. If not, one is enough.
    pub distinct_accusers: bool,
    /// The rules that are off, one bit for each; see [`Self::without`].
    pub off: u16,
}

/// A rule of `rules.rs` that can be turned off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Off {
    /// Witnesses mark a silent host after the failure threshold.
    Unreachable,
    /// A node without proof of life is marked after the grace period.
    NoProof,
    /// A silent host without witnesses is marked before the grace period ends.
    NoWitness,
    /// A host that is silent for the grace period is marked although requests fail.
    SilentHost,
    /// A kubelet that is dead or hung for the grace period is marked although requests fail.
    DeadPort,
    /// Nodes that peers cannot check are marked by their heartbeats alone.
    HeartbeatsExpired,
    /// [`crate::Weakness::OnePath`].
    OnePath,
    /// [`crate::Weakness::OthersLive`].
    OthersLive,
    /// [`crate::Weakness::CameBack`].
    CameBack,
    /// [`crate::Weakness::ManyAtOnce`].
    ManyAtOnce,
    /// Many nodes that lack proof of life together are not marked.
    SharedCause,
    /// The quorum circuit breaker.
    Quorum,
    /// The zone-confirmation circuit breaker.
    ZoneConfirmation,
    /// A hold or a pause stops marks.
    Operator,
    /// A pool's limit on marked nodes.
    PoolLimit,
    /// A host that falls silent after it announced a shutdown is marked without a silent kubelet.
    Shutdown,
}

impl Switches {
    /// Returns the switches with one more rule turned off.
    #[cfg(feature = "test-hooks")]
    #[must_use]
    pub const fn without(self, rule: Off) -> Self {
        let off = self.off | 1 << rule as u16;
        Self { off, ..self }
    }

    pub(crate) fn is_on(self, rule: Off) -> bool {
        // The quorum check is a part of verification.
        self.off & 1 << rule as u16 == 0 && (self.verification || rule != Off::Quorum)
    }

    /// The number of hosts that must agree, where the rule is `usual`.
    pub(crate) const fn hosts_needed(self, usual: usize) -> usize {
        if self.distinct_accusers { usual } else { 1 }
    }

    /// Whether silence on a path is evidence. A port that a firewall always closed says nothing.
    pub(crate) const fn silence_counts(self, path_had_worked: bool) -> bool {
        path_had_worked || !self.baseline
    }
}

impl Default for Switches {
    fn default() -> Self {
        Self {
            verification: true,
            baseline: true,
            distinct_accusers: true,
            off: 0,
        }
    }
}
