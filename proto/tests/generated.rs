//! The committed Rust code of the protobuf files is what the compiler makes of them.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::Path;

use prost::Message;
use prost_types::{FileDescriptorProto, FileDescriptorSet};

/// What clients use, in `dynamokv-proto`.
const CLIENTS: [&str; 5] = [
    "dynamokv/v1/admin.proto",
    "dynamokv/v1/crdt.proto",
    "dynamokv/v1/kv.proto",
    "dynamokv/v1/records.proto",
    "dynamokv/v1/store.proto",
];
/// What only nodes and their command line use, in `dynamokv-rpc`.
const NODES: [&str; 11] = [
    "dynamokv/v1/backups.proto",
    "dynamokv/v1/control.proto",
    "dynamokv/v1/gossip.proto",
    "dynamokv/v1/keyspaces.proto",
    "dynamokv/v1/monitor.proto",
    "dynamokv/v1/peer.proto",
    "dynamokv/v1/peer_call.proto",
    "dynamokv/v1/raw.proto",
    "dynamokv/v1/recovery.proto",
    "dynamokv/v1/resources.proto",
    "dynamokv/v1/workers.proto",
];
/// Files whose messages and oneofs may grow after their release.
const EXTENSIBLE: [&str; 6] = [
    "dynamokv/v1/control.proto",
    "dynamokv/v1/crdt.proto",
    "dynamokv/v1/peer_call.proto",
    "dynamokv/v1/recovery.proto",
    "dynamokv/v1/resources.proto",
    "dynamokv/v1/store.proto",
];

#[test]
fn the_generated_code_is_current() {
    let all = protox::compile(CLIENTS.iter().chain(&NODES), [env!("CARGO_MANIFEST_DIR")]).unwrap();
    let of_clients = |file: &FileDescriptorProto| CLIENTS.contains(&file.name());
    let (clients, mut nodes): (Vec<_>, Vec<_>) = all.file.iter().cloned().partition(of_clients);

    let derived = "#[derive(Eq, Hash)]";
    let code = tonic_prost_build::configure()
        .server_mod_attribute(".", "#[cfg(feature = \"server\")]")
        // Programs may rely on these. They are not derived by themselves for a message that has lists of others.
        .message_attribute(".dynamokv.v1.StatusResponse", derived);
    check(
        "crates/rpc/proto/src/generated.rs",
        &generate(code, clients.clone()),
    );

    let mut code = tonic_prost_build::configure();
    for file in &clients {
        let messages = file.message_type.iter().map(|message| message.name());
        for name in messages.chain(file.enum_type.iter().map(|kind| kind.name())) {
            let (from, to) = (
                format!(".dynamokv.v1.{name}"),
                format!("::dynamokv_proto::pb::{name}"),
            );
            code = code.extern_path(from, to);
        }
    }

    // The generator looks into imported messages to choose what it derives, but does not write them.
    nodes.extend(clients.into_iter().map(|file| FileDescriptorProto {
        service: Vec::new(),
        ..file
    }));
    check("crates/rpc/src/generated.rs", &generate(code, nodes));
    check("crates/rpc/src/descriptors.bin", &all.encode_to_vec());
}

fn generate(mut code: tonic_prost_build::Builder, file: Vec<FileDescriptorProto>) -> Vec<u8> {
    let extensible = file.iter().filter(|file| EXTENSIBLE.contains(&file.name()));
    for message in extensible.flat_map(|file| &file.message_type) {
        // The path of a message also matches its oneofs.
        code = code.type_attribute(
            format!(".dynamokv.v1.{}", message.name()),
            "#[non_exhaustive]",
        );
    }

    let directory = Path::new(env!("CARGO_TARGET_TMPDIR"));
    // Rare fields must not make every put larger.
    let code = code.boxed(".dynamokv.v1.PutRequest.increment");
    let code = code.boxed(".dynamokv.v1.PutRequest.settle");
    let code = code.boxed(".dynamokv.v1.Call.operation.watch");
    let code = code.boxed(".dynamokv.v1.Reply.outcome.watch");
    let code = code
        .bytes(".")
        .emit_rerun_if_changed(false)
        .out_dir(directory);
    code.compile_fds(FileDescriptorSet { file }).unwrap();
    fs::read(directory.join("dynamokv.v1.rs")).unwrap()
}

fn check(path: &str, current: &[u8]) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path);
    if std::env::var_os("UPDATE_PROTO").is_some() {
        fs::write(file, current).unwrap();
        return;
    }
    let run = "UPDATE_PROTO=1 cargo test --workspace --no-default-features --test generated";
    assert!(
        fs::read(file).unwrap() == current,
        "{path} is outdated; run `{run}`"
    );
}
