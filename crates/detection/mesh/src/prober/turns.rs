//! Spreads the probes on a member's links evenly over its period.
//!
//! Both ends of a link observe each other and one exchange serves both, so they take turns. The
//! member that was probed has the next turn and announces its time.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::constants::SLOT_MIN;

/// The range of times allowed for a turn.
#[derive(Clone, Copy, Debug)]
pub(super) enum Window {
    /// Any time in the next period. Many links start at once with a member, and would stay in step.
    First,
    /// Between three and five quarters of a period from now.
    Next,
}

/// Returns the time of a link's next turn. Each of the `others` repeats after a `period`.
///
/// The first turn goes to the widest gap. A later one must suit the peer's other links too. So it
/// moves only halfway to the middle of its gap, as in DESYNC (Degesys et al., IPSN 2007), and jumps
/// only to a much wider gap.
pub(super) fn next(
    now: Moment,
    period: Duration,
    window: Window,
    others: impl Iterator<Item = Moment>,
) -> Moment {
    let (earliest, span) = match window {
        Window::First => (now + SLOT_MIN, period),
        Window::Next => (now + period * 3 / 4, period / 2),
    };
    let (period, span) = (micros(period), micros(span));
    let at = |offset: i64| earliest + Duration::from_micros(offset.unsigned_abs());
    // Offsets in the period that begins at `earliest`.
    let offset_of = |other: Moment| {
        let ahead = other.as_micros().wrapping_sub(earliest.as_micros());
        ahead.cast_signed().rem_euclid(period)
    };
    let mut offsets: Vec<i64> = others.map(offset_of).collect();
    offsets.sort_unstable();
    let unmoved = span / 2;
    let (Some(&first), Some(&last)) = (offsets.first(), offsets.last()) else {
        return at(unmoved);
    };
    let ends = [last - period].into_iter().chain(offsets.iter().copied());
    let mut gaps = ends.zip(offsets.iter().copied().chain([first + period]));
    let middles = gaps.clone().map(|(from, to)| {
        let middle = from.midpoint(to).clamp(0, span);
        (delay_saved(from, middle, to), middle)
    });
    let (best_saving, best) = middles.max().unwrap_or_default();
    let even = period / i64::try_from(offsets.len() + 1).unwrap_or(i64::MAX);
    // A jump must save at least half as much delay as one turn saves when all gaps are equal.
    let good_enough = best_saving - delay_saved(-even, 0, even) / 2;
    match (window, gaps.find(|&(_, to)| unmoved < to)) {
        (Window::Next, Some((from, to))) if delay_saved(from, unmoved, to) >= good_enough => {
            at(unmoved.midpoint(from.midpoint(to)).clamp(0, span))
        }
        _ => at(best),
    }
}

/// Returns the detection delay that a turn at `offset` saves: a failure after `from` is found there
/// instead of at `to`.
fn delay_saved(from: i64, offset: i64, to: i64) -> i64 {
    (offset - from).saturating_mul(to - offset)
}

fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros())
        .unwrap_or(i64::MAX)
        .max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(10);

    fn at(seconds: u64) -> Moment {
        Moment::from_micros(seconds * 1_000_000)
    }

    #[test]
    fn a_crowded_turn_goes_to_the_middle_of_the_widest_gap() {
        let next = |others: &[u64]| {
            next(
                at(100),
                PERIOD,
                Window::Next,
                others.iter().copied().map(at),
            )
        };
        assert_eq!(next(&[]), at(110));
        // That would be 106, which is too soon.
        assert_eq!(next(&[101]), at(100) + PERIOD * 3 / 4);
        assert_eq!(next(&[100, 102, 104, 106]), at(108));
        // Turns in the past or far ahead, as after a process pause, are taken modulo the period.
        assert_eq!(next(&[90, 92, 124, 1_006]), at(108));
    }

    /// Guards the worst-case detection time. If every member moved its turns greedily, neighbors
    /// would keep displacing each other's turns and never converge.
    #[test]
    fn a_well_spaced_turn_moves_only_halfway_to_the_middle_of_its_gap() {
        let millis = |millis| at(100) + Duration::from_millis(millis);
        // The gap after 1.2 s is wider than its own, whose middle is 0.2 s later.
        let others = [
            1_200, 3_400, 4_200, 5_000, 5_800, 6_600, 7_400, 8_300, 9_200,
        ];
        let others = others.into_iter().map(millis);
        assert_eq!(next(at(100), PERIOD, Window::Next, others), millis(10_100));
    }

    /// Ten links that start in step converge to roughly even gaps.
    #[test]
    fn turns_spread_over_the_period() {
        let mut turns = [at(0); 10];
        let mut now = at(0);
        for _ in 0..200 {
            let first = turns.iter().enumerate().min_by_key(|(_, turn)| **turn);
            let link = first.map_or(0, |(link, _)| link);
            now = now.max(turns[link]);
            let others = turns.iter().enumerate().filter(|(other, _)| *other != link);
            turns[link] = next(now, PERIOD, Window::Next, others.map(|(_, turn)| *turn));
        }
        turns.sort_unstable();
        for pair in turns.windows(2) {
            let gap = pair[1] - pair[0];
            let wanted = Duration::from_millis(500)..Duration::from_millis(2_000);
            assert!(wanted.contains(&gap), "{turns:?}");
        }
    }
}
