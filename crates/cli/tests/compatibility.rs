//! Checks that everything that programs, dashboards and scripts use stays: gRPC, settings, flags,
//! routes, metrics and JSON.
//!
//! Each interface has a golden file in tests/compatibility, which `make accept` rewrites. A line
//! that it removes goes to `breaks.txt`, where it must name its entry in the changelog.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::{Arg, Command};
use dynamokv::NodeConfig;
use dynamokv::settings::{Kind, Schema, Settings};
use dynamokv_gateway::GatewayConfig;
use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet};
use serde_json::Value as Json;

type Lines = BTreeSet<String>;

const BREAKS: &str = "tests/compatibility/breaks.txt";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

fn text(lines: &Lines) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}

/// Fails if the golden file of an interface has other lines, unless `make accept` runs the test.
fn keeps(interface: &str, lines: &Lines) {
    let path = format!("tests/compatibility/{interface}.txt");
    let golden: Lines = read(&path).lines().map(str::to_owned).collect();
    let lost = &golden - lines;

    if std::env::var_os("ACCEPT").is_some() {
        record_break(interface, &lost);
        std::fs::write(root().join(path), text(lines)).unwrap();
        return;
    }

    assert!(
        golden == *lines,
        "{path} differs. If that is intended, run `make accept`.\nNew:\n{}Gone:\n{}",
        text(&(lines - &golden)),
        text(&lost),
    );
}

fn record_break(interface: &str, lost: &Lines) {
    if lost.is_empty() {
        return;
    }

    let named = lost.iter().map(|line| format!("{interface}: {line}"));
    let paragraph = format!("\nentry:\n{}", text(&named.collect()));

    // A single write, since the tests of the other interfaces append at the same time.
    let breaks = File::options().append(true).open(root().join(BREAKS));
    breaks.unwrap().write_all(paragraph.as_bytes()).unwrap();
}

// -- Accepted breaks

/// Returns the paragraphs of `breaks.txt` whose entry is not in the changelog of this version.
fn unexplained<'a>(breaks: &'a str, changelog: &str, version: &str) -> Vec<&'a str> {
    let on_one_line = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ");
    let section = changelog
        .split("\n## ")
        .find(|section| section.split_whitespace().next() == Some(version));
    let section = on_one_line(section.unwrap_or_default());

    let is_explained = |paragraph: &str| {
        let first_line = paragraph.lines().next().unwrap_or_default();
        let entry = on_one_line(first_line.strip_prefix("entry:").unwrap_or_default());
        !entry.is_empty() && section.contains(&entry)
    };
    let is_comment = |paragraph: &str| paragraph.lines().all(|line| line.starts_with('#'));

    breaks
        .split("\n\n")
        .map(str::trim)
        .filter(|paragraph| !is_comment(paragraph) && !is_explained(paragraph))
        .collect()
}

#[test]
fn each_break_names_its_entry_in_the_changelog() {
    let version = env!("CARGO_PKG_VERSION");
    let breaks = read(BREAKS);
    let unexplained = unexplained(&breaks, &read("CHANGELOG.md"), version);
    assert!(
        unexplained.is_empty(),
        "in {BREAKS}, each of these must quote its entry under {version} in CHANGELOG.md:\n\n{}",
        unexplained.join("\n\n")
    );
}

#[test]
fn only_an_entry_of_this_version_explains_a_break() {
    let changelog =
        "# Changelog\n\n## 2.0.0\n\n- `get` is\n  gone.\n\n## 1.0.0\n\n- `put` is gone.\n";

    for (paragraph, is_explained) in [
        ("entry: `get` is gone\ncommands: get", true),
        ("entry: `put` is gone\ncommands: put", false),
        ("entry:\ncommands: get", false),
        ("commands: get", false),
    ] {
        let breaks = format!("# A comment.\n\n{paragraph}\n");
        let found = unexplained(&breaks, changelog, "2.0.0");
        assert_eq!(found.is_empty(), is_explained, "{paragraph}");
    }
}

// -- gRPC

