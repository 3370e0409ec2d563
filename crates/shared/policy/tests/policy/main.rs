//! The custom resources and their resolution, through the public API.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod condition;
mod crds;
mod limit;
mod repair;
mod resolve;
mod selector;
