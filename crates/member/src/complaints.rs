//! What others can make us write into the log.

use std::time::Duration;

use swimlet_protocol::Moment;

/// One line in this time. Whoever throws handshakes at the port would else fill the log, and what
/// people look for would be rotated away; the metrics count all of them.
const EVERY: Duration = Duration::from_secs(1);

/// Says when a complaint about others is due.
#[derive(Debug, Default)]
pub(super) struct Complaints {
    last: Option<Moment>,
    unsaid: u64,
}

impl Complaints {
    /// How many complaints were kept back since the last one, if this one may be said.
    pub(super) fn due(&mut self, now: Moment) -> Option<u64> {
        if self.last.is_some_and(|last| now.since(last) < EVERY) {
            self.unsaid += 1;
            return None;
        }
        self.last = Some(now);
        Some(std::mem::take(&mut self.unsaid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guards the log from whoever is turned away a thousand times a second.
    #[test]
    fn one_line_a_second_says_how_many_were_kept_back() {
        let mut complaints = Complaints::default();
        let said: Vec<u64> = (0..3_000)
            .filter_map(|ms| complaints.due(Moment::from_micros(ms * 1_000)))
            .collect();
        assert_eq!(said, [0, 999, 999]);
    }
}
