//! What clients asked and what they were told: all that the oracle knows of a run.

use crate::limits::Limit;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use dynamokv::coordinator::quorum::zones::ZoneQuorum;
use dynamokv::rpc::pb::ItemKey;
use dynamokv::storage::ObjectKey;
use dynamokv::vclock::{CausalContext, Dot};

/// A key of the workload, by its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(pub u32);

impl Key {
    /// The first key of the keyspace `local`.
    pub(crate) const LOCAL: Self = Self(100_000);
    /// The first key of the keyspace `each-zone`.
    pub(crate) const EACH_ZONE: Self = Self(200_000);

    /// Returns the named write quorum of its keyspace. With one, the read quorum is `local`.
    pub(crate) fn write_quorum(self) -> Option<ZoneQuorum> {
        if self >= Self::EACH_ZONE {
            Some(ZoneQuorum::EachZone)
        } else {
            (self >= Self::LOCAL).then_some(ZoneQuorum::Local)
        }
    }

    /// Returns the name of its keyspace.
    pub(crate) fn keyspace(self) -> &'static str {
        self.write_quorum().map_or("default", ZoneQuorum::as_str)
    }

    /// The bytes that the key has in the cluster.
    pub fn bytes(self) -> Bytes {
        Bytes::from(self.to_string())
    }

    /// The key of the workload that is stored under `key`, if it is one.
    pub fn of(key: &ObjectKey) -> Option<Self> {
        let name = key.sort().unwrap_or(key.key());
        let name = std::str::from_utf8(name).ok()?;
        name.strip_prefix("key-")?.parse().ok().map(Self)
    }

    /// The name under which it is stored.
    ///
    /// # Errors
    /// None in fact: the name is short and good.
    pub fn object_key(self) -> Result<ObjectKey, dynamokv::storage::Error> {
        match self.request() {
            (key, None) => ObjectKey::new(self.keyspace(), key),
            (_, Some(item)) => ObjectKey::item(self.keyspace(), item.key, item.sort),
        }
    }

    /// The fields `key` and `item` of a request. Every fourth key is an item of one partition key.
    pub fn request(self) -> (Bytes, Option<ItemKey>) {
        if self.0 % 4 != 3 {
            return (self.bytes(), None);
        }
        let key = Bytes::from_static(b"items");
        let sort = self.bytes();
        (Bytes::new(), Some(ItemKey { key, sort }))
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "key-{}", self.0)
    }
}

/// One write attempt, by its place in the [`History`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(pub usize);

impl std::fmt::Display for WriteId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "w{}", self.0)
    }
}

/// Virtual time since the run began.
pub type Moment = Duration;

/// Whose copies or answers were to count, and how many of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quorum {
    /// R or W.
    pub size: usize,
    /// Whether only the key's own replicas counted.
    pub strict: bool,
}

/// One attempt to write or delete. A retry is another attempt.
#[derive(Debug, Clone)]
pub struct Write {
    /// The client that wrote.
    pub client: u32,
    /// The key.
    pub key: Key,
    /// What was written, unique to the attempt and its retries; `None` for a delete.
    pub body: Option<Bytes>,
    /// Whether it carries an idempotency key: all attempts with this body are one write then.
    pub retryable: bool,
    /// What the client said it had seen.
    pub context: CausalContext,
    /// What was asked for.
    pub quorum: Quorum,
    /// When it was asked; of a repeated write, when it was asked first.
    pub invoked: Moment,
    /// When the answer came; `None` while there is none.
    pub returned: Option<Moment>,
    /// What came of it, as far as the client knows.
    pub outcome: WriteOutcome,
}

/// What a client knows of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteOutcome {
    /// Acknowledged, under this dot.
    Acknowledged(Dot),
    /// Not applied, on the word of the node: it must never be seen.
    Refused(String),
    /// There is no answer yet, or the answer leaves the outcome open.
    Unknown,
}

