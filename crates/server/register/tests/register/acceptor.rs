//! What an acceptor keeps across a restart, a forgotten register and a damaged record.

use std::sync::Arc;
use std::task::Poll;

use dynamokv_register::{Acceptor, ReadVote, Register, Scan, Slot};
use dynamokv_ring::{PartitionId, PartitionRing, Placement};
use dynamokv_storage::engine::EVERYTHING;
use dynamokv_storage::{
    Batch, Engine, Error, Family, FaultEngine, MemoryEngine, ObjectKey, ObjectStore, RecordKind,
    StoreOptions, SyncMode,
};

const ALL: PartitionId = PartitionId(0);

fn open(disk: &Arc<dyn Engine>, seed: u64) -> Acceptor {
    let store = ObjectStore::open(Arc::clone(disk), StoreOptions::new(1, seed));
    Acceptor::open(store.unwrap()).unwrap()
}

/// A voter that has accepted ballot 10 for the keys `a`, `b` and `c`.
fn voter() -> (Arc<dyn Engine>, Acceptor, PartitionRing) {
    let disk: Arc<dyn Engine> = Arc::new(MemoryEngine::new(Family::CLUSTER));
    let acceptor = open(&disk, 100);
    assert!(!votes(&acceptor));
    assert!(acceptor.promote(ALL, 0, 0).unwrap());
    assert_eq!(accept(&acceptor, 10), 3);
    (disk, acceptor, PartitionRing::new(1, 1, []).unwrap())
}

/// Returns for how many of the keys the ballot is accepted.
fn accept(acceptor: &Acceptor, ballot: u64) -> usize {
    let keys = ["a", "b", "c"].map(|key| ObjectKey::new("locks", key).unwrap());
    let answers = keys.iter().map(|key| {
        acceptor.update(ALL, key, |slot| {
            Ok::<_, Error>(slot.accept(ballot, &Register::default()))
        })
    });
    answers
        .filter(|answer| !answer.as_ref().unwrap().0.is_outbid)
        .count()
}

fn votes(acceptor: &Acceptor) -> bool {
    acceptor.voter_state(ALL).unwrap().is_voter
}

#[test]
fn a_voter_stays_one_until_a_loss_is_noted() {
    let (disk, ..) = voter();
    assert!(votes(&open(&disk, 200)));
    let mut batch = Batch::new();
    Acceptor::stage_loss(&mut batch);
    disk.write(batch).unwrap();
    assert!(!votes(&open(&disk, 300)));
}

#[test]
fn a_late_message_does_not_revive_a_forgotten_register() {
    let (disk, acceptor, ring) = voter();
    let list = || acceptor.list(&ring, &[ALL], None).unwrap().listed;
    let outdated = list();
    accept(&acceptor, 20);
    for (listed, left) in [(outdated, 3), (list(), 0)] {
        listed
            .iter()
            .for_each(|listed| acceptor.forget(&ring, listed).unwrap());
        assert_eq!(list().len(), left);
    }
    let acceptor = open(&disk, 200);
    assert_eq!(
        [10, 21, 22].map(|ballot| accept(&acceptor, ballot)),
        [0, 0, 3]
    );
}

#[test]
fn a_register_is_not_forgotten_after_a_write_has_begun() {
    let (_disk, acceptor, ring) = voter();
    let key = ObjectKey::new("locks", "a").unwrap();
    let listed = acceptor.list(&ring, &[ALL], None).unwrap().listed;
    let prepared = acceptor.update(ALL, &key, |slot| Ok::<_, Error>(slot.prepare(20)));
    assert!(!prepared.unwrap().0.is_outbid);
    for listed in &listed {
        acceptor.forget(&ring, listed).unwrap();
    }
    assert_eq!(accept(&acceptor, 20), 3);
}

#[test]
fn a_damaged_record_ends_the_vote_and_costs_no_other_record() {
    for (nth, is_listed) in [(0, true), (1, true), (2, true), (1, false)] {
        let (disk, acceptor, ring) = voter();
        let is_intact = || ObjectStore::verify(disk.as_ref()).unwrap().is_intact();
        let record = disk
            .snapshot()
            .range(&Family::OBJECTS, EVERYTHING)
            .unwrap()
            .nth(nth);
        let mut batch = Batch::new();
        batch.put(&Family::OBJECTS, record.unwrap().unwrap().0, "damaged");
        disk.write(batch).unwrap();
        assert!(!is_intact());
        if is_listed {
            assert_eq!(acceptor.list(&ring, &[ALL], None).unwrap().listed.len(), 2);
        } else {
            assert_eq!(accept(&acceptor, 5), 1);
        }
        assert!(
            !acceptor.promote(ALL, 0, 0).unwrap(),
            "the catch-up began before"
        );
        assert!(is_intact() && !votes(&open(&disk, 200)));
    }
}

