use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use dynamokv_replication::testing::{check_hints, check_listing, check_store};
use dynamokv_replication::{Found, Hints, Listing, NodeId, Read, Store, StoreError};
use parking_lot::Mutex;

use super::run;
use crate::conformance::{KEYS, values};
use crate::flaws::assert_each_fails;
use crate::support::Set;
use Flaw::*;

const PAGE_ENTRIES: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Default)]
enum Flaw {
    #[default]
    Sound,

    // `Store`.
    RefusesAnEmptyBatch,
    InventsEmptyValues,
    AnswersInTheOrderOfKeys,
    AnswersAKeyOnce,
    Overwrites,
    MergesAKeyOnceInABatch,
    AnswersSameWithoutAHash,
    KeepsAnOutdatedHash,
    HoldsItsOwnValues,

    // `Listing`.
    InventsARecord,
    KeepsTheFirstRecord,
    KeepsTheTailOfALongerRecord,
    RepeatsTheLastKeyOfAPage,
    SkipsAKeyAfterAPage,
    ListsOnePage,
    ListsTheFirstValueOfAKey,

    // `Hints`.
    DropsHints,
    ReplacesAHint,
    FindsTheHintsOfOneTarget,
    HidesItsOwnValueBehindAHint,
    NeverSaysHeld,
    HoldsOnlyWhenPolled,
}

#[derive(Default)]
struct Flawed {
    flaw: Flaw,
    /// All values that were merged into each key.
    merged: Mutex<BTreeMap<u64, Vec<Set>>>,
    hints: Mutex<BTreeMap<(u64, NodeId), Set>>,
    record: Mutex<Option<Vec<u8>>>,
}

impl Flawed {
    fn new(flaw: Flaw) -> Self {
        Self {
            flaw,
            ..Self::default()
        }
    }

    fn find(&self, read: Read<&u64>) -> Found<Set> {
        let mut own = self
            .merged
            .lock()
            .get(read.key)
            .cloned()
            .unwrap_or_default();
        let mut hints = self.hints.lock().clone();
        hints.retain(|(key, _), _| key == read.key);
        let mut hints = Vec::from_iter(hints.into_values());
        let mut held = !hints.is_empty();
        // A value changes only by a merge, so the number of merges serves as its hash.
        let mut hash = Some(own.len() as u128);

        match self.flaw {
            InventsEmptyValues => own.push(Set::new()),
            KeepsAnOutdatedHash => hash = Some(0),
            AnswersSameWithoutAHash => hash = None,
            HoldsItsOwnValues => held |= !own.is_empty(),
            FindsTheHintsOfOneTarget => hints.truncate(1),
            HidesItsOwnValueBehindAHint if held => own.clear(),
            NeverSaysHeld => held = false,
            _ => {}
        }

        if read.known == hash {
            return Found::Same { held };
        }
        let value = own.into_iter().chain(hints).reduce(|a, b| &a | &b);
        Found::Copy { value, held, hash }
    }

    fn keep_hint(&self, target: NodeId, key: u64, value: Set) {
        let mut hints = self.hints.lock();
        match self.flaw {
            DropsHints => {}
            ReplacesAHint => drop(hints.insert((key, target), value)),
            _ => hints.entry((key, target)).or_default().extend(value),
        }
    }
}

impl Store for Flawed {
    type Key = u64;
    type Value = Set;

    fn get(&self, reads: &[Read<&u64>]) -> impl Iterator<Item = Result<Found<Set>, StoreError>> {
        let mut reads = reads.to_vec();
        match self.flaw {
            AnswersInTheOrderOfKeys => reads.sort_by_key(|read| read.key),
            AnswersAKeyOnce => reads.dedup(),
            _ => {}
        }
        reads.into_iter().map(|read| Ok(self.find(read)))
    }

    async fn merge(&self, mut changes: Vec<(u64, Set)>) -> Result<(), StoreError> {
        let mut merged = self.merged.lock();
        match self.flaw {
            RefusesAnEmptyBatch if changes.is_empty() => return Err("no changes".into()),
            Overwrites => merged.retain(|key, _| changes.iter().all(|(new, _)| new != key)),
            MergesAKeyOnceInABatch => changes.dedup_by_key(|(key, _)| *key),
            _ => {}
        }

        for (key, value) in changes {
            merged.entry(key).or_default().push(value);
        }
        Ok(())
    }
}

