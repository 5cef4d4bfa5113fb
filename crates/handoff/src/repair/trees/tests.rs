//! The Merkle trees of a real store match it, whatever is written during a rebuild, and across
//! stops and crashes.

use std::sync::Arc;

use dynamokv_antientropy::SubtreeHash;
use dynamokv_ring::{Member, NodeId, PartitionRing, Token};
use dynamokv_storage::{
    Engine, Failing, Family, FaultEngine, FaultPoint, Keyspace, ObjectKey, State, StateHash,
    StoreOptions, SyncMode, Value,
};
use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime};
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::tier::by_tier;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
enum Op {
    Put {
        key: u8,
        blind: bool,
    },
    Join {
        key: u8,
        counter: u64,
    },
    Drop(u8),
    Purge(u8),
    PurgeKeyspace,
    FailedPut {
        key: u8,
        logged: bool,
    },
    /// Rebuilds some buckets that need it, or else others, with some operations in between.
    Count {
        buckets: usize,
        at: usize,
        meanwhile: usize,
    },
    CleanStop,
    Crash {
        kept: usize,
    },
}

fn op() -> impl Strategy<Value = Op> {
    let key = 0..40_u8;
    prop_oneof![
        10 => (key.clone(), any::<bool>()).prop_map(|(key, blind)| Op::Put { key, blind }),
        6 => (key.clone(), 1..9_u64).prop_map(|(key, counter)| Op::Join { key, counter }),
        3 => key.clone().prop_map(Op::Drop),
        1 => key.clone().prop_map(Op::Purge),
        1 => Just(Op::PurgeKeyspace),
        1 => (key, any::<bool>()).prop_map(|(key, logged)| Op::FailedPut { key, logged }),
        6 => (1..5_000_usize, 0..4_096_usize, 0..8_usize)
            .prop_map(|(buckets, at, meanwhile)| Op::Count { buckets, at, meanwhile }),
        1 => Just(Op::CleanStop),
        1 => (0..30_usize).prop_map(|kept| Op::Crash { kept }),
    ]
}

struct World {
    disk: FaultEngine,
    store: Arc<ObjectStore>,
    trees: Arc<HashTrees>,
    loaded: bool,
}

fn key(n: u8) -> ObjectKey {
    let keyspace = if n.is_multiple_of(5) {
        "fifth"
    } else {
        "default"
    };
    ObjectKey::new(keyspace, vec![n]).unwrap()
}

impl World {
    fn open(disk: FaultEngine) -> Self {
        let trees = Arc::new(HashTrees::new(false));
        let options = StoreOptions {
            sync_mode: SyncMode::Manual,
            ..StoreOptions::new(1, 7)
        };
        let engine: Arc<dyn Engine> = Arc::new(disk.clone());
        let store = ObjectStore::open_observed(engine, options, Trees(Arc::clone(&trees))).unwrap();
        let loaded = load(&trees, &store);
        Self {
            disk,
            store,
            trees,
            loaded,
        }
    }

    fn run(&self, op: &Op) {
        let store = &self.store;
        match op {
            Op::Put { key: n, blind } => {
                let seen = store.get(&key(*n)).unwrap().unwrap_or_default();
                let seen = if *blind {
                    CausalContext::new()
                } else {
                    seen.context().clone()
                };
                let value = Value::new(HybridTime(1), vec![*n]);
                // A put may be refused while its dot is in doubt.
                let _ = store.put(&key(*n), value, &seen, |_| {});
            }
            Op::Join { key: n, counter } => {
                let dot = Dot::new(ActorId::new(2, Epoch(u64::from(*n))), *counter);
                let value = Value::new(HybridTime(1), counter.to_string());
                let delta = State::delta(dot, value, &CausalContext::new());
                store.join(&key(*n), &delta, |_| {}).unwrap();
            }
            Op::Drop(n) => {
                store
                    .update_locked(&key(*n), |_, update| update.drop_record())
                    .unwrap();
            }
            Op::Purge(n) => {
                let from = key(*n).token();
                let range = TokenRange {
                    first: from,
                    last: Token(from.0 | u64::MAX >> 2),
                };
                store.purge(range, |_| {}).unwrap();
            }
            Op::PurgeKeyspace => {
                let keyspace = Keyspace::new("fifth").unwrap();
                store
                    .purge_keyspace(TokenRange::ALL, &keyspace, None, 7)
                    .unwrap();
            }
            Op::FailedPut { key: n, logged } => {
                let point = if *logged {
                    FaultPoint::WriteAfterLog
                } else {
                    FaultPoint::Write
                };
                self.disk.fail(point, Failing::Next(1));
                let value = Value::new(HybridTime(1), "lost");
                let _ = store.put(&key(*n), value, &CausalContext::new(), |_| {});
                self.disk.fail(point, Failing::Never);
            }
            Op::Count { .. } | Op::CleanStop | Op::Crash { .. } => {}
        }
    }

