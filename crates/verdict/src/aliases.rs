//! The former names of [`constants`], which programs may still use.

use std::time::Duration;

use crate::constants;

#[doc(hidden)]
#[deprecated(note = "use `WITNESS_WAIT`")]
pub const NO_ECHO_WEAK: Duration = constants::WITNESS_WAIT;
#[doc(hidden)]
#[deprecated(note = "use `CUT_OFF_WAIT`")]
pub const NO_ECHO_REFUTED: Duration = constants::CUT_OFF_WAIT;
#[doc(hidden)]
#[deprecated(note = "use `BREAKER_WAIT`")]
pub const NO_ECHO_BREAKER: Duration = constants::BREAKER_WAIT;
#[doc(hidden)]
#[deprecated(note = "use `NO_WITNESS_WAIT`")]
pub const NO_ECHO_ALONE: Duration = constants::NO_WITNESS_WAIT;
#[doc(hidden)]
#[deprecated(note = "use `FULL_WAIT`")]
pub const NO_ECHO_LONG: Duration = constants::FULL_WAIT;
#[doc(hidden)]
#[deprecated(note = "use `DEAF_WATCH_WAIT`")]
pub const NO_ECHO_DEAF: Duration = constants::DEAF_WATCH_WAIT;
#[doc(hidden)]
#[deprecated(note = "use `QUORUM_CHECK_NODES`")]
pub const ROLL_CALL_NODES: usize = constants::QUORUM_CHECK_NODES;
#[doc(hidden)]
#[deprecated(note = "use `QUORUM_CHECK_ERRORS`")]
pub const ROLL_CALL_ERRORS: usize = constants::QUORUM_CHECK_ERRORS;
#[doc(hidden)]
#[deprecated(note = "use `QUORUM_CHECK_EVERY`")]
pub const ROLL_CALL_EVERY: Duration = constants::QUORUM_CHECK_EVERY;
#[doc(hidden)]
#[deprecated(note = "use `QUORUM_CHECK_FRESH`")]
pub const ROLL_CALL_FRESH: Duration = constants::QUORUM_CHECK_FRESH;
