//! What differs between operating systems: signals, the open file limit and private files.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub use unix::{Signals, create_private, descriptor_limit, raise_descriptor_limit};
#[cfg(windows)]
pub use windows::{Signals, create_private, descriptor_limit, raise_descriptor_limit};
