//! Runs a kubeconfig's credential plugin as kubectl does: once, and again when its credential has
//! expired or was rejected.
//!
//! kube runs a plugin three times for each client, and before every request in a token's last minute.
//! Its errors quote the plugin's arguments, environment and output.

use std::io::{self, IsTerminal};
use std::process::{ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderValue, Request, StatusCode};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::client::Body;
use kube::config::{AuthInfo, ExecConfig, ExecInteractiveMode};
use kube::{Client, Config};
use serde::Deserialize;
use serde_json::json;
use swimlet_protocol::lock;
use tokio::process::Command;
use tower::BoxError;

/// A client configuration and the credential of its plugin, which all its clients share.
#[derive(Clone)]
pub struct Login {
    config: Config,
    plugin: Option<Arc<Plugin>>,
}

/// Who reads this process's standard error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// The user of a command, who may have to follow a plugin's prompts.
    User,
    /// A log, which gets nothing that a plugin prints.
    Log,
}

/// Why a credential plugin gave no credential. It quotes no argument, variable or output.
#[derive(Debug, thiserror::Error)]
#[error("the kubeconfig's credential plugin {program:?} {failure}")]
pub struct PluginError {
    program: String,
    failure: Failure,
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("is not installed. {0}")]
    NotInstalled(String),
    #[error("cannot be started: {0}")]
    Start(io::Error),
    #[error("failed with {}; log in again, and check that kubectl works", ending(*.0))]
    Exit(ExitStatus),
    #[error("printed no valid ExecCredential with a token, or with a certificate and its key")]
    Output,
}

struct Plugin {
    exec: ExecConfig,
    audience: Audience,
    /// Locked during a run, so that concurrent requests share it.
    latest: Arc<tokio::sync::Mutex<Arc<Credential>>>,
    first: Arc<Credential>,
}

#[derive(Deserialize)]
struct ExecCredential {
    status: Credential,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Credential {
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
    expiration_timestamp: Option<Time>,
    #[serde(skip)]
    is_rejected: AtomicBool,
}

impl From<Config> for Login {
    /// For a configuration that has no credential plugin.
    fn from(config: Config) -> Self {
        let plugin = None;
        Self { config, plugin }
    }
}

impl Login {
    /// Runs the user's credential plugin, if there is one. It has no time limit, because it may wait for
    /// a login in a browser.
    ///
    /// # Errors
    /// If the plugin gives no credential.
    pub async fn new(mut config: Config, audience: Audience) -> Result<Self, PluginError> {
        let exec = config.auth_info.exec.take();
        let Some(exec) = exec.filter(|_| !has_credential(&config.auth_info)) else {
            return Ok(config.into());
        };
        let first = Arc::new(run(&exec, audience).await?);
        let plugin = Some(Arc::new(Plugin {
            exec,
            audience,
            latest: Arc::new(first.clone().into()),
            first,
        }));
        Ok(Self { config, plugin })
    }

    /// Returns a client from `build`, which is called again for each new credential, because a
    /// certificate needs new connections.
    ///
    /// # Errors
    /// Those of `build`.
    pub fn client<E: Into<BoxError>>(
        &self,
        build: impl Fn(Config) -> Result<Client, E> + Send + Sync + 'static,
    ) -> Result<Client, E> {
        let config = self.config.clone();
        let Some(plugin) = self.plugin.clone() else {
            return build(config);
        };
        let client = build(plugin.first.added_to(&config))?;
        let built = Mutex::new((plugin.first.clone(), client));
        let client_for = Arc::new(move |credential: &Arc<Credential>| {
            let mut built = lock(&built);
            if !Arc::ptr_eq(&built.0, credential) {
                let client = build(credential.added_to(&config)).map_err(Into::into)?;
                *built = (credential.clone(), client);
            }
            Ok::<_, BoxError>(built.1.clone())
        });
        let service = tower::service_fn(move |request: Request<Body>| {
            let (plugin, client_for) = (plugin.clone(), client_for.clone());
            async move {
                let credential = plugin.credential().await?;
                let client = client_for(&credential)?;
                let response = client.send(request).await?;
                if response.status() == StatusCode::UNAUTHORIZED {
                    credential.is_rejected.store(true, Ordering::Relaxed);
                }
                Ok::<_, BoxError>(response)
            }
        });
        Ok(Client::new(service, &self.config.default_namespace))
    }
}

/// kubectl runs no plugin for a user who has another credential.
fn has_credential(user: &AuthInfo) -> bool {
    let has_key = user.client_key.is_some() || user.client_key_data.is_some();
    let has_token = user.token.is_some() || user.token_file.is_some();
    has_key || has_token || user.password.is_some() || user.auth_provider.is_some()
}

impl Plugin {
    async fn credential(self: Arc<Self>) -> Result<Arc<Credential>, BoxError> {
        let mut latest = self.latest.clone().lock_owned().await;
        if !latest.has_expired() && !latest.is_rejected.load(Ordering::Relaxed) {
            return Ok(latest.clone());
        }
        #[expect(
            clippy::disallowed_methods,
            reason = "a request that times out must not end a plugin that takes longer"
        )]
        let renewal = tokio::spawn(async move {
            *latest = Arc::new(run(&self.exec, self.audience).await?);
            Ok(latest.clone())
        });
        renewal.await?
    }
}

