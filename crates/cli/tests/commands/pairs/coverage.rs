//! Ties the table to the types, operations and settings that the product has.

use std::collections::BTreeSet;

use dynamokv::api::DataType;
use prost::Message;
use prost_types::FileDescriptorSet;

use super::data::Data;
use super::events::Event;
use crate::program::Dynamokv;

/// The operations of `store.proto` and `crdt.proto`, and the flags, that an event uses.
fn features_of(event: Event) -> &'static str {
    match event {
        Event::Write => {
            "Call.put Call.crdt CrdtRequest.add CrdtRequest.put CrdtRequest.set --kind --redis-siblings"
        }
        Event::Read => "Call.get Call.range CrdtRequest.get CrdtRequest.list CrdtRequest.size",
        Event::DeleteKey => "Call.delete_key",
        Event::Remove => "Call.delete_range CrdtRequest.remove CrdtRequest.delete",
        Event::DeleteValue => "Call.delete",
        Event::Expire => "CrdtRequest.expire",
        Event::Watch => "Call.watch Call.cancel_watch",
        Event::List => {
            "Call.list_keys Call.list_partition_keys Call.list_keys_with_types CrdtRequest.kinds"
        }
        Event::Restore => "--from --keyspaces --yes",
        Event::Merge => "--merge --revive-deleted",
        Event::Overwrite => "--overwrite",
        Event::Quota => "--keys-max --bytes-max",
        Event::SetTtl => "--ttl",
        Event::SetCrdtTtl => "--crdt-ttl",
        Event::SetLastWriter => "--last-writer",
        Event::SetQuorumNames => "--read-quorum --write-quorum",
        Event::SetNonExclusiveNx => "--non-exclusive-nx",
        Event::SetOthers => {
            "--strict --non-atomic --value-bytes-max --requests-per-second --read-quorum \
             --write-quorum --unset"
        }
        Event::Retry | Event::ExportAndImport | Event::Clear => "",
    }
}

/// The flags that need no cells, each with the reason.
const WITHOUT_CELLS: &[(&str, &str)] = &[
    ("--ttl-max", "only an empty keyspace can get it"),
    (
        "--keep-leases --reset-leases",
        "they concern only linearizable keys with a TTL",
    ),
    ("--backup --salvage", "they choose the files that are read"),
    (
        "--anew --abandon --rate --dry-run",
        "they steer the progress of a restore",
    ),
];

#[test]
fn each_type_of_data_has_its_cells() {
    let covered = BTreeSet::from_iter(Data::ALL.iter().map(|data| data.data_type()));
    assert_eq!(covered, DataType::all().collect());
}

#[tokio::test]
async fn each_operation_and_setting_has_its_cells() {
    let mut features = operations();
    features.extend(flags_of(&["keyspace", "update"]).await);
    features.extend(flags_of(&["backup", "restore"]).await);
    let features = &features - &flags_of(&["keyspace", "show"]).await;

    let used = Event::ALL.iter().map(|event| features_of(*event));
    let named = used.chain(WITHOUT_CELLS.iter().map(|(flags, _)| *flags));
    let named = named
        .flat_map(str::split_whitespace)
        .map(str::to_owned)
        .collect();

    let differing = &features ^ &named;
    assert!(
        differing.is_empty(),
        "give each an event, or remove it there: {differing:?}"
    );
}

/// Returns the cases of `Call.operation` and `CrdtRequest.action`.
fn operations() -> BTreeSet<String> {
    let files = FileDescriptorSet::decode(dynamokv_rpc::pb::FILE_DESCRIPTOR_SET).unwrap();
    let messages = files.file.iter().flat_map(|file| &file.message_type);

    let mut operations = BTreeSet::new();
    for message in messages.filter(|message| ["Call", "CrdtRequest"].contains(&message.name())) {
        for field in &message.field {
            if field.oneof_index.is_some() && !field.proto3_optional() {
                operations.insert(format!("{}.{}", message.name(), field.name()));
            }
        }
    }
    operations
}

/// Returns the flags in the help of a command.
async fn flags_of(command: &[&str]) -> BTreeSet<String> {
    let help = Dynamokv::through([])
        .text(&[command, &["--help"]].concat())
        .await;
    let flags = help.lines().filter_map(|line| {
        let flag = line.get("  -x, ".len()..)?.split(' ').next()?;
        flag.starts_with("--").then(|| flag.to_owned())
    });
    flags.collect()
}
