//! How an agent finds the mesh after a DNS outage. Needs root, to mount its own hosts file, and `unshare`
//! (util-linux).

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot go on fails"
)]

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use swimlet_fixtures::transport::write_credentials;
use swimlet_rig::{eventually, http_get, metric};
use swimlet_transport::Authority;
use temp_dir::TempDir;

/// Generous: the machine that runs this is shared.
const SOON: Duration = Duration::from_secs(180);
/// The seeds' DNS name, which does not resolve at first.
const SEED_NAME: &str = "peers.swimlet.test";

/// Agents whose seeds are one DNS name and one unused address.
struct Agents {
    folder: TempDir,
    authority: Authority,
    running: Vec<Child>,
}

impl Agents {
    fn start(&mut self, index: u8) {
        let name = format!("node-{index}");
        let file = |what: &str| self.folder.child(format!("{name}.{what}"));
        write_credentials(&self.authority, self.folder.path(), &name);
        let ip = admin_address(index).ip();
        // An `/etc/hosts` for this process alone.
        let child = Command::new("unshare")
            .args(["--mount", "sh", "-c"])
            .arg("mount --bind \"$0\" /etc/hosts && exec \"$@\"")
            .arg(self.hosts())
            .arg(env!("CARGO_BIN_EXE_swimlet"))
            .args(["agent", "--cluster-id=test", "--log-level=debug"])
            .arg(format!("--name={name}"))
            .arg(format!("--advertise={ip}"))
            .arg(format!("--mesh-bind={ip}:10270"))
            .arg(format!("--admin-bind={}", admin_address(index)))
            .arg(format!(
                "--seeds={}:10270,{SEED_NAME}:10270",
                admin_address(99).ip()
            ))
            .arg(format!("--cert-file={}", file("crt").display()))
            .arg(format!("--key-file={}", file("key").display()))
            .arg(format!("--ca-file={}", file("ca").display()))
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .stdin(Stdio::null())
            .stdout(File::create(file("out")).unwrap())
            .stderr(File::create(file("log")).unwrap())
            .spawn()
            .unwrap();
        self.running.push(child);
    }

    fn hosts(&self) -> PathBuf {
        self.folder.child("hosts")
    }

    fn log(&self, index: u8) -> String {
        let read =
            |what| std::fs::read_to_string(self.folder.child(format!("node-{index}.{what}")));
        read("out").unwrap() + &read("log").unwrap()
    }
}

impl Drop for Agents {
    fn drop(&mut self) {
        for child in &mut self.running {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// An agent's admin endpoint. The subnet depends on the pid, so that concurrent runs do not collide.
fn admin_address(index: u8) -> SocketAddr {
    let [_, _, a, b] = std::process::id().to_be_bytes();
    SocketAddr::from(([127, 100 + a % 60, b, index], 10_272))
}

/// The agents start during a DNS outage, and their other seed never answers.
#[tokio::test]
async fn an_agent_finds_its_seed_once_the_name_resolves() {
    let folder = TempDir::new().unwrap();
    let authority = Authority::new(&"test".parse().unwrap()).unwrap();
    let mut agents = Agents {
        folder,
        authority,
        running: Vec::new(),
    };
    std::fs::write(agents.hosts(), "127.0.0.1 localhost\n").unwrap();
    agents.start(1);
    agents.start(2);
    let unresolved = async || {
        let both = [1, 2].map(|index| agents.log(index).contains("cannot resolve the seed's name"));
        Ok((both == [true, true]).then_some(()))
    };
    let waited = eventually(SOON, "both lookups to fail", unresolved).await;
    waited.unwrap_or_else(|error| panic!("{error}\n{}", agents.log(1)));

    append(
        &agents.hosts(),
        &format!("{} {SEED_NAME}\n", admin_address(1).ip()),
    );
    let found = async || {
        let page = http_get(admin_address(2), "/metrics").await?;
        let alive = metric(&page, "swimlet_mesh_members{state=\"alive\"}")?;
        Ok((alive == 1.0).then_some(()))
    };
    let waited = eventually(SOON, "the two to find each other", found).await;
    waited.unwrap_or_else(|error| panic!("{error}\n{}", agents.log(2)));
}

/// Writes in place, because the bind mount would not show a replaced file.
fn append(path: &Path, line: &str) {
    let text = std::fs::read_to_string(path).unwrap() + line;
    std::fs::write(path, text).unwrap();
}