impl Credential {
    fn has_expired(&self) -> bool {
        let expiry = self.expiration_timestamp.as_ref();
        expiry.is_some_and(|expiry| expiry.0 <= Timestamp::now())
    }

    fn parse(output: &[u8]) -> Option<Self> {
        // kubectl accepts YAML too.
        let ExecCredential { mut status } = serde_saphyr::from_slice(output).ok()?;
        let (certificate, key) = (
            &mut status.client_certificate_data,
            &mut status.client_key_data,
        );
        for field in [&mut status.token, certificate, key] {
            field.take_if(|text| text.is_empty());
        }
        // The clocks differ. Only the API server can tell when this credential ends.
        if status.has_expired() {
            status.expiration_timestamp = None;
        }
        let has_key = status.client_key_data.is_some();
        let is_valid = match &status.token {
            Some(token) => HeaderValue::from_str(token).is_ok(),
            None => has_key,
        };
        (is_valid && has_key == status.client_certificate_data.is_some()).then_some(status)
    }

    fn added_to(&self, config: &Config) -> Config {
        let encoded = |pem: &Option<String>| pem.as_ref().map(|pem| BASE64_STANDARD.encode(pem));
        let mut config = config.clone();
        let user = &mut config.auth_info;
        user.token = self.token.clone().map(Into::into);
        user.client_certificate_data = encoded(&self.client_certificate_data);
        user.client_key_data = encoded(&self.client_key_data).map(Into::into);
        config
    }
}

async fn run(exec: &ExecConfig, audience: Audience) -> Result<Credential, PluginError> {
    let program = exec.command.as_deref().unwrap_or_default();
    let failed = |failure| PluginError {
        // A whole command line is a common mistake here.
        program: program.split(" -").next().unwrap_or_default().to_owned(),
        failure,
    };
    // `Command::output` would capture standard error too.
    let output = async {
        command(program, exec, audience)
            .spawn()?
            .wait_with_output()
            .await
    };
    let output = output.await.map_err(|error| {
        failed(if error.kind() == io::ErrorKind::NotFound {
            let hint = exec.install_hint.as_deref();
            let hint = hint.unwrap_or("Install it, or correct the kubeconfig's exec command");
            Failure::NotInstalled(Vec::from_iter(hint.split_whitespace()).join(" "))
        } else {
            Failure::Start(error)
        })
    })?;
    if !output.status.success() {
        return Err(failed(Failure::Exit(output.status)));
    }
    Credential::parse(&output.stdout).ok_or_else(|| failed(Failure::Output))
}

fn command(program: &str, exec: &ExecConfig, audience: Audience) -> Command {
    let may_prompt =
        audience == Audience::User && exec.interactive_mode != Some(ExecInteractiveMode::Never);
    let needs_input = exec.interactive_mode == Some(ExecInteractiveMode::Always);
    let is_interactive = may_prompt && (needs_input || io::stdin().is_terminal());
    let mut spec = json!({ "interactive": is_interactive });
    if let Some(cluster) = &exec.cluster {
        spec["cluster"] = json!(cluster);
    }
    let input = json!({ "apiVersion": exec.api_version, "kind": "ExecCredential", "spec": spec });
    let variables = exec.env.iter().flatten().filter_map(|variable| {
        let value = variable.get("value").map_or("", String::as_str);
        Some((variable.get("name")?, value))
    });
    let inherit_if = |yes| if yes { Stdio::inherit() } else { Stdio::null() };
    let mut command = Command::new(program);
    command
        .args(exec.args.iter().flatten())
        .envs(variables)
        .env("KUBERNETES_EXEC_INFO", input.to_string())
        .stdin(inherit_if(is_interactive))
        .stdout(Stdio::piped())
        .stderr(inherit_if(may_prompt || io::stderr().is_terminal()))
        .kill_on_drop(true);
    command
}

fn ending(status: ExitStatus) -> String {
    let code = status.code();
    code.map_or_else(|| status.to_string(), |code| format!("exit code {code}"))
}

#[cfg(test)]
mod tests;
