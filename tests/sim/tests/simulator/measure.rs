use swimlet_sim::{Cell, CellCounts, Times, grid_cell, grid_totals};

#[test]
fn percentiles_use_the_nearest_rank() {
    let of = |count: u64| Times::of((1..=count).map(|time| time * 1_000).collect());
    assert_eq!(of(0), Times::default());
    assert_eq!((of(1).p50_ms, of(1).p99_ms, of(1).max_ms), (1, 1, 1));
    assert_eq!((of(4).p50_ms, of(4).p99_ms), (2, 4));
    assert_eq!(
        (of(300).p50_ms, of(300).p90_ms, of(300).p99_ms),
        (150, 270, 297)
    );
}

/// Runs one mild and one severe cell. `measure grid` runs all of them.
#[test]
fn stalled_members_cause_no_false_positive_and_far_fewer_false_downs_than_foca() {
    let cell = |sick, held_ms, free_ms| Cell {
        sick,
        held_ms,
        free_ms,
        seed: 1,
    };
    let cells = [cell(4, 16_000, 1_000), cell(24, 8_000, 64)];
    let counts = cells.map(|cell| grid_cell(cell).unwrap());
    let totals = grid_totals(&counts);
    assert!(totals.foca.false_at_healthy > 1_000, "{totals:?}");
    assert!(
        totals.at_healthy_ppm < swimlet_sim::FALSE_DOWNS_AT_HEALTHY_MAX_PPM,
        "{totals:?}"
    );
    assert_eq!(totals.ours.false_writes, 0);
}

#[test]
fn grid_ratios_are_computed_from_the_sums_of_all_cells() {
    let counts = |at_healthy, all| CellCounts {
        false_at_healthy: at_healthy,
        false_all: all,
        ..CellCounts::default()
    };
    let totals = grid_totals(&[
        (counts(1, 2), counts(100, 100)),
        (counts(0, 1), counts(0, 200)),
    ]);
    assert_eq!((totals.at_healthy_ppm, totals.all_ppm), (10_000, 10_000));
}
