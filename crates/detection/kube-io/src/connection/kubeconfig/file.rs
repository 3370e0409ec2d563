//! Reads kubeconfig files as leniently as kubectl, with errors that quote none of their values.
//!
//! As in Go, the last of a repeated key wins, and a null or empty field is unset. Only the entries in
//! use must be complete.

use std::path::{MAIN_SEPARATOR, Path, PathBuf};

use kube::config::{AuthInfo, Cluster};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use serde_saphyr::{DuplicateKeyPolicy, NonFiniteFloatPolicy, Spanned};

use super::Error;

/// Every other scalar of a kubeconfig is a string.
const BOOLEANS: [&str; 4] = [
    "colors",
    "disable-compression",
    "insecure-skip-tls-verify",
    "provideClusterInfo",
];
/// These are relative to their kubeconfig.
const PATHS: [&str; 4] = [
    "certificate-authority",
    "client-certificate",
    "client-key",
    "tokenFile",
];

/// The documents of some files, in order of precedence.
pub(super) struct Files(Vec<(PathBuf, Document)>);

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Document {
    current_context: Option<String>,
    clusters: Entries,
    contexts: Entries,
    users: Entries,
}

type Entries = Option<Vec<Spanned<Value>>>;

#[derive(Deserialize)]
pub(super) struct Context {
    pub(super) cluster: Option<String>,
    pub(super) user: Option<String>,
    pub(super) namespace: Option<String>,
}

impl Files {
    pub(super) fn read(paths: &[PathBuf]) -> Result<Self, Error> {
        let mut documents = Vec::new();
        for path in paths {
            documents.extend(parse(path)?.into_iter().map(|it| (path.clone(), it)));
        }
        Ok(Self(documents))
    }

    pub(super) fn current_context(&self) -> Option<String> {
        let names = self.0.iter().flat_map(|(_, it)| it.current_context.clone());
        names.into_iter().find(|name| !name.is_empty())
    }

    pub(super) fn context(&self, name: &str) -> Result<Option<Context>, Error> {
        self.entry("context", name, |document| &document.contexts)
    }

    pub(super) fn cluster(&self, name: &str) -> Result<Option<Cluster>, Error> {
        self.entry("cluster", name, |document| &document.clusters)
    }

    pub(super) fn user(&self, name: &str) -> Result<Option<AuthInfo>, Error> {
        self.entry("user", name, |document| &document.users)
    }

    /// Returns the first entry with this name.
    fn entry<T: DeserializeOwned>(
        &self,
        kind: &str,
        name: &str,
        list: impl Fn(&Document) -> &Entries,
    ) -> Result<Option<T>, Error> {
        for (path, document) in &self.0 {
            for spanned in list(document).iter().flatten() {
                let mut entry = spanned.value.clone();
                restore_booleans(&mut entry);
                normalize("", &mut entry, path.parent().unwrap_or(path));
                if entry["name"].as_str().unwrap_or_default() != name {
                    continue;
                }
                let fields = entry.get(kind).cloned().unwrap_or(json!({}));
                return T::deserialize(&fields).map(Some).map_err(|_| {
                    let is_invalid = |(key, value): &(&String, &Value)| {
                        T::deserialize(json!({ *key: value })).is_err()
                    };
                    let field = fields.as_object().into_iter().flatten().find(is_invalid);
                    let field = field.map_or(kind, |(key, _)| key);
                    let (path, line) = (path.display(), spanned.referenced.line());
                    Error::Invalid(format!(
                        "{path}, line {line}: the {kind} {name:?} has an invalid field `{field}`"
                    ))
                });
            }
        }
        Ok(None)
    }
}

/// Returns a file's YAML documents, for a caller that changes them and writes them back.
///
/// # Errors
/// If the file is unreadable or not YAML.
pub fn documents(path: &Path) -> Result<Vec<Value>, Error> {
    let mut documents = parse(path)?;
    documents.iter_mut().for_each(restore_booleans);
    Ok(documents)
}

fn parse<T: DeserializeOwned>(path: &Path) -> Result<Vec<T>, Error> {
    let bytes = std::fs::read(path).map_err(|error| Error::Read(path.to_owned(), error))?;
    let options = serde_saphyr::options! {
        duplicate_keys: DuplicateKeyPolicy::LastWins,
        // Otherwise some strings that kubectl writes without quotes would change, such as `oN`.
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        allow_numeric_underscores: false,
        non_finite_float_policy: NonFiniteFloatPolicy::AsString,
    };
    // The reader also decodes UTF-16, which PowerShell writes.
    let mut reader = bytes.as_slice();
    let documents = serde_saphyr::read_with_options(&mut reader, options);
    documents.collect::<Result<_, _>>().map_err(|error| {
        let place = error.location().map(|at| (at.line(), at.column()));
        let place = place.map(|(line, column)| format!(", line {line}, column {column}"));
        let (path, place) = (path.display(), place.unwrap_or_default());
        Error::Invalid(format!("{path}{place}: not valid YAML for a kubeconfig"))
    })
}

/// Converts YAML 1.1's `yes` and `off` where a boolean belongs.
fn restore_booleans(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(restore_booleans),
        Value::Object(fields) => {
            for (key, value) in fields {
                let text = value.as_str().filter(|_| BOOLEANS.contains(&&**key));
                match text.and_then(|text| serde_saphyr::from_str(text).ok()) {
                    Some(flag) => *value = Value::Bool(flag),
                    None => restore_booleans(value),
                }
            }
        }
        _ => {}
    }
}

/// Brings the value of `key` into the form that kube's types need.
fn normalize(key: &str, value: &mut Value, folder: &Path) {
    match value {
        Value::Object(fields) => {
            // A credential plugin gets an extension as it is.
            fields.retain(|key, value| key == "extension" || !(value.is_null() || value == ""));
            for (key, value) in fields.iter_mut().filter(|(key, _)| *key != "extension") {
                normalize(key, value, folder);
            }
        }
        Value::Array(items) => {
            if key == "extensions" {
                items.retain(|item| item["name"].is_string() && !item["extension"].is_null());
            }
            for item in items {
                normalize("", item, folder);
            }
        }
        Value::String(data) if key.ends_with("-data") => data.retain(|c| !matches!(c, '\r' | '\n')),
        Value::String(path) => {
            let is_program_path = key == "command" && path.contains(['/', MAIN_SEPARATOR]);
            if PATHS.contains(&key) || is_program_path {
                *path = folder.join(&*path).to_string_lossy().into_owned();
            }
        }
        Value::Null => *value = json!(""),
        Value::Bool(_) if BOOLEANS.contains(&key) => {}
        Value::Bool(_) | Value::Number(_) => *value = json!(value.to_string()),
    }
}
