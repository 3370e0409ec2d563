//! Kubeconfigs, logins, impersonation and proxies, with the built binary.

mod impersonation;
mod kubeconfigs;
mod oidc;
mod plugins;
mod proxies;
mod secrecy;
mod servers;

use std::path::PathBuf;
use std::process::Stdio;

use serde_json::{Value, json};
use temp_dir::TempDir;
use tokio::process::Command;

use servers::Servers;

/// A home directory with a kubeconfig for the servers.
struct Workstation {
    servers: Servers,
    home: TempDir,
}

impl Workstation {
    async fn new() -> Self {
        let home = TempDir::new().unwrap();
        std::fs::create_dir_all(home.child(".kube")).unwrap();
        Self {
            servers: Servers::start().await,
            home,
        }
    }

    fn kubeconfig(&self) -> PathBuf {
        self.home.child(".kube/config")
    }

    /// A kubeconfig whose current context has this user, among things that swimlet does not use.
    fn document(&self, user: &Value) -> Value {
        json!({
            "current-context": "work",
            "clusters": [{ "name": "work", "cluster": { "server": self.servers.api } }],
            "contexts": [{ "name": "work", "context": { "cluster": "work", "user": "me" } }],
            "users": [
                { "name": "oN", "user": { "token": "0123", "client-key": "keys/other.pem" } },
                { "name": "me", "user": user },
            ],
            "extensions": [{ "name": "tool", "extension": { "port": 1, "list": [] } }],
        })
    }

    fn configure(&self, user: &Value) {
        std::fs::write(self.kubeconfig(), self.document(user).to_string()).unwrap();
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_swimlet"));
        command.env_clear().env("HOME", self.home.path());
        command.args(args).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    async fn run(&self, args: &[&str]) -> (i32, String) {
        finish(&mut self.command(args)).await
    }
}

/// The exit code, and what was printed without its line breaks.
async fn finish(command: &mut Command) -> (i32, String) {
    let output = command.output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let words: Vec<_> = text.split_whitespace().collect();
    (output.status.code().unwrap(), words.join(" "))
}
