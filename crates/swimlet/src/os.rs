//! What differs between operating systems: signals, the open file limit and private files.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub(crate) use unix::{Signals, create_private, descriptor_limit, raise_descriptor_limit};
#[cfg(windows)]
pub(crate) use windows::{Signals, create_private, descriptor_limit, raise_descriptor_limit};

/// Checks that `subcommand` runs on `os`, a value of [`std::env::consts::OS`].
pub(crate) fn supports(os: &str, subcommand: &str) -> Result<(), String> {
    let systems = match (subcommand, os) {
        (_, "linux") | ("demo", "macos") => return Ok(()),
        ("agent" | "aggregator", _) => "Linux",
        ("demo", _) => "Linux and macOS",
        _ => return Ok(()),
    };
    Err(format!(
        "swimlet: `{subcommand}` runs only on {systems}, and this is {os}; the client commands, \
         such as `status` and `doctor`, work here\n"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_need_linux_and_client_commands_run_anywhere() {
        let refused = |os| {
            let command = crate::cli::command(false);
            let names = command.get_subcommands().map(clap::Command::get_name);
            let names: Vec<_> = names.filter(|name| supports(os, name).is_err()).collect();
            names.join(" ")
        };
        assert_eq!(refused("linux"), "");
        assert_eq!(refused("macos"), "agent aggregator");
        assert_eq!(refused("windows"), "agent aggregator demo");
        let message = supports("macos", "agent").unwrap_err();
        assert!(message.contains("`agent` runs only on Linux, and this is macos"));
    }
}
