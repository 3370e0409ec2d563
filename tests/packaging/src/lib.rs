//! Renders the manifests with kustomize and Helm, and provides the schemas of the supported Kubernetes
//! releases.

mod render;
mod schema;

pub use render::{helm, kustomize, render, template};
pub use schema::{RELEASES, Schemas, reduce};
pub use swimlet_rig::repository;
