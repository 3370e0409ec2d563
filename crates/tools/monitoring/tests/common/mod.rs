//! The project's own files, as tests read them.

use std::path::{Path, PathBuf};

/// The repository.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// The text of a file, by its path from the root.
pub(crate) fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Lists every file below a folder by its path from the root, except hidden files and build output.
pub(crate) fn files(below: &Path) -> Vec<PathBuf> {
    let entries = root().join(below).read_dir().unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
    names.retain(|name| name != "target" && !name.as_encoded_bytes().starts_with(b"."));
    names.sort();
    let paths = names.into_iter().map(|name| below.join(name));
    let below = |path: PathBuf| {
        if root().join(&path).is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    };
    paths.flat_map(below).collect()
}

/// Every Markdown page, with its text.
pub(crate) fn pages() -> Vec<(String, String)> {
    let files = files(Path::new("")).into_iter();
    let pages = files.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    pages
        .map(|path| (path.display().to_string(), read(&path)))
        .collect()
}

/// Returns whether a page is a historical record, which may mention things that no longer exist.
pub(crate) fn is_history(page: &str) -> bool {
    page.starts_with("docs/adr/") || page == "CHANGELOG.md"
}
