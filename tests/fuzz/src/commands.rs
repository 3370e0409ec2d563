//! Checks of the settings parser and of what the client commands print.

use swimlet_agent::AgentConfig;
use swimlet_aggregator::AggregatorConfig;
use swimlet_process::{Layers, SettingErrors, SettingsFor};

/// Parses a settings file for each role.
///
/// # Panics
/// If the file is rejected without an error message.
pub(crate) fn settings(file: &str) {
    for role in [SettingsFor::Agent, SettingsFor::Aggregator] {
        let mut errors = SettingErrors::default();
        let layers = Layers::of_file(role, file, &mut errors);
        let refused = match role {
            SettingsFor::Aggregator => AggregatorConfig::parse(&layers, errors).err(),
            _ => AgentConfig::parse(&layers, errors).err(),
        };
        assert!(refused.is_none_or(|errors| !errors.is_empty()));
    }
}

/// Renders an aggregator's response as `swimlet status` and `swimlet explain` do.
///
/// # Panics
/// If the output has a control sequence other than a newline or a colour.
pub(crate) fn shown(answer: &[u8]) {
    for page in swimlet_cli::pages(answer) {
        assert!(is_harmless(&page), "{page:?}");
    }
}

/// Whether the only control sequences in `page` are newlines and colours, which swimlet prints itself.
fn is_harmless(page: &str) -> bool {
    let is_colour = |code: &str| {
        let end = code.trim_start_matches(|c: char| c == '[' || c == ';' || c.is_ascii_digit());
        end.starts_with('m')
    };
    page.split('\u{1b}').skip(1).all(is_colour)
        && page
            .chars()
            .all(|c| matches!(c, '\n' | '\u{1b}') || !c.is_control())
}
