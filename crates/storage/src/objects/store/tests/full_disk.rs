//! What a store still writes while its disk is nearly full.

use std::sync::Arc;

use dynamokv_ring::TokenRange;
use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime};

use super::{blind, key, options, value};
use crate::engine::log::Upkeep;
use crate::engine::{Family, LogEngine, LogOptions};
use crate::objects::value::{State, Value};
use crate::planted;
use crate::testing::SimDisk;
use crate::{Applied, Error, ObjectStore, Result, TombstoneConfirmation};

const RESERVE: u64 = 16 << 20;

/// A store with the keys `large` and `small`, and the tombstone of `deleted`.
struct World {
    disk: SimDisk,
    store: Arc<ObjectStore>,
    deleted: Applied,
}

impl World {
    /// Leaves so many 32nds of the reserve free.
    fn with_free(parts: u64) -> Self {
        let disk = SimDisk::new(1);
        let log = LogOptions {
            free_space_bytes_min: RESERVE,
            upkeep: Upkeep::Manual,
            ..LogOptions::default()
        };
        let engine = LogEngine::open_on(Arc::new(disk.clone()), Family::CLUSTER, &log).unwrap();
        let store = ObjectStore::open(Arc::new(engine), options()).unwrap();
        blind(&store, "large", &"x".repeat(1_000)).unwrap();
        blind(&store, "small", "x").unwrap();
        let deleted = delete(&store, "deleted").unwrap();
        store.engine().sync().unwrap();
        disk.set_free_space(disk.used() + RESERVE / 32 * parts);
        assert_eq!(store.engine().check_free_space().is_ok(), parts >= 32);
        Self {
            disk,
            store,
            deleted,
        }
    }
}

fn context(store: &ObjectStore, name: &'static str) -> CausalContext {
    let state = store.get(&key(name)).unwrap().unwrap_or_default();
    state.context().clone()
}

fn delete(store: &ObjectStore, name: &'static str) -> Result<Applied> {
    let tombstone = Value::tombstone(HybridTime(2));
    store.put(&key(name), tombstone, &context(store, name), |_| {})
}

/// A write of another node that replaces all values.
fn delta(store: &ObjectStore, name: &'static str, value: Value) -> State {
    let dot = Dot::new(ActorId::new(2, Epoch(1)), 1);
    State::delta(dot, value, &context(store, name))
}

fn join_delete(store: &ObjectStore, name: &'static str) -> Result<()> {
    let delta = delta(store, name, Value::tombstone(HybridTime(2)));
    store.join(&key(name), &delta, |_| {}).map(drop)
}

#[test]
fn each_step_of_a_delete_leaves_room_for_the_next() {
    type Change = fn(&World) -> Result<()>;
    // With the 32nds of the reserve that each must leave.
    let changes: [(u64, Change); 8] = [
        (32, |at| blind(&at.store, "new", "x").map(drop)),
        (16, |at| delete(&at.store, "small").map(drop)),
        (16, |at| join_delete(&at.store, "never seen")),
        (14, |at| {
            let change = 1;
            let since_ms = 1;
            let proof = TombstoneConfirmation { change, since_ms };
            at.store
                .confirm_tombstone(&key("deleted"), at.deleted.hash, proof)
                .map(drop)
        }),
        (10, |at| delete(&at.store, "large").map(drop)),
        (10, |at| join_delete(&at.store, "large")),
        (10, |at| {
            let removed = at.store.delete_tombstone(&key("deleted"), at.deleted.hash);
            removed.map(drop)
        }),
        (10, |at| at.store.purge(TokenRange::ALL, |_| {}).map(drop)),
    ];
    for (nth, (leaves, change)) in changes.into_iter().enumerate() {
        let taken = change(&World::with_free(leaves + 1));
        assert!(taken.is_ok(), "change {nth}: {taken:?}");
        let refused = change(&World::with_free(leaves - 1));
        let is_refused = matches!(refused, Err(Error::DiskFull { .. }));
        assert!(is_refused, "change {nth}: {refused:?}");
    }
}

#[test]
fn the_siblings_that_a_delete_writes_again_leave_room_for_compaction() {
    let World { disk, store, .. } = World::with_free(64);
    let kept = "x".repeat(RESERVE as usize / 32);
    let deletes = ["a", "b"].map(|name| {
        blind(&store, name, &"x".repeat(1_000)).unwrap();
        let of_first_sibling = delta(&store, name, Value::tombstone(HybridTime(2)));
        blind(&store, name, &kept).unwrap();
        (key(name), of_first_sibling)
    });
    store.engine().sync().unwrap();

    // Only one of the two fits, and it is still in memory when the other arrives.
    disk.set_free_space(disk.used() + RESERVE / 64 * 23);
    let [first, second] = deletes.map(|(key, delta)| store.join(&key, &delta, |_| {}).map(drop));
    assert!(first.is_ok(), "{first:?}");
    assert!(matches!(second, Err(Error::DiskFull { .. })), "{second:?}");
}

