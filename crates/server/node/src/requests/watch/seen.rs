//! What a caller has seen, as its token tells it, and whether a read may be shown after that.
//!
//! A token has the digest of the last response, and for one ordinary key, item or element its
//! *outline*: the state without the bytes of its values. Outlines merge as states do.
//!
//! Invariant: a read is [current](Verdict::Current) only if it has exactly the values of its merge
//! with the token.
//!
//! Format 1: that number, a checksum, the digest, the incarnation (8 bytes each, little-endian), and
//! the encoded outline. The hash of the key's name is the seed of the checksum.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use dynamokv_api::Failure;
use dynamokv_storage::{
    ObjectKey, State, Value, decode_state, encode_state, hide_expired, join_states, keep_last_write,
};
use dynamokv_vclock::{Dot, HybridTime};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const FORMAT: u8 = 1;
/// A token has at most so many more entries than the context of its key. It would otherwise grow
/// each time that a tombstone is collected and the key is written again.
const SURPLUS_MAX: usize = 16;
/// A value that expires within this time may have expired by the clock of another node.
const CLOCK_MARGIN_MS: u64 = 60_000;
/// Stands for the media type of a tombstone that [subtracts].
const SUBTRACTS: &str = "-";

/// The content of a token.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Seen {
    pub(super) digest: u64,
    /// The incarnation of the keyspace.
    incarnation: u64,
    /// Empty for a page, and for a linearizable key, whose reads are never stale.
    outline: State,
}

/// How a read relates to a token.
#[derive(Debug, PartialEq)]
pub(super) enum Verdict {
    /// The read may be shown, with this token.
    Current(Box<Seen>),
    /// The read lacks a value that the caller has seen, and has nothing that replaces it.
    Lacking,
    /// The read has a value that the token shows as replaced.
    Outdated,
    /// The read has a value that the token shows as expired, and that soon expires here too.
    Expired,
}

/// The rules by which a read has hidden values.
#[derive(Clone, Copy)]
pub(super) struct Visibility {
    pub(super) last_writer: bool,
    /// Values that expire up to this time are hidden.
    pub(super) now_ms: u64,
    /// When the whole counter, set or map expires.
    pub(super) key_expires_ms: Option<u64>,
}

impl Seen {
    /// Returns what a caller learns from one read, whose visible state this is.
    pub(super) fn new(digest: u64, incarnation: u64, visible: State) -> Self {
        let outline = visible.map(|_, value| Value {
            body: value.body.as_ref().map(|_| Bytes::new()),
            content_type: subtracts(&value).then(|| SUBTRACTS.into()),
            ..value
        });

        Self {
            digest,
            incarnation,
            outline,
        }
    }

    /// Gives the tombstones of an element the time at which they were seen. If one stands for a value
    /// whose key had expired, that time tells a slower clock from an extension of the key.
    pub(super) fn dated(self, now_ms: u64) -> Self {
        let outline = self.outline.map(|_, mut value| {
            if value.is_tombstone() {
                value.time = value.time.max(HybridTime::new(now_ms, 0));
            }
            value
        });
        Self { outline, ..self }
    }

    /// Judges a read. O(values x log values + entries).
    pub(super) fn judge(&self, read: &Self, visibility: Visibility) -> Verdict {
        if read.incarnation > self.incarnation {
            return Verdict::Current(Box::new(read.clone()));
        }
        if read.incarnation < self.incarnation {
            return Verdict::Outdated;
        }

        let merged = self.merge(&read.outline, visibility);
        let remaining = dots(&merged, |value| !value.is_tombstone());
        let shown = dots(&read.outline, |value| !value.is_tombstone());
        let is_gone = |dot: &Dot| remaining.binary_search(dot).is_err();
        if shown.iter().any(is_gone) {
            return if expires_here_too(&merged, &read.outline, visibility) {
                Verdict::Expired
            } else {
                Verdict::Outdated
            };
        }
        if shown != remaining
            || dots(&merged, subtracts)
                .iter()
                .any(|dot| !read.outline.context().covers(dot))
        {
            return Verdict::Lacking;
        }

        let is_small = merged.context().len() <= read.outline.context().len() + SURPLUS_MAX;
        let outline = if is_small {
            merged
        } else {
            read.outline.clone()
        };
        Verdict::Current(Box::new(Self { outline, ..*read }))
    }

