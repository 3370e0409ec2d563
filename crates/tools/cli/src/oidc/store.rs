//! A user's OIDC settings in the kubeconfig, which kubectl reads and writes too.

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use kube::config::Kubeconfig;
use tokio::time::sleep;

use super::Settings;

/// kubectl holds its lock for one write, so a lock that outlasts these tries is stale.
const LOCK_TRIES: u32 = 40;
const LOCK_PAUSE: Duration = Duration::from_millis(50);

/// The kubeconfig's files in order of precedence, and the name of a user in them.
#[derive(Clone)]
pub(super) struct Store {
    files: Vec<PathBuf>,
    user: String,
}

/// The file `KUBECONFIG.lock`, by which kubectl excludes other writers.
struct Lock(PathBuf);

impl Store {
    pub(super) fn new(files: Vec<PathBuf>, user: String) -> Self {
        Self { files, user }
    }

    /// Returns the file that defines the user, and the settings that it has now.
    pub(super) fn read(&self) -> anyhow::Result<(&Path, Settings)> {
        // A pipe can be neither read again nor written.
        for file in self.files.iter().filter(|file| file.is_file()) {
            let mut users = Kubeconfig::read_from(file)?.auth_infos.into_iter();
            if let Some(user) = users.find(|user| user.name == self.user) {
                let settings = user.auth_info.as_ref().and_then(Settings::of);
                let settings = settings.context("the kubeconfig's user no longer uses OIDC")?;
                return Ok((file, settings));
            }
        }
        bail!(
            "no kubeconfig file has the user {:?}, so new tokens cannot be saved",
            self.user
        )
    }

    /// Changes these settings in `file`. Without any, only checks that it could.
    pub(super) async fn write(&self, file: &Path, new: &[(&str, &str)]) -> anyhow::Result<()> {
        let written = Lock::take(file)
            .await
            .and_then(|_lock| self.edit(file, new));
        written.with_context(|| format!("cannot save new tokens in {}", file.display()))
    }

    /// Writes in place, as kubectl does, so that the file keeps its owner, mode and links.
    fn edit(&self, file: &Path, new: &[(&str, &str)]) -> anyhow::Result<()> {
        let mut file = OpenOptions::new().read(true).write(true).open(file)?;
        let mut text = String::new();
        file.read_to_string(&mut text)?;
        // Unlike `read_from`, this keeps relative paths. Unlike an untyped parse, it keeps strings
        // that look like booleans.
        let mut document = Kubeconfig::from_yaml(&text)?;
        let mut users = document.auth_infos.iter_mut();
        let provider = users
            .find(|user| user.name == self.user)
            .and_then(|user| user.auth_info.as_mut()?.auth_provider.as_mut())
            .context("the user's auth provider is missing")?;
        if new.is_empty() {
            return Ok(());
        }
        let new = new.iter().map(|&(key, value)| (key.into(), value.into()));
        provider.config.extend(new);
        // Scripts expect a token or a certificate on the line of its key.
        let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
        let text = serde_saphyr::to_string_with_options(&document, options)?;
        // Truncating first would leave an empty kubeconfig if the write failed.
        file.rewind()?;
        file.write_all(text.as_bytes())?;
        file.set_len(text.len() as u64)?;
        Ok(file.sync_all()?)
    }
}

impl Lock {
    async fn take(file: &Path) -> anyhow::Result<Self> {
        let path = file.with_added_extension("lock");
        for _ in 0..LOCK_TRIES {
            match File::create_new(&path) {
                Ok(_) => return Ok(Self(path)),
                Err(error) if error.kind() == ErrorKind::AlreadyExists => sleep(LOCK_PAUSE).await,
                Err(error) => bail!("cannot create {}: {error}", path.display()),
            }
        }
        bail!(
            "{} exists; delete it if kubectl is not running",
            path.display()
        )
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // The next writer reports a lock that stays.
        let _ = fs::remove_file(&self.0);
    }
}
