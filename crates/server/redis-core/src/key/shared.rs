//! Caches the decoded index of a large collection, so that many programs can read it without
//! decoding its stored bytes, the *body*. The index outlasts their writes.
//!
//! A *program* is the Redis commands of one request for one key. A *scan* looks something up by
//! passing over the body, without an index.

use std::any::Any;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;

use super::{Entry, Key};
use crate::Reply;
use crate::value::{Collection, Decode, Kind, Value};

/// A scan of a smaller body costs less than the rest of its request.
const BYTES_MIN: usize = 4 << 10;
/// Decoding costs about so many scans. A value that changes sooner is never decoded for a look-up.
const SCANS_MAX: u32 = 8;

/// The index of one stored body. A store that keeps it lets reads search instead of scanning,
/// and spares writes the decoding.
#[derive(Debug)]
#[doc(hidden)]
pub struct SharedCollection {
    body: Bytes,
    kind: Kind,
    scans: AtomicU32,
    decoded: OnceLock<Arc<dyn Collection>>,
    /// The result of the last write to this body. The store may or may not have committed it.
    written: Mutex<Option<Written>>,
}

#[derive(Debug)]
struct Written {
    body: Bytes,
    kind: Kind,
    collection: Arc<dyn Collection>,
}

impl SharedCollection {
    /// Returns whether the entry is a collection that is large enough to be shared.
    pub fn suits(entry: &Entry) -> bool {
        entry.body.len() >= BYTES_MIN && Kind::of(entry.media_type.as_deref()) != Kind::String
    }

    /// Creates it without decoding anything.
    pub fn new(entry: &Entry) -> Self {
        Self {
            body: entry.body.clone(),
            kind: Kind::of(entry.media_type.as_deref()),
            scans: AtomicU32::new(0),
            decoded: OnceLock::new(),
            written: Mutex::default(),
        }
    }

    /// Creates one for the next value of the same key. It has an index already if the entry has the
    /// bytes of this one, or those that its last write has made. O(size).
    #[must_use]
    pub fn followed_by(&self, entry: &Entry) -> Self {
        let mut next = Self::new(entry);
        let is_same = |kind, body: &Bytes| kind == next.kind && *body == next.body;

        let written = self.written.lock().ok().and_then(|mut it| it.take());
        let written = written.filter(|it| is_same(it.kind, &it.body));
        let unchanged = || {
            self.decoded
                .get()
                .filter(|_| is_same(self.kind, &self.body))
        };
        if let Some(known) = written
            .map(|it| it.collection)
            .or_else(|| unchanged().cloned())
        {
            next.decoded = known.into();
        }
        next
    }

    /// Returns whether it was made for this very buffer. It keeps the buffer, so no other value can
    /// have that address. O(1).
    pub fn is_of(&self, body: &[u8]) -> bool {
        std::ptr::eq(&*self.body, body)
    }

    /// About the most memory that it keeps: up to three versions of the body, and an index.
    pub fn memory_bytes(&self) -> usize {
        4 * self.body.len()
    }

    pub(super) fn prefers_scan(&self) -> bool {
        self.decoded.get().is_none() && self.scans.load(Relaxed) < SCANS_MAX
    }

    pub(super) fn count_scan(&self) {
        self.scans.fetch_add(1, Relaxed);
    }

    pub(super) fn get<T: Decode>(&self) -> Option<&T> {
        let collection: &dyn Any = &**self.decoded.get()?;
        collection.downcast_ref()
    }
}

impl Key {
    /// Lets commands use `shared` while the key has the body for which that was made.
    #[doc(hidden)]
    #[must_use]
    pub fn sharing(mut self, shared: Option<Arc<SharedCollection>>) -> Self {
        self.shared = shared;
        self
    }

    /// Returns the body and media type of the value, and leaves its index for the next write.
    pub(super) fn into_encoded(self) -> Option<(Bytes, Option<String>)> {
        let Some(shared) = &self.shared else {
            return self.value.into_encoded();
        };

        let (body, media_type) = self.value.to_encoded()?;
        if let Value::Decoded { kind, collection } = self.value
            && collection.is_fresh()
            && let Ok(mut written) = shared.written.lock()
        {
            *written = Some(Written {
                body: body.clone(),
                kind,
                collection: collection.into(),
            });
        }
        Some((body, media_type))
    }

    /// Returns the shared collection, if it is the present value and of this type.
    pub(super) fn shared<T: Decode>(&self) -> Option<&Arc<SharedCollection>> {
        let shared = self.shared.as_ref()?;
        let is_current = matches!(&self.value, Value::Encoded(body, _) if shared.is_of(body));
        (is_current && shared.kind == T::KIND && self.kind() == Some(T::KIND)).then_some(shared)
    }

