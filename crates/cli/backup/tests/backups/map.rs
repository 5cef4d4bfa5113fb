//! A cluster that is a map. An accident can be set to happen at any of its calls.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use dynamokv_backup::pb::{ReadRecordsRequest, ReadRecordsResponse, Record, RecordValue};
use dynamokv_backup::{Account, Cluster, Description, Error, Mode, Result};
use dynamokv_storage::ObjectKey;
use dynamokv_storage::crdt::records::{FROM, KEPT, TO};

/// The last write of a key.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Write {
    pub(crate) sequence: u64,
    /// `None` for a delete.
    pub(crate) value: Option<u64>,
}

pub(crate) type Keys = BTreeMap<ObjectKey, Write>;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Accident {
    /// This call and all later ones fail.
    Interruption,
    Drop(&'static str),
}

/// Makes a backup or restore behave as if it lacked one of its rules.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Bug {
    /// A restore skips the records that it has written before an interruption.
    RecordsSkipped,
    /// An unfinished restore has no say in the choice of the backup.
    ClaimIgnored,
    /// A backup does not compare incarnations.
    DropUnnoticed,
    /// An overwrite leaves the elements that the backup lacks.
    SpanIgnored,
}

#[derive(Default)]
pub(crate) struct Map {
    pub(crate) keys: RefCell<Keys>,
    pub(crate) claims: RefCell<BTreeMap<String, String>>,
    pub(crate) now_ms: Cell<u64>,
    /// With the number of calls before it.
    pub(crate) accident: Cell<Option<(u32, Accident)>>,
    pub(crate) account: Account,
    pub(crate) lost: RefCell<BTreeSet<ObjectKey>>,
    pub(crate) bug: Option<Bug>,
    /// What unfinished restores have written.
    restored: RefCell<BTreeSet<ObjectKey>>,
    incarnations: RefCell<BTreeMap<String, u64>>,
    sequence: Cell<u64>,
}

impl Map {
    pub(crate) fn put(&self, key: ObjectKey, value: Option<u64>) {
        let sequence = self.sequence.get() + 1;
        self.sequence.set(sequence);
        self.keys
            .borrow_mut()
            .insert(key, Write { sequence, value });
    }

    pub(crate) fn get(&self, key: &ObjectKey) -> Write {
        self.keys.borrow().get(key).copied().unwrap_or_default()
    }

    pub(crate) fn drop_keyspace(&self, name: &str) {
        self.keys
            .borrow_mut()
            .retain(|key, _| key.keyspace().as_str() != name);
        *self
            .incarnations
            .borrow_mut()
            .entry(name.to_owned())
            .or_default() += 1;
        self.end_claim(name);
    }

    /// Deletes the elements that the span of a record does not keep.
    fn clear_span(&self, record: &Record) {
        let notes = |kind| {
            let all = record.values.iter();
            all.filter(move |it| it.content_type.as_deref() == Some(kind))
                .map(|it| &it.value)
        };
        let Some((from, to)) = notes(FROM).zip(notes(TO)).next() else {
            return;
        };

        let item = |sort| key_of(record).with_sort(Bytes::clone(sort)).unwrap();
        let keys = self.keys.borrow().clone();
        for (key, _) in keys.range(item(from)..item(to)) {
            if notes(KEPT).all(|kept| key.sort() != Some(kept)) {
                self.put(key.clone(), None);
            }
        }
    }

    fn end_claim(&self, name: &str) {
        self.claims.borrow_mut().remove(name);
        self.restored
            .borrow_mut()
            .retain(|key| key.keyspace().as_str() != name);
    }

    fn call(&self) -> Result<()> {
        self.now_ms.set(self.now_ms.get() + 3_000);
        match self.accident.get() {
            Some((0, Accident::Interruption)) => {
                return Err(Error::Disturbed("interrupted".into()));
            }
            Some((0, Accident::Drop(name))) => {
                self.accident.take();
                self.drop_keyspace(name);
            }
            Some((calls, accident)) => self.accident.set(Some((calls - 1, accident))),
            None => {}
        }
        Ok(())
    }
}

fn key_of(record: &Record) -> ObjectKey {
    let key = ObjectKey::new(&record.keyspace, record.key.clone()).unwrap();
    match record.sort.is_empty() {
        true => key,
        false => key.with_sort(record.sort.clone()).unwrap(),
    }
}

