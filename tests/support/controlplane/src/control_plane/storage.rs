//! The CSI driver in `rig/csi`, for attachable ReadWriteOnce volumes.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use k8s_openapi::api::storage::v1::CSIDriver;
use kube::api::{Api, PostParams};
use serde_json::json;

use super::ControlPlane;
use crate::binary::csi_binary;
use crate::user::User;

/// The driver's name in a PersistentVolume.
pub const CSI_DRIVER: &str = "csi.example.test";

impl ControlPlane {
    /// Starts the CSI driver on the current nodes, and its attacher beside the control plane.
    ///
    /// # Errors
    /// When the driver cannot be built or started, or is installed already.
    pub async fn install_csi_driver(&self) -> Result<()> {
        let program = tokio::task::spawn_blocking(csi_binary).await??;
        let driver = json!({"metadata": {"name": CSI_DRIVER}, "spec": {"attachRequired": true}});
        Api::<CSIDriver>::all(self.client_for_admin().await?)
            .create(&PostParams::default(), &serde_json::from_value(driver)?)
            .await?;
        let kubeconfig = self.kubeconfig(&User::Admin).await?;
        let mut attacher = Command::new(&program);
        attacher.arg("attacher").arg(kubeconfig);
        self.host.start_service("csi-attacher", attacher)?;
        for node in self.nodes() {
            let mut plugin = Command::new(&program);
            plugin.args(["node", node.name()]).arg(self.volumes());
            node.start_service("csi", plugin)?;
        }
        Ok(())
    }

    /// The folder that has one folder for each volume, named after its `volumeHandle`.
    #[must_use]
    pub fn volumes(&self) -> PathBuf {
        self.folder().join("volumes")
    }
}
