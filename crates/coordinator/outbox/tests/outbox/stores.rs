//! The conformance suite, and the outbox on a store that breaks its contract.

use std::time::Instant;

use dynamokv_outbox::testing::check_store;
use dynamokv_outbox::{Config, Error, FileStore, MemoryStore, Message, Outbox, Store};

use crate::flaws::assert_each_fails;
use Flaw::*;

#[test]
fn the_memory_store_conforms() {
    check_store(MemoryStore::new(), |store| store, |n| n);
}

#[test]
fn the_file_store_conforms() {
    let directory = tempfile::tempdir().unwrap();
    let open = || FileStore::open(directory.path().join("made/on/demand")).unwrap();
    let reopen = |store| {
        drop(store);
        open()
    };
    // Large enough for a compaction.
    check_store(open(), reopen, |n| format!("{n:5000}"));
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Flaw {
    Sound,
    LoadReturnsTheGreatestStoredId,
    LoadVisitsTwice,
    LoadVisitsOnlyAPage,
    FoldsTheCaseOfReceivers,
    CutsIdsTo32Bits,
    LosesAppendsAtARestart,
    LosesRemovalsAtARestart,
    KeepsOnlyTheFirstAppendAfterARestart,
    ReadsBackwards,
    ReadsNothingBelowTheSizeOfAMessage,
    ReadsTheOldestInsteadOfTheIds,
    RemovesAllUpToTheLastId,
    RefusesToRemoveTwice,
}

/// A store that breaks one rule.
struct Flawed {
    flaw: Flaw,
    store: MemoryStore<u64>,
    /// The content at the last restart.
    opened: MemoryStore<u64>,
    has_appended: bool,
}

impl Flawed {
    fn new(flaw: Flaw) -> Self {
        Self {
            flaw,
            store: MemoryStore::new(),
            opened: MemoryStore::new(),
            has_appended: false,
        }
    }

    fn reopen(self) -> Self {
        let store = match (self.flaw, self.has_appended) {
            (LosesAppendsAtARestart, true) | (LosesRemovalsAtARestart, false) => self.opened,
            _ => self.store,
        };
        Self {
            flaw: self.flaw,
            opened: store.clone(),
            store,
            has_appended: false,
        }
    }

    fn ids(&mut self, receiver: &str) -> Result<Vec<u64>, Error> {
        let mut ids = Vec::new();
        self.store
            .load(&mut |each, id| ids.extend((each == receiver).then_some(id)))?;
        Ok(ids)
    }
}

impl Store<u64> for Flawed {
    fn load(&mut self, visit: &mut dyn FnMut(&str, u64)) -> Result<u64, Error> {
        let mut stored = Vec::new();
        let mut last_id = self
            .store
            .load(&mut |receiver, id| stored.push((receiver.to_owned(), id)))?;

        match self.flaw {
            LoadReturnsTheGreatestStoredId => last_id = stored.last().map_or(0, |(_, id)| *id),
            LoadVisitsTwice => stored.extend_from_within(..),
            LoadVisitsOnlyAPage => stored.truncate(256),
            FoldsTheCaseOfReceivers => stored
                .iter_mut()
                .for_each(|(name, _)| name.make_ascii_lowercase()),
            CutsIdsTo32Bits => stored.iter_mut().for_each(|(_, id)| *id %= 1 << 32),
            _ => {}
        }
        stored
            .iter()
            .for_each(|(receiver, id)| visit(receiver, *id));
        Ok(last_id)
    }

    fn append(&mut self, messages: Vec<(String, Message<u64>)>) -> Result<(), Error> {
        let has_appended = std::mem::replace(&mut self.has_appended, true);
        match self.flaw {
            KeepsOnlyTheFirstAppendAfterARestart if has_appended => Ok(()),
            _ => self.store.append(messages),
        }
    }

    fn read(
        &mut self,
        receiver: &str,
        ids: &[u64],
        bytes_max: usize,
    ) -> Result<Vec<Message<u64>>, Error> {
        let mut ids = ids.to_vec();
        match self.flaw {
            ReadsBackwards => ids.reverse(),
            ReadsNothingBelowTheSizeOfAMessage => ids.truncate(bytes_max / size_of::<u64>()),
            ReadsTheOldestInsteadOfTheIds => ids = self.ids(receiver)?[..ids.len()].to_vec(),
            _ => {}
        }
        self.store.read(receiver, &ids, bytes_max)
    }

    fn remove(&mut self, receiver: &str, ids: &[u64]) -> Result<(), Error> {
        let mut ids = ids.to_vec();
        match (self.flaw, ids.last().copied()) {
            (RemovesAllUpToTheLastId, Some(last)) => {
                ids = self.ids(receiver)?;
                ids.retain(|id| *id <= last);
            }
            (RefusesToRemoveTwice, _) => drop(self.store.read(receiver, &ids, usize::MAX)?),
            _ => {}
        }
        self.store.remove(receiver, &ids)
    }
}

fn check_flawed(flaw: Flaw) {
    check_store(Flawed::new(flaw), Flawed::reopen, |n| n);
}

#[test]
fn the_suite_fails_each_flaw() {
    check_flawed(Sound);

    let flaws = [
        (LoadReturnsTheGreatestStoredId, "greatest id ever appended"),
        (LoadVisitsTwice, "must visit each stored message once"),
        (LoadVisitsOnlyAPage, "must visit each stored message once"),
        (FoldsTheCaseOfReceivers, "must visit each stored message"),
        (CutsIdsTo32Bits, "gaps and a restart, `load` must visit"),
        (LosesAppendsAtARestart, "one append and a restart"),
        (LosesRemovalsAtARestart, "a removal of some and a restart"),
        (KeepsOnlyTheFirstAppendAfterARestart, "`read` failed"),
        (ReadsBackwards, "`read` must return the first"),
        (ReadsNothingBelowTheSizeOfAMessage, "`read` must return"),
        (ReadsTheOldestInsteadOfTheIds, "`read` must return"),
        (RemovesAllUpToTheLastId, "`read` failed"),
        (RefusesToRemoveTwice, "must ignore ids that are not stored"),
    ];
    assert_each_fails(&flaws, check_flawed);
}

#[test]
fn a_read_out_of_order_is_an_error_and_holds_up_no_other_receiver() {
    let outbox = Outbox::open(Flawed::new(ReadsBackwards), Config::default()).unwrap();
    outbox
        .push_all([("reversed", 1), ("reversed", 2), ("sound", 3)])
        .unwrap();
    let report = outbox.deliver(Instant::now(), |_, _| Ok::<_, ()>(()));
    assert!(matches!(report, Err(Error::Store(_))));
    assert_eq!(outbox.receivers(), ["reversed"]);
}
