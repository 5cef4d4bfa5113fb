mod admission;
mod bounds;
mod cache;
mod check;
mod counters;
mod element_sums;
mod expiry;
mod faults;
mod full_disk;
mod items;
mod key_index;
mod live_items;
mod model;
mod observer;
mod preload;
mod ranges;
mod rules;
mod scan;
mod spliced;
mod tombstone_count;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime};

use crate::engine::sync::{SyncMode, SyncWait};
use crate::engine::{Engine, Family, FaultEngine};
use crate::objects::value::{State, Value};
use crate::{Applied, ObjectKey, ObjectStore, Result, StoreOptions};

const NODE: u64 = 1;

fn options() -> StoreOptions {
    StoreOptions {
        sync_mode: SyncMode::Manual,
        ..StoreOptions::new(NODE, 7)
    }
}

fn disk() -> FaultEngine {
    FaultEngine::new(Family::CLUSTER)
}

fn open(disk: &FaultEngine) -> Arc<ObjectStore> {
    ObjectStore::open(Arc::new(disk.clone()), options()).unwrap()
}

fn format(disk: &FaultEngine) -> u64 {
    let entry = disk.get(&Family::META, b"store/format").unwrap().unwrap();
    u64::from_be_bytes(*entry.last_chunk::<8>().unwrap())
}

fn key(name: &'static str) -> ObjectKey {
    ObjectKey::new("default", name).unwrap()
}

fn value(body: &str) -> Value {
    Value::new(HybridTime(1), body.as_bytes().to_vec())
}

fn put(
    store: &ObjectStore,
    key: &ObjectKey,
    body: &str,
    client: &CausalContext,
) -> Result<Applied> {
    store.put(key, value(body), client, |_| {})
}

/// A write that has seen nothing.
fn blind(store: &ObjectStore, name: &'static str, body: &str) -> Result<Applied> {
    put(store, &key(name), body, &CausalContext::new())
}

fn found(store: &ObjectStore, name: &'static str) -> Vec<String> {
    bodies(&store.get(&key(name)).unwrap().unwrap())
}

fn bodies(state: &State) -> Vec<String> {
    crate::visible_values(state)
        .iter()
        .map(|value| String::from_utf8(value.body.clone().unwrap().into()).unwrap())
        .collect()
}

/// A write of another node.
fn foreign_delta(node: u64, counter: u64, body: &str, client: &CausalContext) -> State {
    State::delta(
        Dot::new(ActorId::new(node, Epoch(9)), counter),
        value(body),
        client,
    )
}

fn flip_bit(disk: &FaultEngine, key: &ObjectKey, bit: usize) {
    let mut record = disk
        .get(&Family::OBJECTS, &key.encode())
        .unwrap()
        .unwrap()
        .to_vec();
    let place = bit % (record.len() * 8);
    record[place / 8] ^= 1 << (place % 8);
    let mut batch = crate::Batch::new();
    batch.put(&Family::OBJECTS, key.encode(), record);
    disk.write(batch).unwrap();
}

fn poll(wait: &mut SyncWait) -> Option<Result<()>> {
    match std::future::Future::poll(Pin::new(wait), &mut Context::from_waker(Waker::noop())) {
        Poll::Ready(outcome) => Some(outcome),
        Poll::Pending => None,
    }
}
