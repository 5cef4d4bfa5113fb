//! The watch token, which records what a caller has seen, and the check that keeps a watch from
//! going back to an older state.
//!
//! Each response of a watch has a token, and the caller sends it with its next request, to any
//! node. That node reads the key, and must answer two questions:
//!
//! 1. **Has the result changed?** The token has a hash of the last response, its *digest*.
//! 2. **Is the read stale?** The replicas that answered may lack writes that the caller has seen.
//!    So the token also has the key's *versions*: its [`State`] without the bytes of the values.
//!    That leaves the *dot* of each value or tombstone, which is the unique id of its write, its
//!    times, and the *context*, which is the set of the dots of all writes that the state has seen.
//!
//! [`WatchToken::check_read`] treats the token as one more replica, and merges the read into it.
//! If the merge has the same values as the read, the caller knows nothing newer, and may get the
//! read. The merge then becomes the next token. For example, a caller has seen the value B, which
//! replaced A:
//!
//! | the read has | the merge has | [`Freshness`] of the read |
//! |---|---|---|
//! | C, which replaced B | C | `Current` |
//! | A | B | `HasReplacedValue` |
//! | nothing | B | `MissesWrite` |
//!
//! Only the read of a single value has versions: of a key that is not linearizable, of an item, or
//! of an element of a counter, set or map. A page has none, and so may go back to an older state.
//! A linearizable key needs none, since its reads are never stale.
//!
//! Invariant: a read is [current](Freshness::Current) only if it has exactly the values of its
//! merge with the token.
//!
//! # Format 1
//!
//! | bytes | field |
//! |---|---|
//! | 1 | the number of the format |
//! | 8 | a checksum of the fields below, seeded with the hash of the key's name |
//! | 8 | the digest |
//! | 8 | the incarnation of the keyspace |
//! | the rest | the versions, as [`encode_state`] writes them |
//!
//! Numbers are little-endian.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use dynamokv_api::Failure;
use dynamokv_storage::{
    ObjectKey, State, Value, decode_state, encode_state, hide_expired, join_states, keep_last_write,
};
use dynamokv_vclock::{Dot, HybridTime};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const FORMAT: u8 = 1;
/// Greatest number of entries that the context of a token may have beyond those of the key's own.
const EXTRA_CONTEXT_ENTRIES_MAX: usize = 16;
/// A value that expires within this time may have expired by the clock of another node.
const CLOCK_MARGIN_MS: u64 = 60_000;
/// The content type that a [counter removal](is_counter_removal) has in a token. The real one lists
/// the removed totals, which the check does not need.
const COUNTER_REMOVAL_TYPE: &str = "-";

/// What a caller has seen of a key, or would see by one read.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct WatchToken {
    /// The hash of the [content](super::content) of the response.
    pub(super) digest: u64,
    /// The incarnation of the keyspace: a number that grows when the keyspace is cleared.
    incarnation: u64,
    /// The state of the key without the bytes of its values. Empty for a page, and for a
    /// linearizable key.
    versions: State,
}

/// Whether a read is at least as new as a token, or why it is not.
#[derive(Debug, PartialEq)]
pub(super) enum Freshness {
    /// The caller may get the read, together with this new token.
    Current(Box<WatchToken>),
    /// The read lacks a write that the caller has seen, and has nothing that replaces it.
    MissesWrite,
    /// The read has a value that the caller has seen replaced or deleted.
    HasReplacedValue,
    /// The read has a value that the caller has seen expire. No write is missing: the clock of this
    /// node is slower, and the value soon expires here too.
    HasExpiredValue,
}

/// The rules by which a read has hidden stored values from the caller. A hidden value appears as a
/// tombstone with the same dot.
#[derive(Clone, Copy)]
pub(super) struct Visibility {
    /// Whether the keyspace is last-writer-wins, and so hides all values but the latest.
    pub(super) last_writer: bool,
    /// Values that expire up to this time are hidden.
    pub(super) now_ms: u64,
    /// When the whole counter, set or map expires.
    pub(super) key_expires_ms: Option<u64>,
}

impl WatchToken {
    /// Returns the token of a caller that has seen only one read, which has found this state.
    pub(super) fn new(digest: u64, incarnation: u64, visible: State) -> Self {
        // A value keeps an empty body, since one without a body would be a tombstone.
        let versions = visible.map(|_, value| Value {
            body: value.body.as_ref().map(|_| Bytes::new()),
            content_type: is_counter_removal(&value).then(|| COUNTER_REMOVAL_TYPE.into()),
            ..value
        });

        Self {
            digest,
            incarnation,
            versions,
        }
    }

