//! One version of swimlet as a user gets it: the program, the image and the chart of a source tree.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, Result};
use swimlet_rig::{build_image, output_of, repository, target_dir};

/// The commit of the last release.
const RELEASED: &str = "c3407c6bc65ecb44725a082468cf23f4bc48d430";
/// What `cargo test` and `cargo run` tell a program about its package. Build scripts that watch
/// these variables would run again in a nested build.
const PACKAGE_VARIABLES: [&str; 3] = ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_"];

/// A source tree, built.
#[derive(Clone, Debug)]
pub struct Release {
    /// The folder with the README and the chart.
    pub tree: PathBuf,
    /// The static binary. It is in the image, and it is the kubectl plugin.
    pub program: PathBuf,
    /// The name of the image.
    pub image: String,
    /// The image as a file.
    pub archive: PathBuf,
    /// The file that the README applies before `helm install`, if any.
    pub prerequisite: Option<PathBuf>,
    /// The arguments of the README's `helm install`, with this image.
    pub install: Vec<String>,
}

impl Release {
    /// The working tree, built once per process. `SWIMLET_E2E_PROGRAM` names a static binary to use
    /// instead of the release build.
    pub fn current() -> &'static Self {
        static CURRENT: OnceLock<Release> = OnceLock::new();
        CURRENT.get_or_init(|| {
            let _lock = lock_releases().unwrap();
            let program = match std::env::var_os("SWIMLET_E2E_PROGRAM") {
                Some(program) => program.into(),
                None => compile(&repository(), &target_dir()).unwrap(),
            };
            Self::package("current", repository(), &program).unwrap()
        })
    }

    /// The last release, or the commit that `SWIMLET_FORMER_COMMIT` names. Its tree and its binary
    /// are kept under the commit's hash.
    ///
    /// # Errors
    /// When git does not know the commit, or the build fails.
    pub fn former() -> Result<Self> {
        // Its build starts from the working tree's compiled dependencies.
        Self::current();
        let _lock = lock_releases()?;
        let reference = std::env::var("SWIMLET_FORMER_COMMIT").unwrap_or_else(|_| RELEASED.into());
        let mut git = Command::new("git");
        git.args(["rev-parse", "--verify", "--end-of-options"]);
        git.arg(format!("{reference}^{{commit}}"));
        let commit = output_of(git.current_dir(clone_with_history())).with_context(|| {
            format!("cannot find {reference}; in a shallow clone, run `git fetch --unshallow`")
        })?;
        let commit = commit.trim();
        let tree = releases()?.join(commit).join("tree");
        if !tree.exists() {
            let unfinished = tree.with_extension("new");
            fs::create_dir_all(&unfinished)?;
            let unpack = r#"git archive "$1" | tar --extract --touch --directory "$2""#;
            let mut unpack = shell(unpack);
            unpack.arg(commit).arg(&unfinished);
            output_of(unpack.current_dir(clone_with_history()))?;
            fs::rename(unfinished, &tree)?;
        }
        let program = tree.with_file_name("swimlet");
        if !program.exists() {
            let build = tree.with_file_name("build");
            copy_dependencies(&target_dir(), &build)?;
            fs::rename(compile(&tree, &build)?, &program)?;
            fs::remove_dir_all(build)?;
        }
        Self::package(commit, tree, &program)
    }

    /// Builds `Dockerfile.fence-agents` on this release's image. Returns its name and its archive.
    ///
    /// # Errors
    /// Without root, debootstrap or Debian's packages.
    pub fn fence_agents_image(&self) -> Result<(String, PathBuf)> {
        let _lock = lock_releases()?;
        let (base, context) = (releases()?.join("debian"), releases()?.join("fence-agents"));
        output_of(Command::new(self.tree.join("tests/e2e/debian-base")).arg(&base))?;
        let base_archive = base.with_extension("tar");
        build_image(&base, &[], "example.test/debian:1", &base_archive)?;
        fs::create_dir_all(&context)?;
        let recipe = self.tree.join("Dockerfile.fence-agents");
        fs::copy(recipe, context.join("Dockerfile"))?;
        let from = |name, archive: &Path| format!("{name}=docker-archive:{}", archive.display());
        let (base, swimlet) = (from("BASE", &base_archive), from("SWIMLET", &self.archive));
        let (image, archive) = ("example.test/fence-agents:1", context.with_extension("tar"));
        build_image(&context, &[&base, &swimlet], image, &archive)?;
        Ok((image.to_owned(), archive))
    }

    /// Runs the README's `.ci/image` for this machine's architecture, and returns the release with
    /// the image in `registry`. Its `archive` has another name, so nodes must pull the image.
    ///
    /// # Errors
    /// When the README has no such command, or it fails.
    pub fn push(&self, registry: &str) -> Result<Self> {
        let readme = fs::read_to_string(self.tree.join("README.md"))?;
        let mut lines = readme.lines();
        let name =
            lines.find_map(|line| line.strip_prefix(".ci/image ")?.split_whitespace().next());
        let image = name
            .context("the README has no `.ci/image`")?
            .replace("REGISTRY", registry);
        let architecture = match std::env::consts::ARCH {
            "aarch64" => "arm64",
            _ => "amd64",
        };
        let mut script = Command::new(self.tree.join(".ci/image"));
        clear_package_variables(&mut script);
        output_of(script.args(["--arch", architecture, &image]))?;
        Ok(Self {
            image,
            install: install_command(&readme, registry)?,
            ..self.clone()
        })
    }

    /// Does what `just image` does with `program`, with buildah in place of Docker.
    fn package(label: &str, tree: PathBuf, program: &Path) -> Result<Self> {
        let target = musl_target();
        // The Dockerfile expects `target` in its context, wherever Cargo keeps it.
        let context = releases()?.join(label).join("context");
        let copy = program_in(&context.join("target"));
        fs::create_dir_all(
            copy.parent()
                .context("the binary has no parent directory")?,
        )?;
        fs::copy(program, copy).with_context(|| format!("cannot copy {}", program.display()))?;
        fs::copy(tree.join("Dockerfile"), context.join("Dockerfile"))?;

        let readme = fs::read_to_string(tree.join("README.md"))?;
        let install = install_command(&readme, &format!("example.test/{label}"))?;
        let image = install.iter().find_map(|word| word.strip_prefix("image="));
        let image = image
            .context("the README's `helm install` sets no image")?
            .to_owned();
        let archive = context.with_file_name("image.tar");
        build_image(&context, &[&format!("TARGET={target}")], &image, &archive)?;
        Ok(Self {
            prerequisite: applied_before_install(&readme).map(|file| tree.join(file)),
            tree,
            program: fs::canonicalize(program)?,
            image,
            archive,
            install,
        })
    }
}

