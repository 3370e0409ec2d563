//! The state that survives a restart: the member's generation, its recent peers, and the secret
//! that lets peers detect the restart at once.
//!
//! The state is optional. If the file is unreadable, the member logs a warning and starts without
//! it.

use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use swimlet_protocol::Generation;
use tracing::warn;

/// Enough saved peers that some are still reachable after an outage.
pub(super) const PEERS_MAX: usize = 64;
/// The largest state file that is read. 64 peers take about 2 KB.
const FILE_BYTES_MAX: u64 = 64 * 1024;

/// The state file of a member.
#[derive(Debug)]
pub(crate) struct StateFile {
    path: Option<PathBuf>,
    content: Content,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Content {
    generation: u64,
    peers: Vec<SocketAddr>,
    /// The secret for QUIC's stateless resets. If it leaks, an attacker can only make peers close
    /// their links to this member.
    reset_seed: Option<[u8; 32]>,
}

impl StateFile {
    /// Reads the file in `directory`. Without a directory nothing is saved.
    pub(crate) fn open(directory: Option<&Path>) -> Self {
        let path = directory.map(|directory| directory.join("member.json"));
        let content = path.as_deref().map_or_else(Content::default, |path| {
            read(path).unwrap_or_else(|error| {
                warn!(path = %path.display(), %error, "cannot use the state file; starting without it");
                Content::default()
            })
        });
        Self { path, content }
    }

    /// Returns the saved peers.
    pub(crate) fn peers(&self) -> &[SocketAddr] {
        &self.content.peers
    }

    /// Returns the secret for stateless resets, which is generated at the first start.
    pub(crate) fn reset_seed(&mut self) -> [u8; 32] {
        if let Some(seed) = self.content.reset_seed {
            return seed;
        }
        let seed = swimlet_transport::random_reset_seed();
        self.content.reset_seed = Some(seed);
        self.save();
        seed
    }

    /// Saves and returns this start's generation: the wall clock in milliseconds, or the previous
    /// generation plus one if the clock was set back.
    pub(crate) fn next_generation(&mut self) -> Generation {
        let next = wall_clock_ms().max(self.content.generation.saturating_add(1));
        self.content.generation = next;
        self.save();
        Generation(next)
    }

    /// Saves the peers, unless the list is empty or unchanged.
    pub(crate) fn save_peers(&mut self, peers: impl Iterator<Item = SocketAddr>) {
        let peers: Vec<_> = peers.take(PEERS_MAX).collect();
        if !peers.is_empty() && peers != self.content.peers {
            self.content.peers = peers;
            self.save();
        }
    }

    fn save(&self) {
        let Some(path) = &self.path else { return };
        if let Err(error) = write(path, &self.content) {
            warn!(path = %path.display(), %error, "cannot write the state file; the next start will not have it");
        }
    }
}

fn read(path: &Path) -> std::io::Result<Content> {
    match std::fs::metadata(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Content::default()),
        Err(error) => return Err(error),
        Ok(metadata) if metadata.len() > FILE_BYTES_MAX => {
            return Err(std::io::Error::other("the file is too large"));
        }
        Ok(_) => {}
    }
    let mut content: Content = serde_json::from_slice(&std::fs::read(path)?)?;
    content.peers.truncate(PEERS_MAX);
    Ok(content)
}

fn write(path: &Path, content: &Content) -> std::io::Result<()> {
    replace_file(path, &serde_json::to_vec(content)?)
}

/// Replaces a file atomically, through a temporary file and a rename. Only the owner can read it.
pub fn replace_file(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let temporary = path.with_added_extension("new");
    // A file left by a crash may have other permissions.
    match std::fs::remove_file(&temporary) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = swimlet_process::create_private(&temporary)?;
    file.write_all(content)?;
    file.sync_all()?;
    std::fs::rename(temporary, path)
}

/// Reads the wall clock. Generations must grow across restarts, and certificates expire by it.
#[expect(
    clippy::disallowed_methods,
    reason = "there are no other clocks for either"
)]
pub fn wall_clock() -> SystemTime {
    SystemTime::now()
}

fn wall_clock_ms() -> u64 {
    wall_clock().duration_since(UNIX_EPOCH).map_or(0, |since| {
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    })
}

#[cfg(test)]
mod tests {
    use temp_dir::TempDir;

    use super::*;

    /// Scenario 11.
    #[test]
    fn the_generation_grows_even_if_the_clock_was_set_back() {
        let directory = TempDir::new().unwrap();
        let future = Content {
            generation: wall_clock_ms() + 86_400_000,
            ..Content::default()
        };
        write(&directory.child("member.json"), &future).unwrap();
        let first = StateFile::open(Some(directory.path())).next_generation();
        let second = StateFile::open(Some(directory.path())).next_generation();
        assert!(first.0 > future.generation && second > first);
    }

    #[test]
    fn peers_survive_a_restart_and_a_corrupt_file_is_ignored() {
        let directory = TempDir::new().unwrap();
        let peer: SocketAddr = "10.0.0.1:10270".parse().unwrap();
        StateFile::open(Some(directory.path())).save_peers(std::iter::once(peer));
        assert_eq!(StateFile::open(Some(directory.path())).peers(), [peer]);
        std::fs::write(directory.child("member.json"), "{\"generation\": -1").unwrap();
        assert!(StateFile::open(Some(directory.path())).peers().is_empty());
    }

    #[test]
    fn the_reset_seed_survives_a_restart() {
        let directory = TempDir::new().unwrap();
        let first = StateFile::open(Some(directory.path())).reset_seed();
        assert_eq!(StateFile::open(Some(directory.path())).reset_seed(), first);
        assert_ne!(StateFile::open(None).reset_seed(), first);
    }
}