fn last(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

fn add_enum(lines: &mut Lines, of: &EnumDescriptorProto) {
    for value in &of.value {
        lines.insert(format!(
            "enum {} {} = {}",
            of.name(),
            value.name(),
            value.number()
        ));
    }
}

fn add_message(lines: &mut Lines, message: &DescriptorProto) {
    lines.insert(format!("message {}", message.name()));
    for field in &message.field {
        let kind = match field.r#type() {
            Type::Message | Type::Enum => last(field.type_name()).to_owned(),
            scalar => scalar
                .as_str_name()
                .trim_start_matches("TYPE_")
                .to_lowercase(),
        };
        let choice = field
            .oneof_index
            .and_then(|at| message.oneof_decl.get(usize::try_from(at).ok()?));
        let how = match (field.label(), choice) {
            (Label::Repeated, _) => "repeated ".to_owned(),
            _ if field.proto3_optional() => "optional ".to_owned(),
            (_, Some(choice)) => format!("oneof {} ", choice.name()),
            _ => String::new(),
        };
        let of = message.name();
        let name = field.name();
        let number = field.number();
        lines.insert(format!("message {of}: {how}{kind} {name} = {number}"));
    }
    message
        .nested_type
        .iter()
        .for_each(|nested| add_message(lines, nested));
    message
        .enum_type
        .iter()
        .for_each(|nested| add_enum(lines, nested));
}

#[test]
fn grpc_methods_and_fields_stay() {
    let files = FileDescriptorSet::decode(dynamokv_rpc::pb::FILE_DESCRIPTOR_SET).unwrap();
    let mut lines = Lines::new();
    for file in &files.file {
        for service in &file.service {
            for method in &service.method {
                let stream = |is: bool| if is { "stream " } else { "" };
                lines.insert(format!(
                    "rpc {}.{}/{}({}{}) returns ({}{})",
                    file.package(),
                    service.name(),
                    method.name(),
                    stream(method.client_streaming()),
                    last(method.input_type()),
                    stream(method.server_streaming()),
                    last(method.output_type()),
                ));
            }
        }
        file.message_type
            .iter()
            .for_each(|message| add_message(&mut lines, message));
        file.enum_type
            .iter()
            .for_each(|each| add_enum(&mut lines, each));
    }
    keeps("grpc", &lines);
}

// -- Settings and flags

fn add_settings<T: Settings>(lines: &mut Lines, of: &str) {
    for setting in Schema::of::<T>().settings() {
        let kind = match &setting.kind {
            Kind::Text { .. } => "text",
            Kind::Choice(words) => {
                for choice in words {
                    lines.insert(format!("{of}: {} = {:?}", setting.key, choice.word));
                }
                "a word"
            }
            Kind::Integer { .. } => "a whole number",
            Kind::Float { .. } => "a number",
            Kind::Switch => "true or false",
            Kind::List => "a list",
            _ => "something else",
        };
        lines.insert(format!("{of}: {}, {kind}", setting.key));
        lines.insert(format!("{of}: {} is {}", setting.variable, setting.key));
    }
}

#[test]
fn settings_stay() {
    let mut lines = Lines::new();
    add_settings::<NodeConfig>(&mut lines, "node");
    add_settings::<GatewayConfig>(&mut lines, "gateway");
    keeps("settings", &lines);
}

fn add_argument(lines: &mut Lines, command: &str, argument: &Arg) {
    let takes = argument.get_action().takes_values();
    let value = if takes { " VALUE" } else { "" };
    if argument.is_positional() {
        let place = argument.get_index().unwrap_or_default();
        lines.insert(format!("{command}: argument {place}"));
        if !argument.is_required_set() {
            lines.insert(format!("{command}: argument {place}, may be left out"));
        }
    }
    let longs = argument.get_long_and_visible_aliases().unwrap_or_default();
    let hidden = argument.get_all_aliases().unwrap_or_default();
    for long in longs.into_iter().chain(hidden) {
        lines.insert(format!("{command} --{long}{value}"));
    }
    for short in argument.get_short_and_visible_aliases().unwrap_or_default() {
        lines.insert(format!("{command} -{short}{value}"));
    }
    let name = argument.get_long().unwrap_or(argument.get_id().as_str());
    if let Some(variable) = argument.get_env() {
        lines.insert(format!(
            "{command}: {} is {name}",
            variable.to_string_lossy()
        ));
    }
    if takes {
        for word in argument.get_possible_values() {
            lines.insert(format!("{command}: {name} can be {}", word.get_name()));
        }
    }
}

