//! Keeps the generated parts of documentation pages current.

use std::path::Path;

/// The hand-written part of a page ends with this line.
const MARKER: &str = "<!-- The rest of this page is generated from the code. -->\n";

/// Checks that `page`, a path from the repository's root, ends with `generated`. With `RENEW=1` it
/// rewrites the page instead.
///
/// # Panics
/// If the page is out of date, or has no marker line.
pub fn check_generated(page: &str, generated: &str) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let old = std::fs::read_to_string(root.join(page)).unwrap();
    let (by_hand, _) = old.split_once(MARKER).unwrap();
    let new = format!("{by_hand}{MARKER}\n{generated}");
    if std::env::var_os("RENEW").is_some() {
        std::fs::write(root.join(page), new).unwrap();
    } else {
        assert!(old == new, "{page} is out of date; run `just pages`");
    }
}
