//! Lets the requests for one counter, set or map take turns at this node.
//!
//! A write reads before it writes, so two at once would each miss the other. Each request therefore
//! states a [`Claim`], and begins once no earlier request has a claim that conflicts with it. Those
//! that cannot change each other's replies run together, and share messages and syncs.
//!
//! A Redis *string* is stored as the bytes of a counter, and a *save* sets one that must exist. The
//! *end* of a key is its expiry time.
//!
//! Invariant: of two requests with conflicting claims, the later one is granted only after the
//! earlier one has ended. The wait is bounded, so that one stuck request does not stop its key.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_api::crdt::{Action, Expiry, Kind};
use dynamokv_ring::Token;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_64;

/// Keys share this many mutexes.
const STRIPES: usize = 32;

// The parts of a key, as bits. Names of elements share the bits from `FIRST_NAME` on.
const SCAN: u128 = 1;
const EXPIRY: u128 = 1 << 1;
const STRING: u128 = 1 << 2;
const COUNTER: u128 = 1 << 3;
const SET: u128 = 1 << 4;
const MAP: u128 = 1 << 5;
const FIRST_NAME: u64 = 6;

/// The parts of a key that a request uses, and those that no other may use meanwhile.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Claim {
    uses: u128,
    excludes: u128,
}

impl Claim {
    /// The claim of a request that runs alone.
    pub(super) const WHOLE_KEY: Self = Self::new(u128::MAX, u128::MAX);

    const fn new(uses: u128, excludes: u128) -> Self {
        Self { uses, excludes }
    }

    /// Returns `None` for an action that need not wait.
    pub(super) fn of(kind: Option<Kind>, action: &Action) -> Option<Self> {
        Some(match action {
            Action::Get(names) if names.len() > 1 => Self::new(SCAN, 0),
            Action::List { .. } => Self::new(SCAN, 0),
            Action::Get(_) | Action::Kinds | Action::Size { .. } => return None,

            Action::Set {
                must_exist: None,
                expiry,
                ..
            } => Self::of_string(*expiry, false),
            // A save neither creates nor deletes the key, unless its end may lie in the past.
            Action::Set {
                must_exist: Some(true),
                expiry,
                ..
            } if !matches!(expiry, Some(Expiry::At(_))) => Self::of_string(*expiry, true),
            // The latest of concurrent ends wins.
            Action::Expire(Expiry::After(_) | Expiry::Never) => Self::new(EXPIRY, 0),

            Action::Remove(_) if kind == Some(Kind::Counter) => Self::WHOLE_KEY,
            Action::Add { .. } | Action::Put { .. } | Action::Remove(_) => {
                Self::of_elements(kind?, &action.names())
            }
            _ => Self::WHOLE_KEY,
        })
    }

    /// Returns the claim of a plain string, or of a save. Of two in one millisecond, either may
    /// stay, with the later of their ends. So only those of one kind and expiry share a turn.
    fn of_string(expiry: Option<Expiry>, is_save: bool) -> Self {
        // Encode the expiry and the kind as one number. Only equal numbers give claims that do not
        // conflict.
        let code = match expiry {
            None => 0,
            Some(Expiry::After(ttl)) => ttl.as_millis() << 2 | 1,
            Some(Expiry::At(end_ms)) => u128::from(end_ms) << 2 | 2,
            Some(_) => 3,
        };
        let code = code << 1 | u128::from(is_save);

        // The claim uses the code and its complement, and excludes all other bits. So of two
        // different codes, each uses a bit that the other excludes.
        let width = (u64::from(u128::BITS) - FIRST_NAME) / 2;
        let mask = (1 << width) - 1;
        let uses = STRING | ((code & mask) << width | !code & mask) << FIRST_NAME;
        Self::new(uses, !uses)
    }

    /// Returns the claim of a write of the named elements.
    pub(super) fn of_elements(kind: Kind, names: &[impl AsRef<[u8]>]) -> Self {
        let own_kind = match kind {
            Kind::Counter => COUNTER,
            Kind::Set => SET,
            _ => MAP,
        };
        let other_kinds = (COUNTER | SET | MAP) & !own_kind;

        let name_bits = u64::from(u128::BITS) - FIRST_NAME;
        let bit_of = |name: &[u8]| 1 << (FIRST_NAME + xxh3_64(name) % name_bits);
        let named = names
            .iter()
            .fold(0, |bits, name| bits | bit_of(name.as_ref()));

        // Listings and gets of several elements must not see half of this write.
        let scans = if names.len() > 1 { SCAN } else { 0 };
        Self::new(own_kind | named, other_kinds | named | scans)
    }

    fn conflicts(self, other: Self) -> bool {
        self.uses & other.excludes != 0 || other.uses & self.excludes != 0
    }

    fn and(self, other: Self) -> Self {
        Self::new(self.uses | other.uses, self.excludes | other.excludes)
    }
}