    /// Trees that count as ready must match the store.
    fn check(&self) -> Result<(), TestCaseError> {
        for prefix in Prefix::ROOT.split(10) {
            let SubtreeHash::Sum(sum) = self.trees.hash_of(prefix) else {
                continue;
            };
            let mut naive = 0;
            let page = self
                .store
                .scan(prefix.range(), None, usize::MAX, usize::MAX)
                .unwrap();
            for (key, state) in page.entries {
                naive ^= StateHash::of(&key, &state).0;
            }
            prop_assert_eq!(sum, naive, "{}", prefix);
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_tier(12, 96)))]

    #[test]
    fn trees_stand_for_the_disk_whatever_is_written_while_they_are_counted(ops in vec(op(), 0..80)) {
        let mut world = World::open(FaultEngine::new(Family::CLUSTER));
        let mut ops = ops.into_iter();
        while let Some(op) = ops.next() {
            match op {
                Op::Count { buckets, at, meanwhile } => {
                    let other = at..(at + buckets).min(world.trees.buckets());
                    let due = world.trees.next_to_rebuild(buckets).unwrap_or(other);
                    let count = Count::begin(&world.store, &world.trees, due);
                    for op in ops.by_ref().take(meanwhile) {
                        world.run(&op);
                    }
                    count.finish().unwrap();
                    world.check()?;
                }
                Op::CleanStop => {
                    let ready = world.trees.is_ready();
                    let failed = world.store.has_failed_writes();
                    let trees = &world.trees;
                    let store = &world.store;
                    store.close_with(|batch| save(trees, store, batch)).unwrap();
                    world = World::open(world.disk.crash());
                    prop_assert_eq!(world.loaded, ready && !failed);
                    world.check()?;
                }
                Op::Crash { kept } => {
                    world = World::open(world.disk.crash_keeping(kept));
                    prop_assert!(!world.loaded);
                }
                op => world.run(&op),
            }
        }
        for _ in 0..5_000 {
            let Some(due) = world.trees.next_to_rebuild(1_024) else { break };
            recount(&world.store, &world.trees, due).unwrap();
        }
        prop_assert!(world.trees.is_ready());
        world.check()?;
    }
}

#[test]
fn trees_saved_by_an_earlier_stop_are_ignored() {
    let mut world = World::open(FaultEngine::new(Family::CLUSTER));
    recount(&world.store, &world.trees, 0..world.trees.buckets()).unwrap();
    let trees = &world.trees;
    let store = &world.store;
    store.close_with(|batch| save(trees, store, batch)).unwrap();
    world = World::open(world.disk.crash());
    assert!(world.loaded);
    // Preview 1 stops cleanly as well, but saves no trees.
    world.run(&Op::Put {
        key: 1,
        blind: true,
    });
    world.store.close().unwrap();
    world = World::open(world.disk.crash());
    assert!(!world.loaded);
}

#[test]
fn a_scrub_finds_data_damaged_on_disk() {
    let world = World::open(FaultEngine::new(Family::CLUSTER));
    recount(&world.store, &world.trees, 0..world.trees.buckets()).unwrap();
    world.run(&Op::Put {
        key: 1,
        blind: true,
    });
    let before = world.trees.hash_of(Prefix::ROOT);
    let mut batch = Batch::new();
    batch.delete(&Family::OBJECTS, key(1).encode());
    world.disk.write(batch).unwrap();
    assert_eq!(world.trees.hash_of(Prefix::ROOT), before, "nobody has told");
    let all = 0..world.trees.buckets();
    let (recounted, _) = recount(&world.store, &world.trees, all).unwrap();
    assert_eq!(recounted.corrected, 1);
    assert_eq!(world.trees.hash_of(Prefix::ROOT), SubtreeHash::Sum(0));
}

/// Returns the steps that a scrub takes in a minute, after it has run for `age`.
fn steps_in_a_minute(world: &World, age: Duration) -> usize {
    let ring = PartitionRing::new(8, 1, [Member::new(NodeId(1))]).unwrap();
    let mut scrub = Scrub::new(&world.store, &world.trees, &|_, _| {}, SECOND);

    let began = scrub.due() + age;
    let mut now = began;
    let mut steps = 0;
    while now < began + 60 * SECOND {
        scrub.advance(&ring, now, now).unwrap();
        now = scrub.due();
        steps += 1;
    }
    steps
}

#[test]
fn a_scrub_hurries_only_after_a_restart_and_in_a_long_pass() {
    for mib in [10, 30] {
        let mut world = World::open(FaultEngine::new(Family::CLUSTER));
        for number in 0..mib * 16 {
            let key = ObjectKey::new("default", format!("{number}")).unwrap();
            let value = Value::new(HybridTime(1), vec![0; 64 << 10]);
            let nothing = CausalContext::new();
            world.store.put(&key, value, &nothing, |_| {}).unwrap();
        }
        world.store.close().unwrap();
        recount(&world.store, &world.trees, 0..world.trees.buckets()).unwrap();

        let slow = steps_in_a_minute(&world, Duration::ZERO);
        let late = steps_in_a_minute(&world, Duration::from_hours(6));
        world = World::open(world.disk.crash());
        recount(&world.store, &world.trees, 0..world.trees.buckets()).unwrap();
        let restarted = steps_in_a_minute(&world, Duration::ZERO);

        assert!(slow <= 6, "{mib} MiB: {slow} steps");
        assert!(late.min(restarted) >= mib, "{late}, {restarted} steps");
    }
}

#[test]
fn a_write_that_replaces_a_damaged_record_has_its_bucket_counted_again() {
    let mut world = World::open(FaultEngine::new(Family::CLUSTER));
    let put = Op::Put {
        key: 1,
        blind: true,
    };
    recount(&world.store, &world.trees, 0..world.trees.buckets()).unwrap();
    world.run(&put);
    let trees = &world.trees;
    let store = &world.store;
    store.close_with(|batch| save(trees, store, batch)).unwrap();
    world = World::open(world.disk.crash());
    let mut batch = Batch::new();
    batch.put(&Family::OBJECTS, key(1).encode(), "damaged");
    world.disk.write(batch).unwrap();
    world.run(&Op::Join { key: 1, counter: 1 });
    let due = world.trees.next_to_rebuild(1).unwrap();
    let (recounted, _) = recount(&world.store, &world.trees, due).unwrap();
    assert_eq!(recounted.corrected, 1);
    world.check().unwrap();
}
