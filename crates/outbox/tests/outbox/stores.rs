//! The conformance suite, and the outbox on a store that breaks its contract.

use std::time::Instant;

use dynamokv_outbox::testing::check_store;
use dynamokv_outbox::{Config, Error, FileStore, MemoryStore, Message, Outbox, Store};

#[test]
fn the_memory_store_conforms() {
    check_store(MemoryStore::new(), |store| store, |n| n);
}

#[test]
fn the_file_store_conforms() {
    let folder = tempfile::tempdir().unwrap();
    let open = || FileStore::open(folder.path().join("made/on/demand")).unwrap();
    let reopen = |store| {
        drop(store);
        open()
    };
    // Large enough for a compaction.
    check_store(open(), reopen, |n| format!("{n:5000}"));
}

/// Takes the greatest stored id for the greatest ever, and reads backwards for "reversed".
struct Careless(MemoryStore<u64>);

impl Store<u64> for Careless {
    fn load(&mut self, visit: &mut dyn FnMut(&str, u64)) -> Result<u64, Error> {
        let mut last_id = 0;
        self.0.load(&mut |receiver, id| {
            last_id = id;
            visit(receiver, id);
        })?;
        Ok(last_id)
    }

    fn append(&mut self, messages: Vec<(String, Message<u64>)>) -> Result<(), Error> {
        self.0.append(messages)
    }

    fn read(
        &mut self,
        receiver: &str,
        ids: &[u64],
        bytes_max: usize,
    ) -> Result<Vec<Message<u64>>, Error> {
        let mut messages = self.0.read(receiver, ids, bytes_max)?;
        if receiver == "reversed" {
            messages.reverse();
        }
        Ok(messages)
    }

    fn remove(&mut self, receiver: &str, ids: &[u64]) -> Result<(), Error> {
        self.0.remove(receiver, ids)
    }
}

#[test]
#[should_panic(expected = "`load` must return the greatest id ever appended")]
fn the_suite_catches_a_store_that_would_use_an_id_twice() {
    check_store(Careless(MemoryStore::new()), |store| store, |n| n);
}

#[test]
fn a_read_out_of_order_is_an_error_and_holds_up_no_other_receiver() {
    let outbox = Outbox::open(Careless(MemoryStore::new()), Config::default()).unwrap();
    outbox
        .push_all([("reversed", 1), ("reversed", 2), ("sound", 3)])
        .unwrap();
    let report = outbox.deliver(Instant::now(), |_, _| Ok::<_, ()>(()));
    assert!(matches!(report, Err(Error::Store(_))));
    assert_eq!(outbox.receivers(), ["reversed"]);
}
