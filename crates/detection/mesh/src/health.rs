//! Local health: how likely a missed probe is this member's own fault.

use std::time::Duration;

use crate::constants::HEALTH_MAX;

/// Lifeguard's local health multiplier (arXiv 1707.00788 §IV-A).
///
/// It rises when this member misses a subject that others reach, refutes a suspicion, or gets no
/// reply to its indirect probe requests. Each timely ack lowers it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Health(u8);

impl Health {
    /// The multiplier: 0 is healthy, [`HEALTH_MAX`] is degraded.
    pub(crate) const fn score(self) -> u8 {
        self.0
    }

    pub(crate) fn worsen(&mut self) {
        self.0 = (self.0 + 1).min(HEALTH_MAX);
    }

    pub(crate) fn improve(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    /// Scales a timeout: returns `base` × (multiplier + 1).
    pub(crate) fn scale(self, base: Duration) -> Duration {
        base * (u32::from(self.0) + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn multiplier_is_bounded_and_scales_timeouts() {
        let mut health = Health::default();
        health.improve();
        assert_eq!(health.scale(Duration::from_secs(1)), Duration::from_secs(1));
        for _ in 0..20 {
            health.worsen();
        }
        assert_eq!(health.score(), HEALTH_MAX);
        assert_eq!(health.scale(Duration::from_secs(1)), Duration::from_secs(9));
    }
}
