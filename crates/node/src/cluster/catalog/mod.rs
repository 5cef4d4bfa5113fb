//! The catalog: named entries that the cluster has confirmed, durable on every member.
//! `docs/catalog.md` has the reasons, and `cluster_settings` the meaning of the entries.
//!
//! - A [`record`] has the entry of a name and the votes for the next one. Records are only merged.
//! - A [`proposer`] merges a promise, a proposal and then the entry into a [`quorum`]: Paxos.
//! - Members [`fetch`] the buckets of the [`table`] in which they differ.
//!
//! Rule: an entry is in force as soon as it is known, and counts for an order once it is synced.

pub(crate) mod fetch;
mod message;
mod proposer;
mod quorum;
mod record;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dynamokv_coordinator::{Fence, Membership, ReplicaError};
use dynamokv_ring::NodeId;
use dynamokv_storage::{Batch, Error, ObjectStore, WriteSeq};
use parking_lot::Mutex;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use self::message::{Creations, Question};
use self::message::{Fetch, Response, Standing};
pub(crate) use self::proposer::{Next, Proposer};
pub(crate) use self::record::{Ballot, CatalogRecord, Entry};
use self::table::{Changed, Table};
use crate::base::Base;
use crate::base::saved_state::CATALOG_VOTER;

/// Prefix of the saved records.
const RECORDS: &str = "catalog/records/";
const HAS_COPY: &str = "catalog/has-copy";

/// Entries that have changed. A forgotten one has no value.
pub(crate) struct Changes<'a> {
    pub(crate) entries: Vec<(&'a str, &'a Entry)>,
    /// Whether these are all entries.
    pub(crate) is_all: bool,
    /// Whether this node has had a whole catalog, however old.
    pub(crate) has_copy: bool,
}

