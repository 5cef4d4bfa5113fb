//! The log engine on a damaged disk: it opens, serves no damaged data, and accepts writes.
#![no_main]

use std::sync::Arc;

use dynamokv_storage::engine::EVERYTHING;
use dynamokv_storage::engine::log::{Files, Upkeep};
use dynamokv_storage::testing::SimDisk;
use dynamokv_storage::{Batch, Engine, Error, Family, LogEngine, LogOptions};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    open(input);
    // Random input does not have the right checksum.
    open(&record(input));
});

fn open(content: &[u8]) {
    let disk = SimDisk::new(1);
    let file = disk.create("log-0000000001").expect("there is room");
    file.write_at(content, 0).expect("there is room");
    let open = || {
        let options = LogOptions {
            free_space_bytes_min: 0,
            upkeep: Upkeep::Manual,
            ..LogOptions::default()
        };
        LogEngine::open_on(Arc::new(disk.clone()), Family::CLUSTER, &options)
    };
    let engine = match open() {
        Ok(engine) => engine,
        Err(Error::ForeignFamily { .. }) => return,
        Err(error) => panic!("{error}"),
    };
    let view = engine.snapshot();
    for family in Family::CLUSTER {
        for entry in view.range(&family, EVERYTHING).expect("it is known") {
            let Ok((key, value)) = entry else {
                assert!(!engine.losses().is_empty(), "what is damaged is named");
                continue;
            };
            assert_eq!(engine.get(&family, &key).expect("it is there"), Some(value));
        }
    }
    drop(view);
    let mut batch = Batch::new();
    batch.put(&Family::META, "later", "x");
    engine.write(batch).expect("it can be written to");
    drop(engine);
    let engine = open().expect("it opens again");
    assert!(
        engine
            .get(&Family::META, b"later")
            .expect("it can be read")
            .is_some()
    );
    assert!(!engine.lost_synced_writes());
}

/// Returns a record at the beginning of the first segment. Its steps are the first part of the
/// input, and its values the rest.
fn record(input: &[u8]) -> Vec<u8> {
    let (first, rest) = input.split_first().unwrap_or((&0, &[]));
    let (steps, values) = rest.split_at(usize::from(*first).min(rest.len()));
    let lengths = [steps.len(), values.len()].map(|length| (length as u32).to_le_bytes());
    let place = (1_u64 << 32).to_le_bytes();
    let sum = [&place[..], lengths.as_flattened(), steps].concat();
    let sum = crc32c::crc32c(&sum).to_le_bytes();
    [b"dkl1", &sum[..], lengths.as_flattened(), steps, values].concat()
}
