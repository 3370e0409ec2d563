//! The connection to the API server: its configuration, errors, health and permissions.

pub(crate) mod access;
pub(crate) mod client;
pub(crate) mod fault;
pub(crate) mod kubeconfig;
pub(crate) mod login;
pub(crate) mod requests;
