//! Terminal output: wrapped at 80 columns, coloured only on a terminal, and with control characters
//! in untrusted text escaped.

use std::fmt::Write as _;
use std::time::Duration;

use anstyle::{AnsiColor, Style};

use crate::caller;

const WIDTH: usize = 80;
/// The column at which the text of a labelled row starts.
const INDENT: usize = 13;
/// The lines that a terminal shows at least, besides its prompt.
const SCREEN_LINES: usize = 23;
/// Stands for the spaces in a command while its text is wrapped, so that the command can be copied.
const NO_BREAK: &str = "\u{a0}";

/// The style of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tone {
    /// Unstyled.
    Plain,
    /// Green, for a healthy state.
    Good,
    /// Yellow, for a warning.
    Warning,
    /// Red, for a failure.
    Bad,
    /// Bold, for a heading.
    Head,
}

/// A buffer of formatted output.
#[derive(Debug, Default)]
pub(super) struct Page(String);

impl Page {
    /// Adds a heading, after an empty line unless it is the first.
    pub(super) fn heading(&mut self, text: &str) {
        if !self.0.is_empty() {
            self.0.push('\n');
        }
        self.line("", text, "", Tone::Head);
    }

    /// Adds `label  text`, wrapped with a hanging indent.
    pub(super) fn row(&mut self, label: &str, text: &str, tone: Tone) {
        let label = format!("{:<width$}", sanitize(label), width = INDENT - 1);
        self.line(&format!("{label} "), text, &" ".repeat(INDENT), tone);
    }

    /// Adds a list item.
    pub(super) fn bullet(&mut self, text: &str) {
        self.line("  - ", text, "    ", Tone::Plain);
    }

    /// Adds a paragraph after an empty line.
    pub(super) fn paragraph(&mut self, text: &str) {
        self.0.push('\n');
        self.line("", text, "", Tone::Plain);
    }

    /// Adds a command. It is never wrapped, so that it can be copied.
    pub(super) fn command(&mut self, command: &str) {
        let _ = writeln!(
            self.0,
            "{}{}",
            " ".repeat(INDENT),
            sanitize(&caller::command(command))
        );
    }

    /// Adds a table whose first row is the header. Only the last column wraps.
    pub(super) fn table<const N: usize>(&mut self, rows: &[[String; N]]) {
        self.table_within(rows, WIDTH);
    }

    /// Adds a table with one line for each row, however long.
    pub(super) fn wide_table<const N: usize>(&mut self, rows: &[[String; N]]) {
        self.table_within(rows, u16::MAX.into());
    }

    fn table_within<const N: usize>(&mut self, rows: &[[String; N]], columns: usize) {
        let rows: Vec<[String; N]> = rows
            .iter()
            .map(|row| row.each_ref().map(|cell| sanitize(cell)))
            .collect();
        let width = |column: usize| {
            let cells = rows
                .iter()
                .map(|row| textwrap::core::display_width(&row[column]));
            cells.max().unwrap_or_default()
        };
        let widths: [usize; N] = std::array::from_fn(width);
        for (index, row) in rows.iter().enumerate() {
            let mut line = String::from("  ");
            for (cell, width) in row.iter().zip(widths).take(N - 1) {
                let gap = width - textwrap::core::display_width(cell) + 2;
                let _ = write!(line, "{cell}{}", " ".repeat(gap));
            }
            let indent = " ".repeat(textwrap::core::display_width(&line));
            let tone = if index == 0 { Tone::Head } else { Tone::Plain };
            self.wrap(&line, &row[N - 1], &indent, tone, columns);
        }
    }

    pub(super) fn fits_screen(&self) -> bool {
        self.0.lines().count() <= SCREEN_LINES
    }

    /// Returns the text with its styles, for the fuzz targets.
    #[cfg(feature = "test-hooks")]
    pub(super) fn into_text(self) -> String {
        self.0
    }

    /// Prints to standard output, without styles unless that is a terminal.
    pub(super) fn print(self) {
        use std::io::Write as _;
        // A reader such as `head` may close the pipe early.
        drop(anstream::stdout().write_all(self.0.as_bytes()));
    }

    /// Prints to standard error, so that standard output has only JSON.
    pub(super) fn print_to_stderr(self) {
        swimlet_process::say(&self.0);
    }

    /// Returns the text without styles.
    pub(super) fn plain(&self) -> String {
        anstream::adapter::strip_str(&self.0).to_string()
    }

    fn line(&mut self, first: &str, text: &str, rest: &str, tone: Tone) {
        self.wrap(first, text, rest, tone, WIDTH);
    }

    fn wrap(&mut self, first: &str, text: &str, rest: &str, tone: Tone, columns: usize) {
        let style = tone.style();
        let options = textwrap::Options::new(columns)
            // Do not split node names at hyphens, because operators copy them.
            .word_splitter(textwrap::WordSplitter::NoHyphenation)
            .break_words(false)
            .initial_indent(first)
            .subsequent_indent(rest);
        for line in textwrap::wrap(&sanitize(&caller::in_text(text, NO_BREAK)), options) {
            let line = line.trim_end().replace(NO_BREAK, " ");
            let _ = writeln!(self.0, "{style}{line}{style:#}");
        }
    }
}

