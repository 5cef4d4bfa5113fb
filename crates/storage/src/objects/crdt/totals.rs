//! The state of a counter: what each actor has added, and how much of that was removed.
//!
//! An *actor* is a node in one of its epochs; a node takes a new epoch when it may have lost
//! writes. Additions are *live* until a remove has seen them.
//!
//! Invariant: every total only rises, and only its actor raises `added`. So two copies merge by
//! maximum, in any order and any number of times.

use std::collections::BTreeMap;

use dynamokv_vclock::{ActorId, Epoch, Error, varint};

/// The totals of all actors that have added to a counter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals(BTreeMap<ActorId, Entry>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Entry {
    added: Sums,
    /// The greatest `added` that a remove has seen.
    removed: Sums,
}

/// Increments and decrements are summed apart, so that both only rise. An overflow would take 2^64
/// additions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sums {
    increments: u128,
    decrements: u128,
}

impl Totals {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes when an actor first adds, for [restores](super::records::overlap). The time is the
    /// high half of increments that are both added and removed, so it changes no sum.
    pub(super) fn begin(&mut self, actor: ActorId, now_ms: u64) {
        let origin = Sums {
            increments: u128::from(now_ms) << 64,
            decrements: 0,
        };
        self.0.entry(actor).or_insert(Entry {
            added: origin,
            removed: origin,
        });
    }

    /// Returns when the first actor began that has live additions which `known` lacks. An actor of
    /// an earlier release has the time 0.
    pub(super) fn first_ms_beyond(&self, known: &Self) -> Option<u64> {
        let beyond = self.0.iter().filter(|(actor, entry)| {
            entry.added != entry.removed && self.progress(**actor) > known.progress(**actor)
        });
        let began_ms = beyond.map(|(_, entry)| (entry.removed.increments >> 64) as u64);
        began_ms.min()
    }

    /// Returns whether there are live additions that `known` lacks.
    pub(super) fn exceeds(&self, known: &Self) -> bool {
        self.first_ms_beyond(known).is_some()
    }

    pub(super) fn add(&mut self, actor: ActorId, amount: i64) {
        // Zero raises both sums by one, so that it creates the counter like any other amount.
        let step = u128::from(amount.unsigned_abs().max(1));
        let added = &mut self.0.entry(actor).or_default().added;
        if amount >= 0 {
            added.increments = added.increments.saturating_add(step);
        }
        if amount <= 0 {
            added.decrements = added.decrements.saturating_add(step);
        }
    }

    /// Returns a number that rises with each addition of an actor.
    pub(super) fn progress(&self, actor: ActorId) -> u128 {
        let added = self.0.get(&actor).copied().unwrap_or_default().added;
        added.increments.saturating_add(added.decrements)
    }

    pub(super) fn remove_all(&mut self) {
        for entry in self.0.values_mut() {
            entry.removed = entry.added;
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        // Most counters have one sibling.
        if self.is_empty() {
            *self = other;
            return;
        }

        for (actor, theirs) in other.0 {
            let ours = self.0.entry(actor).or_default();
            ours.added.merge(theirs.added);
            ours.removed.merge(theirs.removed);
        }
    }

    /// Returns the sum of the additions that are not removed; `None` if there are none.
    pub(super) fn sum(&self) -> Option<i128> {
        self.0
            .values()
            .filter(|entry| entry.added != entry.removed)
            .map(|entry| entry.added.net().saturating_sub(entry.removed.net()))
            .reduce(i128::saturating_add)
    }

    /// Ten varints for each actor: its node XOR the node before it, its epoch, and the low and high
    /// halves of the added increments and decrements, and of the removed ones.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let mut last_node = 0;

        for (actor, entry) in &self.0 {
            varint::put(&mut out, actor.node ^ last_node);
            varint::put(&mut out, actor.epoch.0);
            entry.added.encode(&mut out);
            entry.removed.encode(&mut out);
            last_node = actor.node;
        }
        out
    }

    pub(super) fn decode(mut input: &[u8]) -> Result<Self, Error> {
        let mut entries = BTreeMap::new();
        let mut node = 0;

        while !input.is_empty() {
            node ^= varint::take(&mut input, "counter node")?;
            let epoch = Epoch(varint::take(&mut input, "counter epoch")?);
            let entry = Entry {
                added: Sums::decode(&mut input)?,
                removed: Sums::decode(&mut input)?,
            };
            entries.insert(ActorId::new(node, epoch), entry);
        }
        Ok(Self(entries))
    }
}

impl Sums {
    fn merge(&mut self, other: Self) {
        self.increments = self.increments.max(other.increments);
        self.decrements = self.decrements.max(other.decrements);
    }

    fn net(self) -> i128 {
        self.increments.wrapping_sub(self.decrements).cast_signed()
    }

    fn encode(self, out: &mut Vec<u8>) {
        for sum in [self.increments, self.decrements] {
            varint::put(out, sum as u64);
            varint::put(out, (sum >> 64) as u64);
        }
    }

    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        let mut half = || varint::take(input, "counter total").map(u128::from);
        Ok(Self {
            increments: half()? | half()? << 64,
            decrements: half()? | half()? << 64,
        })
    }
}