    /// Raises the time of each tombstone to `now_ms`, the time at which the caller sees it.
    ///
    /// An element needs this, since its tombstone may be a value that is hidden because the whole
    /// counter, set or map has expired. If a later read has that value, [`is_due_to_slow_clock`]
    /// compares this time with the expiry that the key has then.
    pub(super) fn with_tombstones_seen_at(self, now_ms: u64) -> Self {
        let versions = self.versions.map(|_, mut value| {
            if value.is_tombstone() {
                value.time = value.time.max(HybridTime::new(now_ms, 0));
            }
            value
        });
        Self { versions, ..self }
    }

    /// Returns whether a caller with this token may get a read, whose own token is `read`.
    /// O(values x log values + entries of the contexts).
    pub(super) fn check_read(&self, read: &Self, visibility: Visibility) -> Freshness {
        // Clearing a keyspace replaces all its values, and leaves no tombstones to compare.
        if read.incarnation > self.incarnation {
            return Freshness::Current(Box::new(read.clone()));
        }
        if read.incarnation < self.incarnation {
            return Freshness::HasReplacedValue;
        }

        // Tombstones are left out of the comparison: replicas garbage-collect them, so a read that
        // lacks one need not be stale.
        let merged = self.merge(&read.versions, visibility);
        let merged_values = sorted_dots(&merged, |value| !value.is_tombstone());
        let read_values = sorted_dots(&read.versions, |value| !value.is_tombstone());

        // A value of the read is gone from the merge only if the caller has seen its end.
        let is_gone = |dot: &Dot| merged_values.binary_search(dot).is_err();
        if read_values.iter().any(is_gone) {
            return if is_due_to_slow_clock(&merged, &read.versions, visibility) {
                Freshness::HasExpiredValue
            } else {
                Freshness::HasReplacedValue
            };
        }

        // Any further value of the merge is from the token. A counter removal is the one kind of
        // tombstone that the read must know too, since it changes the number that the caller gets.
        if read_values != merged_values
            || sorted_dots(&merged, is_counter_removal)
                .iter()
                .any(|dot| !read.versions.context().covers(dot))
        {
            return Freshness::MissesWrite;
        }

        // The next token is the merge, so that it still knows the deletes that this read lacks. But
        // the merge grows each time that a tombstone is collected and the key is written again. So
        // beyond a limit the token starts over from the read.
        let entries_max = read.versions.context().len() + EXTRA_CONTEXT_ENTRIES_MAX;
        let versions = if merged.context().len() <= entries_max {
            merged
        } else {
            read.versions.clone()
        };
        Freshness::Current(Box::new(Self { versions, ..*read }))
    }

    /// Merges the versions of a read with those of this token. A value is hidden in the result if
    /// either side hides it.
    fn merge(&self, read: &State, visibility: Visibility) -> State {
        let mut merged = self.versions.clone();
        join_states(&mut merged, read);

        // The rules of the read apply to the values of the token too. Otherwise a value that has
        // lost to a later write, or has expired since, would count as missing from the read.
        if visibility.last_writer {
            merged = keep_last_write(merged);
        }
        let merged = hide_expired(merged, visibility.now_ms);

        // For a dot that both sides have, the join keeps the entry of the token. That may be a
        // value which the read hides, so the tombstones of the read take precedence.
        let read_tombstones = tombstones(read);
        merged.map(|dot, value| {
            read_tombstones
                .get(dot)
                .map_or(value, |tombstone| Value::clone(tombstone))
        })
    }

    /// Returns the bytes that the caller gets. They are valid only for this key.
    pub(super) fn encode(&self, key: &ObjectKey) -> Bytes {
        let mut payload = Vec::new();
        payload.put_u64_le(self.digest);
        payload.put_u64_le(self.incarnation);
        payload.extend(encode_state(&self.versions));

        let checksum = checksum(key, &payload).to_le_bytes();
        [&[FORMAT][..], &checksum, &payload].concat().into()
    }

    /// Parses the token of a request. Returns `None` if it is empty, as in a caller's first watch.
    ///
    /// # Errors
    /// The token is damaged, or belongs to another key.
    pub(super) fn parse(token: Bytes, key: &ObjectKey) -> Result<Option<Self>, Failure> {
        if token.is_empty() {
            return Ok(None);
        }

        let message = "token: damaged, or not from a watch of this key; send the watch token of \
            the last response, or leave it out to get the current state";
        let decoded = Self::decode(token, key);
        decoded.map(Some).ok_or_else(|| Failure::malformed(message))
    }

    fn decode(mut token: Bytes, key: &ObjectKey) -> Option<Self> {
        let format = token.try_get_u8().ok()?;
        let sum = token.try_get_u64_le().ok()?;
        if format != FORMAT || sum != checksum(key, &token) {
            return None;
        }

        Some(Self {
            digest: token.try_get_u64_le().ok()?,
            incarnation: token.try_get_u64_le().ok()?,
            versions: decode_state(&token).ok()?,
        })
    }
}

