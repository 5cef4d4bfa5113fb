//! The conformance suite of [`Store`].

// A failed check is a panic, as in any test.
#![allow(clippy::expect_used)]

use std::collections::BTreeMap;
use std::fmt::Debug;

use crate::{Message, Store};

/// Names that a store could confuse: empty, prefixes of each other, equal but for case, or with
/// separators.
const RECEIVERS: [&str; 6] = ["billing", "bill", "Billing", "", "bill/ing", "größe '%"];

/// Checks that `store`, which is empty and new, keeps the contract of [`Store`].
///
/// `reopen` closes the store and opens it again, as a restart would. `body` makes a different
/// message for each number. The suite cannot tell whether a store syncs, and makes no call fail. So
/// it checks neither that a failed append stores nothing, nor a message that cannot be decoded.
///
/// ```
/// use dynamokv_outbox::{MemoryStore, testing::check_store};
///
/// check_store(MemoryStore::new(), |store| store, |number| format!("message {number}"));
/// ```
///
/// # Panics
///
/// At the first rule that the store breaks.
pub fn check_store<M, S>(store: S, mut reopen: impl FnMut(S) -> S, body: impl Fn(u64) -> M)
where
    M: PartialEq + Debug,
    S: Store<M>,
{
    let mut suite = Suite {
        store,
        body,
        stored: BTreeMap::new(),
        last_id: 0,
    };
    let steps: [Step<S, _>; 9] = [
        ("the first start", |_| {}),
        ("one append", |suite| suite.append(1..=1)),
        ("an append for many receivers", |suite| {
            suite.append(2..=300)
        }),
        ("a removal of some", |suite| suite.remove(|id| id % 5 < 2)),
        ("a removal of the newest", |suite| {
            suite.remove(|id| id > 290)
        }),
        ("an append with gaps", |suite| suite.append([400, 1 << 40])),
        ("a removal of all", |suite| suite.remove(|_| true)),
        ("an append to the emptied store", |suite| {
            suite.append([(1 << 40) + 1])
        }),
        ("several changes in a row", |suite| {
            for _ in 0..3 {
                suite.append(suite.last_id + 1..=suite.last_id + 10);
                suite.remove(|id| id % 4 == 0);
            }
        }),
    ];
    for (name, step) in steps {
        step(&mut suite);
        suite.check_reads(name);
        suite.store = reopen(suite.store);
        let name = format!("{name} and a restart");
        suite.check_load(&name);
        suite.check_reads(&name);
    }
}

/// The name of a change, and the change.
type Step<S, B> = (&'static str, fn(&mut Suite<S, B>));

/// A store, and what it must hold.
struct Suite<S, B> {
    store: S,
    body: B,
    stored: BTreeMap<u64, &'static str>,
    last_id: u64,
}

impl<M: PartialEq + Debug, S: Store<M>, B: Fn(u64) -> M> Suite<S, B> {
    fn append(&mut self, ids: impl IntoIterator<Item = u64>) {
        let mut messages = Vec::new();
        for (id, receiver) in ids.into_iter().zip(RECEIVERS.into_iter().cycle()) {
            messages.push((receiver.to_owned(), Message::new(id, (self.body)(id))));
            self.stored.insert(id, receiver);
            self.last_id = id;
        }
        self.store.append(messages).expect("`append` failed");
    }

    fn remove(&mut self, is_removed: fn(u64) -> bool) {
        for receiver in RECEIVERS {
            let mut ids = self.ids(receiver);
            ids.retain(|id| is_removed(*id));
            self.store.remove(receiver, &ids).expect("`remove` failed");
            let again = self.store.remove(receiver, &ids);
            again.expect("`remove` must ignore ids that are not stored");
        }
        self.stored.retain(|id, _| !is_removed(*id));
    }

    fn ids(&self, receiver: &str) -> Vec<u64> {
        let own = self.stored.iter().filter(|(_, each)| **each == receiver);
        own.map(|(id, _)| *id).collect()
    }

    fn check_load(&mut self, step: &str) {
        let mut loaded = Vec::new();
        let last_id = self
            .store
            .load(&mut |receiver, id| loaded.push((id, receiver.to_owned())));
        let last_id = last_id.expect("`load` failed");
        assert_eq!(
            last_id, self.last_id,
            "after {step}, `load` must return the greatest id ever appended"
        );
        loaded.sort();
        let stored = self
            .stored
            .iter()
            .map(|(id, receiver)| (*id, (*receiver).to_owned()));
        assert_eq!(
            loaded,
            Vec::from_iter(stored),
            "after {step}, `load` must visit each stored message once"
        );
    }

    fn check_reads(&mut self, step: &str) {
        for receiver in RECEIVERS {
            for (stride, bytes_max) in [(1, usize::MAX), (2, usize::MAX), (1, 1)] {
                let ids: Vec<u64> = self.ids(receiver).into_iter().step_by(stride).collect();
                let mut rest = &ids[..];
                while !rest.is_empty() {
                    let read = self
                        .store
                        .read(receiver, rest, bytes_max)
                        .expect("`read` failed");
                    let asked = rest.iter().take(read.len().max(1));
                    let asked: Vec<_> =
                        asked.map(|&id| Message::new(id, (self.body)(id))).collect();
                    assert_eq!(
                        read, asked,
                        "after {step}, `read` must return the first messages asked for"
                    );
                    rest = &rest[read.len()..];
                }
            }
        }
    }
}
