//! Checks that docs/reference/api.md describes the current types.

use std::collections::BTreeMap;
use std::fmt::Write;

use schemars::SchemaGenerator;
use serde_json::{Map, Value};

use crate::v1;

#[test]
fn the_reference_page_describes_the_types() {
    let mut generator = SchemaGenerator::default();
    let responses = [
        generator.subschema_for::<v1::Status>(),
        generator.subschema_for::<v1::Verdicts>(),
        generator.subschema_for::<v1::NodeReport>(),
        generator.subschema_for::<v1::network::Network>(),
        generator.subschema_for::<v1::connections::Connections>(),
        generator.subschema_for::<v1::election::Election>(),
        generator.subschema_for::<v1::load::Load>(),
        generator.subschema_for::<v1::reverts::Reverts>(),
        generator.subschema_for::<v1::endpoints::Endpoints>(),
        generator.subschema_for::<v1::workloads::Workloads>(),
        generator.subschema_for::<v1::delays::Delays>(),
        generator.subschema_for::<v1::history::History>(),
    ];
    let mut page = Page {
        types: generator.definitions(),
        listed_at: BTreeMap::new(),
        text: String::new(),
    };
    for response in &responses {
        page.add_response(type_name(response.as_value()).unwrap());
    }
    swimlet_pages::check_generated("docs/reference/api.md", page.text.trim_matches('\n'));
}

/// One table per response, with nested fields under their JSON paths.
struct Page<'a> {
    types: &'a Map<String, Value>,
    /// The path under which each nested type's fields are listed.
    listed_at: BTreeMap<String, String>,
    text: String,
}

impl Page<'_> {
    fn add_response(&mut self, name: &str) {
        let about = description(&self.types[name]);
        writeln!(self.text, "\n## {name}\n\n{about}\n").unwrap();
        self.text
            .push_str("| field | type | meaning |\n| --- | --- | --- |\n");
        self.add_fields(name, "");
    }

    fn add_fields(&mut self, name: &str, prefix: &str) {
        let types = self.types;
        for (key, field) in types[name]["properties"].as_object().unwrap() {
            let path = format!("{prefix}{key}");
            let (kind, about) = (kind(field), description(field));
            write!(self.text, "| `{path}` | {kind} | {about}").unwrap();
            let nested = type_name(field);
            if let Some(first) = nested.and_then(|name| self.listed_at.get(name)) {
                writeln!(self.text, " Same fields as `{first}`. |").unwrap();
                continue;
            }
            self.text.push_str(" |\n");
            if let Some(nested) = nested {
                let each = if field["items"].is_null() { "" } else { "[]" };
                let path = format!("{path}{each}");
                self.listed_at.insert(nested.to_owned(), path.clone());
                self.add_fields(nested, &format!("{path}."));
            }
        }
    }
}

fn description(schema: &Value) -> String {
    schema["description"].as_str().unwrap().replace('\n', " ")
}

/// The struct that a schema refers to, also through a list, a map or an `Option`.
fn type_name(schema: &Value) -> Option<&str> {
    if let Some(reference) = schema["$ref"].as_str() {
        return Some(reference.trim_start_matches("#/$defs/"));
    }
    let choices = schema["anyOf"].as_array().into_iter().flatten();
    choices
        .chain(schema.get("items"))
        .chain(schema.get("additionalProperties"))
        .find_map(type_name)
}

/// Describes a field's JSON type.
fn kind(schema: &Value) -> String {
    if schema["$ref"].is_string() {
        return "object".to_owned();
    }
    let name = |name: &Value| match name.as_str() {
        Some("array") => format!("list of {}", kind(&schema["items"])),
        Some("object") => format!("map of {}", kind(&schema["additionalProperties"])),
        other => other.unwrap_or("any").to_owned(),
    };
    let choices: Vec<_> = match (schema["anyOf"].as_array(), schema["type"].as_array()) {
        (Some(schemas), _) => schemas.iter().map(kind).collect(),
        (_, Some(names)) => names.iter().map(name).collect(),
        _ => vec![name(&schema["type"])],
    };
    choices.join(" or ")
}