/// Puts changes in force. It is called under the lock of the catalog, so in their order.
type Observer = Box<dyn Fn(&Changes<'_>) + Send + Sync>;

/// This node's copy of the catalog.
pub(crate) struct Catalog {
    store: Arc<ObjectStore>,
    observer: Observer,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    table: Table,
    is_on: bool,
    has_copy: bool,
    is_voter: bool,
    /// Counts the demotions, so that a catch-up from before one is void.
    losses: u64,
    /// Names whose records the store has refused so far.
    unsaved: BTreeSet<String>,
    are_flags_unsaved: bool,
    written: Option<WriteSeq>,
    /// The members that each order in progress waits for.
    waiting: BTreeMap<u64, Vec<NodeId>>,
    drawn: u64,
}

impl Catalog {
    /// Loads the copy, and puts it in force. Without `trusts_disk` the node is a learner.
    pub(crate) fn open(
        store: Arc<ObjectStore>,
        trusts_disk: bool,
        observer: Observer,
    ) -> Result<Self, Error> {
        let is_set = |flag| matches!(store.meta_get(flag), Ok(Some(_)));
        let mut state = State {
            has_copy: is_set(HAS_COPY),
            is_voter: is_set(CATALOG_VOTER) && trusts_disk,
            ..State::default()
        };
        for saved in store.meta_values(RECORDS)? {
            state.is_on = true;
            if let Some(record) = saved.and_then(|saved| CatalogRecord::decode(saved).ok()) {
                state.table.merge(record);
            } else {
                tracing::warn!("damaged record of the catalog");
                state.is_voter = false;
                state.has_copy = false;
                state.are_flags_unsaved = true;
            }
        }
        let catalog = Self {
            store,
            observer,
            state: Mutex::new(state),
        };
        if catalog.is_on() {
            catalog.tell_all(&catalog.state.lock());
        }
        Ok(catalog)
    }

    /// Returns whether the cluster is known to use the catalog.
    pub(crate) fn is_on(&self) -> bool {
        self.state.lock().is_on
    }

    /// Begins with these records, at least one. [`sync`](Self::sync) must follow.
    pub(crate) fn begin(&self, records: Vec<CatalogRecord>, has_copy: bool, is_voter: bool) {
        let mut state = self.state.lock();
        for record in records {
            state.unsaved.insert(record.name.clone());
            state.table.merge(record);
        }
        state.has_copy = has_copy;
        state.is_voter = is_voter;
        state.is_on = true;
        state.are_flags_unsaved = true;
        self.tell_all(&state);
    }

    /// The confirmed entry of a name, as far as this node knows.
    pub(crate) fn entry(&self, name: &str) -> Entry {
        self.record(name).entry
    }

    /// Returns a number that grows with each confirmed order, and the node that took the last one.
    pub(crate) fn version(&self) -> (u64, Option<NodeId>) {
        let Table {
            version,
            latest: (_, writer),
            ..
        } = self.state.lock().table;
        (version, (version > 0).then_some(NodeId(writer)))
    }

    /// Returns the members that orders in progress wait for.
    pub(crate) fn waits_for(&self) -> BTreeSet<NodeId> {
        self.state
            .lock()
            .waiting
            .values()
            .flatten()
            .copied()
            .collect()
    }

    /// The digest of the records, unless this node is a learner or has an open ballot.
    pub(crate) fn settled(&self) -> Option<u64> {
        let state = self.state.lock();
        let is_settled = !state.is_on || state.is_voter && state.table.open.is_empty();
        is_settled.then(|| state.table.digest())
    }

    /// Makes this node a learner, since it may have lost votes.
    pub(crate) fn demote(&self) {
        let mut state = self.state.lock();
        state.are_flags_unsaved |= std::mem::take(&mut state.is_voter);
        state.losses += 1;
        // A failure is met again by the next sync.
        let _ = self.save(&mut state);
    }

    /// Completes when all that this node knows is durable.
    pub(crate) async fn sync(&self) -> Result<(), Error> {
        let written = self.save(&mut self.state.lock())?;
        match written {
            Some(written) => self.store.wait_fsync(written).await,
            None => Ok(()),
        }
    }

    /// Merges the record of an order, and answers once it is synced.
    pub(crate) async fn answer_merge(
        &self,
        base: &Base,
        fence: Fence,
        record: CatalogRecord,
    ) -> Result<Response, ReplicaError> {
        let name = record.name.clone();
        let (merged, flags) = {
            let mut state = self.state.lock();
            self.merge_into(&mut state, [record]);
            (
                state.table.get(&name).cloned(),
                (state.is_voter, state.has_copy),
            )
        };
        self.sync().await?;
        Ok(Response {
            // After the merge, so that no fetch of a later stage or start has missed a vote that
            // counts.
            standing: standing(base, fence, flags),
            records: merged.into_iter().collect(),
            ..Response::default()
        })
    }

    /// Answers with a page of the records that the sender may lack.
    pub(crate) fn answer_fetch(&self, base: &Base, fence: Fence, fetch: &Fetch) -> Response {
        let state = self.state.lock();
        let standing = standing(base, fence, (state.is_voter, state.has_copy));
        let (records, next) = state.table.page(fetch);
        let digest = state.table.digest();
        Response {
            standing,
            records,
            next,
            digest,
        }
    }

    fn record(&self, name: &str) -> CatalogRecord {
        let known = self.state.lock().table.get(name).cloned();
        known.unwrap_or_else(|| CatalogRecord::of(name, Entry::default()))
    }

    fn merge(&self, records: impl IntoIterator<Item = CatalogRecord>) {
        self.merge_into(&mut self.state.lock(), records);
    }

    fn merge_into(&self, state: &mut State, records: impl IntoIterator<Item = CatalogRecord>) {
        let mut confirmed = Vec::new();
        for record in records {
            let name = record.name.clone();
            match state.table.merge(record) {
                Changed::Nothing => continue,
                Changed::Votes => {}
                Changed::Entry => confirmed.push(name.clone()),
            }
            state.unsaved.insert(name);
        }
        // Written first, so that the log has an entry before any data that follows from it. A
        // failure is met again by the next sync.
        let _ = self.save(state);
        if !confirmed.is_empty() {
            self.tell(state, &confirmed);
        }
    }

    /// Forgets the entries that are kept until before a time.
    fn forget(&self, horizon_s: u64) {
        let mut state = self.state.lock();
        let names = state.table.forget(horizon_s);
        if !names.is_empty() {
            self.tell(&state, &names);
            state.unsaved.extend(names);
        }
    }

    /// Notes that the copy is whole; and that it has all votes, unless the node was demoted since
    /// `losses` was read.
    fn promote(&self, losses: Option<u64>) {
        let mut state = self.state.lock();
        if losses == Some(state.losses) && !state.is_voter {
            state.is_voter = true;
            state.are_flags_unsaved = true;
        }
        if !state.has_copy {
            state.has_copy = true;
            state.are_flags_unsaved = true;
            self.tell(&state, &[]);
        }
    }

    fn tell(&self, state: &State, names: &[String]) {
        let forgotten = Entry::default();
        let entry = |name| {
            state
                .table
                .get(name)
                .map_or(&forgotten, |record| &record.entry)
        };
        (self.observer)(&Changes {
            entries: names
                .iter()
                .map(|name| (name.as_str(), entry(name)))
                .collect(),
            is_all: false,
            has_copy: state.has_copy,
        });
    }

    fn tell_all(&self, state: &State) {
        let records = state.table.records();
        (self.observer)(&Changes {
            entries: records
                .map(|record| (record.name.as_str(), &record.entry))
                .collect(),
            is_all: true,
            has_copy: state.has_copy,
        });
    }

    /// Writes what the store lacks. Returns the last write.
    fn save(&self, state: &mut State) -> Result<Option<WriteSeq>, Error> {
        if state.unsaved.is_empty() && !state.are_flags_unsaved {
            return Ok(state.written);
        }
        let mut batch = Batch::new();
        let mut stage = |name: &str, value: Option<Vec<u8>>| match value {
            Some(value) => ObjectStore::stage_meta(&mut batch, name, value),
            None => ObjectStore::stage_meta_removal(&mut batch, name),
        };
        for name in &state.unsaved {
            stage(
                &[RECORDS, name].concat(),
                state.table.get(name).map(Message::encode_to_vec),
            );
        }
        if state.are_flags_unsaved {
            stage(HAS_COPY, state.has_copy.then(Vec::new));
            stage(CATALOG_VOTER, state.is_voter.then(Vec::new));
        }
        self.store.allow_keyspace_incarnations()?;
        state.written = Some(self.store.write(batch)?);
        (state.unsaved, state.are_flags_unsaved) = Default::default();
        Ok(state.written)
    }

    fn random(&self) -> u64 {
        let mut state = self.state.lock();
        state.drawn += 1;
        xxh3_64_with_seed(&state.drawn.to_be_bytes(), self.store.options().random_seed)
    }
}

fn standing(base: &Base, fence: Fence, (is_voter, has_copy): (bool, bool)) -> Standing {
    let view = base.cluster.view();
    let generations = base.cluster.gossip().with(|gossip| {
        let remembered = gossip
            .remembered()
            .map(|known| (known.id.0, known.generation));
        let met = gossip.members().map(|state| (state.id.0, state.generation));
        remembered.chain(met).collect()
    });
    Standing {
        counts: view.fence.admit(&fence, view.required).is_ok() && !base.cluster.is_quarantined(),
        is_voter,
        has_copy,
        generations,
    }
}

/// Returns the nodes that may answer, this one too. Those outside the rings may be about to serve.
pub(crate) fn reachable(base: &Base) -> BTreeSet<NodeId> {
    let mut live = BTreeSet::clone(&base.cluster.view().live);
    // The view follows gossip a moment later.
    base.cluster.gossip().with(|gossip| {
        let known = gossip.members().map(|state| state.id);
        live.extend(known.filter(|id| gossip.is_live(*id)));
    });
    live.insert(base.me);
    live
}