impl Write {
    /// The dot under which it was acknowledged.
    pub fn dot(&self) -> Option<Dot> {
        match self.outcome {
            WriteOutcome::Acknowledged(dot) => Some(dot),
            _ => None,
        }
    }

    /// Whether it may have happened.
    pub fn possible(&self) -> bool {
        !matches!(self.outcome, WriteOutcome::Refused(_))
    }

    /// Whether it was acknowledged before `moment`.
    pub fn acknowledged_before(&self, moment: Moment) -> bool {
        self.dot().is_some() && self.returned.is_some_and(|returned| returned < moment)
    }
}

/// A value that a read showed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shown {
    /// Its bytes.
    pub body: Bytes,
    /// Its dot; of several equal values only one is shown.
    pub dot: Dot,
}

/// A read that was answered. Those that failed show nothing and are not kept.
#[derive(Debug, Clone)]
pub struct Read {
    /// The client that read.
    pub client: u32,
    /// The key.
    pub key: Key,
    /// What was asked for. The values of a write's reply count as a read with R = 1.
    pub quorum: Quorum,
    /// When it was asked.
    pub invoked: Moment,
    /// When the answer came.
    pub returned: Moment,
    /// The values.
    pub shown: Vec<Shown>,
    /// The context that came with them.
    pub context: CausalContext,
}

/// `hint-age-max-s` of the runs in which deleted keys are forgotten.
pub const HELD_FOR: Duration = Duration::from_secs(5);

/// A time in which a disk was lost and not made up for yet.
#[derive(Debug, Clone, Copy)]
struct Unstable {
    from: Moment,
    /// `None` as long as it lasts.
    to: Option<Moment>,
    /// Whether the same node continues and is refilled. Then only its own copies are missing, and
    /// reads do not count them.
    refilled: bool,
    /// Number of disks whose copies may be missing.
    disks: usize,
}

/// What all attempts of a write have in common: the key, and the start of the body.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Content(Key, Option<Bytes>);

impl Content {
    /// Bodies may be large, and begin with a number of their own.
    const START_BYTES: usize = 32;

    fn of(key: Key, body: Option<&Bytes>) -> Self {
        let start = |body: &Bytes| body.slice(..body.len().min(Self::START_BYTES));
        Self(key, body.map(start))
    }
}

/// Everything that clients asked and were told, in the order of asking.
#[derive(Debug, Clone, Default)]
pub struct History {
    writes: Vec<Write>,
    by_key: BTreeMap<Key, Vec<WriteId>>,
    reads: Vec<Read>,
    unstable: Vec<Unstable>,
    /// N, at first.
    pub replicas: usize,
    /// When a membership change first went on without a node.
    pub left_behind_since: Option<Moment>,
    /// How long a deleted key is remembered at least; `None` for longer than the run.
    grace: Option<Duration>,
    /// The dots that were seen, with the moment of the first sight.
    copies: BTreeMap<Content, BTreeMap<Dot, Moment>>,
    /// The dots under which writes were acknowledged.
    acknowledged: BTreeSet<(Key, Dot)>,
    /// Whether tombstones can come and go without being [seen](Self::see).
    pub hides_tombstones: bool,
    /// Whether nodes may take the attempts of a request for two, since most clocks are so wrong
    /// that the attempts seem further apart than the idempotency window.
    pub splits_requests: bool,
}

impl History {
    /// Creates an empty history with N = 3. `grace` is the grace time of tombstones, or `None` if
    /// it outlasts the run.
    pub fn remembering(grace: Option<Duration>) -> Self {
        Self {
            grace,
            replicas: 3,
            ..Self::default()
        }
    }

    /// Notes that a write begins; its outcome is unknown from now on.
    pub fn begin(&mut self, write: Write) -> WriteId {
        let id = WriteId(self.writes.len());
        self.by_key.entry(write.key).or_default().push(id);
        self.writes.push(write);
        id
    }

