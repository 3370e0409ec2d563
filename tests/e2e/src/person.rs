//! An operator's tools: kubectl and its plugin.

use std::os::unix::fs::symlink;
use std::path::PathBuf;

use swimlet_rig::Component;

use crate::{Release, World};

/// A folder for an operator's `PATH`: kubectl, and swimlet as its plugin.
pub fn programs(world: &World) -> PathBuf {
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
