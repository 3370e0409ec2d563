//! swimlet on a real cluster, installed as the README says, for the end-to-end tests, the
//! benchmarks and the playground.

pub mod chaos;
pub mod connections;
pub mod control_plane_loss;
pub mod fencing;
mod history;
mod mark_counter;
mod plugin;
mod power_loss;
mod release;
mod traffic;
mod webhook;
mod world;

pub use mark_counter::MarkCounter;
pub use plugin::kubectl_folder;
pub use power_loss::{PowerLoss, median};
pub use release::Release;
pub use traffic::{Request, Traffic};
pub use webhook::{Webhook, WebhookFault};
pub use world::{
    MESH_PORTS, Mark, Marked, Mode, NAMESPACE, PodWrite, SOON, Setup, World, is_ready, is_write,
    ready_of, stable_fields,
};
