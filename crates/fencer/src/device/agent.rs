//! A ClusterLabs fence agent, run as a program.
//!
//! The agent gets no arguments and almost no environment. Its parameters, credentials included, are
//! `key=value` lines on standard input.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;

use futures::future::BoxFuture;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

use super::{Credentials, Device, Problem, State};

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The output that is kept. A status is one line.
const OUTPUT_MAX: u64 = 64 * 1024;
/// Parameters that choose the action, turn a failure into `off`, write a file or run a program.
const FORBIDDEN: [&str; 11] = [
    "action",
    "option",
    "operation",
    "missing_as_off",
    "debug",
    "debug_file",
    "logfile",
    "exec",
    "sudo",
    "use_sudo",
    "ssh_options",
];
const FORBIDDEN_SUFFIXES: [&str; 2] = ["_path", "_script"];
/// Parts of parameter names that belong into the Secret, since many users can read a policy.
const SECRET_WORDS: [&str; 3] = ["passw", "secret", "token"];

/// A fence agent with the parameters for one machine.
pub struct Agent {
    program: PathBuf,
    input: String,
}

impl Agent {
    /// Prepares calls of the program in `allowed` whose file name is `program`.
    ///
    /// # Errors
    /// If the program is not allowed, or a parameter is forbidden or malformed.
    pub fn new(
        program: &str,
        allowed: &[PathBuf],
        parameters: &BTreeMap<String, String>,
        credentials: &Credentials,
    ) -> Result<Self, Problem> {
        let path = allowed
            .iter()
            .find(|path| path.file_name().is_some_and(|name| name == program));
        let not_allowed = || Problem::misconfigured(format!("{program} is not in fence-agents"));
        let program = path.ok_or_else(not_allowed)?.clone();
        let is_secret = |key: &&String| SECRET_WORDS.iter().any(|word| key.contains(word));
        if let Some(key) = parameters.keys().find(is_secret) {
            return Err(Problem::misconfigured(format!(
                "move the parameter {key:?} to the Secret"
            )));
        }
        let mut input = String::new();
        let parameters = parameters.iter().map(|(key, value)| (&**key, &**value));
        for (key, value) in parameters.chain(credentials.iter()) {
            check(key, value)?;
            input.extend([key, "=", value, "\n"]);
        }
        Ok(Self { program, input })
    }

    /// Returns the exit code and the standard output. Standard error may contain credentials.
    async fn run(&self, action: &str) -> Result<(Option<i32>, String), Problem> {
        let failed = |error: std::io::Error| {
            Problem::misconfigured(format!("cannot run {}: {error}", self.program.display()))
        };
        let mut command = Command::new(&self.program);
        #[cfg(unix)]
        command.process_group(0);
        let child = command
            .env_clear()
            .env("PATH", PATH)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn();
        let Running(child) = &mut Running(child.map_err(failed)?);
        // The action comes first: without one, an agent whose input is cut short would reboot.
        let input = format!("action={action}\n{}", self.input);
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(input.as_bytes()).await.map_err(failed)?;
        }
        let mut output = Vec::new();
        if let Some(stdout) = child.stdout.take() {
            stdout
                .take(OUTPUT_MAX)
                .read_to_end(&mut output)
                .await
                .map_err(failed)?;
        }
        let status = child.wait().await.map_err(failed)?;
        Ok((status.code(), String::from_utf8_lossy(&output).into_owned()))
    }
}

/// An agent's process. Dropping it early kills its helpers too, so that none of them sends a power
/// command after the timeout.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        #[cfg(unix)]
        {
            use rustix::process::{Pid, Signal, kill_process_group};
            // A child that has been reaped has no ID, so this never hits a reused one.
            if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
                let _ = kill_process_group(group, Signal::KILL);
            }
        }
        let _ = self.0.start_kill();
    }
}

impl Device for Agent {
    fn read(&self) -> BoxFuture<'_, Result<State, Problem>> {
        Box::pin(async {
            let (code, output) = self.run("status").await?;
            let prints = |status| output.lines().any(|line| line.trim() == status);
            // Bad arguments exit with 2 as well, so the exit code alone does not prove `off`.
            match code {
                Some(2) if prints("Status: OFF") && !prints("Status: ON") => Ok(State::Off),
                Some(0) => Ok(State::On),
                code => Err(failure("status", code)),
            }
        })
    }

    fn switch(&self, to: State) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async move {
            let action = if to == State::On { "on" } else { "off" };
            match self.run(action).await? {
                (Some(0), _) => Ok(()),
                (code, _) => Err(failure(action, code)),
            }
        })
    }
}

fn failure(action: &str, code: Option<i32>) -> Problem {
    let end = code.map_or("was killed".to_owned(), |code| {
        format!("exited with {code}")
    });
    let message =
        format!("the fence agent {end} for action={action}; check its address and credentials");
    Problem::new("AgentFailed", message)
}

fn check(key: &str, value: &str) -> Result<(), Problem> {
    // Agents treat `-` and `_` alike.
    let name = key.replace('-', "_");
    let is_word = name.starts_with(|c: char| c.is_ascii_lowercase())
        && name
            .chars()
            .all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'));
    let has_suffix = FORBIDDEN_SUFFIXES
        .iter()
        .any(|suffix| name.ends_with(suffix));
    if !is_word || has_suffix || FORBIDDEN.contains(&&*name) {
        return Err(Problem::misconfigured(format!(
            "the parameter {key:?} is not allowed"
        )));
    }
    if value.chars().any(char::is_control) {
        return Err(Problem::misconfigured(format!(
            "the value of {key} has a control character"
        )));
    }
    Ok(())
}