#[test]
fn a_batch_that_does_not_fit_holds_up_no_later_write() {
    let store = World::with_free(33).store;
    let put = delta(&store, "new", value(&"x".repeat(RESERVE as usize / 4)));
    let keys = ["a", "b", "c", "d", "e"].map(key);
    let refused = store.join_all(keys.iter().map(|key| (key, &put))).map(drop);
    assert!(
        matches!(refused, Err(Error::DiskFull { .. })),
        "{refused:?}"
    );

    delete(&store, "large").unwrap();
    store.engine().sync().unwrap();
}

#[test]
fn deletes_that_arrive_among_refused_writes_are_carried_out() {
    let store = World::with_free(20).store;
    let new = key("new");
    let large = key("large");
    let put = delta(&store, "new", value("x"));
    let delete = delta(&store, "large", Value::tombstone(HybridTime(2)));
    let refused = store.join_all([(&new, &put), (&large, &delete)]);
    assert!(matches!(refused, Err(Error::DiskFull { .. })));
    assert_eq!(store.get(&new).unwrap(), None);
    assert_eq!(store.get(&large).unwrap(), Some(delete));
}

#[test]
fn repeated_refusals_cost_no_sync_and_a_delete_does_not_end_them() {
    let World { disk, store, .. } = World::with_free(20);
    blind(&store, "new", "x").unwrap_err();
    delete(&store, "large").unwrap();
    assert!(store.is_full());
    let syncs = || store.engine().statistics().unwrap().unwrap().log_syncs;
    let before = syncs();
    for _ in 0..10 {
        blind(&store, "new", "x").unwrap_err();
    }
    assert_eq!(syncs(), before);
    disk.set_free_space(u64::MAX);
    blind(&store, "new", "x").unwrap();
    assert!(!store.is_full());
}

#[test]
fn a_tombstone_keeps_its_confirmation_after_a_refused_removal() {
    let world = World::with_free(9);
    let key = key("deleted");
    let store = &world.store;
    let hash = world.deleted.hash;
    store.delete_tombstone(&key, hash).unwrap_err();
    world.disk.set_free_space(u64::MAX);
    let change = 1;
    let since_ms = 1;
    let proof = TombstoneConfirmation { change, since_ms };
    assert!(store.confirm_tombstone(&key, hash, proof).unwrap());
    assert_eq!(store.tombstone(&key, hash).unwrap().unwrap().1, Some(proof));
}

#[test]
fn the_planted_bug_refuses_the_reserve() {
    let store = World::with_free(20).store;
    planted::with(Some("reserve-refused"), || {
        delete(&store, "large").unwrap_err();
    });
}

#[test]
fn a_loan_lets_only_the_copies_of_its_range_use_a_part_of_the_reserve() {
    let token = key("lent").token();
    let range = TokenRange {
        first: token,
        last: token,
    };
    let join = |store: &ObjectStore, name| {
        let delta = delta(store, name, value("x"));
        store.join(&key(name), &delta, |_| {}).is_ok()
    };
    let vote = |store: &ObjectStore, name| {
        let append = |record: &mut Vec<u8>| record.push(1);
        store.write_register(&key(name), 1, append).is_ok()
    };

    for (free, is_lent) in [(21, true), (19, false)] {
        let store = World::with_free(free).store;
        let loan = store.lend_reserve(range);
        assert_eq!([join(&store, "lent"), vote(&store, "lent")], [is_lent; 2]);
        assert_eq!([join(&store, "other"), vote(&store, "other")], [false; 2]);
        assert!(blind(&store, "lent", "x").is_err());

        drop(loan);
        assert!(!vote(&store, "lent"));
    }
}

#[test]
fn a_disk_that_grows_by_its_shortfall_has_the_capacity() {
    for free in [8, 31, 33, 40] {
        let World { disk, store, .. } = World::with_free(free);
        let space = || store.engine().disk_space().unwrap();
        let size = disk.used() + space().free_bytes;

        disk.set_free_space(size + space().shortfall(RESERVE));
        assert_eq!(space().capacity(), RESERVE, "{free}");
    }
}
