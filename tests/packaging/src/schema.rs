//! The schemas of released Kubernetes versions, as far as our objects need them.
//!
//! Each file under `schemas/` holds the definitions that the release has changed since the one before,
//! taken from `api/openapi-spec/swagger.json` of `k8s.io/kubernetes`, without their descriptions.
//! `cargo run -p swimlet-packaging` regenerates them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::{Map, Value};

/// The releases that must accept our objects, oldest first, and the patch version of each stored schema.
pub const RELEASES: [(&str, &str); 5] = [
    ("1.33", "1.33.13"),
    ("1.34", "1.34.4"),
    ("1.35", "1.35.12"),
    ("1.36", "1.36.8"),
    ("1.37", "1.37.2"),
];

/// What every reference begins with.
const REFERENCE: &str = "#/definitions/";

/// The schemas of one release, by definition.
pub struct Schemas(BTreeMap<String, Value>);

impl Schemas {
    /// Those of a release in [`RELEASES`].
    ///
    /// # Errors
    /// When a file is missing or no JSON.
    pub fn of(release: &str) -> Result<Self> {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("schemas");
        let mut definitions = BTreeMap::new();
        for (earlier, _) in RELEASES {
            let path = folder.join(format!("{earlier}.json"));
            let text = fs::read_to_string(&path);
            let text = text.with_context(|| format!("cannot read {}", path.display()))?;
            definitions.extend(serde_json::from_str::<BTreeMap<String, Value>>(&text)?);
            if earlier == release {
                break;
            }
        }
        Ok(Self(definitions))
    }

    /// What is wrong with an object: unknown and missing fields, and values of another type.
    #[must_use]
    pub fn faults(&self, object: &Value) -> Vec<String> {
        let mut faults = Vec::new();
        let name = definition_of(object);
        match self.0.get(&name) {
            Some(schema) => self.check(schema, object, &name, &mut faults),
            None => faults.push(format!("there is no {name}")),
        }
        faults
    }

    fn check(&self, schema: &Value, value: &Value, path: &str, faults: &mut Vec<String>) {
        if let Some(reference) = schema["$ref"].as_str() {
            let name = reference.trim_start_matches(REFERENCE);
            match self.0.get(name) {
                Some(schema) => self.check(schema, value, path, faults),
                None => faults.push(format!("{path}: there is no definition {name}")),
            }
            return;
        }
        let is_right = match schema["type"].as_str() {
            Some("object") => value.is_object(),
            Some("array") => value.is_array(),
            Some("boolean") => value.is_boolean(),
            Some("integer") => value.is_i64(),
            Some("number") => value.is_number(),
            Some("string") => {
                value.is_string() || schema["format"] == "int-or-string" && value.is_i64()
            }
            _ => true,
        };
        if !is_right {
            faults.push(format!("{path}: {value} is not of type {}", schema["type"]));
        }
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            self.check(&schema["items"], item, &format!("{path}[{index}]"), faults);
        }
        if let Some(fields) = value.as_object() {
            self.check_fields(schema, fields, path, faults);
        }
    }

    fn check_fields(
        &self,
        schema: &Value,
        fields: &Map<String, Value>,
        path: &str,
        faults: &mut Vec<String>,
    ) {
        for required in schema["required"].as_array().into_iter().flatten() {
            if !required
                .as_str()
                .is_some_and(|name| fields.contains_key(name))
            {
                faults.push(format!("{path}: {required} is missing"));
            }
        }
        for (key, value) in fields {
            let known = schema["properties"].get(key);
            match known.or_else(|| schema.get("additionalProperties")) {
                Some(schema) => self.check(schema, value, &format!("{path}.{key}"), faults),
                None => faults.push(format!("{path}: there is no field {key}")),
            }
        }
    }
}

/// The definitions that objects of these kinds need, each without its description.
///
/// # Errors
/// When one is missing in `swagger`.
pub fn reduce(swagger: &Value, objects: &[Value]) -> Result<BTreeMap<String, Value>> {
    let mut wanted: Vec<_> = objects.iter().map(definition_of).collect();
    let mut found = BTreeMap::new();
    while let Some(name) = wanted.pop() {
        if found.contains_key(&name) {
            continue;
        }
        let definition = swagger["definitions"].get(&name);
        let mut definition = definition
            .with_context(|| format!("there is no {name}"))?
            .clone();
        // No manifest sets `status`, and it refers to half of all definitions.
        if let Some(properties) = definition["properties"].as_object_mut() {
            properties.retain(|key, _| key != "status");
        }
        strip(&mut definition, &mut wanted);
        found.insert(name, definition);
    }
    Ok(found)
}

/// Keeps only what [`Schemas::check`] reads, and collects the referenced definitions.
fn strip(schema: &mut Value, wanted: &mut Vec<String>) {
    const READ: [&str; 7] = [
        "$ref",
        "additionalProperties",
        "format",
        "items",
        "properties",
        "required",
        "type",
    ];
    let Some(schema) = schema.as_object_mut() else {
        return;
    };
    schema.retain(|key, _| READ.contains(&key.as_str()));
    if let Some(reference) = schema.get("$ref").and_then(Value::as_str) {
        wanted.push(reference.trim_start_matches(REFERENCE).to_owned());
    }
    for key in ["additionalProperties", "items"] {
        if let Some(inner) = schema.get_mut(key) {
            strip(inner, wanted);
        }
    }
    let properties = schema.get_mut("properties").and_then(Value::as_object_mut);
    for (_, inner) in properties.into_iter().flatten() {
        strip(inner, wanted);
    }
}

/// `apps/v1` and `DaemonSet` are `io.k8s.api.apps.v1.DaemonSet`.
fn definition_of(object: &Value) -> String {
    let version = object["apiVersion"].as_str().unwrap_or_default();
    let kind = object["kind"].as_str().unwrap_or_default();
    let (group, version) = version.rsplit_once('/').unwrap_or(("core", version));
    let group = group.split('.').next().unwrap_or_default();
    format!("io.k8s.api.{group}.{version}.{kind}")
}
