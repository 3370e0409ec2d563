//! The custom resources and their resolution, through the public API.

mod condition;
mod crds;
mod limit;
mod resolve;
mod selector;
