//! The connection to the API server: its configuration, errors, health and permissions.

pub mod access;
pub mod client;
pub mod fault;
pub mod health;
pub mod kubeconfig;
