//! The module that mutants.py adds to its copy of each crate. Each process runs one test.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

/// A test's cost is counted in conditions, so that the same tests are fast on every machine.
const CONDITIONS_PER_COST: usize = 10_000;
/// A test that costs more is left out.
const COST_MAX: usize = 100;

static MUTANT: LazyLock<Option<usize>> =
    LazyLock::new(|| std::env::var("SWIMLET_MUTANT").ok()?.parse().ok());
static IS_REPORTED: [AtomicBool; 4096] = [const { AtomicBool::new(false) }; 4096];
static CONDITIONS: AtomicUsize = AtomicUsize::new(0);

/// Returns the condition's `value`, or `off` if its mutant is selected. If none is, it reports the
/// test's cost, and the mutants that would have changed a value.
pub(crate) fn condition(number: usize, off: bool, value: bool) -> bool {
    if let Some(selected) = *MUTANT {
        // A mutant may turn a loop into an endless one.
        assert!(CONDITIONS.fetch_add(1, Relaxed) < 20 * COST_MAX * CONDITIONS_PER_COST);
        return if selected == number { off } else { value };
    }
    if value != off && !IS_REPORTED[number].swap(true, Relaxed) {
        eprintln!("mutants: reaches {number}");
    }
    let conditions = CONDITIONS.fetch_add(1, Relaxed);
    if conditions.is_multiple_of(CONDITIONS_PER_COST) {
        eprintln!("mutants: cost");
        if conditions >= COST_MAX * CONDITIONS_PER_COST {
            eprintln!("mutants: slow");
            std::process::exit(0);
        }
    }
    value
}
