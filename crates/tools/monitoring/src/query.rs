//! Which metrics and labels a PromQL query names.
//!
//! This is not a PromQL parser; `promtool` checks the syntax. It only extracts the names, so that tests
//! can compare them with the metric catalogue.

/// A metric named in a query, with its matchers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selector<'a> {
    /// The metric's name.
    pub metric: &'a str,
    /// Each label with the values that it is matched against. A regular expression is split into its alternatives.
    pub matchers: Vec<(&'a str, Vec<&'a str>)>,
}

/// Every series of swimlet that the query selects.
#[must_use]
pub fn selectors(query: &str) -> Vec<Selector<'_>> {
    let mut found = Vec::new();
    let mut rest = query;
    while let Some(start) = rest.find("swimlet_") {
        let part_of_a_word = rest[..start].ends_with(is_name);
        let tail = &rest[start..];
        let end = tail.find(|c| !is_name(c)).unwrap_or(tail.len());
        let (metric, after) = tail.split_at(end);
        rest = after;
        if !part_of_a_word {
            let braces = after
                .strip_prefix('{')
                .and_then(|inside| inside.split_once('}'));
            let matchers = braces.map_or_else(Vec::new, |(inside, _)| matchers(inside));
            found.push(Selector { metric, matchers });
        }
    }
    found
}

fn is_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Splits `a="b",c=~"d|e"`. Values with commas are not supported, and swimlet's queries have none.
fn matchers(inside: &str) -> Vec<(&str, Vec<&str>)> {
    let matcher = |text: &'_ str| -> Option<(usize, usize)> {
        let end = text.find(|c| !is_name(c))?;
        let value = text.find('"')? + 1;
        Some((end, value))
    };
    inside
        .split(',')
        .map(str::trim)
        .filter_map(|text| {
            let (end, value) = matcher(text)?;
            let value = text[value..].trim_end_matches('"');
            Some((&text[..end], value.split('|').collect()))
        })
        .collect()
}
