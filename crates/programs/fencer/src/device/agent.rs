//! Reads and switches the power by running a ClusterLabs fence agent.
//!
//! The agent gets no arguments and almost no environment. Its parameters, credentials included, are
//! `key=value` lines on standard input.

mod log;
mod parameters;
pub(crate) mod table;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

use self::table::{KnownAgent, OffMeans, Transport};
use super::{Credentials, Device, Problem, READ_TIMEOUT, State, with_timeout};

/// The parameters that choose the device and the outlet, each with its older name.
pub(super) const ADDRESS_PARAMETERS: [[&str; 2]; 2] = [["ip", "ipaddr"], ["plug", "port"]];
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The output that is kept of each stream. A status is one line, and a verbose log some dozens.
const OUTPUT_MAX: usize = 256 * 1024;
/// The variables that carry a pod's cloud identity, its proxy and its CA certificates.
const CLOUD_PREFIXES: [&str; 5] = ["ALIBABA_CLOUD_", "AWS_", "AZURE_", "GOOGLE_", "OS_"];
const CLOUD_SUFFIXES: [&str; 3] = ["_PROXY", "_CA_BUNDLE", "SSL_CERT_FILE"];

/// A fence agent with the parameters for one machine's outlets on one device.
pub struct Agent {
    program: PathBuf,
    /// `None` for an agent that the table does not list.
    known: Option<KnownAgent>,
    /// The agent's standard input, one for each outlet.
    inputs: Vec<String>,
    environment: Vec<(String, String)>,
    /// What no message may contain.
    secrets: Vec<String>,
}

/// One finished run of an agent.
struct Run {
    action: &'static str,
    code: Option<i32>,
    output: String,
    log: String,
}

impl Agent {
    /// Prepares calls of the program in `allowed` whose file name is `program`.
    ///
    /// # Errors
    /// If the program is not allowed or does not control the power, or a parameter is forbidden or
    /// malformed.
    pub fn new(
        program: &str,
        allowed: &[PathBuf],
        parameters: &BTreeMap<String, String>,
        credentials: &Credentials,
    ) -> Result<Self, Problem> {
        let known = table::lookup(program);
        if known.is_some_and(|known| known.off == OffMeans::Nothing) {
            return Err(Problem::misconfigured(format!(
                "{program} does not report a machine's power, so it cannot prove that it is off"
            )));
        }
        let path = allowed
            .iter()
            .find(|path| path.file_name().is_some_and(|name| name == program));
        let not_allowed = || Problem::misconfigured(format!("{program} is not in fence-agents"));
        let program = path.ok_or_else(not_allowed)?.clone();
        if let Some(key) = parameters.keys().find(|key| parameters::is_secret(key)) {
            return Err(Problem::misconfigured(format!(
                "move the parameter {key:?} to the Secret"
            )));
        }
        // The Secret would win, and several devices or nodes would silently be the same one.
        for names in ADDRESS_PARAMETERS {
            let sets = |map: &BTreeMap<_, _>| names.iter().any(|name| map.contains_key(*name));
            if sets(parameters) && sets(&credentials.0) {
                let message = format!("both the policy and the Secret set {}", names[0]);
                return Err(Problem::misconfigured(message));
            }
        }
        let all_parameters = parameters.iter().map(|(key, value)| (&**key, &**value));
        let all_parameters: Vec<_> = all_parameters.chain(credentials.iter()).collect();
        let transport = known.map(|known| known.transport);
        let environment = match transport {
            Some(Transport::Cloud) | None => cloud_environment(),
            Some(_) => Vec::new(),
        };
        Ok(Self {
            program,
            known,
            inputs: parameters::inputs(&all_parameters, transport)?,
            secrets: secrets(&all_parameters, credentials, &environment),
            environment,
        })
    }

