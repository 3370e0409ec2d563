//! Programs of this repository's Go modules, built once and kept under `target`.

use std::fs::{self, File};
use std::hash::Hasher;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, anyhow, bail};
use siphasher::sip128::{Hasher128, SipHasher13};

use crate::workdir::target_dir;

/// How many builds of a program are kept (150 MB at most): the current one, and those of the
/// branches one switches between.
const BUILDS_KEPT: usize = 3;
const BUILD_FLAGS: [&str; 3] = ["-trimpath", "-buildvcs=false", "-gcflags=all=-dwarf=false"];

/// A program that tests run and that is written in Go.
#[derive(Clone, Copy, Debug)]
pub struct GoProgram<'a> {
    /// Its name, also that of its folder under `target`.
    pub name: &'a str,
    /// The folder of the module that builds it.
    pub module: &'a Path,
    /// Its package, seen from there.
    pub package: &'a str,
    /// How long a build takes, for the progress message.
    pub takes: &'a str,
}

impl GoProgram<'_> {
    /// The program, built if it is not there yet.
    ///
    /// The build is keyed by the module's own files, and made under a lock, so that parallel
    /// tests build it once. It never gives up silently: without it there is nothing to test.
    ///
    /// # Errors
    /// When Go is missing or the build fails.
    pub fn path(&self) -> Result<PathBuf> {
        self.linked_with("")
    }

    /// As [`GoProgram::path`], with further flags for the linker.
    pub(crate) fn linked_with(&self, link_flags: &str) -> Result<PathBuf> {
        let root = target_dir().join(self.name);
        fs::create_dir_all(&root).with_context(|| format!("cannot create {}", root.display()))?;
        let root = fs::canonicalize(&root)?;
        let folder = root.join(hash_of(self.module, self.package, link_flags)?);
        let binary = folder.join(self.name);
        if binary.is_file() {
            return Ok(binary);
        }
        let lock = File::create(root.join("lock")).context("cannot open the build's lock")?;
        lock.lock().context("cannot take the build's lock")?;
        // Another test may have built it while this one waited.
        if !binary.is_file() {
            self.build(&folder, &binary, link_flags)?;
            forget_old_builds(&root, &folder);
        }
        Ok(binary)
    }

    fn build(&self, folder: &Path, binary: &Path, link_flags: &str) -> Result<()> {
        let Self { name, takes, .. } = self;
        eprintln!("building {name} into {} ({takes})", binary.display());
        fs::create_dir_all(folder)?;
        let unfinished = folder.join(format!("{name}.new"));
        let status = Command::new("go")
            .arg("build")
            .args(BUILD_FLAGS)
            .args([&format!("-ldflags=-s -w {link_flags}"), "-o"])
            .arg(&unfinished)
            .arg(self.package)
            .current_dir(self.module)
            .env("CGO_ENABLED", "0")
            // The compiler trades memory for time.
            .env("GOGC", "400")
            .status()
            .map_err(|error| match error.kind() {
                ErrorKind::NotFound => anyhow!(
                    "{name} is built with Go, and `go` is missing: install Go 1.27 or newer \
                     (https://go.dev/dl)"
                ),
                _ => anyhow!("cannot run go: {error}"),
            })?;
        if !status.success() {
            let module = self.module.display();
            bail!("`go build` of {name} in {module} failed ({status})");
        }
        fs::rename(&unfinished, binary).context("cannot move the built binary into place")?;
        Ok(())
    }
}

/// A key for the build: the files of the module's folder and of the package's, and the flags.
fn hash_of(module: &Path, package: &str, link_flags: &str) -> Result<String> {
    let mut folders = vec![module.to_owned()];
    folders.extend(package.strip_prefix("./").map(|local| module.join(local)));
    let mut names = Vec::new();
    for folder in folders {
        let entries = fs::read_dir(&folder);
        for entry in entries.with_context(|| format!("cannot read {}", folder.display()))? {
            names.push(entry?.path());
        }
    }
    names.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == "go" || extension == "mod" || extension == "sum")
    });
    names.sort();
    let mut hasher = SipHasher13::new();
    hasher.write(BUILD_FLAGS.concat().as_bytes());
    hasher.write(link_flags.as_bytes());
    for path in names {
        let name = path.file_name().unwrap_or_default();
        hasher.write(name.as_encoded_bytes());
        hasher.write_u8(0);
        let content = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        hasher.write_u64(content.len() as u64);
        hasher.write(&content);
    }
    let hash = hasher.finish128();
    Ok(format!("{:016x}{:016x}", hash.h1, hash.h2))
}

/// Best effort: a build that cannot be deleted only costs disk.
fn forget_old_builds(root: &Path, current: &Path) {
    let mut builds: Vec<_> = fs::read_dir(root)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.is_dir() && path != current)
        .map(|path| (path.metadata().and_then(|m| m.modified()).ok(), path))
        .collect();
    builds.sort();
    let surplus = (builds.len() + 1).saturating_sub(BUILDS_KEPT);
    for (_, path) in builds.drain(..surplus) {
        let _ = fs::remove_dir_all(path);
    }
}
