//! Container images, built without an engine or a registry.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::process::run;

/// The image that every node has: `/bin/busybox` alone. It sleeps unless a pod names a command.
pub const BUSYBOX_IMAGE: &str = "example.test/busybox:1";

/// buildah writes to `/var/lib`, `/run` and `/etc` whatever its flags say, so it gets its own.
const BUILD: &str = r#"
    mount -t tmpfs tmpfs /var/lib && mount -t tmpfs tmpfs /run || exit
    mkdir /run/upper /run/work
    mount -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work overlay /etc || exit
    archive=$1 name=$2
    shift 2
    export STORAGE_DRIVER=vfs
    buildah build --quiet --isolation chroot --tag "$name" "$@" &&
        buildah push --quiet "$name" "docker-archive:$archive:$name"
"#;

/// Builds the Dockerfile in `context` as the image `name`, and saves it to the file `archive`.
/// `build_args` are `KEY=value` pairs.
///
/// # Errors
/// Without root or buildah, or when the build fails.
pub fn build_image(context: &Path, build_args: &[&str], name: &str, archive: &Path) -> Result<()> {
    run(Command::new("buildah").arg("--version"), "buildah")?;
    let unfinished = archive.with_extension(format!("{}.new", std::process::id()));
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", BUILD, "sh"]);
    command.arg(&unfinished).arg(name);
    command.args(
        build_args
            .iter()
            .map(|argument| format!("--build-arg={argument}")),
    );
    run(command.arg(context), "util-linux")?;
    fs::rename(&unfinished, archive).with_context(|| format!("cannot write {}", archive.display()))
}

/// Builds [`BUSYBOX_IMAGE`] in the empty folder `context` and returns its archive.
pub(crate) fn busybox(context: &Path) -> Result<PathBuf> {
    fs::write(
        context.join("Dockerfile"),
        include_str!("../node/Dockerfile"),
    )?;
    fs::copy("/bin/busybox", context.join("busybox"))
        .context("/bin/busybox is missing: install the package busybox-static")?;
    let archive = context.join("busybox.tar");
    build_image(context, &[], BUSYBOX_IMAGE, &archive)?;
    Ok(archive)
}