impl Listing for Flawed {
    async fn list(&self, after: Option<u64>) -> Result<Vec<(u64, Set)>, StoreError> {
        let start = match (self.flaw, after) {
            (_, None) => Unbounded,
            (ListsOnePage, _) => return Ok(Vec::new()),
            (RepeatsTheLastKeyOfAPage, Some(key)) => Included(key),
            (SkipsAKeyAfterAPage, Some(key)) => Excluded(key + 1),
            (_, Some(key)) => Excluded(key),
        };
        let value = |merged: &[Set]| match self.flaw {
            ListsTheFirstValueOfAKey => merged[0].clone(),
            _ => merged.iter().flatten().copied().collect(),
        };

        let merged = self.merged.lock();
        let page = merged.range((start, Unbounded)).take(PAGE_ENTRIES);
        Ok(page.map(|(key, merged)| (*key, value(merged))).collect())
    }

    async fn load_ring(&self) -> Result<Option<Vec<u8>>, StoreError> {
        let invented = (self.flaw == InventsARecord).then(Vec::new);
        Ok(self.record.lock().clone().or(invented))
    }

    async fn save_ring(&self, mut record: Vec<u8>) -> Result<(), StoreError> {
        let mut saved = self.record.lock();
        match (self.flaw, saved.take()) {
            (KeepsTheFirstRecord, Some(old)) => record = old,
            (KeepsTheTailOfALongerRecord, Some(old)) => {
                record.extend(old.iter().skip(record.len()))
            }
            _ => {}
        }
        *saved = Some(record);
        Ok(())
    }
}

impl Hints for Flawed {
    fn hold(
        &self,
        target: NodeId,
        key: u64,
        value: Set,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        if self.flaw != HoldsOnlyWhenPolled {
            self.keep_hint(target, key, value.clone());
        }
        async move {
            self.keep_hint(target, key, value);
            Ok(())
        }
    }
}

#[test]
fn the_suite_of_stores_fails_each_flaw() {
    let check = |flaw| run(check_store(&Flawed::new(flaw), &KEYS, &values()));
    check(Sound);

    let flaws = [
        (RefusesAnEmptyBatch, "merge failed"),
        (InventsEmptyValues, "never written has no value"),
        (AnswersInTheOrderOfKeys, "must answer each key, in order"),
        (AnswersAKeyOnce, "must answer each key, in order"),
        (Overwrites, "values must be merged"),
        (MergesAKeyOnceInABatch, "also within a batch"),
        (AnswersSameWithoutAHash, "without a hash must get a copy"),
        (KeepsAnOutdatedHash, "the hash must change with the value"),
        (HoldsItsOwnValues, "must not be held"),
    ];
    assert_each_fails(&flaws, check);
}

#[test]
fn the_suite_of_listings_fails_each_flaw() {
    let keys = Vec::from_iter(0..3 * PAGE_ENTRIES as u64);
    let check = |flaw| run(check_listing(&Flawed::new(flaw), &keys, &values()));
    check(Sound);

    let flaws = [
        (InventsARecord, "a new store has no record"),
        (KeepsTheFirstRecord, "the last record must be loaded"),
        (KeepsTheTailOfALongerRecord, "the last record must be"),
        (RepeatsTheLastKeyOfAPage, "must be listed once"),
        (SkipsAKeyAfterAPage, "all keys must be listed"),
        (ListsOnePage, "all keys must be listed"),
        (ListsTheFirstValueOfAKey, "with its value"),
    ];
    assert_each_fails(&flaws, check);
}

#[test]
fn the_suite_of_hints_fails_each_flaw() {
    let check = |flaw| run(check_hints(&Flawed::new(flaw), &KEYS, &values()));
    check(Sound);

    let flaws = [
        (DropsHints, "must find the hints of a key"),
        (ReplacesAHint, "must find the hints of a key"),
        (FindsTheHintsOfOneTarget, "must find the hints of a key"),
        (HidesItsOwnValueBehindAHint, "must find the hints of a key"),
        (NeverSaysHeld, "as held"),
        (HoldsItsOwnValues, "as held"),
        (HoldsOnlyWhenPolled, "hold must begin at the call"),
    ];
    assert_each_fails(&flaws, check);
}
