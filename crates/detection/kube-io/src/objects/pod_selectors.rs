//! The setting `wait-for-node-selectors`, and the rule that says which pods wait for their Node.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use kube::core::{Expression, Selector, SelectorExt};

use crate::objects::node::WAIT_FOR_NODE_ANNOTATION;

/// The pods on whose Ready condition their operator starts a failover: those of CloudNativePG and
/// EDB's edition of it, mariadb-operator, Kubegres and Dragonfly.
const SHIPPED: &str = "cnpg.io/podRole=instance; k8s.enterprisedb.io/podRole=instance; \
                       k8s.mariadb.com/role=primary; replicationRole=primary; \
                       app.kubernetes.io/name=dragonfly,role=master";
/// Each selector costs every aggregator a watch, and a connection for it.
const SELECTORS_MAX: usize = 16;
/// Kubernetes' limits for a label's name or value, and for the prefix of its key.
const NAME_BYTES_MAX: usize = 63;
const PREFIX_BYTES_MAX: usize = 253;

type Map = BTreeMap<String, String>;

/// Returns whether these annotations make a pod wait for its Node's mark. Every value but `false`
/// counts, because an unwanted mark costs more than a late one. [`PodSelectors::waits`] is the whole
/// rule.
#[must_use]
pub fn waits_for_node(annotations: &BTreeMap<String, String>) -> bool {
    let value = annotations.get(WAIT_FOR_NODE_ANNOTATION);
    value.is_some_and(|value| value != "false")
}

/// Label selectors for the pods that wait for their Node, and delay its mark. The default has none.
///
/// Its text has the selectors in kubectl's syntax, separated by semicolons or line breaks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodSelectors(Vec<Selector>);

/// Why a text is not a list of selectors.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SelectorError {
    /// This part of a selector is malformed.
    #[error(
        "{0:?} is not a label requirement such as app=db or `tier in (a,b)`; separate selectors \
         with semicolons"
    )]
    Malformed(String),
    /// There are too many selectors.
    #[error("at most {SELECTORS_MAX} selectors are allowed")]
    TooMany,
}

impl PodSelectors {
    /// Returns the default of the setting.
    #[must_use]
    pub fn shipped() -> Self {
        SHIPPED.parse().unwrap_or_default()
    }

    /// Returns whether a pod stays Ready until its Node is marked: it is annotated or selected.
    #[must_use]
    pub fn waits(&self, labels: &Map, annotations: &Map) -> bool {
        waits_for_node(annotations) || self.delays_node(labels, annotations)
    }

    /// Returns whether a pod gives its node a delay of at least
    /// [`WAITING_POD_DELAY`](swimlet_judge::WAITING_POD_DELAY): it is selected, and not exempt.
    #[must_use]
    pub fn delays_node(&self, labels: &Map, annotations: &Map) -> bool {
        !is_exempt(annotations) && self.iter().any(|selector| selector.matches(labels))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Selector> {
        self.0.iter()
    }
}

pub(crate) fn is_exempt(annotations: &Map) -> bool {
    annotations.contains_key(WAIT_FOR_NODE_ANNOTATION) && !waits_for_node(annotations)
}

impl FromStr for PodSelectors {
    type Err = SelectorError;