/// Returns whether the read has a value that the merge hides only because it has already expired
/// by the clock of another node.
fn is_due_to_slow_clock(merged: &State, read: &State, visibility: Visibility) -> bool {
    let soon_ms = visibility.now_ms.saturating_add(CLOCK_MARGIN_MS);
    let key_end_ms = visibility
        .key_expires_ms
        .filter(|end_ms| *end_ms <= soon_ms);
    let hidden = tombstones(merged);

    let mut read_values = read.values().filter(|(_, value)| !value.is_tombstone());
    read_values.any(|(dot, value)| {
        hidden.get(dot).is_some_and(|tombstone| {
            // Either the value itself is about to expire, or its whole key is. If the key ends only
            // after the caller saw the tombstone, it was extended, and no clock explains that.
            value.is_expired(soon_ms)
                || key_end_ms.is_some_and(|end_ms| end_ms <= tombstone.time.millis())
        })
    })
}

fn tombstones(state: &State) -> BTreeMap<&Dot, &Value> {
    let all = state.values();
    all.filter(|(_, value)| value.is_tombstone()).collect()
}

/// Returns whether this is a *counter removal*: a tombstone that takes earlier additions out of the
/// sum of a counter. It lists them in its content type, which other tombstones lack.
fn is_counter_removal(value: &Value) -> bool {
    value.is_tombstone() && value.content_type.is_some()
}

/// Returns the dots of the wanted values and tombstones, in ascending order.
fn sorted_dots(state: &State, is_wanted: impl Fn(&Value) -> bool) -> Vec<Dot> {
    let wanted = state.values().filter(|(_, value)| is_wanted(value));
    wanted.map(|(dot, _)| *dot).collect()
}