fn add_command(lines: &mut Lines, path: &str, command: &Command) {
    lines.insert(path.to_owned());
    for argument in command.get_arguments() {
        add_argument(lines, path, argument);
    }
    let commands = command.get_subcommands();
    // `help` repeats them all.
    for inner in commands.filter(|command| command.get_name() != "help") {
        for name in std::iter::once(inner.get_name()).chain(inner.get_all_aliases()) {
            add_command(lines, &format!("{path} {name}"), inner);
        }
    }
}

#[test]
fn commands_and_flags_stay() {
    let mut command = dynamokv_cli::command_line();
    command.build();
    let mut lines = Lines::new();
    add_command(&mut lines, "dynamokv", &command);
    keeps("commands", &lines);
}

// -- HTTP

/// Adds each field of a document with its path and type, unless it is null.
fn add_fields(lines: &mut Lines, path: &str, value: &Json) {
    let kind = match value {
        Json::Object(fields) => {
            for (name, value) in fields {
                add_fields(lines, &format!("{path}.{name}"), value);
            }
            return;
        }
        Json::Array(values) => {
            for value in values {
                add_fields(lines, &format!("{path}[]"), value);
            }
            return;
        }
        Json::Null => "",
        Json::Bool(_) => ", true or false",
        Json::Number(_) => ", a number",
        Json::String(_) => ", text",
    };
    lines.insert(path.to_owned());
    lines.insert(format!("{path}{kind}"));
}

#[test]
fn http_routes_stay() {
    let description: Json = serde_json::from_str(&dynamokv_http::openapi()).unwrap();
    let mut lines = Lines::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let route = format!("{} {path}", method.to_uppercase());
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let text = |name: &str| parameter[name].as_str().unwrap();
                lines.insert(format!("{route}: {} {}", text("in"), text("name")));
            }
            for (status, answer) in operation["responses"].as_object().unwrap() {
                lines.insert(format!("{route} answers {status}"));
                let shared = answer["$ref"].as_str();
                let answer = shared.map_or(answer, |at| description.pointer(&at[1..]).unwrap());
                for name in answer["headers"]
                    .as_object()
                    .into_iter()
                    .flat_map(|headers| headers.keys())
                {
                    lines.insert(format!("{route} answers {status} with {name}"));
                }
                for kind in answer["content"]
                    .as_object()
                    .into_iter()
                    .flat_map(|kinds| kinds.keys())
                {
                    lines.insert(format!("{route} answers {status} as {kind}"));
                }
            }
        }
    }
    for (name, schema) in description["components"]["schemas"].as_object().unwrap() {
        for (field, about) in schema["properties"].as_object().into_iter().flatten() {
            lines.insert(format!("{name}.{field}: {}", about["type"]));
        }
    }
    keeps("http", &lines);
}

// -- What is read from generated pages, which other tests hold to the code

#[test]
fn metrics_stay() {
    let mut of = "";
    let mut lines = Lines::new();
    let page = read("docs/reference/metrics.md");
    for line in page.lines() {
        if let Some(heading) = line.strip_prefix("## ") {
            of = heading;
        }
        if let Some(row) = line.strip_prefix("| `") {
            let mut nodes = row.split(" | ");
            let name = nodes.next().unwrap();
            let kind = nodes.next().unwrap();
            lines.insert(format!("{of}: {} {kind}", name.trim_end_matches('`')));
        }
    }
    keeps("metrics", &lines);
}

#[test]
fn json_of_the_command_line_stays() {
    let mut lines = Lines::new();
    let samples = read("crates/cli/tests/output/json.md");
    for example in samples.split("<!-- ").skip(1) {
        let Some((command, rest)) = example.split_once(", json -->\n```json\n") else {
            continue;
        };
        let (document, _) = rest.split_once("\n```\n").unwrap();
        add_fields(
            &mut lines,
            command,
            &serde_json::from_str(document).unwrap(),
        );
    }
    keeps("json", &lines);
}
