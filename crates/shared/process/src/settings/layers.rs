//! Where each setting's text comes from, and everything that is wrong with it.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use clap::ArgMatches;

use super::table::{For, Setting, of_cleaner, of_probe, of_role};

/// The text of every setting of a role, with where it was found.
pub struct Layers {
    role: For,
    found: BTreeMap<&'static str, Found>,
}

/// Everything that is wrong with a configuration.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Errors(Vec<String>);

struct Found {
    text: String,
    source: String,
}

impl Layers {
    /// Collects the settings of `role` from flags, environment, file and defaults.
    ///
    /// An unreadable file or an unknown key is added to `errors`. The remaining settings are still
    /// returned, so that one message reports their errors too.
    pub fn collect(
        role: For,
        flags: &ArgMatches,
        environment: impl Fn(&str) -> Option<String>,
        errors: &mut Errors,
    ) -> Self {
        Self::collect_settings(role, &of_role(role), flags, environment, errors)
    }

    /// Like [`Self::collect`], for a network probe. Its [role](Self::role) is that of an agent.
    pub fn collect_for_probe(
        flags: &ArgMatches,
        environment: impl Fn(&str) -> Option<String>,
        errors: &mut Errors,
    ) -> Self {
        Self::collect_settings(For::Agent, &of_probe(), flags, environment, errors)
    }

    /// Like [`Self::collect_for_probe`], for a connection cleaner.
    pub fn collect_for_cleaner(
        flags: &ArgMatches,
        environment: impl Fn(&str) -> Option<String>,
        errors: &mut Errors,
    ) -> Self {
        Self::collect_settings(For::Agent, &of_cleaner(), flags, environment, errors)
    }

    fn collect_settings(
        role: For,
        settings: &[&Setting],
        flags: &ArgMatches,
        environment: impl Fn(&str) -> Option<String>,
        errors: &mut Errors,
    ) -> Self {
        let path = flags
            .get_one::<String>("config")
            .cloned()
            .or_else(|| environment("SWIMLET_CONFIG"));
        let file = path.map_or_else(BTreeMap::new, |path| {
            read_file(Path::new(&path), settings, errors)
        });
        let flag = |key: &str| {
            let values: Vec<_> = flags.get_many::<String>(key)?.cloned().collect();
            Some(values.join("\n"))
        };
        Self::merge(role, settings, flag, environment, file)
    }

    /// Collects the settings of `role` from the text of a settings file and the defaults.
    pub fn of_file(role: For, text: &str, errors: &mut Errors) -> Self {
        let settings = of_role(role);
        let file = parse_file("settings.yaml", text, &settings, errors);
        Self::merge(role, &settings, |_| None, |_| None, file)
    }

    fn merge(
        role: For,
        settings: &[&Setting],
        flag: impl Fn(&str) -> Option<String>,
        environment: impl Fn(&str) -> Option<String>,
        mut file: InFile,
    ) -> Self {
        let mut found = BTreeMap::new();
        for setting in settings {
            let env = setting.env();
            let flag = flag(setting.key).map(|text| (text, format!("--{}", setting.key)));
            let value = flag
                .or_else(|| environment(&env).map(|text| (text, env)))
                .or_else(|| file.remove(setting.key))
                .or_else(|| {
                    let text = setting.default?.to_owned();
                    Some((text, "default".to_owned()))
                });
            if let Some((text, source)) = value {
                found.insert(setting.key, Found { text, source });
            }
        }
        Self { role, found }
    }

    /// The role these settings are for.
    pub const fn role(&self) -> For {
        self.role
    }

    /// Every setting with its text and source, for `/v1/status`.
    pub fn shown(&self) -> impl Iterator<Item = (&'static str, &str, &str)> {
        self.found
            .iter()
            .map(|(key, found)| (*key, found.text.as_str(), found.source.as_str()))
    }

