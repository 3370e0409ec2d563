//! A validated percentage.

/// A share in whole percent, 1–100.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Percent(u8);

/// The error for a percentage outside 1 to 100.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a percentage must be between 1 and 100, got {0}")]
pub struct PercentError(pub u8);

impl Percent {
    /// A share in percent.
    ///
    /// # Errors
    /// If it is not 1 to 100.
    pub const fn new(percent: u8) -> Result<Self, PercentError> {
        if percent >= 1 && percent <= 100 {
            Ok(Self(percent))
        } else {
            Err(PercentError(percent))
        }
    }

    /// Whether `part` of `whole` is more than this share.
    #[must_use]
    pub const fn exceeded_by(self, part: usize, whole: usize) -> bool {
        part.saturating_mul(100) > whole.saturating_mul(self.0 as usize)
    }

    /// Returns the percentage, 1–100.
    #[must_use]
    pub const fn as_u8(self) -> u8 {
        self.0
    }

    /// Creates a percentage for a constant, where an invalid value fails the build.
    pub(crate) const fn constant(percent: u8) -> Self {
        assert!(percent >= 1 && percent <= 100);
        Self(percent)
    }
}