/// A request that runs or waits.
struct Entry {
    /// Rises within the queue of a key.
    number: u64,
    claim: Claim,
    /// Tells a request that waits that it may begin.
    grant: Option<oneshot::Sender<()>>,
}

/// The requests of each key that has any, in the order of their arrival.
#[derive(Default)]
pub(crate) struct KeyLocks([Mutex<BTreeMap<Token, Vec<Entry>>>; STRIPES]);

impl KeyLocks {
    /// Waits until the claim is granted, for at most `max_wait`.
    pub(super) async fn lock(&self, token: Token, claim: Claim, max_wait: Duration) -> KeyLock<'_> {
        let (number, granted) = self.enqueue(token, claim);
        let mut lock = KeyLock {
            locks: self,
            token,
            number,
            is_granted: true,
        };

        if let Some(granted) = granted {
            lock.is_granted = timeout(max_wait, granted).await.is_ok();
        }
        lock
    }

    fn enqueue(&self, token: Token, claim: Claim) -> (u64, Option<oneshot::Receiver<()>>) {
        let mut queues = self.stripe(token).lock();
        let queue = queues.entry(token).or_default();

        let must_wait = queue.iter().rev().any(|it| it.claim.conflicts(claim));
        let (grant, granted) = must_wait.then(oneshot::channel).unzip();
        let number = queue.last().map_or(0, |last| last.number + 1);
        queue.push(Entry {
            number,
            claim,
            grant,
        });
        (number, granted)
    }

    fn stripe(&self, token: Token) -> &Mutex<BTreeMap<Token, Vec<Entry>>> {
        &self.0[token.0 as usize % STRIPES]
    }
}

/// A place in the queue of a key. Later requests wait for it until it is dropped.
pub(super) struct KeyLock<'a> {
    locks: &'a KeyLocks,
    token: Token,
    number: u64,
    /// `false` if the wait has ended while an earlier request was still in the way.
    pub(super) is_granted: bool,
}

impl Drop for KeyLock<'_> {
    fn drop(&mut self) {
        let mut queues = self.locks.stripe(self.token).lock();
        let Some(queue) = queues.get_mut(&self.token) else {
            return;
        };
        queue.retain(|entry| entry.number != self.number);

        let mut earlier = Claim::default();
        for entry in queue.iter_mut() {
            if let Some(grant) = entry.grant.take_if(|_| !entry.claim.conflicts(earlier)) {
                // The request may have stopped waiting.
                let _ = grant.send(());
            }
            earlier = earlier.and(entry.claim);
        }

        if queue.is_empty() {
            queues.remove(&self.token);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn any_claim() -> impl Strategy<Value = Claim> {
        prop::sample::select(vec![
            Claim::WHOLE_KEY,
            Claim::new(SCAN, 0),
            Claim::new(EXPIRY, 0),
            Claim::of_string(None, false),
            Claim::of_string(None, true),
            Claim::of_string(Some(Expiry::Never), false),
            Claim::of_elements(Kind::Counter, &[""]),
            Claim::of_elements(Kind::Map, &["a"]),
            Claim::of_elements(Kind::Map, &["b"]),
            Claim::of_elements(Kind::Map, &["a", "c"]),
        ])
    }

    fn any_expiry() -> impl Strategy<Value = Option<Expiry>> {
        let ms = || prop_oneof![0..4_u64, 0..1_u64 << 50];
        proptest::option::of(prop_oneof![
            ms().prop_map(|ms| Expiry::After(Duration::from_millis(ms))),
            ms().prop_map(Expiry::At),
            Just(Expiry::Never),
        ])
    }

    proptest! {
        #[test]
        fn strings_share_a_turn_exactly_if_they_have_one_kind_and_expiry(
            one in (any_expiry(), any::<bool>()),
            other in (any_expiry(), any::<bool>()),
        ) {
            let claim = |(expiry, is_save)| Claim::of_string(expiry, is_save);
            prop_assert_eq!(claim(one).conflicts(claim(other)), one != other);
        }

        #[test]
        fn a_request_runs_exactly_when_no_earlier_one_conflicts(
            steps in vec((any_claim(), any::<Option<prop::sample::Index>>()), 0..40),
        ) {
            let locks = KeyLocks::default();
            let token = Token(7);
            let mut open = Vec::new();

            for (claim, ended) in steps {
                let (number, granted) = locks.enqueue(token, claim);
                let lock = KeyLock { locks: &locks, token, number, is_granted: true };
                open.push((claim, granted, lock));
                if let Some(ended) = ended {
                    open.remove(ended.index(open.len()));
                }

                let mut earlier: Vec<Claim> = Vec::new();
                for (claim, granted, _) in &mut open {
                    granted.take_if(|granted| granted.try_recv().is_ok());
                    let must_wait = earlier.iter().any(|other| other.conflicts(*claim));
                    prop_assert_eq!(granted.is_some(), must_wait);
                    earlier.push(*claim);
                }
            }

            drop(open);
            prop_assert!(locks.stripe(token).lock().is_empty());
        }
    }
}
