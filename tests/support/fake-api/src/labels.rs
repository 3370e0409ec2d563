//! Label selectors, as `k8s.io/apimachinery/pkg/labels` parses and matches them.

use serde_json::Value;

use crate::error::ApiError;

/// One term of a selector.
#[derive(Debug)]
pub(crate) struct Requirement {
    key: String,
    /// `None` if any value will do.
    values: Option<Vec<String>>,
    /// A negated term also matches an object without the label.
    is_negated: bool,
}

impl Requirement {
    /// Parses a whole selector.
    pub(crate) fn parse_all(selector: &str) -> Result<Vec<Self>, ApiError> {
        let mut is_in_set = false;
        let terms = selector.split(move |letter| {
            is_in_set = (is_in_set || letter == '(') && letter != ')';
            letter == ',' && !is_in_set
        });
        let parse = |term: &str| {
            Self::parse(term).ok_or_else(|| {
                ApiError::bad_request(format!("unable to parse requirement: {term:?}"))
            })
        };
        let terms = terms.map(str::trim).filter(|term| !term.is_empty());
        terms.map(parse).collect()
    }

    fn parse(term: &str) -> Option<Self> {
        let (key, values, is_negated) = if let Some((head, set)) = term.split_once('(') {
            let (key, operator) = head.trim().split_once(' ')?;
            let operator = ["in", "notin"].iter().position(|it| *it == operator.trim());
            (key, Some(set.strip_suffix(')')?), operator? == 1)
        } else if let Some((key, value)) = term.split_once("!=") {
            (key, Some(value), true)
        } else if let Some((key, value)) = term.split_once("==").or(term.split_once('=')) {
            (key, Some(value), false)
        } else {
            (term.trim_start_matches('!'), None, term.starts_with('!'))
        };
        let is_valid = |it: char| it.is_ascii_alphanumeric() || "-_./".contains(it);
        let key = key.trim();
        (!key.is_empty() && key.chars().all(is_valid)).then(|| Self {
            key: key.to_owned(),
            values: values.map(|all| all.split(',').map(|it| it.trim().to_owned()).collect()),
            is_negated,
        })
    }

    pub(crate) fn matches(&self, labels: &Value) -> bool {
        let is_listed = |value: &str| {
            (self.values.as_ref()).is_none_or(|values| values.iter().any(|it| it == value))
        };
        labels[&self.key].as_str().is_some_and(is_listed) != self.is_negated
    }
}