impl Tone {
    const fn style(self) -> Style {
        match self {
            Self::Plain => Style::new(),
            Self::Good => AnsiColor::Green.on_default(),
            Self::Warning => AnsiColor::Yellow.on_default(),
            Self::Bad => AnsiColor::Red.on_default(),
            Self::Head => Style::new().bold(),
        }
    }
}

/// Escapes control characters, and the invisible ones that can hide or reorder text.
pub(super) fn sanitize(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        // Bidirectional marks and overrides, and zero-width characters.
        let hidden = matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}');
        if c.is_control() || hidden {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Formats a duration in one unit that fits its size.
pub(super) fn age(ms: u64) -> String {
    let duration = Duration::from_millis(ms);
    let seconds = duration.as_secs();
    match seconds {
        0..10 => format!("{:.1} s", duration.as_secs_f64()),
        10..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Like [`age`], for a `Duration`.
pub(super) fn span(duration: Duration) -> String {
    age(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

/// Converts a length to the integer type of the `/v1` responses.
pub(super) fn as_u64(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

/// `1 node`, `2 nodes`.
pub(super) fn count(number: u64, what: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {what}{plural}")
}

/// Returns the name in a Node's reference, such as `node/NAME` from `kubectl get -o name`.
pub(crate) fn node_name(text: &str) -> &str {
    match text.split_once('/') {
        Some(("node" | "nodes" | "no", name)) => name,
        _ => text,
    }
}

/// Returns the argument `node`, whose values are strings. The commands report an invalid name themselves.
pub(crate) fn node_argument() -> clap::Arg {
    let name = |text: &str| Ok::<_, std::convert::Infallible>(node_name(text).to_owned());
    clap::Arg::new("node").value_name("NODE").value_parser(name)
}

pub(crate) fn parse_duration(text: &str) -> Result<jiff::SignedDuration, &'static str> {
    let days = jiff::SpanRelativeTo::days_are_24_hours();
    let duration = text
        .parse::<jiff::Span>()
        .and_then(|span| span.to_duration(days));
    let duration = duration.ok().filter(|duration| duration.as_secs() > 0);
    duration.ok_or("expected a duration of 1s or more, such as 30m, 1h or 2d")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_command_is_never_wrapped() {
        for padding in 0..WIDTH {
            let mut page = Page::default();
            let text = format!("{}Run `swimlet resume --node a` now.", "x ".repeat(padding));
            page.row("", &text, Tone::Bad);
            assert!(
                page.plain().contains("`swimlet resume --node a`"),
                "{page:?}"
            );
        }
    }

    /// A Node's condition, an Event or an annotation may contain terminal escape sequences.
    #[test]
    fn control_and_bidi_characters_are_escaped() {
        assert_eq!(
            sanitize("a\u{1b}[2Jb\r\n\u{202e}c"),
            "a\\u{1b}[2Jb\\r\\n\\u{202e}c"
        );
        assert_eq!(sanitize("Zürich, 東京"), "Zürich, 東京");
        let mut page = Page::default();
        page.row("\u{7}", "\u{9b}31m", Tone::Plain);
        assert!(
            page.0.chars().all(|c| c == '\n' || !c.is_control()),
            "{page:?}"
        );
    }

    #[test]
    fn no_line_is_wider_than_eighty_columns() {
        let mut page = Page::default();
        let long = "a silent node and its kubelet ".repeat(20);
        page.row("Because", &long, Tone::Plain);
        page.bullet(&long);
        page.table(&[
            ["NODE".into(), "WHY".into()],
            ["node-1".into(), long.clone()],
            ["node-10000".into(), "short".into()],
        ]);
        for line in page.0.lines() {
            let line = anstream::adapter::strip_str(line).to_string();
            assert!(line.chars().count() <= WIDTH, "{line:?}");
        }
        assert!(page.0.contains("node-10000  short"), "{}", page.0);
    }

    #[test]
    fn ages_use_a_unit_that_fits_their_size() {
        let ages = [900, 59_000, 300_000, 10_000_000, 900_000_000].map(age);
        assert_eq!(ages, ["0.9 s", "59 s", "5 min", "2 h", "10 days"]);
    }

    /// Operators copy node names, so a name that does not fit moves to the next line whole.
    #[test]
    fn node_names_are_not_split_at_hyphens() {
        let name = "ip-10-0-12-34.eu-west-1.compute.internal";
        // Leaves room for half of the name on the first line.
        let filler = "x".repeat(WIDTH - INDENT - name.len() / 2);
        let mut page = Page::default();
        page.row("Because", &format!("{filler} {name}"), Tone::Plain);
        let text = page.plain();
        assert_eq!(text.lines().nth(1).map(str::trim), Some(name), "{text}");
    }
}
