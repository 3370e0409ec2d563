//! Text for people: 80 columns, colour only on a terminal, and nothing in it that a terminal
//! would obey but what we put there.

use std::fmt::Write as _;
use std::time::Duration;

use anstyle::{AnsiColor, Style};

/// Widest line.
const WIDTH: usize = 80;
/// Where what follows a label begins.
const INDENT: usize = 13;

/// How a word is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tone {
    /// As it stands.
    Plain,
    /// All is well.
    Good,
    /// Worth a look.
    Odd,
    /// Wrong.
    Bad,
    /// A heading.
    Head,
}

/// A page that grows line by line.
#[derive(Debug, Default)]
pub(super) struct Page(String);

impl Page {
    /// A heading, with an empty line before it unless it is the first.
    pub(super) fn head(&mut self, text: &str) {
        if !self.0.is_empty() {
            self.0.push('\n');
        }
        self.line("", text, "", Tone::Head);
    }

    /// `label  text`, wrapped, with the rest of the text under its beginning.
    pub(super) fn row(&mut self, label: &str, text: &str, tone: Tone) {
        let label = format!("{:<width$}", clean(label), width = INDENT - 1);
        self.line(&format!("{label} "), text, &" ".repeat(INDENT), tone);
    }

    /// A point of a list.
    pub(super) fn point(&mut self, text: &str) {
        self.line("  - ", text, "    ", Tone::Plain);
    }

    /// A paragraph, with an empty line before it.
    pub(super) fn paragraph(&mut self, text: &str) {
        self.0.push('\n');
        self.line("", text, "", Tone::Plain);
    }

    /// A command to be copied: never wrapped.
    pub(super) fn command(&mut self, command: &str) {
        let _ = writeln!(self.0, "{}{}", " ".repeat(INDENT), clean(command));
    }

    /// A table whose columns are as wide as what is in them; the last may be wrapped.
    pub(super) fn table<const N: usize>(&mut self, rows: &[[String; N]]) {
        let rows: Vec<[String; N]> = rows
            .iter()
            .map(|row| row.each_ref().map(|c| clean(c)))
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
            self.line(&line, &row[N - 1], &indent, tone);
        }
    }

    /// What is on it, for the fuzz targets.
    #[cfg(feature = "test-hooks")]
    pub(super) fn into_text(self) -> String {
        self.0
    }

    /// Prints it, without colour where nobody sees it.
    pub(super) fn print(self) {
        use std::io::Write as _;
        // A reader that has seen enough closes the pipe.
        drop(anstream::stdout().write_all(self.0.as_bytes()));
    }

    /// It as it is printed where nobody sees colour.
    #[cfg(test)]
    pub(super) fn plain(&self) -> String {
        anstream::adapter::strip_str(&self.0).to_string()
    }

    fn line(&mut self, first: &str, text: &str, rest: &str, tone: Tone) {
        let style = tone.style();
        let options = textwrap::Options::new(WIDTH)
            // Names of nodes have hyphens, and people copy them.
            .word_splitter(textwrap::WordSplitter::NoHyphenation)
            .initial_indent(first)
            .subsequent_indent(rest);
        for line in textwrap::wrap(&clean(text), options) {
            let line = line.trim_end();
            let _ = writeln!(self.0, "{style}{line}{style:#}");
        }
    }
}

impl Tone {
    const fn style(self) -> Style {
        match self {
            Self::Plain => Style::new(),
            Self::Good => AnsiColor::Green.on_default(),
            Self::Odd => AnsiColor::Yellow.on_default(),
            Self::Bad => AnsiColor::Red.on_default(),
            Self::Head => Style::new().bold(),
        }
    }
}

/// Text from elsewhere, with what a terminal would obey, or show in another order, spelt out.
pub(super) fn clean(text: &str) -> String {
    let mut clean = String::with_capacity(text.len());
    for c in text.chars() {
        // Marks and overrides of the writing direction, and what has no width at all.
        let hidden = matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}');
        if c.is_control() || hidden {
            clean.extend(c.escape_default());
        } else {
            clean.push(c);
        }
    }
    clean
}

/// A duration in the two largest units that matter.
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

/// A length as the wire's numbers are.
pub(super) fn as_u64(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

/// `1 node`, `2 nodes`.
pub(super) fn count(number: u64, what: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {what}{plural}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guards the terminal of whoever asks: a Node's condition, an Event or an annotation may be
    /// written by somebody who wants to move his cursor.
    #[test]
    fn what_a_terminal_would_obey_is_spelt_out() {
        assert_eq!(
            clean("a\u{1b}[2Jb\r\n\u{202e}c"),
            "a\\u{1b}[2Jb\\r\\n\\u{202e}c"
        );
        assert_eq!(clean("Zürich, 東京"), "Zürich, 東京");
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
        page.point(&long);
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
    fn ages_are_as_exact_as_they_matter() {
        let ages = [900, 59_000, 300_000, 10_000_000, 900_000_000].map(age);
        assert_eq!(ages, ["0.9 s", "59 s", "5 min", "2 h", "10 days"]);
    }
}
