//! What a cluster is given, for tests: the manifests as kustomize and as Helm make them, and the
//! schemas of the Kubernetes releases that must take them.

mod render;
mod schema;

pub use render::{helm, kustomize, render, template};
pub use schema::{RELEASES, Schemas, reduce};
pub use swimlet_rig::repository;