    /// A setting that must be there.
    pub fn required<T>(&self, key: &'static str, errors: &mut Errors) -> Option<T>
    where
        T: FromStr<Err: fmt::Display>,
    {
        if self.text(key).is_none() {
            errors.add(format!("{key} is required"));
        }
        self.optional(key, errors)
    }

    /// A setting that may be absent or empty.
    pub fn optional<T>(&self, key: &'static str, errors: &mut Errors) -> Option<T>
    where
        T: FromStr<Err: fmt::Display>,
    {
        self.parse(key, self.text(key)?, errors)
    }

    /// A setting whose empty text is a value.
    pub fn plain<T>(&self, key: &'static str, errors: &mut Errors) -> Option<T>
    where
        T: FromStr<Err: fmt::Display>,
    {
        let text = self.found.get(key).map_or("", |found| &found.text);
        self.parse(key, text, errors)
    }

    /// A comma-separated setting; empty if it is absent.
    pub fn list<T>(&self, key: &'static str, errors: &mut Errors) -> Vec<T>
    where
        T: FromStr<Err: fmt::Display>,
    {
        self.text(key)
            .unwrap_or_default()
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty())
            .filter_map(|item| self.parse(key, item, errors))
            .collect()
    }

    /// The values of a repeatable flag; empty if it is absent.
    pub fn repeated(&self, key: &str) -> Vec<String> {
        let lines = self.text(key).unwrap_or_default().lines();
        lines.map(str::to_owned).collect()
    }

    /// Whether the setting has a non-empty value.
    pub fn is_set(&self, key: &str) -> bool {
        self.text(key).is_some()
    }

    fn text(&self, key: &str) -> Option<&str> {
        let text = self.found.get(key)?.text.trim();
        (!text.is_empty()).then_some(text)
    }

    fn parse<T>(&self, key: &str, text: &str, errors: &mut Errors) -> Option<T>
    where
        T: FromStr<Err: fmt::Display>,
    {
        match text.parse() {
            Ok(value) => Some(value),
            Err(error) => {
                let source = self.found.get(key).map_or("default", |f| &f.source);
                errors.add(format!("{key} = {text:?} (from {source}): {error}"));
                None
            }
        }
    }
}

impl Errors {
    /// Adds one error.
    pub fn add(&mut self, error: String) {
        self.0.push(error);
    }

    /// How many were found.
    pub const fn count(&self) -> usize {
        self.0.len()
    }

    /// Whether nothing is wrong.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Errors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = if self.0.len() == 1 { "" } else { "s" };
        writeln!(f, "the configuration has {} error{plural}:", self.0.len())?;
        self.0
            .iter()
            .try_for_each(|error| writeln!(f, "  - {error}"))
    }
}

/// Text and source of each setting in a file.
type InFile = BTreeMap<&'static str, (String, String)>;

fn read_file(path: &Path, settings: &[&Setting], errors: &mut Errors) -> InFile {
    let shown = path.display().to_string();
    match std::fs::read_to_string(path) {
        Ok(text) => parse_file(&shown, &text, settings, errors),
        Err(error) => {
            errors.add(format!("cannot read file {shown}: {error}"));
            InFile::new()
        }
    }
}

fn parse_file(shown: &str, text: &str, settings: &[&Setting], errors: &mut Errors) -> InFile {
    let parsed: BTreeMap<String, Value> = match serde_saphyr::from_str(text) {
        Ok(parsed) => parsed,
        Err(error) => {
            // The lines around the error may hold a credential, if this is the wrong file.
            let error = error.without_snippet();
            errors.add(format!(
                "file {shown} is not a YAML mapping of settings: {error}"
            ));
            return BTreeMap::new();
        }
    };
    let mut known = BTreeMap::new();
    for (key, value) in parsed {
        match settings.iter().find(|setting| setting.key == key) {
            Some(setting) => {
                let text = value.into_text(if setting.repeats() { "\n" } else { "," });
                known.insert(setting.key, (text, format!("file {shown}")));
            }
            None => errors.add(format!("file {shown} has an unknown key {key:?}")),
        }
    }
    known
}

/// A value in the file: a scalar, or a list where the flag takes commas or repeats.
#[derive(serde::Deserialize)]
#[serde(untagged)]
enum Value {
    Bool(bool),
    Integer(i64),
    Text(String),
    List(Vec<String>),
}

impl Value {
    fn into_text(self, separator: &str) -> String {
        match self {
            Self::Bool(value) => value.to_string(),
            Self::Integer(value) => value.to_string(),
            Self::Text(value) => value,
            Self::List(values) => values.join(separator),
        }
    }
}
