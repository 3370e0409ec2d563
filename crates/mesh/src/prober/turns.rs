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
/// only to a much wider gap (docs/concepts/probe-scheduling.md).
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
    let at = |place: i64| earliest + Duration::from_micros(place.unsigned_abs());
    // Offsets in the period that begins at `earliest`.
    let place = |other: Moment| {
        let ahead = other.as_micros().wrapping_sub(earliest.as_micros());
        ahead.cast_signed().rem_euclid(period)
    };
    let mut places: Vec<i64> = others.map(place).collect();
    places.sort_unstable();
    let unmoved = span / 2;
    let (Some(&first), Some(&last)) = (places.first(), places.last()) else {
        return at(unmoved);
    };
    let ends = [last - period].into_iter().chain(places.iter().copied());
    let mut gaps = ends.zip(places.iter().copied().chain([first + period]));
    let middles = gaps.clone().map(|(from, to)| {
        let middle = from.midpoint(to).clamp(0, span);
        (worth(from, middle, to), middle)
    });
    let (best_worth, best) = middles.max().unwrap_or_default();
    let even = period / i64::try_from(places.len() + 1).unwrap_or(i64::MAX);
    // A jump must gain half of a turn's worth among even gaps.
    let good_enough = best_worth - worth(-even, 0, even) / 2;
    match (window, gaps.find(|&(_, to)| unmoved < to)) {
        (Window::Next, Some((from, to))) if worth(from, unmoved, to) >= good_enough => {
            at(unmoved.midpoint(from.midpoint(to)).clamp(0, span))
        }
        _ => at(best),
    }
}

/// Returns the detection delay that a turn at `place` saves: a failure after `from` is found there
/// instead of at `to`.
fn worth(from: i64, place: i64, to: i64) -> i64 {
    (place - from).saturating_mul(to - place)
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
        // Of the past, and far ahead, as after a pause of this process.
        assert_eq!(next(&[90, 92, 124, 1_006]), at(108));
    }

    /// Guards the slowest detections: neighbours that each do what is best for themselves spoil each other's
    /// turns without end.
    #[test]
    fn a_turn_that_stands_well_enough_moves_only_a_little() {
        let millis = |millis| at(100) + Duration::from_millis(millis);
        // The gap after 1.2 s is wider than its own, whose middle is 0.2 s later.
        let others = [
            1_200, 3_400, 4_200, 5_000, 5_800, 6_600, 7_400, 8_300, 9_200,
        ];
        let others = others.into_iter().map(millis);
        assert_eq!(next(at(100), PERIOD, Window::Next, others), millis(10_100));
    }

    /// Each of ten links finds its place whatever the others did before.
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
