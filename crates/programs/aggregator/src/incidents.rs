//! The record of incidents, which dates and counts them for every command, page and metric. [`Recorder`] has the logic,
//! and `incident_task.rs` drives it.

mod cost;
mod periods;
mod recorder;
mod retention;
mod store;
mod track;

pub(crate) use recorder::{Current, News, Recorder, is_brief_mark};
pub(crate) use store::{Store, TIMEOUT};

#[cfg(test)]
mod tests;