/// Returns a checksum that also depends on the key, so that the token of another key is refused.
fn checksum(key: &ObjectKey, payload: &[u8]) -> u64 {
    let (keyspace, name) = key.name();
    let key_hash = xxh3_64_with_seed(&name, xxh3_64(keyspace.as_bytes()));
    xxh3_64_with_seed(payload, key_hash)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use dynamokv_vclock::{ActorId, CausalContext, Epoch, Mark};
    use proptest::prelude::*;

    use super::*;

    const SIBLINGS: Visibility = Visibility {
        last_writer: false,
        now_ms: 0,
        key_expires_ms: None,
    };

    fn dot(write: u64) -> Dot {
        Dot::new(ActorId::new(write, Epoch(1)), 1)
    }

    fn value(write: u64) -> Value {
        Value::new(HybridTime(write), "value")
    }

    /// Returns the token of a read that has found only this value.
    fn only(write: u64, value: Value) -> WatchToken {
        let state = State::delta(dot(write), value, &CausalContext::new());
        WatchToken::new(write, 0, state)
    }

    /// The model that the test compares with: the numbers of the writes that one side knows.
    #[derive(Clone, Default)]
    struct Known {
        puts: BTreeSet<u64>,
        replaced: BTreeSet<u64>,
    }

    impl Known {
        fn with(&self, other: &Self) -> Self {
            Self {
                puts: &self.puts | &other.puts,
                replaced: &self.replaced | &other.replaced,
            }
        }

        fn values(&self) -> BTreeSet<u64> {
            &self.puts - &self.replaced
        }
    }

    /// Makes a put or delete, which replaces what its replica has, or as a last writer all before it.
    fn write(replica: &mut (State, Known), number: u64, is_put: bool, last_writer: bool) {
        let (state, known) = replica;
        let mut value = value(number);
        value.body = value.body.filter(|_| is_put);

        let delta = if last_writer {
            let mut mark = Mark::default();
            mark.cut = Some(value.time);
            known.replaced.extend(0..number);
            State::marked_delta(dot(number), value, &CausalContext::new(), &mark)
        } else {
            known.replaced.extend(&known.puts);
            State::delta(dot(number), value, state.context())
        };
        join_states(state, &delta);
        known.puts.extend(is_put.then_some(number));
    }

    proptest! {
        #[test]
        fn a_read_is_current_if_it_has_the_values_of_all_that_the_watcher_knows(
            steps in prop::collection::vec(
                (0..6, 0..3_usize, 0..3_usize),
                0..=EXTRA_CONTEXT_ENTRIES_MAX,
            ),
            last_writer: bool,
        ) {
            let key = ObjectKey::new("default", "key").unwrap();
            let mut replicas: [(State, Known); 3] = Default::default();
            let mut token = WatchToken::new(0, 0, State::new()).encode(&key);
            let mut watcher = Known::default();

            // The steps are: 0 a put, 1 a delete, 2 a merge of two replicas, any other a read.
            // In the end one replica has all writes, and is read.
            let end = [(2, 0, 1), (2, 0, 2), (3, 0, 0)];
            for (number, (step, at, to)) in (1..).zip(steps.into_iter().chain(end)) {
                if step < 2 {
                    write(&mut replicas[at], number, step == 0, last_writer);
                    continue;
                }

                let (state, known) = replicas[to].clone();
                if step == 2 {
                    join_states(&mut replicas[at].0, &state);
                    replicas[at].1 = replicas[at].1.with(&known);
                    continue;
                }

                let merged = watcher.with(&known);
                let seen = WatchToken::parse(token.clone(), &key).unwrap().unwrap();
                let visibility = Visibility { last_writer, ..SIBLINGS };
                let freshness = seen.check_read(&WatchToken::new(number, 0, state), visibility);
                let has_replaced = !known.values().is_disjoint(&watcher.replaced);
                prop_assert_eq!(freshness == Freshness::HasReplacedValue, has_replaced);
                let is_current = matches!(freshness, Freshness::Current(_));
                prop_assert_eq!(is_current, known.values() == merged.values());
                if let Freshness::Current(seen) = freshness {
                    token = seen.encode(&key);
                    watcher = merged;
                }
            }
            prop_assert_eq!(watcher.values(), replicas[0].1.values());
        }
    }

    #[test]
    fn an_expired_value_needs_no_tombstone_and_does_not_return_by_a_slower_clock() {
        let mut expiring = value(1);
        expiring.expires_ms = Some(10);
        let live = only(1, expiring);
        let absent = WatchToken::new(0, 0, State::new());
        assert_eq!(live.check_read(&absent, SIBLINGS), Freshness::MissesWrite);

        let later = Visibility {
            now_ms: 10,
            ..SIBLINGS
        };
        let Freshness::Current(expired) = live.check_read(&absent, later) else {
            panic!("the expiry is not shown");
        };
        assert_eq!(
            expired.check_read(&live, SIBLINGS),
            Freshness::HasExpiredValue
        );

        // A field that has replaced additions goes on removing them after its expiry.
        let mut removal = Value::tombstone(HybridTime(1));
        removal.content_type = Some("removed totals".into());
        let removal = only(1, removal);
        assert_eq!(
            removal.check_read(&live, SIBLINGS),
            Freshness::HasExpiredValue
        );
        assert_eq!(
            removal.check_read(&only(2, value(2)), later),
            Freshness::MissesWrite
        );
        assert_eq!(
            live.check_read(&removal, later),
            Freshness::Current(removal.into())
        );
    }

    #[test]
    fn an_expired_key_may_return_by_an_extension_but_not_by_a_slower_clock() {
        let expired = only(1, Value::tombstone(HybridTime(1))).with_tombstones_seen_at(10);
        for (key_expires_ms, freshness) in [
            (Some(10), Freshness::HasExpiredValue),
            (Some(11), Freshness::HasReplacedValue),
            (None, Freshness::HasReplacedValue),
        ] {
            let visibility = Visibility {
                key_expires_ms,
                ..SIBLINGS
            };
            assert_eq!(
                expired.check_read(&only(1, value(1)), visibility),
                freshness
            );
        }
    }

    #[test]
    fn a_token_stays_small_while_tombstones_are_collected() {
        let mut seen = WatchToken::new(0, 0, State::new());
        for write in 1..100 {
            let deleted = only(write, Value::tombstone(HybridTime(write)));
            let Freshness::Current(next) = seen.check_read(&deleted, SIBLINGS) else {
                panic!("a collected tombstone holds back write {write}");
            };
            seen = *next;
            assert!(seen.versions.len() <= 1 + EXTRA_CONTEXT_ENTRIES_MAX);
        }
    }

    #[test]
    fn a_clear_of_the_keyspace_replaces_all_values() {
        let before = only(1, value(1));
        let cleared = WatchToken::new(0, 1, State::new());
        assert_eq!(
            cleared.check_read(&before, SIBLINGS),
            Freshness::HasReplacedValue
        );
        assert_eq!(
            before.check_read(&cleared, SIBLINGS),
            Freshness::Current(cleared.into())
        );
    }

    #[test]
    fn a_token_that_is_cut_changed_or_of_another_key_is_refused() {
        let key = ObjectKey::new("a", "key").unwrap();
        let token = only(1, value(1)).encode(&key);
        for at in 0..token.len() {
            let mut changed = token.to_vec();
            changed[at] ^= 1;
            assert!(WatchToken::parse(changed.into(), &key).is_err());
            assert!(WatchToken::parse(token.slice(..at.max(1)), &key).is_err());
        }

        for other in [
            ObjectKey::new("b", "key"),
            ObjectKey::new("a", "other"),
            ObjectKey::item("a", "key", "sort"),
        ] {
            assert!(WatchToken::parse(token.clone(), &other.unwrap()).is_err());
        }
    }
}
