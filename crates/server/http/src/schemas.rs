//! Generates the schemas in `openapi.json` from the types of the bodies and their doc comments.
//! The file is committed, so that only tests derive them.

use schemars::Schema;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use serde_json::{Map, Value as Json, json};

use crate::{batch, crdt, items, key, keys, keyspace, post, problem, siblings, watch};

/// Optional fields that were released as nullable, which is part of their type in generated clients.
const NULLABLE: [(&str, &str); 4] = [
    ("ItemPage", "next"),
    ("Page", "next"),
    ("Sibling", "content_type"),
    ("Sibling", "expires_ms"),
];

#[test]
fn the_committed_schemas_are_those_of_the_types() {
    let text = crate::openapi();
    let document: Json = serde_json::from_str(&text).unwrap();
    let committed = &document["components"]["schemas"];
    let mut generated = generate();

    if std::env::var_os("UPDATE_OPENAPI").is_some() {
        keep_order(&mut generated, committed);
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/openapi.json");
        std::fs::write(path, with_schemas(&text, &generated)).unwrap();
        return;
    }

    assert!(
        generated == *committed,
        "the schemas in openapi.json differ from the types; run this test with UPDATE_OPENAPI=1"
    );
}

fn generate() -> Json {
    let mut settings = SchemaSettings::draft2020_12().with_transform(RecursiveTransform(simplify));
    settings.definitions_path = "/components/schemas".into();

    let mut requests = settings.clone().for_deserialize().into_generator();
    requests.subschema_for::<batch::operation::Batch>();
    requests.subschema_for::<crdt::json::CrdtRequest>();
    requests.subschema_for::<keyspace::NewKeyspace>();
    requests.subschema_for::<watch::json::WatchRequest>();

    let mut responses = settings.for_serialize().into_generator();
    responses.subschema_for::<batch::outcome::Outcomes>();
    responses.subschema_for::<crdt::result::CrdtResult>();
    responses.subschema_for::<items::DeletedItems>();
    responses.subschema_for::<items::ItemPage>();
    responses.subschema_for::<keys::Page>();
    responses.subschema_for::<keyspace::CreatedKeyspace>();
    responses.subschema_for::<post::Settled>();
    responses.subschema_for::<problem::Problem>();
    responses.subschema_for::<siblings::Siblings>();
    responses.subschema_for::<watch::result::WatchResult>();
    responses.subschema_for::<key::Written>();

    let mut schemas = requests.take_definitions(true);
    schemas.extend(responses.take_definitions(true));
    let mut schemas = Json::Object(schemas);

    schemas["Binary"] = json!({"type": "string", "format": "binary", "description": "Any bytes."});
    for (name, field) in NULLABLE {
        let kind = &mut schemas[name]["properties"][field]["type"];
        *kind = json!([kind, "null"]);
    }
    schemas
}

/// Rewrites a schema in the forms that generators of clients understand.
fn simplify(schema: &mut Schema) {
    let Some(schema) = schema.as_object_mut() else {
        return;
    };

    if let Some(Json::String(description)) = schema.get_mut("description") {
        *description = description.replace('\n', " ");
    }

    // OpenAPI has no formats for unsigned numbers.
    match schema.get("format").and_then(Json::as_str) {
        Some("uint64") => schema["format"] = json!("int64"),
        Some("uint") => schema.retain(|key, _| key != "format"),
        Some("uint16") => schema.retain(|key, _| key == "type" || key == "description"),
        _ => {}
    }

    // Variants with doc comments come as alternatives, of which a generator would make a union.
    if let Some(Json::Array(variants)) = schema.shift_remove("oneOf") {
        let names = variants
            .iter()
            .map(|variant| variant["const"].as_str().unwrap());
        schema.insert("type".to_owned(), json!("string"));
        schema.insert("enum".to_owned(), names.collect());
    }

    let required = schema
        .get("required")
        .and_then(Json::as_array)
        .cloned()
        .unwrap_or_default();
    if let Some(Json::Object(fields)) = schema.get_mut("properties") {
        for (name, field) in fields {
            if !required.contains(&json!(name)) {
                remove_null(field.as_object_mut().unwrap());
            }
        }
    }
}

/// An optional field without a value is left out, and is not null.
fn remove_null(field: &mut Map<String, Json>) {
    if let Some(Json::Array(kinds)) = field.get("type") {
        field["type"] = kinds[0].clone();
    }
    if let Some(alternatives) = field.shift_remove("anyOf") {
        field.insert("$ref".to_owned(), alternatives[0]["$ref"].clone());
    }
}

/// Orders the keys of all objects as they are committed, and new ones last. The constructors of
/// generated clients take the fields in this order.
fn keep_order(generated: &mut Json, committed: &Json) {
    let (Json::Object(generated), Json::Object(committed)) = (generated, committed) else {
        return;
    };

    let mut rest = std::mem::take(generated);
    for (key, before) in committed {
        if let Some(mut value) = rest.shift_remove(key) {
            keep_order(&mut value, before);
            generated.insert(key.clone(), value);
        }
    }
    generated.extend(rest);
}

/// Replaces the schemas in the text of the document, so that the rest keeps its layout.
fn with_schemas(document: &str, schemas: &Json) -> String {
    const BEGIN: &str = "\n    \"schemas\": ";
    const END: &str = "\n    }";

    let (before, rest) = document.split_once(BEGIN).unwrap();
    let (_, after) = rest.split_once(END).unwrap();
    let schemas = format!("{schemas:#}").replace('\n', "\n    ");
    format!("{before}{BEGIN}{schemas}{after}")
}
