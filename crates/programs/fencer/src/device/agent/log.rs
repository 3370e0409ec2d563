//! Reads an agent's standard error, which may contain credentials.

use std::path::Path;

use crate::device::{LOGIN_FAILED, UNAUTHORIZED};

/// What `ipmitool -v` and net-snmp print if the device rejects the account.
const REJECTED: [&str; 5] = [
    "RAKP 2 HMAC is invalid",
    "unauthorized name",
    "Invalid user name",
    "Authentication failure",
    "Unknown user name",
];
/// What agents print for a rejected account, and for some other failures too.
const MAYBE_REJECTED: [&str; 5] = [
    "Unable to connect/login",
    "Unable to get PowerState",
    "Activate Session",
    // `fence_redfish` takes the body of a 401 for the list of systems.
    "KeyError: 'Members'",
    "send_get_request",
];
/// The length of an excerpt, in characters. A policy's status lists up to 500.
const EXCERPT_MAX: usize = 300;
/// Shorter parts of a secret say little about it, and are common in ordinary text.
const FRAGMENT_MIN: usize = 4;

/// Returns the reason of a failed run.
pub(super) fn reason(program: &Path, log: &str) -> &'static str {
    // This agent can exit without any output after a 401.
    let is_silent_redfish = program.ends_with("fence_redfish") && log.trim().is_empty();
    let contains_any = |signs: &[&str]| signs.iter().any(|sign| log.contains(sign));
    if contains_any(&REJECTED) {
        UNAUTHORIZED
    } else if contains_any(&MAYBE_REJECTED) || is_silent_redfish {
        LOGIN_FAILED
    } else {
        "AgentFailed"
    }
}

/// Returns whether an SNMP device answered that it has no such outlet.
pub(super) fn has_no_such_outlet(log: &str) -> bool {
    log.contains("No Such Instance") || log.contains("No Such Object")
}

/// Returns the agent's errors, or else its last line, without time stamps and without `secrets`.
pub(super) fn excerpt(log: &str, secrets: &[String]) -> String {
    let lines = || log.lines().map(str::trim).filter(|line| !line.is_empty());
    let mut errors = Vec::new();
    for line in lines() {
        let logged = line.split_once(" ERROR: ").map(|(_, text)| text);
        let error = logged.or(line.starts_with("Error").then_some(line));
        errors.extend(
            error.filter(|error| !error.starts_with("Please use") && !errors.contains(error)),
        );
    }
    if errors.is_empty() {
        errors.extend(lines().next_back());
    }
    let redacted: Vec<_> = errors.iter().map(|error| redact(error, secrets)).collect();
    let text = redacted.join("; ");
    let printable = text.chars().filter(|c| !c.is_control());
    printable.take(EXCERPT_MAX).collect()
}

/// Hides each secret. Quoting and URL encoding change only punctuation, so the runs of letters and
/// digits in a secret are hidden too.
fn redact(line: &str, secrets: &[String]) -> String {
    let mut hidden = vec![false; line.len()];
    for secret in secrets.iter().filter(|secret| !secret.is_empty()) {
        let fragments = secret.split(|c: char| !c.is_ascii_alphanumeric());
        let fragments = fragments.filter(|fragment| fragment.len() >= FRAGMENT_MIN);
        for (start, found) in fragments
            .chain([&**secret])
            .flat_map(|fragment| line.match_indices(fragment))
        {
            hidden[start..start + found.len()].fill(true);
        }
    }
    let mut text = String::new();
    for (index, c) in line.char_indices() {
        if !hidden[index] {
            text.push(c);
        } else if index == 0 || !hidden[index - 1] {
            text.push_str("***");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_that_may_be_a_rejected_login_pauses_logins() {
        let redfish = Path::new("/usr/sbin/fence_redfish");
        for log in ["KeyError: 'Members'\n", "Failed: send_get_request: x", "\n"] {
            assert_eq!(reason(redfish, log), LOGIN_FAILED, "{log}");
        }
        assert_eq!(reason(redfish, "Failed: Timed out"), "AgentFailed");
        assert_eq!(reason(Path::new("fence_other"), ""), "AgentFailed");
    }

    #[test]
    fn an_excerpt_has_the_errors_and_no_form_of_a_secret() {
        let log = "2026-01-01 12:00:00,001 DEBUG: snmpget -c 'tiger'\n\
            2026-01-01 12:00:00,002 ERROR: Cannot run -c 'tiger'\\''s lily' at u:tiger%27s%20lily@h\n\n\
            2026-01-01 12:00:00,003 ERROR: Please use '-h' for usage\n\
            Error: no session for é\u{1b}\n";
        let secrets = ["tiger's lily", "é", ""].map(str::to_owned);
        assert_eq!(
            excerpt(log, &secrets),
            "Cannot run -c '***'\\''s ***' at u:***%27s%20***@h; Error: no session for ***"
        );
        let traceback = "Traceback:\n  File \"x\"\nImportError: no module\n";
        assert_eq!(excerpt(traceback, &[]), "ImportError: no module");
    }
}