fn record_of(key: &ObjectKey, write: Write) -> Record {
    let value = write.value.map(|value| RecordValue {
        value: value.to_be_bytes().to_vec().into(),
        time_ms: write.sequence,
        ..RecordValue::default()
    });
    Record {
        keyspace: key.keyspace().to_string(),
        key: key.key().clone(),
        sort: key.sort().cloned().unwrap_or_default(),
        values: value.into_iter().collect(),
        ..Record::default()
    }
}

impl Cluster for Map {
    type Error = Error;

    async fn describe(&self) -> Result<Description> {
        self.call()?;
        let mut described = Description::default();
        described.tombstone_grace = Duration::MAX;
        if self.bug != Some(Bug::DropUnnoticed) {
            described.catalog.incarnations = self.incarnations.borrow().clone();
        }
        if self.bug != Some(Bug::ClaimIgnored) {
            described
                .restoring
                .extend(self.claims.borrow().keys().cloned());
        }
        Ok(described)
    }

    /// A page has one record.
    async fn read(&self, request: &ReadRecordsRequest, _: u64) -> Result<ReadRecordsResponse> {
        self.call()?;
        let after = ObjectKey::decode(&request.cursor).ok();
        let is_wanted = |key: &ObjectKey| {
            Some(key) > after.as_ref()
                && (request.shards == 0 || key.token().0 >> 60 == u64::from(request.shard))
                && (request.keyspaces.is_empty()
                    || request.keyspaces.contains(&key.keyspace().to_string()))
        };

        let mut page = ReadRecordsResponse::default();
        if let Some((key, write)) = self.keys.borrow().iter().find(|(key, _)| is_wanted(key)) {
            // As with linearizable keys, a backup has no deletes.
            if write.value.is_some() || !request.states {
                page.records.push(record_of(key, *write));
            }
            page.next = key.encode();
        }
        Ok(page)
    }

    async fn claim(&self, keyspace: &str) -> Result<String> {
        self.call()?;
        let is_ignored = self.bug == Some(Bug::ClaimIgnored) && self.account.total() == 0;
        let claim = self.claims.borrow().get(keyspace).cloned();
        Ok(claim.filter(|_| !is_ignored).unwrap_or_default())
    }

    async fn set_claim(&self, keyspace: &str, text: &str, _: &str) -> Result<()> {
        if text.is_empty() {
            // A drop from here on comes after the restore.
            self.end_claim(keyspace);
        } else {
            self.call()?;
            self.claims
                .borrow_mut()
                .insert(keyspace.to_owned(), text.to_owned());
        }
        Ok(())
    }

    async fn write(&mut self, mode: Mode, record: Record) -> Result<()> {
        self.call()?;
        let key = key_of(&record);
        let saved = Write {
            sequence: record.values[0].time_ms,
            value: Some(u64::from_be_bytes(
                record.values[0].value[..].try_into().unwrap(),
            )),
        };

        if self.bug != Some(Bug::SpanIgnored) {
            self.clear_span(&record);
        }

        let found = self.get(&key);
        let is_retry = !self.restored.get_mut().insert(key.clone());
        if found.value == saved.value || is_retry && self.bug == Some(Bug::RecordsSkipped) {
            self.account.present += 1;
        } else if mode == Mode::Overwrite {
            self.put(key, saved.value);
            self.account.written += 1;
        } else if found.sequence < saved.sequence {
            self.keys.get_mut().insert(key, saved);
            self.account.written += 1;
        } else if mode == Mode::Fill {
            // As a node, which does not read the keys of an empty keyspace.
            self.account.written += 1;
        } else {
            self.account.kept += 1;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<Account> {
        self.call().map(|()| self.account)
    }

    async fn tokens(&self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    async fn add_tokens(&self, _: &[String]) -> Result<()> {
        Ok(())
    }

    async fn create_keyspace(&self, _: &str, _: &str, _: bool) -> Result<()> {
        self.call()
    }

    async fn set(&self, _: &str, _: &str) -> Result<()> {
        self.call()
    }

    async fn raise_versions(&self, _: u64) -> Result<()> {
        self.call()
    }

    fn now_ms(&self) -> u64 {
        self.now_ms.get()
    }

    async fn pause(&self, _: Duration) {}

    fn tell(&self, _: &str) {}

    fn tell_lost(&self, record: &Record) {
        self.lost.borrow_mut().insert(key_of(record));
    }

    fn advance(&self, _: &'static str, _: usize, _: f64) {}
}