    /// Runs the agent once, for one outlet.
    async fn run(&self, action: &'static str, input: &str) -> Result<Run, Problem> {
        let failed = |error: io::Error| {
            Problem::misconfigured(format!("cannot run {}: {error}", self.program.display()))
        };
        let mut command = Command::new(&self.program);
        #[cfg(unix)]
        command.process_group(0);
        let child = command
            .env_clear()
            .envs(self.environment.iter().cloned())
            .env("PATH", PATH)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        let KillOnDrop(child) = &mut KillOnDrop(child.map_err(failed)?);
        // Only the log has the device's own answer.
        let verbosity = match self.known.map(|known| known.transport) {
            Some(Transport::Ipmi | Transport::Snmp) => "verbose=1\nverbose_level=2\n",
            _ => "",
        };
        // The action comes first: without one, an agent whose input is cut short would reboot.
        let input = format!("action={action}\n{verbosity}{input}");
        if let Some(mut stdin) = child.stdin.take() {
            // An agent that ends without reading its input says why in its log.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
        let streams = tokio::try_join!(
            read_limited(child.stdout.take()),
            read_limited(child.stderr.take())
        );
        let (output, log) = streams.map_err(failed)?;
        Ok(Run {
            action,
            code: child.wait().await.map_err(failed)?.code(),
            output,
            log,
        })
    }

    fn failure(&self, run: &Run) -> Problem {
        let end = run.code.map_or("was killed".to_owned(), |code| {
            format!("exited with {code}")
        });
        let excerpt = log::excerpt(&run.log, &self.secrets);
        let detail = match &*excerpt {
            "" => "check its address and credentials",
            excerpt => excerpt,
        };
        let message = format!("the fence agent {end} for action={}: {detail}", run.action);
        Problem::new(log::reason(&self.program, &run.log), message)
    }

    async fn read_outlet(&self, input: &str) -> Result<State, Problem> {
        let run = self.run("status", input).await?;
        let prints = |status| run.output.lines().any(|line| line.trim() == status);
        match run.code {
            Some(0) => Ok(State::On),
            _ if log::has_no_such_outlet(&run.log) => Err(Problem::misconfigured(
                "the device has no such outlet; check the parameter plug",
            )),
            // Bad arguments exit with 2 as well, so the exit code alone does not prove `off`.
            Some(2) if prints("Status: OFF") && !prints("Status: ON") => Ok(State::Off),
            _ => Err(self.failure(&run)),
        }
    }

    /// Returns `wanted` if an outlet is in that state, and `otherwise` if none is. The outlets are
    /// read one by one, because many PDUs allow a single session.
    async fn find_outlet_in(&self, wanted: State, otherwise: State) -> Result<State, Problem> {
        for input in &self.inputs {
            if self.read_outlet(input).await? == wanted {
                return Ok(wanted);
            }
        }
        Ok(otherwise)
    }
}

/// Returns the variables that a cloud agent or an unknown one inherits.
fn cloud_environment() -> Vec<(String, String)> {
    let variables = std::env::vars_os();
    let text =
        variables.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let is_wanted = |(name, _): &(String, String)| {
        let name = name.to_ascii_uppercase();
        CLOUD_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            || CLOUD_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
    };
    text.filter(is_wanted).collect()
}

/// Returns the strings to redact: every value of the Secret, the SNMP community, the HTTP login, and
/// credentials in variables.
fn secrets(
    all_parameters: &[(&str, &str)],
    credentials: &Credentials,
    environment: &[(String, String)],
) -> Vec<String> {
    let value = |keys: &[&str]| {
        all_parameters
            .iter()
            .rfind(|(key, _)| keys.contains(key))
            .map(|(_, value)| *value)
    };
    let login = value(&["username", "login"]).zip(value(&["password", "passwd"]));
    let login = login.map(|(user, password)| STANDARD.encode(format!("{user}:{password}")));
    let variables = environment
        .iter()
        .filter(|(name, value)| parameters::is_secret(name) || value.contains('@'));
    let values = credentials.iter().map(|(_, value)| value);
    let values = values.chain(value(&["community"]));
    let values = values.chain(variables.map(|(_, value)| &**value));
    values.map(str::to_owned).chain(login).collect()
}

/// Reads a stream to its end. One that is too long is an error, because its rest might refute it.
async fn read_limited(stream: Option<impl AsyncRead + Unpin>) -> io::Result<String> {
    let mut bytes = Vec::new();
    if let Some(stream) = stream {
        let mut limited = stream.take(OUTPUT_MAX as u64 + 1);
        limited.read_to_end(&mut bytes).await?;
    }
    if bytes.len() > OUTPUT_MAX {
        return Err(io::Error::other("it prints too much"));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// An agent's process. Dropping it early kills its helpers too, so that none of them sends a power
/// command after the timeout.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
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
        Box::pin(self.find_outlet_in(State::On, State::Off))
    }

    fn check(&self, _: bool) -> BoxFuture<'_, Result<State, Problem>> {
        Box::pin(with_timeout(
            READ_TIMEOUT,
            self.find_outlet_in(State::Off, State::On),
        ))
    }

    fn switch(&self, to: State) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async move {
            let action = if to == State::On { "on" } else { "off" };
            let may_suspend = self
                .known
                .is_some_and(|known| known.off == OffMeans::OrSuspended);
            for input in &self.inputs {
                let run = self.run(action, input).await?;
                if run.code != Some(0) {
                    return Err(self.failure(&run));
                }
                // An agent that finds the machine suspended sends no command, and succeeds.
                if may_suspend && to == State::Off && !run.output.contains("Powered OFF") {
                    let message = "the machine was off or suspended already";
                    return Err(Problem::new("AlreadyOff", message));
                }
            }
            Ok(())
        })
    }
}
