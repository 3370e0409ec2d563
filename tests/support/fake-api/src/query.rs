//! Parses the query parameters of a list or a watch.

use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

use crate::error::ApiError;
use crate::labels::Requirement;
use crate::resource::Resource;
use crate::store::ObjectKey;

/// `metav1.ListOptions` as the query string spells them, and the one option of a write that is served.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct RawListOptions {
    pub(crate) watch: Option<String>,
    label_selector: Option<String>,
    field_selector: Option<String>,
    resource_version: Option<String>,
    resource_version_match: Option<String>,
    allow_watch_bookmarks: Option<String>,
    send_initial_events: Option<String>,
    timeout_seconds: Option<u64>,
    pub(crate) field_manager: Option<String>,
    limit: Option<usize>,
    #[serde(rename = "continue")]
    continue_token: Option<String>,
}

/// What a list or a watch asks for.
#[derive(Debug)]
pub(crate) struct ListOptions {
    pub(crate) selector: FieldSelector,
    /// None for "the most recent", which 0 ("any") is treated as too: there is no older cache here.
    pub(crate) version: Option<u64>,
    pub(crate) bookmarks: bool,
    /// A watch-list: the current state, a bookmark that marks its end, then the changes (KEP-3157).
    pub(crate) initial_events: bool,
    pub(crate) timeout: Option<Duration>,
    /// The most items in one page of a list.
    pub(crate) limit: usize,
    /// The version of the list's first page, and the last object of the previous one.
    pub(crate) continues: Option<(u64, ObjectKey)>,
}

impl ListOptions {
    pub(crate) fn parse(resource: Resource, raw: &RawListOptions) -> Result<Self, ApiError> {
        if raw.resource_version_match.as_deref() == Some("Exact") {
            return Err(ApiError::bad_request(
                "resourceVersionMatch=Exact is not supported by the fake API server: use NotOlderThan",
            ));
        }
        let version = given(&raw.resource_version).map(|text| {
            text.parse::<u64>()
                .map_err(|_| ApiError::bad_request(format!("invalid resource version {text:?}")))
        });
        let fields = raw.field_selector.as_deref().unwrap_or_default();
        let mut selector = FieldSelector::parse(resource, fields)?;
        selector.labels = Requirement::parse_all(given(&raw.label_selector).unwrap_or_default())?;
        // The watch cache ignores the limit (`computeListLimit`).
        let is_paged = |limit: &usize| *limit > 0 && given(&raw.resource_version) != Some("0");
        Ok(Self {
            selector,
            limit: raw.limit.filter(is_paged).unwrap_or(usize::MAX),
            continues: given(&raw.continue_token).map(parse_token).transpose()?,
            version: version.transpose()?.filter(|version| *version != 0),
            bookmarks: flag(&raw.allow_watch_bookmarks),
            initial_events: flag(&raw.send_initial_events),
            timeout: raw
                .timeout_seconds
                .filter(|seconds| *seconds != 0)
                .map(Duration::from_secs),
        })
    }
}

impl RawListOptions {
    pub(crate) fn is_watch(&self) -> bool {
        flag(&self.watch)
    }
}

/// A conjunction of `path=value` and `path!=value`, and of a label selector.
#[derive(Debug, Default)]
pub(crate) struct FieldSelector {
    terms: Vec<Term>,
    labels: Vec<Requirement>,
}

#[derive(Debug)]
struct Term {
    path: String,
    value: String,
    equal: bool,
}

impl FieldSelector {
    /// The node that every selected object is bound to, if the selector names one.
    pub(crate) fn node(&self) -> Option<&str> {
        let names_node = |term: &&Term| term.equal && term.path == "spec.nodeName";
        self.terms.iter().find(names_node).map(|term| &*term.value)
    }

    fn parse(resource: Resource, text: &str) -> Result<Self, ApiError> {
        let mut terms = Vec::new();
        for term in text.split(',').filter(|term| !term.is_empty()) {
            let parsed = term
                .split_once("!=")
                .map(|(path, value)| (path, value, false))
                .or_else(|| {
                    term.split_once("==")
                        .map(|(path, value)| (path, value, true))
                })
                .or_else(|| {
                    term.split_once('=')
                        .map(|(path, value)| (path, value, true))
                });
            let Some((path, value, equal)) = parsed else {
                return Err(ApiError::bad_request(format!(
                    "invalid field selector: {term:?}: use path=value"
                )));
            };
            if !resource.supports_field(path) {
                return Err(ApiError::bad_request(format!(
                    "field label not supported: {path}"
                )));
            }
            terms.push(Term {
                path: path.into(),
                value: value.into(),
                equal,
            });
        }
        Ok(Self {
            terms,
            labels: Vec::new(),
        })
    }

    /// An absent field counts as empty, and as `false` for the one boolean.
    pub(crate) fn matches(&self, object: &Value) -> bool {
        let labels = &object["metadata"]["labels"];
        self.labels.iter().all(|term| term.matches(labels))
            && self.terms.iter().all(|term| {
                let field = term
                    .path
                    .split('.')
                    .fold(object, |value, part| &value[part]);
                let text = match field {
                    Value::String(text) => text.clone(),
                    Value::Null if term.path == "spec.unschedulable" => "false".into(),
                    Value::Null => String::new(),
                    other => other.to_string(),
                };
                (text == term.value) == term.equal
            })
    }
}

/// Returns the token for the page after `last`, in a list of this version.
pub(crate) fn continue_token(version: u64, last: &Value) -> String {
    let (namespace, name) = key_of(last);
    format!("{version}/{namespace}/{name}")
}

/// Returns an object's namespace and name, by which a list is sorted.
pub(crate) fn key_of(object: &Value) -> (&str, &str) {
    let text = |field| object["metadata"][field].as_str().unwrap_or_default();
    (text("namespace"), text("name"))
}

fn parse_token(token: &str) -> Result<(u64, ObjectKey), ApiError> {
    let parsed = token.split_once('/').and_then(|(version, key)| {
        let (namespace, name) = key.split_once('/')?;
        Some((version.parse().ok()?, (namespace.into(), name.into())))
    });
    parsed.ok_or_else(|| ApiError::bad_request("continue key is not valid"))
}

fn given(option: &Option<String>) -> Option<&str> {
    option.as_deref().filter(|text| !text.is_empty())
}

/// As `runtime.Convert_Slice_string_To_bool`: present and neither `false` nor `0` is true.
fn flag(option: &Option<String>) -> bool {
    option
        .as_deref()
        .is_some_and(|text| !matches!(text, "false" | "0"))
}
