//! Resolves the seeds periodically, because DNS records change and DNS can be unavailable.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use crate::config::Seed;

/// The interval between lookups while the member needs its seeds.
const INTERVAL: Duration = Duration::from_secs(15);
/// Otherwise only one in this many rounds does a lookup. One name costs cluster DNS about six
/// queries, from every node.
const STEADY_STATE_ROUNDS: u32 = 20;
/// The timeout for one name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit for all seeds together. A headless Service can return thousands of addresses, and a
/// few suffice to join.
const ADDRESSES_MAX: usize = 64;

/// The aggregators' addresses from a source other than DNS.
pub type Listed = watch::Receiver<Vec<SocketAddr>>;

/// Returns the seeds that are IP addresses, for the first join.
#[must_use]
pub fn literal(seeds: &[Seed]) -> Vec<SocketAddr> {
    let address = |seed: &Seed| {
        let ip: IpAddr = seed.host.parse().ok()?;
        Some(SocketAddr::new(ip, seed.port))
    };
    seeds.iter().filter_map(address).collect()
}

/// Sends the addresses of `seeds` and `listed` whenever they change. An unresponsive DNS server
/// does not delay the listed ones. Returns when `found` is closed.
pub async fn watch(
    seeds: Vec<Seed>,
    listed: Option<Listed>,
    needs_seeds: watch::Receiver<bool>,
    found: mpsc::Sender<Vec<SocketAddr>>,
) {
    let mut last = normalized(literal(&seeds));
    let (sender, mut resolved) = watch::channel(last.clone());
    let mut listed = listed.unwrap_or_else(|| resolved.clone());
    let merge = async {
        loop {
            let mut addresses = listed.borrow_and_update().clone();
            addresses.extend(resolved.borrow_and_update().iter());
            let addresses = normalized(addresses);
            if addresses != last {
                last.clone_from(&addresses);
                let _ = found.send(addresses).await;
            }
            tokio::select! {
                Ok(()) = listed.changed() => {}
                Ok(()) = resolved.changed() => {}
                () = found.closed() => return,
            }
        }
    };
    tokio::pin!(merge);
    tokio::select! {
        () = resolve(&seeds, needs_seeds, sender) => merge.await,
        () = &mut merge => {}
    }
}

/// Resolves the seeds periodically, and more often while the member needs them. Returns at once if
/// all seeds are IP addresses.
async fn resolve(
    seeds: &[Seed],
    needs_seeds: watch::Receiver<bool>,
    resolved: watch::Sender<Vec<SocketAddr>>,
) {
    if literal(seeds).len() == seeds.len() {
        return;
    }
    for round in (0..STEADY_STATE_ROUNDS).cycle() {
        if *needs_seeds.borrow() || round == 0 {
            let addresses = look_up(seeds).await;
            if !addresses.is_empty() {
                resolved.send_replace(addresses);
            }
        }
        sleep(INTERVAL).await;
    }
}

/// Publishes the addresses in `file` periodically. An empty or missing file leaves the last ones in
/// place. Never returns.
pub async fn follow_file(file: PathBuf, listed: watch::Sender<Vec<SocketAddr>>) {
    loop {
        let addresses = read_file(&file).await;
        if !addresses.is_empty() {
            listed.send_replace(addresses);
        }
        sleep(INTERVAL).await;
    }
}

/// Returns the addresses in a file with one `IP:PORT` per line; none if it does not exist yet.
pub async fn read_file(file: &Path) -> Vec<SocketAddr> {
    let read = tokio::fs::read_to_string(file).await;
    let text = read.inspect_err(|error| debug!(?file, %error, "cannot read the seeds file"));
    let text = text.unwrap_or_default();
    let lines = text.split_whitespace().take(ADDRESSES_MAX);
    let (addresses, invalid): (Vec<_>, Vec<_>) = lines.map(str::parse).partition(Result::is_ok);
    if !invalid.is_empty() {
        let lines = invalid.len();
        warn!(
            ?file,
            lines, "ignoring lines of the seeds file that are not IP:PORT"
        );
    }
    addresses.into_iter().flatten().collect()
}

/// Resolves the seeds. A seed whose lookup fails is skipped.
pub async fn look_up(seeds: &[Seed]) -> Vec<SocketAddr> {
    let mut addresses = Vec::new();
    for seed in seeds {
        let lookup = tokio::net::lookup_host((seed.host.as_str(), seed.port));
        match timeout(LOOKUP_TIMEOUT, lookup).await {
            Ok(Ok(found)) => addresses.extend(found),
            Ok(Err(error)) => debug!(%seed, %error, "cannot resolve the seed's name"),
            Err(_) => debug!(%seed, "DNS lookup timed out"),
        }
    }
    normalized(addresses)
}

fn normalized(mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    addresses.sort_unstable();
    addresses.dedup();
    addresses.truncate(ADDRESSES_MAX);
    addresses
}

#[cfg(test)]
mod tests {
    use temp_dir::TempDir;

    use super::*;

    #[tokio::test]
    async fn the_addresses_of_a_file_are_added_to_the_seeds_and_follow_its_changes() {
        let folder = TempDir::new().unwrap();
        let file = folder.child("seeds");
        assert_eq!(read_file(&file).await, []);
        std::fs::write(&file, "10.0.0.2:1\nnonsense\n\n[fd00::2]:1\n").unwrap();
        let (listed, receiver) = watch::channel(read_file(&file).await);

        let seeds = vec!["10.0.0.1:1".parse().unwrap()];
        let (sender, mut found) = mpsc::channel(1);
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(watch(
            seeds,
            Some(receiver),
            watch::channel(false).1,
            sender,
        ));
        let mut next = async || {
            let addresses = timeout(Duration::from_secs(60), found.recv()).await;
            format!("{:?}", addresses.unwrap().unwrap())
        };
        assert_eq!(next().await, "[10.0.0.1:1, 10.0.0.2:1, [fd00::2]:1]");
        listed.send_replace(vec!["10.0.0.3:1".parse().unwrap()]);
        assert_eq!(next().await, "[10.0.0.1:1, 10.0.0.3:1]");
        drop(found);
        tasks.join_all().await;
    }
}
