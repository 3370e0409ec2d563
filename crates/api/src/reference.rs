//! Checks that docs/reference/api.md describes the current types.

use std::fmt::Write;

use schemars::SchemaGenerator;
use serde_json::Value;

use crate::v1;

#[test]
fn the_reference_page_describes_the_types() {
    let mut generator = SchemaGenerator::default();
    generator.subschema_for::<v1::Status>();
    generator.subschema_for::<v1::Verdicts>();
    generator.subschema_for::<v1::NodeReport>();
    let mut page = String::new();
    for (name, schema) in generator.definitions() {
        writeln!(page, "\n## {name}\n\n{}\n", description(schema)).unwrap();
        writeln!(page, "| field | type | meaning |\n| --- | --- | --- |").unwrap();
        for (name, field) in schema["properties"].as_object().unwrap() {
            writeln!(
                page,
                "| `{name}` | {} | {} |",
                kind(field),
                description(field)
            )
            .unwrap();
        }
    }
    swimlet_pages::check_generated("docs/reference/api.md", page.trim_matches('\n'));
}

fn description(schema: &Value) -> String {
    schema["description"].as_str().unwrap().replace('\n', " ")
}

/// Describes a field's JSON type.
fn kind(schema: &Value) -> String {
    if let Some(reference) = schema["$ref"].as_str() {
        let name = reference.trim_start_matches("#/$defs/");
        return format!("[{name}](#{})", name.to_lowercase());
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
