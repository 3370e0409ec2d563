//! Checks that docs/reference/cli.md shows the current `--help` of every command.

use std::fmt::Write;

use crate::commands;

/// The width of the help on the page.
const COLUMNS: usize = 100;

#[test]
fn the_reference_page_shows_the_help() {
    let mut command = commands::command(false).term_width(COLUMNS);
    command.build();
    let mut page = String::new();
    for command in command.get_subcommands_mut() {
        if command.get_name() != "help" {
            let name = command.get_name().to_owned();
            let help = command.render_help().to_string();
            let help: Vec<_> = help.trim_end().lines().map(str::trim_end).collect();
            let help = help.join("\n");
            writeln!(page, "## swimlet {name}\n\n```text\n{help}\n```\n").unwrap();
        }
    }
    swimlet_pages::check_generated("docs/reference/cli.md", page.trim_end_matches('\n'));
}
