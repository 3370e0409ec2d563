//! An operator's tools: kubectl and its plugin.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Stdio;

use swimlet_rig::{Component, User};
use tokio::process::Command;

use crate::{Release, World};

impl World {
    /// A command that runs the plugin as the admin.
    pub async fn plugin(&self, arguments: &[&str]) -> Command {
        let kubeconfig = self.kubeconfig(&User::Admin).await.unwrap();
        let mut plugin = Command::new(kubectl_folder(self).join("kubectl-swimlet"));
        plugin.env_clear().env("KUBECONFIG", kubeconfig);
        plugin.args(arguments).stdin(Stdio::null());
        plugin
    }
}

/// A folder for an operator's `PATH`: kubectl, and swimlet as its plugin.
pub fn kubectl_folder(world: &World) -> PathBuf {
    let folder = world.control_plane.folder().join("programs");
    if folder.exists() {
        return folder;
    }
    std::fs::create_dir(&folder).unwrap();
    symlink(&Release::current().program, folder.join("kubectl-swimlet")).unwrap();
    // The multi-call binary runs the component that it is named after.
    let kubectl = Component::Kubectl.command().unwrap();
    symlink(kubectl.get_program(), folder.join("kubectl")).unwrap();
    folder
}
