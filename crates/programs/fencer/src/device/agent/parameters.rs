//! Checks an agent's parameters, and turns them into its input.

use super::table::Transport;
use crate::device::Problem;

/// Parameters that choose the action, turn a failure or a closed network into `off`, write a file
/// or run a program.
const FORBIDDEN: [&str; 17] = [
    "action",
    "option",
    "operation",
    "missing_as_off",
    "network_fencing",
    "cookie_file",
    "debug",
    "debug_file",
    "logfile",
    "token_file",
    "exec",
    "openrc",
    "runonfail",
    "runonwarn",
    "sudo",
    "use_sudo",
    "ssh_options",
];
const FORBIDDEN_SUFFIXES: [&str; 2] = ["_path", "_script"];
/// The path of a URL, not of a program.
const API_PATH: &str = "api_path";
/// These are dropped, because the fencer reads the agent's log.
const LOGGING: [&str; 3] = ["quiet", "verbose", "verbose_level"];
/// Parts of parameter names that belong into the Secret, since many users can read a policy.
const SECRET_WORDS: [&str; 3] = ["passw", "secret", "token"];
/// Parameters that no agent pastes into a command line.
const NEVER_PASTED: [&str; 3] = ["cmd_prompt", "command_prompt", "plug_separator"];
/// Parameters that an unknown agent probably pastes, as those for ssh and `ipmitool` do.
const PROBABLY_PASTED: [&str; 11] = [
    "cipher",
    "hexadecimal_kg",
    "identity_file",
    "ip",
    "ipaddr",
    "ipmitool_timeout",
    "ipport",
    "login",
    "target",
    "username",
    "privlvl",
];
/// The characters, besides letters and digits, that a shell leaves in one argument.
const WORD_PUNCTUATION: &str = "._-:,/@%+=[]*^";
/// Each outlet costs one run of the agent, and all runs of a reading share 10 s.
const PLUGS_MAX: usize = 8;

/// Agents treat `-` and `_` alike. Case is ignored too, so that no spelling evades a check.
fn normalize(key: &str) -> String {
    key.replace('-', "_").to_ascii_lowercase()
}

pub(super) fn is_secret(key: &str) -> bool {
    let name = normalize(key);
    SECRET_WORDS.iter().any(|word| name.contains(word))
}

/// Returns one input for each outlet. Several agents would read and switch only the first of a
/// list. Later parameters override earlier ones.
pub(super) fn inputs(
    parameters: &[(&str, &str)],
    transport: Option<Transport>,
) -> Result<Vec<String>, Problem> {
    let (mut input, mut plugs, mut separator) = (String::new(), None, ",");
    for &(key, value) in parameters {
        check_name(key)?;
        if value.chars().any(char::is_control) {
            return Err(invalid(key, "has a control character"));
        }
        match &*normalize(key) {
            "plug" | "port" => plugs = Some((key, value)),
            name if LOGGING.contains(&name) => {}
            name => {
                check_value(key, value, transport)?;
                if name == "plug_separator" {
                    separator = value;
                }
                input.extend([key, "=", value, "\n"]);
            }
        }
    }
    let Some((key, plugs)) = plugs else {
        return Ok(vec![input]);
    };
    let plugs: Vec<_> = plugs.split(separator).map(str::trim).collect();
    // An agent removes quotes around a value or a separator, and would then split differently.
    let is_bad = |plug: &&str| plug.is_empty() || plug.contains('"');
    if plugs.len() > PLUGS_MAX || plugs.iter().any(is_bad) || separator.contains('"') {
        return Err(invalid(key, "must list 1 to 8 outlets, without quotes"));
    }
    let with_plug = |plug: &str| {
        check_value(key, plug, transport)?;
        Ok(format!("{input}{key}={plug}\n"))
    };
    plugs.into_iter().map(with_plug).collect()
}

fn invalid(key: &str, why: &str) -> Problem {
    Problem::misconfigured(format!("the value of {key} {why}"))
}

fn check_name(key: &str) -> Result<(), Problem> {
    let name = normalize(key);
    let is_word = name.starts_with(|c: char| c.is_ascii_lowercase())
        && name
            .chars()
            .all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_' | '.'));
    let has_suffix = name != API_PATH
        && FORBIDDEN_SUFFIXES
            .iter()
            .any(|suffix| name.ends_with(suffix));
    if !is_word || has_suffix || FORBIDDEN.contains(&&*name) {
        return Err(Problem::misconfigured(format!(
            "the parameter {key:?} is not allowed"
        )));
    }
    Ok(())
}

/// Checks that the value reaches the device as one value, and never as an option of a program.
fn check_value(key: &str, value: &str, transport: Option<Transport>) -> Result<(), Problem> {
    let name = normalize(key);
    if is_secret(key) || name == "community" || NEVER_PASTED.contains(&&*name) {
        return Ok(());
    }
    let is_quoted = match transport {
        Some(Transport::Http | Transport::Cloud) => return Ok(()),
        Some(Transport::Snmp) => true,
        Some(Transport::Ipmi) => matches!(&*name, "username" | "login"),
        None if !PROBABLY_PASTED.contains(&&*name) => return Ok(()),
        Some(Transport::Shell) | None => false,
    };
    let is_word = value
        .chars()
        .all(|c| c.is_alphanumeric() || WORD_PUNCTUATION.contains(c));
    if value.trim_start_matches('"').starts_with('-') || !(is_quoted || is_word) {
        return Err(invalid(
            key,
            "must be one word that does not start with -, because the agent may paste it into a \
             command line",
        ));
    }
    Ok(())
}
