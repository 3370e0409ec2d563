//! The mode: whether swimlet marks nodes or only reports.

pub use swimlet_verdict::mode::{Mode, ModeError};
