//! Holds each response to the OpenAPI description.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde_json::Value as Json;

use crate::{Answer, call, router};

static DESCRIPTION: LazyLock<Json> =
    LazyLock::new(|| serde_json::from_str(&dynamokv_http::openapi()).unwrap());

/// Panics unless status, own headers, media type and fields of the response are described.
pub(crate) fn check(method: &str, path: &str, answer: &Answer) {
    let steps: Vec<&str> = path.split('?').next().unwrap().splitn(6, '/').collect();
    let route = match steps[..] {
        ["", "v1", "keyspaces", _, kind] => format!("/v1/keyspaces/{{keyspace}}/{kind}"),
        ["", "v1", "keyspaces", _, kind, _] => format!("/v1/keyspaces/{{keyspace}}/{kind}/{{key}}"),
        _ => return,
    };
    let Some(methods) = DESCRIPTION["paths"].get(&route) else {
        return assert_eq!(answer.status, 404, "{route} is not described");
    };
    let Some(operation) = methods.get(method.to_lowercase()) else {
        return assert_eq!(answer.status, 405, "{method} {route} is not described");
    };
    let at = format!("{method} {path}: {}", answer.status);
    let response = operation["responses"].get(answer.status.to_string());
    let response = resolved(response.unwrap_or_else(|| panic!("{at} is not described")));
    for name in answer.headers.keys().map(|name| name.as_str()) {
        let is_own = name.starts_with("dynamokv-") || name == "etag";
        assert!(
            !is_own || response["headers"].get(name).is_some(),
            "{at}: {name} is not described"
        );
    }
    if answer.body.is_empty() || response["content"].get("*/*").is_some() {
        return;
    }
    let media_type = answer.header("content-type").split(';').next().unwrap();
    let content = response["content"].get(media_type);
    let content = content.unwrap_or_else(|| panic!("{at}: {media_type} is not described"));
    if media_type.ends_with("json") {
        check_fields(&at, &content["schema"], &answer.json());
    }
}

fn check_fields(at: &str, schema: &Json, value: &Json) {
    // Alternatives differ in their first required field.
    let fits = |schema: &&Json| {
        let name = resolved(schema)["required"][0].as_str();
        name.is_some_and(|name| value.get(name).is_some())
    };
    let mut alternatives = schema["oneOf"].as_array().into_iter().flatten();
    let schema = resolved(alternatives.find(fits).unwrap_or(schema));

    for name in schema["required"].as_array().into_iter().flatten() {
        assert!(value.get(name.as_str().unwrap()).is_some(), "{at}: {name}");
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        let schema = schema["properties"].get(name);
        let schema = schema.unwrap_or_else(|| panic!("{at}: {name} is not described"));
        check_fields(at, schema, field);
    }
    for item in value.as_array().into_iter().flatten() {
        check_fields(at, &schema["items"], item);
    }
}

fn resolved(part: &Json) -> &Json {
    match part["$ref"].as_str() {
        Some(reference) => DESCRIPTION.pointer(&reference[1..]).unwrap(),
        None => part,
    }
}

/// Returns the names that a route lists when it refuses an unknown one.
fn known_names(refusal: &Answer) -> BTreeSet<String> {
    let problem = refusal.json();
    let (_, names) = problem["detail"]
        .as_str()
        .unwrap()
        .split_once("expected")
        .unwrap();
    names
        .split('`')
        .skip(1)
        .step_by(2)
        .map(String::from)
        .collect()
}

#[tokio::test]
async fn each_method_and_parameter_of_a_route_is_described() {
    for (route, methods) in DESCRIPTION["paths"].as_object().unwrap() {
        let path = route.replace("{keyspace}", "a").replace("{key}", "b") + "?unknown=1";
        for method in ["GET", "PUT", "PATCH", "POST", "DELETE"] {
            let refusal = call(&router(), method, &path, &[], "").await;
            let Some(operation) = methods.get(method.to_lowercase()) else {
                continue;
            };
            // The writes of a key share their parser, and refuse these later.
            let refused: &[_] = match method {
                "PUT" => &["all", "cursor"],
                "PATCH" => &["replace", "keep_ttl", "all", "cursor"],
                "DELETE" => &["ttl_ms", "keep_ttl"],
                _ => &[],
            };
            let mut known = known_names(&refusal);
            known.retain(|name| name != "key" && !refused.contains(&name.as_str()));
            let parameters = operation["parameters"].as_array().unwrap().iter();
            let of_query = parameters.filter(|of| of["in"] == "query");
            let mut described = Vec::from_iter(of_query.map(|of| of["name"].as_str().unwrap()));
            described.sort_unstable();
            assert_eq!(described, Vec::from_iter(known), "{method} {route}");
        }
    }
}

#[tokio::test]
async fn each_field_of_an_operation_is_described() {
    let body = r#"{"operations": [{"unknown": 1}]}"#;
    let refusal = call(&router(), "POST", "/v1/keyspaces/a/batch", &[], body).await;
    let fields = &DESCRIPTION["components"]["schemas"]["Operation"]["properties"];
    let described = BTreeSet::from_iter(fields.as_object().unwrap().keys().cloned());
    assert_eq!(described, known_names(&refusal));
}

#[tokio::test]
async fn each_described_boolean_is_understood_as_python_writes_it() {
    let mut booleans = 0;
    for (route, methods) in DESCRIPTION["paths"].as_object().unwrap() {
        let path = route.replace("{keyspace}", "a").replace("{key}", "b");
        for (method, operation) in methods.as_object().unwrap() {
            let parameters = operation["parameters"].as_array().unwrap().iter();
            for parameter in parameters.filter(|of| of["schema"]["type"] == "boolean") {
                let name = parameter["name"].as_str().unwrap();
                let status = async |text: &str| {
                    let method = method.to_uppercase();
                    let path = format!("{path}?{name}={text}");
                    call(&router(), &method, &path, &[], "").await.status
                };
                for (text, usual) in [("True", "true"), ("False", "false"), ("1", "true")] {
                    assert_eq!(status(text).await, status(usual).await, "{name}={text}");
                }
                assert_eq!(status("perhaps").await, 400, "{method} {name}");
                booleans += 1;
            }
        }
    }
    assert!(booleans > 0);
}
