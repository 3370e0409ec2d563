//! Completions for shells and man pages, made of the same table of flags as `--help`.

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Arg, ArgMatches, Command, value_parser};
use clap_complete::Shell;

use swimlet_process::print_text;

/// The commands that print or write them.
pub(crate) fn commands() -> [Command; 2] {
    [
        Command::new("completions")
            .about("Print a shell completion script")
            .after_help("bash: source <(swimlet completions bash)")
            .arg(
                Arg::new("shell")
                    .value_name("SHELL")
                    .required(true)
                    .value_parser(value_parser!(Shell))
                    .help("Shell to generate completions for"),
            ),
        Command::new("man")
            .about("Write a man page for each command to a directory")
            .after_help("View them with: man ./swimlet.1")
            .arg(
                Arg::new("folder")
                    .value_name("FOLDER")
                    .required(true)
                    .value_parser(value_parser!(PathBuf))
                    .help("An existing directory; pages with the same names are overwritten"),
            ),
    ]
}

/// Prints the completions that `flags` ask for, of the whole `command`.
pub(crate) fn complete(mut command: Command, flags: &ArgMatches) {
    let Some(shell) = flags.get_one::<Shell>("shell") else {
        return;
    };
    let name = command.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(*shell, &mut command, name, &mut script);
    print_text(&String::from_utf8_lossy(&script));
}

/// Writes the man pages of `command` where `flags` say.
pub(crate) fn write_man(command: Command, flags: &ArgMatches) -> anyhow::Result<()> {
    let folder = flags.get_one::<PathBuf>("folder").map(PathBuf::as_path);
    let folder = folder.unwrap_or(Path::new("."));
    clap_mangen::generate_to(command, folder)
        .with_context(|| format!("cannot write man pages to {}", folder.display()))
}

#[cfg(test)]
mod tests;
