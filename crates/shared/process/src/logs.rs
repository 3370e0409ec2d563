//! Structured logs on standard error.

use std::str::FromStr;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};

/// The output format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Human-readable text.
    Text,
    /// One JSON object a line.
    Json,
}

/// Which lines are written: a level, or a filter by target as `tracing` has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Level(String);

/// Why a text is no log setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogSettingError {
    /// An unknown format.
    #[error("invalid log format {0:?}; use text or json")]
    Format(String),
    /// An unknown level or a malformed filter.
    #[error(
        "invalid log level {0:?}; use error, warn, info, debug, trace, or a filter such as \
         info,swimlet_mesh=debug"
    )]
    Level(String),
}

/// Starts logging for this process.
///
/// # Errors
/// If logging was started before.
pub fn start(format: Format, level: &Level) -> Result<(), TryInitError> {
    let builder = tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(&level.0))
        .with_writer(std::io::stderr);
    match format {
        Format::Text => builder.with_ansi(false).finish().try_init(),
        Format::Json => builder.json().flatten_event(true).finish().try_init(),
    }
}

impl FromStr for Format {
    type Err = LogSettingError;

    fn from_str(text: &str) -> Result<Self, LogSettingError> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            other => Err(LogSettingError::Format(other.to_owned())),
        }
    }
}

impl FromStr for Level {
    type Err = LogSettingError;

    fn from_str(text: &str) -> Result<Self, LogSettingError> {
        match EnvFilter::try_new(text) {
            Ok(_) if !text.is_empty() => Ok(Self(with_current_targets(text))),
            _ => Err(LogSettingError::Level(text.to_owned())),
        }
    }
}

/// Translates the targets of version 0.1, whose modules are now crates, so that its filters still work.
fn with_current_targets(filter: &str) -> String {
    const MOVED: [(&str, &[&str]); 6] = [
        ("swimlet::agent", &["swimlet_agent"]),
        ("swimlet::aggregator", &["swimlet_aggregator"]),
        ("swimlet::member", &["swimlet_member"]),
        ("swimlet::process", &["swimlet_process::supervisor"]),
        ("swimlet::enrol::agent", &["swimlet_agent::enrol"]),
        (
            "swimlet::enrol",
            &["swimlet_agent::enrol", "swimlet_aggregator::enrol"],
        ),
    ];
    let translate = |directive: &str| {
        let moved = MOVED.iter().find_map(|(old, new)| {
            let rest = directive.strip_prefix(old)?;
            Some(new.iter().map(|new| format!("{new}{rest}")).collect())
        });
        moved.unwrap_or_else(|| vec![directive.to_owned()])
    };
    let directives: Vec<String> = filter.split(',').flat_map(translate).collect();
    directives.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_parsed_or_explained() {
        assert_eq!("json".parse(), Ok(Format::Json));
        assert!(
            "xml"
                .parse::<Format>()
                .unwrap_err()
                .to_string()
                .contains("xml")
        );
        assert!("info,swimlet_mesh=debug".parse::<Level>().is_ok());
        assert!("loud=very=much".parse::<Level>().is_err());
    }

    #[test]
    fn filters_with_the_targets_of_the_first_release_still_apply() {
        let old: Level = "warn,swimlet::member::log=debug,swimlet::enrol=trace"
            .parse()
            .unwrap();
        let new = "warn,swimlet_member::log=debug,swimlet_agent::enrol=trace,swimlet_aggregator::enrol=trace";
        assert_eq!(old.0, new);
    }
}
