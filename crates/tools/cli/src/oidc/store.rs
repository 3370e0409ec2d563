//! A user's OIDC settings in the kubeconfig, which kubectl reads and writes too.

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use swimlet_kube_io::{kubeconfig_documents, kubeconfig_user};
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
            if let Some(user) = kubeconfig_user(file, &self.user)? {
                let settings = Settings::of(&user);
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
    fn edit(&self, path: &Path, new: &[(&str, &str)]) -> anyhow::Result<()> {
        let mut file = OpenOptions::new().write(true).open(path)?;
        let mut documents = kubeconfig_documents(path)?;
        let mut users = documents
            .iter_mut()
            .filter_map(|document| document.get_mut("users")?.as_array_mut())
            .flatten();
        let settings = users
            .find(|user| user["name"] == *self.user)
            .and_then(|user| {
                user.pointer_mut("/user/auth-provider/config")?
                    .as_object_mut()
            })
            .context("the user's auth provider is missing")?;
        if new.is_empty() {
            return Ok(());
        }
        settings.extend(new.iter().map(|&(key, value)| (key.into(), value.into())));
        let texts = documents.iter().map(|document| {
            // Scripts expect a token or a certificate on the line of its key.
            let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
            serde_saphyr::to_string_with_options(document, options)
        });
        let text = texts.collect::<Result<Vec<_>, _>>()?.join("---\n");
        // Truncating first would leave an empty kubeconfig if the write failed.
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
