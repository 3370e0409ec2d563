//! The judge's public types: its inputs, its outputs, and what it tells about a node.

pub(crate) mod account;
pub(crate) mod config;
pub(crate) mod evidence;
pub(crate) mod explain;
pub(crate) mod input;
pub(crate) mod mode;
pub(crate) mod node;
pub(crate) mod outbox;
pub(crate) mod output;
pub(crate) mod pods;
pub(crate) mod policy;
pub(crate) mod regime;
pub(crate) mod request;
pub(crate) mod sentence;
pub(crate) mod silences;
pub(crate) mod standing;
pub(crate) mod switches;
pub(crate) mod table;
pub(crate) mod verdict;
pub(crate) mod wait;
pub(crate) mod waiting_pods;