    /// Decodes the shared collection unless that is done. Returns whether there is one.
    pub(super) fn open_shared<T: Decode>(&mut self) -> Result<bool, Reply> {
        let Some(shared) = self.shared::<T>().cloned() else {
            return Ok(false);
        };

        if shared.decoded.get().is_none() {
            let collection: T = self.decode_all(shared.body.clone())?;
            shared.decoded.get_or_init(|| Arc::new(collection));
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Change, Command, Context};

    fn run(key: &mut Key, line: &str) -> Reply {
        let words = line.split(' ').map(|word| word.to_owned().into());
        key.run(&Command::parse(words.collect()).unwrap())
    }

    fn key_of(entry: Option<&Entry>) -> Key {
        Key::new("k".into(), entry.cloned(), Context::at(0))
    }

    /// Runs `write` for 2,000 numbers, each in place of `#`.
    fn filled(write: &str) -> Entry {
        let mut key = key_of(None);
        for number in 0..2_000 {
            run(&mut key, &write.replace('#', &number.to_string()));
        }

        let Change::Write {
            body, media_type, ..
        } = key.finish()
        else {
            panic!("{write} has not written");
        };
        Entry::new(body, media_type, None)
    }

    const WRITES: [&str; 4] = ["SADD k m#", "HSET k m# #", "ZADD k # m#", "RPUSH k m#"];

    #[test]
    fn sharing_changes_no_reply_and_no_effect() {
        let lines = "SISMEMBER k m7,SCARD k,SREM k m7,SADD k new,SRANDMEMBER k,HGET k m7,HLEN k,\
            HSET k m7 new,ZRANK k m7,ZRANGE k 5 9,ZINCRBY k 3 m7,LINDEX k 7,LPOP k,DEL k,GET k";
        let lines = Vec::from_iter(lines.split(','));
        let entries = WRITES.map(filled);
        let shared = entries.each_ref().map(SharedCollection::new).map(Arc::new);

        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..400 {
            // The index of another value must be ignored.
            let at = random.usize(..entries.len());
            let offered = &shared[if random.u8(..4) == 0 { 0 } else { at }];
            let mut plain = key_of(Some(&entries[at]));
            let mut sharing = key_of(Some(&entries[at])).sharing(Some(Arc::clone(offered)));

            for _ in 0..6 {
                let line = random.choice(&lines).unwrap();
                assert_eq!(run(&mut sharing, line), run(&mut plain, line), "{line}");
            }
            assert_eq!(sharing.finish(), plain.finish());
        }
        assert!(shared.iter().all(|it| it.decoded.get().is_some()));
    }

    #[test]
    fn an_index_that_outlasts_writes_changes_no_reply_and_no_effect() {
        let changes = [
            "SADD k m#,SADD k #,SREM k m#,SPOP k,SISMEMBER k m#",
            "HSET k m# new,HSET k n# #,HDEL k m#,HDEL k n#,HGET k m#,HRANDFIELD k",
            "ZINCRBY k # m#,ZADD k # n#,ZREM k m#,ZPOPMIN k,ZRANK k m#",
            "LPOP k,RPOP k,LPUSH k #,RPUSH k #,LSET k # x,LINSERT k BEFORE m# y,LREM k 0 m#",
        ];
        let mut random = fastrand::Rng::with_seed(1);
        for (write, changes) in WRITES.into_iter().zip(changes) {
            let changes = Vec::from_iter(changes.split(','));
            let mut entry = filled(write);
            let mut shared = Arc::new(SharedCollection::new(&entry));
            let mut inherited = 0;
            for _ in 0..100 {
                let mut plain = key_of(Some(&entry));
                let mut sharing = key_of(Some(&entry)).sharing(Some(Arc::clone(&shared)));
                for _ in 0..3 {
                    let number = random.usize(..60).to_string();
                    let line = random.choice(&changes).unwrap().replace('#', &number);
                    assert_eq!(run(&mut sharing, &line), run(&mut plain, &line), "{line}");
                }
                let change = sharing.finish();
                assert_eq!(change, plain.finish());

                // A store has its own buffer, and may discard a write.
                let body = match change {
                    Change::Write { body, .. } if random.u8(..4) > 0 => body,
                    _ => entry.body,
                };
                entry.body = Bytes::copy_from_slice(&body);
                shared = Arc::new(shared.followed_by(&entry));
                inherited += usize::from(shared.decoded.get().is_some());
            }
            assert!(inherited > 90, "{write}: {inherited}");
        }
    }

    #[test]
    fn a_write_after_a_write_decodes_nothing() {
        let mut entry = filled(WRITES[1]);
        let mut shared = Arc::new(SharedCollection::new(&entry));
        let work = ["HSET k m7 a", "HSET k m8 b"].map(|line| {
            let mut key = key_of(Some(&entry)).sharing(Some(Arc::clone(&shared)));
            run(&mut key, line);
            let work = key.work();
            entry.body = key.into_encoded().unwrap().0;
            shared = Arc::new(shared.followed_by(&entry));
            work
        });
        assert!(work[1] * 20 < work[0], "{work:?}");
    }

    #[test]
    fn a_value_that_is_read_often_is_searched_instead_of_scanned() {
        let entry = filled(WRITES[0]);
        let shared = Arc::new(SharedCollection::new(&entry));
        let work = Vec::from_iter((0..SCANS_MAX + 2).map(|_| {
            let mut key = key_of(Some(&entry)).sharing(Some(Arc::clone(&shared)));
            assert_eq!(run(&mut key, "SISMEMBER k m7"), Reply::Integer(1));
            key.work()
        }));
        assert!(work[work.len() - 1] * 20 < work[0], "{work:?}");
    }
}