    /// Returns the visible state of the merge. A value is hidden there if either side hides it.
    fn merge(&self, read: &State, visibility: Visibility) -> State {
        let mut merged = self.outline.clone();
        join_states(&mut merged, read);
        if visibility.last_writer {
            merged = keep_last_write(merged);
        }

        let tombstones = tombstones(read);
        hide_expired(merged, visibility.now_ms).map(|dot, value| {
            tombstones
                .get(dot)
                .map_or(value, |hidden| Value::clone(hidden))
        })
    }

    /// Returns the token, which is valid for this key alone.
    pub(super) fn seal(&self, key: &ObjectKey) -> Bytes {
        let mut payload = Vec::new();
        payload.put_u64_le(self.digest);
        payload.put_u64_le(self.incarnation);
        payload.extend(encode_state(&self.outline));

        let checksum = checksum(key, &payload).to_le_bytes();
        [&[FORMAT][..], &checksum, &payload].concat().into()
    }

    /// Returns the content of a token; `None` for the empty one.
    pub(super) fn open(token: Bytes, key: &ObjectKey) -> Result<Option<Self>, Failure> {
        if token.is_empty() {
            return Ok(None);
        }

        let message = "token: damaged, or not from a watch of this key; send the watch token of \
            the last response, or leave it out to get the current state";
        let seen = Self::decode(token, key);
        seen.map(Some).ok_or_else(|| Failure::malformed(message))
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
            outline: decode_state(&token).ok()?,
        })
    }
}

/// Returns whether the merge hides a value of the read that has expired by another node's clock.
fn expires_here_too(merged: &State, read: &State, visibility: Visibility) -> bool {
    let soon_ms = visibility.now_ms.saturating_add(CLOCK_MARGIN_MS);
    let key_end_ms = visibility
        .key_expires_ms
        .filter(|end_ms| *end_ms <= soon_ms);
    let hidden = tombstones(merged);

    let mut shown = read.values().filter(|(_, value)| !value.is_tombstone());
    shown.any(|(dot, value)| {
        hidden.get(dot).is_some_and(|seen| {
            value.is_expired(soon_ms)
                || key_end_ms.is_some_and(|end_ms| end_ms <= seen.time.millis())
        })
    })
}

fn tombstones(state: &State) -> BTreeMap<&Dot, &Value> {
    let all = state.values();
    all.filter(|(_, value)| value.is_tombstone()).collect()
}

/// Returns whether this is a tombstone that removes additions from a counter.
fn subtracts(value: &Value) -> bool {
    value.is_tombstone() && value.content_type.is_some()
}

/// Returns the dots of some values, ascending.
fn dots(state: &State, is_wanted: impl Fn(&Value) -> bool) -> Vec<Dot> {
    let wanted = state.values().filter(|(_, value)| is_wanted(value));
    wanted.map(|(dot, _)| *dot).collect()
}