fn musl_target() -> String {
    format!("{}-unknown-linux-musl", std::env::consts::ARCH)
}

fn program_in(target_dir: &Path) -> PathBuf {
    target_dir.join(musl_target()).join("release/swimlet")
}

/// Builds the static binary of `tree`, and returns its path.
fn compile(tree: &Path, target_dir: &Path) -> Result<PathBuf> {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--locked", "--release", "--target", &musl_target()]);
    cargo.arg("--no-default-features");
    if let Ok(level) = std::env::var("CARGO_PROFILE_RELEASE_OPT_LEVEL") {
        // That variable does not reach a package with a level of its own.
        for package in optimised_crates(&fs::read_to_string(tree.join("Cargo.toml"))?) {
            let setting = format!("profile.release.package.{package}.opt-level={level}");
            cargo.args(["--config", &setting]);
        }
    }
    cargo.arg("--target-dir").arg(target_dir).current_dir(tree);
    clear_package_variables(&mut cargo);
    output_of(&mut cargo).context("`tests/setup` installs the musl target and musl-tools")?;
    Ok(program_in(target_dir))
}

/// The workspace's crates to which its manifest gives the highest optimisation level.
fn optimised_crates(manifest: &str) -> impl Iterator<Item = &str> {
    let ours = manifest.lines().filter(|line| line.starts_with("swimlet-"));
    ours.filter_map(|line| line.strip_suffix(".opt-level = 3"))
}

