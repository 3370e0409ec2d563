//! Overlapping faults with the same effect.

/// The number of overlapping faults that cause one condition, which lasts until all have ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FaultCount(u16);

impl FaultCount {
    /// Counts a fault that begins (`true`) or ends.
    pub(crate) const fn set(&mut self, on: bool) {
        self.0 = self.0.saturating_add_signed(if on { 1 } else { -1 });
    }

    pub(crate) const fn is_active(self) -> bool {
        self.0 > 0
    }
}
