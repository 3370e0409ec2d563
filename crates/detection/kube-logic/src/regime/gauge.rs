//! What the controller managers' gauge of their liveness source has shown (KEP-6371).

use super::controller::Source;

/// One read of all controller managers' metrics.
#[derive(Clone, Debug, Default)]
pub struct Read {
    /// The gauges that were found. A standby runs no controllers, so it has none.
    pub sources: Vec<Source>,
    /// Why one of them could not be read.
    pub error: Option<String>,
}

/// What the gauges have shown.
#[derive(Clone, Debug, Default)]
pub(super) struct Gauges {
    sources: Vec<Source>,
    pub(super) error: Option<String>,
    /// Whether the last read lost the gauge, as during an election.
    is_missing: bool,
}

impl Gauges {
    /// A failed read changes nothing, and only a second read without a gauge shows that it is gone.
    pub(super) fn record(&mut self, read: Read) {
        let is_lost = read.sources.is_empty() && !self.sources.is_empty();
        let is_confirmed = self.is_missing && self.error.is_none() && read.error.is_none();
        self.is_missing = is_lost && !is_confirmed;
        if !self.is_missing {
            self.sources = read.sources;
        }
        self.error = read.error;
    }

    /// Whether the last read should be repeated soon.
    pub(super) const fn is_incomplete(&self) -> bool {
        self.is_missing || self.error.is_some()
    }

    pub(super) fn has_external(&self) -> bool {
        self.sources.contains(&Source::External)
    }

    /// One controller manager that monitors kubelets itself is enough for [`Source::Kubelet`].
    pub(super) fn source(&self) -> Option<Source> {
        let by_kubelets = self.sources.contains(&Source::Kubelet);
        (by_kubelets.then_some(Source::Kubelet)).or(self.sources.first().copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_failed_read_nor_an_election_ends_the_external_source() {
        let mut gauges = Gauges::default();
        let mut after = |sources: &[Source], error: Option<&str>| {
            let (sources, error) = (sources.to_vec(), error.map(str::to_owned));
            gauges.record(Read { sources, error });
            gauges.source()
        };
        let external = Some(Source::External);
        assert_eq!(after(&[Source::External], Some("a standby")), external);
        for _ in 0..3 {
            assert_eq!(after(&[], Some("the leader")), external);
        }
        assert_eq!(after(&[], None), external);
        assert_eq!(after(&[], None), None);
    }
}