/// `.ci/run` and `.ci/full` build in a copy of the working tree, which has no history.
fn clone_with_history() -> PathBuf {
    std::env::var_os("SWIMLET_CI_CLONE").map_or_else(repository, PathBuf::from)
}

/// A Bash script that takes the command's further arguments as `$1`, `$2` and so on.
fn shell(script: &str) -> Command {
    let mut bash = Command::new("bash");
    bash.args(["-o", "pipefail", "-c", script, "bash"]);
    bash
}

/// Makes `to` a new target folder with the compiled dependencies of the release build in `from`.
///
/// Cargo gives a workspace crate the same file names in every tree, and compares only modification
/// times, so it could take one tree's crate for the other's. Every such file has `swimlet` in its
/// path and is left out. Cargo rebuilds a dependency whose version, features or profile differ.
fn copy_dependencies(from: &Path, to: &Path) -> Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    fs::create_dir_all(to)?;
    // Cargo compares times to the nanosecond, which tar's default format does not keep.
    let copy = r#"tar --create --format=posix --exclude='*swimlet*' --directory "$1" "$3" |
        tar --extract --directory "$2""#;
    for folder in ["release".to_owned(), format!("{}/release", musl_target())] {
        if from.join(&folder).exists() {
            output_of(shell(copy).arg(from).arg(to).arg(folder))?;
        }
    }
    Ok(())
}

fn clear_package_variables(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if PACKAGE_VARIABLES
            .iter()
            .any(|prefix| name.to_string_lossy().starts_with(prefix))
        {
            command.env_remove(name);
        }
    }
}

/// The arguments of the first `helm install` in `readme`, with `registry` for its placeholder.
fn install_command(readme: &str, registry: &str) -> Result<Vec<String>> {
    let joined = readme.replace("\\\n", " ").replace("REGISTRY", registry);
    let line = joined
        .lines()
        .find(|line| line.starts_with("helm install "));
    let words = line
        .context("the README has no `helm install`")?
        .split_whitespace();
    let words = words.skip(1).take_while(|word| !word.starts_with('#'));
    Ok(words.map(String::from).collect())
}

/// The file of a `kubectl apply -f` on the line before the first `helm install` in `readme`.
fn applied_before_install(readme: &str) -> Option<&str> {
    let (before, _) = readme.split_once("\nhelm install ")?;
    let arguments = before.lines().last()?.strip_prefix("kubectl apply -f ")?;
    arguments.split_whitespace().next()
}

fn releases() -> Result<PathBuf> {
    let folder = target_dir().join("releases");
    fs::create_dir_all(&folder)?;
    Ok(fs::canonicalize(folder)?)
}

/// Test targets run side by side, and one must not rewrite a build context that another is reading.
fn lock_releases() -> Result<fs::File> {
    let lock = fs::File::create(releases()?.join("lock"))?;
    lock.lock().context("cannot lock the release builds")?;
    Ok(lock)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_crate_of_the_workspace_is_left_out_of_the_copied_dependencies() {
        let lock = fs::read_to_string(repository().join("Cargo.lock")).unwrap();
        let packages = lock.split("[[package]]\n").skip(1);
        let ours: Vec<_> = packages
            .filter(|entry| !entry.contains("\nsource = "))
            .collect();
        assert!(!ours.is_empty());
        for entry in ours {
            assert!(entry.starts_with("name = \"swimlet"), "{entry}");
        }
    }
}