    /// Notes what the client was told.
    pub fn end(&mut self, id: WriteId, returned: Moment, outcome: WriteOutcome) {
        if let Some(write) = self.writes.get_mut(id.0) {
            write.returned = Some(returned);
            write.outcome = outcome;
            self.acknowledged
                .extend(write.dot().map(|dot| (write.key, dot)));
        }
    }

    /// Notes that a value, or a tombstone, stands under a dot.
    pub fn see(&mut self, key: Key, dot: Dot, body: Option<&Bytes>, now: Moment) {
        let dots = self.copies.entry(Content::of(key, body)).or_default();
        dots.entry(dot).or_insert(now);
    }

    /// The dots that the attempts of a write may have. A node that forwards a write repeats it,
    /// also if its client does not.
    fn dots_of(&self, write: &Write) -> Vec<Dot> {
        let is_attempt = |(dot, seen): &(&Dot, &Moment)| {
            write.retryable
                || **seen >= write.invoked
                    && !write.context.covers(dot)
                    && !self.acknowledged.contains(&(write.key, **dot))
        };

        let copies = self
            .copies
            .get(&Content::of(write.key, write.body.as_ref()));
        let attempts = copies.into_iter().flatten().filter(is_attempt);
        attempts.map(|(dot, _)| *dot).chain(write.dot()).collect()
    }

