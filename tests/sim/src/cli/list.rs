//! `swimlet-sim list`.

use std::path::{Path, PathBuf};

use super::output::print_line;
use super::run::{BUILT_IN_DIR, read};
use super::{CliError, Status, args};

pub(super) fn list(args: &args::List) -> Result<Status, CliError> {
    let folder = args.folder.clone().unwrap_or_else(|| BUILT_IN_DIR.into());
    for path in files(&folder)? {
        let scenario = read(&path)?.scenario;
        let numbers: Vec<_> = scenario.numbers.iter().map(u8::to_string).collect();
        let numbers = if numbers.is_empty() {
            String::new()
        } else {
            format!(" [{}]", numbers.join(", "))
        };
        print_line(&format!(
            "{}{numbers}\n    {}",
            scenario.name,
            scenario.shows.trim()
        ))?;
    }
    Ok(Status::Passed)
}

/// Returns the scenario files in a directory, sorted by name.
fn files(folder: &Path) -> Result<Vec<PathBuf>, CliError> {
    let input_error =
        |error: std::io::Error| CliError::Input(format!("{}: {error}", folder.display()));
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(input_error)? {
        let path = entry.map_err(input_error)?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == "toml")
        {
            files.push(path);
        }
    }
    files.sort_unstable();
    Ok(files)
}