fn checksum(key: &ObjectKey, payload: &[u8]) -> u64 {
    let (keyspace, name) = key.name();
    let scope = xxh3_64_with_seed(&name, xxh3_64(keyspace.as_bytes()));
    xxh3_64_with_seed(payload, scope)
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

    fn only(write: u64, value: Value) -> Seen {
        let state = State::delta(dot(write), value, &CausalContext::new());
        Seen::new(write, 0, state)
    }

    /// The oracle: writes by their numbers.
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
            steps in prop::collection::vec((0..6, 0..3_usize, 0..3_usize), 0..=SURPLUS_MAX),
            last_writer: bool,
        ) {
            let key = ObjectKey::new("default", "key").unwrap();
            let mut replicas: [(State, Known); 3] = Default::default();
            let mut token = Seen::new(0, 0, State::new()).seal(&key);
            let mut watcher = Known::default();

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
                let seen = Seen::open(token.clone(), &key).unwrap().unwrap();
                let visibility = Visibility { last_writer, ..SIBLINGS };
                let verdict = seen.judge(&Seen::new(number, 0, state), visibility);
                let has_replaced = !known.values().is_disjoint(&watcher.replaced);
                prop_assert_eq!(verdict == Verdict::Outdated, has_replaced);
                let is_current = matches!(verdict, Verdict::Current(_));
                prop_assert_eq!(is_current, known.values() == merged.values());
                if let Verdict::Current(seen) = verdict {
                    token = seen.seal(&key);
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
        let absent = Seen::new(0, 0, State::new());
        assert_eq!(live.judge(&absent, SIBLINGS), Verdict::Lacking);

        let later = Visibility {
            now_ms: 10,
            ..SIBLINGS
        };
        let Verdict::Current(expired) = live.judge(&absent, later) else {
            panic!("the expiry is not shown");
        };
        assert_eq!(expired.judge(&live, SIBLINGS), Verdict::Expired);

        // A field that has replaced additions goes on removing them after its expiry.
        let mut removal = Value::tombstone(HybridTime(1));
        removal.content_type = Some("removed totals".into());
        let removal = only(1, removal);
        assert_eq!(removal.judge(&live, SIBLINGS), Verdict::Expired);
        assert_eq!(removal.judge(&only(2, value(2)), later), Verdict::Lacking);
        assert_eq!(
            live.judge(&removal, later),
            Verdict::Current(removal.into())
        );
    }

    #[test]
    fn an_expired_key_may_return_by_an_extension_but_not_by_a_slower_clock() {
        let expired = only(1, Value::tombstone(HybridTime(1))).dated(10);
        for (key_expires_ms, verdict) in [
            (Some(10), Verdict::Expired),
            (Some(11), Verdict::Outdated),
            (None, Verdict::Outdated),
        ] {
            let visibility = Visibility {
                key_expires_ms,
                ..SIBLINGS
            };
            assert_eq!(expired.judge(&only(1, value(1)), visibility), verdict);
        }
    }

    #[test]
    fn a_token_stays_small_while_tombstones_are_collected() {
        let mut seen = Seen::new(0, 0, State::new());
        for write in 1..100 {
            let deleted = only(write, Value::tombstone(HybridTime(write)));
            let Verdict::Current(next) = seen.judge(&deleted, SIBLINGS) else {
                panic!("a collected tombstone holds back write {write}");
            };
            seen = *next;
            assert!(seen.outline.len() <= 1 + SURPLUS_MAX);
        }
    }

    #[test]
    fn a_clear_of_the_keyspace_replaces_all_values() {
        let before = only(1, value(1));
        let cleared = Seen::new(0, 1, State::new());
        assert_eq!(cleared.judge(&before, SIBLINGS), Verdict::Outdated);
        assert_eq!(
            before.judge(&cleared, SIBLINGS),
            Verdict::Current(cleared.into())
        );
    }

    #[test]
    fn a_token_that_is_cut_changed_or_of_another_key_is_refused() {
        let key = ObjectKey::new("a", "key").unwrap();
        let token = only(1, value(1)).seal(&key);
        for at in 0..token.len() {
            let mut changed = token.to_vec();
            changed[at] ^= 1;
            assert!(Seen::open(changed.into(), &key).is_err());
            assert!(Seen::open(token.slice(..at.max(1)), &key).is_err());
        }

        for other in [
            ObjectKey::new("b", "key"),
            ObjectKey::new("a", "other"),
            ObjectKey::item("a", "key", "sort"),
        ] {
            assert!(Seen::open(token.clone(), &other.unwrap()).is_err());
        }
    }
}