    /// The writes that may have been applied, and whose clients had seen an attempt of this one.
    pub fn successors<'a>(
        &'a self,
        write: &'a Write,
    ) -> impl Iterator<Item = (WriteId, &'a Write)> {
        let dots = self.dots_of(write);
        let is_hidden = self.hides_tombstones && write.body.is_none();
        let has_seen = move |other: &Write| {
            dots.iter().any(|dot| other.context.covers(dot))
                || is_hidden && other.invoked > write.invoked && !write.context.ge(&other.context)
        };

        // Most callers need one successor, which is seldom among the earlier writes.
        let ids = self.ids_of(write.key);
        let first_later = ids.partition_point(|id| self.writes[id.0].invoked < write.invoked);
        let (earlier, later) = ids.split_at(first_later);
        let others = later.iter().chain(earlier);
        let others = others.map(|id| (*id, &self.writes[id.0]));
        others.filter(move |(_, other)| other.possible() && has_seen(other))
    }

    /// Notes a read that was answered.
    pub fn read(&mut self, read: Read) {
        for shown in &read.shown {
            self.see(read.key, shown.dot, Some(&shown.body), read.returned);
        }
        self.reads.push(read);
    }

    /// Notes that a disk was lost, and that its data will be with another node some time.
    pub fn unsettle(&mut self, from: Moment) {
        self.begin_unstable(from, false);
    }

    /// Notes that the copies of a node are lost or in doubt, and that the node will be refilled.
    pub fn unsettle_one(&mut self, from: Moment) {
        self.begin_unstable(from, true);
    }

    fn begin_unstable(&mut self, from: Moment, refilled: bool) {
        if self.unstable.last().is_none_or(|last| last.to.is_some()) {
            self.unstable.push(Unstable {
                from,
                to: None,
                refilled,
                disks: 1,
            });
        }
    }

    /// Notes that the disk which took the place of the lost one will be lost too.
    pub fn lose_another(&mut self) {
        if let Some(last) = self.unstable.last_mut() {
            last.disks += 1;
        }
    }

    /// Notes that the node will not have it again: it is replaced.
    pub fn give_up(&mut self) {
        if let Some(last) = self.unstable.last_mut() {
            last.refilled = false;
        }
    }

    /// Notes that all is on enough disks again.
    pub fn settle(&mut self, to: Moment) {
        if let Some(last) = self.unstable.last_mut() {
            last.to.get_or_insert(to);
        }
    }

    /// Whether no disk was lost, or not made up for, between two moments.
    pub fn stable(&self, from: Moment, to: Moment) -> bool {
        self.unstable_between(from, to).next().is_none()
    }

    /// Returns whether strict reads must see strict writes between these moments. They must during
    /// a refill too.
    pub fn is_read(&self, from: Moment, to: Moment) -> bool {
        self.unstable_between(from, to).all(|time| time.refilled)
    }

    /// Returns whether a node that a change has left behind could have been this quorum by itself, or
    /// with others that are a minority of the owners.
    pub fn may_be_left_behind(&self, quorum: Quorum, copies: usize, at: Moment) -> bool {
        quorum.size * 2 <= copies && self.left_behind_since.is_some_and(|since| since <= at)
    }

    fn unstable_between(&self, from: Moment, to: Moment) -> impl Iterator<Item = &Unstable> {
        let within =
            move |time: &&Unstable| time.from <= to && time.to.is_none_or(|end| end >= from);
        self.unstable.iter().filter(within)
    }

    /// Returns the number of disks that must have a write that nothing has replaced. It is W, with
    /// two exceptions. A fallback deletes an expired hint once the N - 1 other owners have the
    /// write. The copy on a lost disk is missing until the cluster is at rest again.
    pub fn copies_owed(&self, write: &Write, now: Moment) -> usize {
        let owed = match self.grace {
            Some(_) => write.quorum.size.min(self.replicas - 1),
            None => write.quorum.size,
        };
        let lost = self.unstable_between(now, now).map(|time| time.disks).max();
        owed.saturating_sub(lost.unwrap_or(0))
    }

    /// Returns why fewer than W [copies are owed](Self::copies_owed), if that is so.
    pub(crate) fn excuse_for_copies(&self, write: &Write, now: Moment) -> Option<Limit> {
        let are_fewer = self.copies_owed(write, now) < write.quorum.size;
        Limit::LostDisks
            .when(!self.stable(now, now))
            .or(Limit::OldHint.when(are_fewer))
    }

    /// Whether the cluster may have forgotten a write by then, because its key was deleted: by this
    /// write, or by one whose client had seen it.
    pub fn forgettable(&self, write: &Write, by: Moment) -> bool {
        let Some(grace) = self.grace else {
            return false;
        };
        let is_old_delete =
            |other: &Write| other.body.is_none() && other.possible() && other.invoked + grace <= by;
        is_old_delete(write)
            || self
                .successors(write)
                .any(|(_, other)| is_old_delete(other))
    }

    /// One write.
    pub fn write(&self, id: WriteId) -> Option<&Write> {
        self.writes.get(id.0)
    }

    /// All writes with their ids.
    pub fn writes(&self) -> impl Iterator<Item = (WriteId, &Write)> {
        self.writes
            .iter()
            .enumerate()
            .map(|(index, write)| (WriteId(index), write))
    }

    /// The acknowledged writes to a key that no write which may have been applied had seen.
    pub fn standing(&self, key: Key) -> impl Iterator<Item = (WriteId, &Write, Dot)> {
        self.writes_to(key).filter_map(move |(id, write)| {
            let dot = write.dot()?;
            let replaced = self.successors(write).next().is_some();
            (!replaced).then_some((id, write, dot))
        })
    }

    /// The writes to one key, in the order of asking.
    pub fn writes_to(&self, key: Key) -> impl Iterator<Item = (WriteId, &Write)> {
        self.ids_of(key).iter().map(|id| (*id, &self.writes[id.0]))
    }

    fn ids_of(&self, key: Key) -> &[WriteId] {
        self.by_key.get(&key).map(Vec::as_slice).unwrap_or_default()
    }

    /// The keys that were written.
    pub fn keys(&self) -> impl Iterator<Item = Key> {
        self.by_key.keys().copied()
    }

    /// All reads.
    pub fn reads(&self) -> &[Read] {
        &self.reads
    }
}