#[test]
fn the_outline_follows_writes_as_a_new_reading_would() {
    let (disk, acceptor, ring) = voter();
    let outline = |of: &Acceptor, due_ms| of.outline(&ring, ALL, Some(due_ms)).unwrap().unwrap();
    let before = outline(&acceptor, (0, 0));
    assert_eq!((before.expired.len(), before.deleted.len()), (0, 3));

    for (key, expires_ms) in [("a", 50), ("d", 60), ("d", 70)] {
        let register = Register {
            body: Some("x".into()),
            expires_ms: Some(expires_ms),
            ..Register::default()
        };
        let accept = |slot: &mut Slot| Ok::<_, Error>(slot.accept(expires_ms, &register));
        let key = ObjectKey::new("locks", key).unwrap();
        acceptor.update(ALL, &key, accept).unwrap();
    }
    acceptor
        .forget(&ring, &outline(&acceptor, (0, 0)).deleted[0])
        .unwrap();
    let after = outline(&acceptor, (69, 0));
    assert_ne!(after.digest, before.digest);
    assert_eq!((after.expired.len(), after.deleted.len()), (1, 1));
    assert_eq!(after, outline(&open(&disk, 200), (69, 0)));
}

#[test]
fn reported_damage_ends_the_outline_unless_the_cache_has_the_record() {
    let disk: Arc<dyn Engine> = Arc::new(MemoryEngine::new(Family::CLUSTER));
    let mut options = StoreOptions::new(1, 100);
    options.cache_bytes = 1 << 20;
    let acceptor = Acceptor::open(ObjectStore::open(Arc::clone(&disk), options).unwrap()).unwrap();
    let ring = PartitionRing::new(1, 1, []).unwrap();
    accept(&acceptor, 10);
    let outline = || acceptor.outline(&ring, ALL, None).unwrap();
    let intact = outline();

    let first = acceptor.list(&ring, &[ALL], None).unwrap().listed.remove(0);
    let snapshot = disk.snapshot();
    let record = snapshot.range(&Family::OBJECTS, EVERYTHING).unwrap().next();
    let mut batch = Batch::new();
    batch.put(&Family::OBJECTS, record.unwrap().unwrap().0, "damaged");
    disk.write(batch).unwrap();
    assert_eq!(outline(), intact);
    acceptor.report_damage(ALL, None);
    assert_eq!(outline(), None);
    acceptor.report_damage(ALL, Some(&ObjectKey::decode(&first.key).unwrap()));
    assert_eq!(outline(), intact);
}

#[test]
fn only_a_learner_that_has_forgotten_no_vote_is_enlisted() {
    let enlist = |acceptor: &Acceptor| acceptor.enlist(ALL, acceptor.losses()).unwrap();
    let (disk, acceptor, ring) = voter();
    let everything = || Some(ring.range_of(ALL).into());

    acceptor.demote(ALL, everything()).unwrap();
    assert!(!enlist(&open(&disk, 200)));

    acceptor.release(ALL, everything()).unwrap();
    assert!(!acceptor.enlist(ALL, 0).unwrap(), "a loss came in between");
    assert!(enlist(&acceptor));
    assert!(votes(&acceptor) && !acceptor.counts(ALL).unwrap());

    acceptor.demote_all();
    assert!(!enlist(&acceptor));
}

#[test]
fn a_learner_whose_later_generation_is_known_is_not_enlisted() {
    let (_, original, ring) = voter();
    original.raise_generation(ALL).unwrap();
    let scan = Scan {
        voter_states: vec![original.voter_state(ALL).unwrap()],
        after: None,
    };

    let disk: Arc<dyn Engine> = Arc::new(MemoryEngine::new(Family::CLUSTER));
    let emptied = open(&disk, 200);
    emptied.scan(&ring, &scan).unwrap();
    assert!(!emptied.enlist(ALL, 0).unwrap());
}

#[test]
fn a_read_vote_tells_only_what_is_synced() {
    let mut options = StoreOptions::new(1, 100);
    options.sync_mode = SyncMode::Manual;
    options.cache_bytes = 1 << 20;
    let store = ObjectStore::open(Arc::new(FaultEngine::new(Family::CLUSTER)), options).unwrap();
    let acceptor = Acceptor::open(Arc::clone(&store)).unwrap();
    let key = ObjectKey::new("locks", "a").unwrap();
    let vote = || {
        let admit = || Ok::<_, Error>(());
        let parts = |vote: ReadVote| (vote.digest, vote.register);
        let vote = acceptor.read_vote(ALL, &key, admit).unwrap().map(parts);

        store.preload(RecordKind::Register, &key);
        let cached = acceptor.cached_vote(ALL, &key, admit).unwrap();
        let cached = cached.map(|vote| vote?.decode().map(parts));
        assert_eq!(cached, Poll::Ready(vote.clone()));
        vote
    };
    let sync = || {
        let _waiting = store.wait_fsync(acceptor.last_write(ALL).unwrap().unwrap());
        store.run_pending_syncs();
    };
    assert!(vote().is_none());

    acceptor.promote(ALL, 0, 0).unwrap();
    sync();
    let vacant = vote().unwrap();

    accept(&acceptor, 10);
    assert!(vote().is_none());
    sync();
    let accepted = vote().unwrap();
    assert_ne!(accepted.0, vacant.0);

    acceptor.raise_generation(ALL).unwrap();
    sync();
    assert_ne!(vote().unwrap().0, accepted.0);
}
