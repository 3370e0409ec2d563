//! Holds: an operator's request that swimlet does not mark a Node.
//!
//! The annotation is `swimlet.dev/hold: [[until] TIME] [REASON]`, with TIME in RFC 3339. A hold
//! without a time lasts until it is removed; `false` is no hold. An invalid value is also a hold,
//! because an unwanted mark costs more than a late one, and it is reported in an Event.

use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;

/// The annotation that stops swimlet from marking one Node: `[[until] TIME] [REASON]`. There is no
/// hold if it is absent, `false` or expired. A value that cannot be parsed is a hold.
pub const HOLD_ANNOTATION: &str = "swimlet.dev/hold";
/// Longest reason that is kept, in characters: an annotation may have 256 KiB.
const REASON_CHARS_MAX: usize = 200;

/// A parsed `swimlet.dev/hold` annotation, which stops swimlet from marking a Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The wall-clock expiry; `None` if none was given or it is invalid.
    pub until: Option<Timestamp>,
    /// The operator's reason for the hold; may be empty.
    pub reason: String,
    /// The text of the expiry, if it could not be parsed as a time.
    pub unreadable: Option<String>,
}

impl Hold {
    /// Returns the hold in a Node's annotations, if there is one.
    #[must_use]
    pub fn among(annotations: &BTreeMap<String, String>) -> Option<Self> {
        Self::parse(annotations.get(HOLD_ANNOTATION)?)
    }

    /// Reads the annotation's value; `None` if it says that there is no hold.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if text == "false" {
            return None;
        }
        let open = |unreadable, reason: &str| Self {
            until: None,
            reason: short(reason),
            unreadable,
        };
        let (first, rest) = split_word(text);
        let (time, reason, meant) = if first.eq_ignore_ascii_case("until") {
            let (time, reason) = split_word(rest);
            (time, reason, true)
        } else {
            (first, rest, looks_like_a_time(first))
        };
        // `until 20:00: disk swap` reads well too.
        match time.trim_end_matches([':', ',', ';']).parse() {
            Ok(until) => Some(Self {
                until: Some(until),
                reason: short(reason),
                unreadable: None,
            }),
            Err(_) if meant => Some(open(Some(short(time)), text)),
            Err(_) if text == "true" => Some(open(None, "")),
            Err(_) => Some(open(None, text)),
        }
    }

    /// Returns whether the hold is in effect at `now`.
    #[must_use]
    pub fn stands(&self, now: Timestamp) -> bool {
        self.until.is_none_or(|until| now < until)
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.until {
            Some(until) => write!(f, "on hold until {until}")?,
            None => f.write_str("on hold until the annotation is removed")?,
        }
        if !self.reason.is_empty() {
            write!(f, " ({})", self.reason)?;
        }
        Ok(())
    }
}

/// A date, or the beginning of one: who writes that means a time, and believes that it will end.
fn looks_like_a_time(word: &str) -> bool {
    let digits = word.bytes().take_while(u8::is_ascii_digit).count();
    let next = word.as_bytes().get(digits);
    (digits == 4 && next == Some(&b'-')) || (digits > 0 && next == Some(&b':'))
}

fn split_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}

fn short(text: &str) -> String {
    text.chars().take(REASON_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests;
