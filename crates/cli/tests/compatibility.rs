//! Checks that everything that programs, dashboards and scripts use stays: gRPC, settings, flags,
//! routes, metrics and JSON.
//!
//! Each folder of tests/compatibility lists what one release added, and `unreleased` what came
//! since. A loss from a release fails, and so does an addition until `make accept` has listed it.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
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

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn unreleased() -> PathBuf {
    root().join("tests/compatibility/unreleased")
}

/// Returns the lines of a list. A release that added nothing has no file.
fn read(path: &Path) -> Lines {
    if !path.exists() {
        return Lines::new();
    }
    let text = std::fs::read_to_string(path).unwrap();
    text.lines().map(str::to_owned).collect()
}

/// Returns the lines of all releases together.
fn released(list: &str) -> Lines {
    let folders = std::fs::read_dir(root().join("tests/compatibility")).unwrap();
    folders
        .map(|folder| folder.unwrap().path())
        .filter(|folder| *folder != unreleased())
        .flat_map(|folder| read(&folder.join(list)))
        .collect()
}

fn text(lines: &Lines) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}

/// Fails if a line of a release is missing, or if the other lines are not the unreleased ones.
fn keeps(list: &str, lines: &Lines) {
    let released = released(list);
    assert!(!released.is_empty(), "no release has a list {list}");
    let lost = text(&(&released - lines));
    assert!(
        lost.is_empty(),
        "programs may rely on what is gone or has changed (see CONTRIBUTING.md):\n{lost}"
    );

    let path = unreleased().join(list);
    let added = lines - &released;
    if std::env::var_os("ACCEPT_ADDITIONS").is_some() {
        if !added.is_empty() {
            std::fs::create_dir_all(unreleased()).unwrap();
            std::fs::write(&path, text(&added)).unwrap();
        } else if path.exists() {
            std::fs::remove_file(&path).unwrap();
        }
    }
    let listed = read(&path);
    assert!(
        listed == added,
        "unreleased/{list} is out of date, run `make accept`.\nNot listed:\n{}Gone:\n{}",
        text(&(&added - &listed)),
        text(&(&listed - &added)),
    );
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

    let released = released("grpc.txt");
    let new_method = lines
        .difference(&released)
        .find(|line| line.starts_with("rpc ") && !line.contains(".Control/Run("));
    assert_eq!(
        new_method, None,
        "a new call is a case of `ControlCall` for operators, or of `Call` for clients"
    );

    let grown = text(&growth(&released, &lines));
    assert!(
        grown.is_empty(),
        "programs write and match released types in full, so these belong in a new message or enum:\n{grown}"
    );
    keeps("grpc.txt", &lines);
}

/// Returns the message, enum or service that a line belongs to. A oneof belongs to its message.
fn declaration(line: &str) -> Vec<&str> {
    line.split([' ', ':', '/']).take(2).collect()
}

/// Returns the messages whose generated types are `#[non_exhaustive]`, as are their oneofs.
fn extensible_messages() -> Lines {
    let mut messages = Lines::new();
    for file in [
        "crates/proto/src/generated.rs",
        "crates/rpc/src/generated.rs",
    ] {
        let code = std::fs::read_to_string(root().join(file)).unwrap();
        for item in code.split("\n#[non_exhaustive]\n").skip(1) {
            let head = item.lines().find(|line| line.starts_with("pub ")).unwrap();
            if let ["pub", "struct", name, ..] = Vec::from_iter(head.split(' '))[..] {
                messages.insert(format!("message {name}"));
            }
        }
    }
    messages
}

/// Returns the lines that add something to a released message, oneof, enum or service that is not
/// extensible.
fn growth(released: &Lines, current: &Lines) -> Lines {
    let extensible = extensible_messages();
    let mut closed: BTreeSet<_> = released.iter().map(|line| declaration(line)).collect();
    closed.retain(|declaration| !extensible.contains(&declaration.join(" ")));

    current
        .difference(released)
        .filter(|line| closed.contains(&declaration(line)))
        .cloned()
        .collect()
}

#[test]
fn only_new_or_extensible_grpc_declarations_may_have_new_members() {
    let mut released = released("grpc.txt");
    released.insert("message Call".to_owned());

    for (line, is_growth) in [
        ("message Call: bool waits = 99", false),
        ("message Call: oneof operation Watch watch = 99", false),
        ("message GetRequest: bool waits = 99", true),
        ("message GetRequest: oneof way bool waits = 99", true),
        ("enum QuorumMode QUORUM_MODE_OTHER = 99", true),
        ("rpc dynamokv.v1.Kv/Other(A) returns (B)", true),
        ("message GetRequestOfTest: bool waits = 1", false),
        ("enum OfTest OF_TEST_UNSPECIFIED = 0", false),
        ("rpc dynamokv.v1.KvOfTest/Other(A) returns (B)", false),
    ] {
        let grown = growth(&released, &Lines::from([line.to_owned()]));
        assert_eq!(!grown.is_empty(), is_growth, "{line}");
    }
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
    keeps("settings.txt", &lines);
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
    keeps("commands.txt", &lines);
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
    keeps("http.txt", &lines);
}

// -- What is read from generated pages, which other tests hold to the code

fn page(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

#[test]
fn metrics_stay() {
    let mut of = "";
    let mut lines = Lines::new();
    let page = page("docs/reference/metrics.md");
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
    keeps("metrics.txt", &lines);
}

#[test]
fn json_of_the_command_line_stays() {
    let mut lines = Lines::new();
    let samples = page("crates/cli/tests/output/json.md");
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
    keeps("json.txt", &lines);
}