    fn from_str(text: &str) -> Result<Self, SelectorError> {
        let texts = text.split([';', '\n']).map(str::trim);
        let selectors = texts.filter(|text| !text.is_empty()).map(selector);
        let selectors: Vec<_> = selectors.collect::<Result<_, _>>()?;
        if selectors.len() > SELECTORS_MAX {
            return Err(SelectorError::TooMany);
        }
        Ok(Self(selectors))
    }
}

fn selector(text: &str) -> Result<Selector, SelectorError> {
    let mut is_in_set = false;
    let ends_requirement = |character| {
        is_in_set = character == '(' || (is_in_set && character != ')');
        character == ',' && !is_in_set
    };
    let parse = |text: &str| requirement(text).ok_or_else(|| SelectorError::Malformed(text.into()));
    let requirements = text.split(ends_requirement).map(str::trim);
    requirements.map(parse).collect()
}

fn requirement(text: &str) -> Option<Expression> {
    if let Some((head, set)) = text.split_once('(') {
        let values = set.strip_suffix(')')?.split(',').map(value);
        let values: BTreeSet<_> = values.collect::<Option<_>>()?;
        return match head.trim_end().rsplit_once(' ')? {
            (label, "in") => Some(Expression::In(key(label)?, values)),
            (label, "notin") => Some(Expression::NotIn(key(label)?, values)),
            _ => None,
        };
    }
    if let Some((label, text)) = text.split_once("!=") {
        return Some(Expression::NotEqual(key(label)?, value(text)?));
    }
    if let Some((label, text)) = text.split_once("==").or_else(|| text.split_once('=')) {
        return Some(Expression::Equal(key(label)?, value(text)?));
    }
    match text.strip_prefix('!') {
        Some(label) => key(label).map(Expression::DoesNotExist),
        None => key(text).map(Expression::Exists),
    }
}

fn key(text: &str) -> Option<String> {
    let text = text.trim();
    let is_valid = match text.split_once('/') {
        Some((prefix, name)) => is_domain(prefix) && is_name(name),
        None => is_name(text),
    };
    is_valid.then(|| text.to_owned())
}

fn value(text: &str) -> Option<String> {
    let text = text.trim();
    (text.is_empty() || is_name(text)).then(|| text.to_owned())
}

fn is_name(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX && is_word(text, b"-_.")
}

fn is_domain(text: &str) -> bool {
    text.len() <= PREFIX_BYTES_MAX
        && !text.bytes().any(|byte| byte.is_ascii_uppercase())
        && text.split('.').all(|part| is_word(part, b"-"))
}

/// Returns whether the text is alphanumeric, with `inner` characters only between its ends.
fn is_word(text: &str, inner: &[u8]) -> bool {
    let is_alphanumeric = |character: char| character.is_ascii_alphanumeric();
    text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && (text.bytes()).all(|byte| byte.is_ascii_alphanumeric() || inner.contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(text: &str) -> Map {
        let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
        pairs.map(|(k, v)| (k.to_owned(), v.to_owned())).collect()
    }

    #[test]
    fn only_a_selected_pod_delays_its_node_and_false_exempts_it() {
        let selectors = PodSelectors::shipped();
        let postgres = "cnpg.io/podRole=instance";
        for (labels, annotations, waits, delays_node) in [
            (postgres, "", true, true),
            (postgres, "swimlet.dev/wait-for-node=true", true, true),
            (postgres, "swimlet.dev/wait-for-node=no", true, true),
            (postgres, "swimlet.dev/wait-for-node=false", false, false),
            ("app=web", "swimlet.dev/wait-for-node=true", true, false),
            ("cnpg.io/podRole=pooler", "", false, false),
            ("k8s.enterprisedb.io/podRole=instance", "", true, true),
            ("k8s.mariadb.com/role=primary", "", true, true),
            ("replicationRole=primary", "", true, true),
            (
                "app.kubernetes.io/name=dragonfly,role=master",
                "",
                true,
                true,
            ),
            ("role=master", "", false, false),
        ] {
            let (labels, annotations) = (map(labels), map(annotations));
            let found = (
                selectors.waits(&labels, &annotations),
                selectors.delays_node(&labels, &annotations),
            );
            assert_eq!(found, (waits, delays_node), "{labels:?} {annotations:?}");
        }
    }

    #[test]
    fn selectors_have_the_syntax_of_kubectl() {
        let text = "a = 1, b==2,c!=\nd, !e.io/f ;; g in (1, 2),h notin(3);";
        let selectors: PodSelectors = text.parse().unwrap();
        let sent = Vec::from_iter(selectors.iter().map(ToString::to_string));
        assert_eq!(sent, ["a=1,b=2,c!=", "d,!e.io/f", "g in (1,2),h notin (3)"]);
        assert_eq!(" ".parse(), Ok(PodSelectors::default()));
    }

    #[test]
    fn a_selector_that_the_api_server_would_refuse_is_an_error() {
        let long = "a".repeat(64);
        for text in [
            "a=1,", "=1", "a=b=c", "a b", "a in (1", "a of (1)", "a>1", "a/b/c", "A.io/b", "a=-1",
            "app: db", "ä", &long,
        ] {
            let error = text.parse::<PodSelectors>().unwrap_err();
            assert!(matches!(error, SelectorError::Malformed(_)), "{text}");
        }
        let many = "a;".repeat(SELECTORS_MAX + 1).parse::<PodSelectors>();
        assert_eq!(many, Err(SelectorError::TooMany));
    }
}
