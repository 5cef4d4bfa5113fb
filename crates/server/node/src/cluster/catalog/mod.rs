//! The catalog: a map from names to entries (keyspaces, tokens, cluster settings), of which every
//! member has a durable copy. [`settings`](super::settings) gives the entries their meaning, and
//! `docs/internals/catalog.md` has the promises.
//!
//! Each name is decided by its own instance of Paxos, without a leader or a log:
//!
//! - Every member is an acceptor, which this file implements. Its state for one name is a
//!   [`record`]: the confirmed entry, the highest promised ballot, and the latest proposal.
//! - The node that takes an operator's command is the [`proposer`]. Its prepare, accept and commit
//!   messages are all records. An acceptor merges each into its own, syncs, and returns the result.
//! - A member that may have lost votes, or is new, is a *learner* instead of a *voter*. [`quorum`]
//!   says whose answers count.
//! - In the background, members [`fetch`] from each other the parts of the [`table`] that differ.
//!
//! Invariant: an acceptor answers a proposer only after the merged record is synced, so a crash
//! loses no vote. A confirmed entry takes effect on a node as soon as the node learns of it.

pub(crate) mod fetch;
#[cfg(test)]
mod golden;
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

use self::message::{Fetch, Response, VoterState};
pub(crate) use self::message::{FetchCatalog, MergeCatalog};
pub(crate) use self::proposer::{Next, Proposer};
pub(crate) use self::record::{Ballot, CatalogRecord, Entry};
use self::table::{Changed, Table};
use crate::base::Base;
use crate::base::saved_state::CATALOG_VOTER;

/// Prefix of the entries that hold membership changes. They do not count in [`Catalog::version`],
/// which operators see as the version of the settings.
pub(super) const CHANGE: &str = "change/";

/// Prefix of the saved records.
const RECORDS: &str = "catalog/records/";
const HAS_COPY: &str = "catalog/has-copy";

/// Entries that have changed. A forgotten one has no value.
pub(crate) struct Changes<'a> {
    pub(crate) entries: Vec<(&'a str, &'a Entry)>,
    /// Whether these are all entries.
    pub(crate) is_all: bool,
    /// Whether this node has a complete copy of the catalog, even if an outdated one.
    pub(crate) has_copy: bool,
}

/// Applies changed entries to the node. It runs under the catalog's lock, so it gets the changes in
/// the sequence in which they were merged.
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
    /// See [`Catalog::exists`].
    exists: bool,
    /// Whether `table` is a complete copy, even if an outdated one.
    has_copy: bool,
    /// Whether `table` has every vote that this node has cast.
    is_voter: bool,
    /// Number of demotions to a learner. A catch-up must not undo one that happened while it ran.
    demotions: u64,
    /// Names whose records are not written to the store yet.
    unsaved: BTreeSet<String>,
    /// Whether `has_copy` or `is_voter` is not written yet.
    are_flags_unsaved: bool,
    /// The latest write, which the next sync waits for.
    written: Option<WriteSeq>,
    /// The members that each running proposer waits for, by its id.
    waiting: BTreeMap<u64, Vec<NodeId>>,
    /// How many random numbers were drawn.
    drawn: u64,
}

/// The flags of [`State`] at the moment at which an answer was made.
#[derive(Clone, Copy)]
struct Flags {
    is_voter: bool,
    has_copy: bool,
}

impl State {
    fn flags(&self) -> Flags {
        Flags {
            is_voter: self.is_voter,
            has_copy: self.has_copy,
        }
    }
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
            state.exists = true;
            if let Some(record) = saved.and_then(|saved| CatalogRecord::decode(saved).ok()) {
                state.table.merge(record);
            } else {
                // The record may have held a vote or an entry, so this node must catch up.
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
        if catalog.exists() {
            catalog.tell_all(&catalog.state.lock());
        }
        Ok(catalog)
    }

    /// Returns whether this node knows that its cluster has a catalog. Until then it takes no part in
    /// one, since nodes without entries would agree that there are none.
    pub(crate) fn exists(&self) -> bool {
        self.state.lock().exists
    }

    /// Begins the catalog with these records, at least one. [`sync`](Self::sync) must follow.
    pub(crate) fn begin(&self, records: Vec<CatalogRecord>, has_copy: bool, is_voter: bool) {
        let mut state = self.state.lock();
        for record in records {
            state.unsaved.insert(record.name.clone());
            state.table.merge(record);
        }

        state.has_copy = has_copy;
        state.is_voter = is_voter;
        state.exists = true;
        state.are_flags_unsaved = true;
        self.tell_all(&state);
    }

    /// The confirmed entry of a name, as far as this node knows.
    pub(crate) fn entry(&self, name: &str) -> Entry {
        self.record(name).entry
    }

    /// Returns a number that grows with each confirmed command, and the node that took the last
    /// one.
    pub(crate) fn version(&self) -> (u64, Option<NodeId>) {
        let Table {
            version, latest, ..
        } = self.state.lock().table;
        (version, (version > 0).then_some(NodeId(latest.writer)))
    }

    /// Returns the members that running proposers wait for.
    pub(crate) fn waits_for(&self) -> BTreeSet<NodeId> {
        self.state
            .lock()
            .waiting
            .values()
            .flatten()
            .copied()
            .collect()
    }

    /// The digest of the records, unless this node is a learner, or has promised a ballot that has
    /// led to no confirmed entry yet.
    pub(crate) fn settled(&self) -> Option<u64> {
        let state = self.state.lock();
        let is_settled = state.is_voter && state.table.open.is_empty();
        is_settled.then(|| state.table.digest())
    }

    /// Returns the names with a proposal that may be decided without this node knowing it.
    pub(crate) fn proposed(&self) -> Vec<String> {
        let table = &self.state.lock().table;
        let open = table.open.iter().filter_map(|name| table.get(name));
        let proposed = open.filter(|record| record.proposal.is_some());
        proposed.map(|record| record.name.clone()).collect()
    }

    /// Makes this node a learner, since it may have lost votes.
    pub(crate) fn demote(&self) {
        let mut state = self.state.lock();
        state.are_flags_unsaved |= std::mem::take(&mut state.is_voter);
        state.demotions += 1;

        // If the write fails, the next `sync` repeats it and reports the error.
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

    /// Merges the record of a proposer, and returns the result once it is synced. The proposer sees
    /// from the result whether its ballot is still the highest.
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
            (state.table.get(&name).cloned(), state.flags())
        };

        self.sync().await?;
        Ok(Response {
            // The voter state is read after the merge. Another node may have caught up from this
            // one before the merge, and so lack this vote. It did so for a membership change or
            // after a restart, and the voter state then shows that. So the proposer counts no
            // outdated majority.
            voter_state: voter_state(base, fence, flags),
            records: merged.into_iter().collect(),
            ..Response::default()
        })
    }

    /// Answers with a page of the records that the sender may lack.
    pub(crate) fn answer_fetch(&self, base: &Base, fence: Fence, fetch: &Fetch) -> Response {
        let state = self.state.lock();
        let mut voter_state = voter_state(base, fence, state.flags());
        // For a sender that catches up for the next ring, the answer counts only once this node
        // refuses proposers that use the old ring alone.
        voter_state.counts &= base.cluster.check_source_of_votes(&fence).is_ok();
        let page = state.table.page(fetch);
        let digest = state.table.digest();
        Response {
            voter_state,
            records: page.records,
            next: page.next,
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

        // An entry is written before it takes effect. Otherwise a crash could leave data of a
        // keyspace without its entry. If the write fails, the next `sync` repeats it.
        let _ = self.save(state);
        if !confirmed.is_empty() {
            self.tell(state, &confirmed);
        }
    }

    /// Deletes the entries whose `kept_until_s` is before `horizon_s`.
    fn forget(&self, horizon_s: u64) {
        let mut state = self.state.lock();
        let names = state.table.forget(horizon_s);
        if !names.is_empty() {
            self.tell(&state, &names);
            state.unsaved.extend(names);
        }
    }

    /// Marks the copy as complete. A catch-up passes the number of demotions at its beginning: the
    /// node then also becomes a voter, unless it was demoted since.
    fn promote(&self, demotions: Option<u64>) {
        let mut state = self.state.lock();
        if demotions == Some(state.demotions) && !state.is_voter {
            state.is_voter = true;
            state.are_flags_unsaved = true;
        }
        if !state.has_copy {
            state.has_copy = true;
            state.are_flags_unsaved = true;
            self.tell(&state, &[]);
        }
    }

    /// Passes the entries of these names to the observer.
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

        state.written = Some(self.store.write(batch)?);
        state.unsaved.clear();
        state.are_flags_unsaved = false;
        Ok(state.written)
    }

    fn random(&self) -> u64 {
        let mut state = self.state.lock();
        state.drawn += 1;
        xxh3_64_with_seed(&state.drawn.to_be_bytes(), self.store.options().random_seed)
    }
}

/// Returns this node's voter state for a request that carries `fence`, which tells how far its
/// sender is with membership changes.
fn voter_state(base: &Base, fence: Fence, flags: Flags) -> VoterState {
    let view = base.cluster.view();
    let generations = base.cluster.gossip().with(|gossip| {
        let remembered = gossip
            .remembered()
            .map(|known| (known.id.0, known.generation));
        let met = gossip.members().map(|state| (state.id.0, state.generation));
        remembered.chain(met).collect()
    });

    VoterState {
        counts: view.fence.admit(&fence, view.required).is_ok() && !base.cluster.is_quarantined(),
        is_voter: flags.is_voter,
        has_copy: flags.has_copy,
        generations,
    }
}

/// Returns this node and all live ones. Nodes outside the rings are included: they may be about to
/// serve requests, and need the entries then.
pub(crate) fn reachable(base: &Base) -> BTreeSet<NodeId> {
    let mut live = BTreeSet::clone(&base.cluster.view().live);
    // The view lags behind gossip, and may lack a node that has just come up.
    base.cluster.gossip().with(|gossip| {
        let known = gossip.members().map(|state| state.id);
        live.extend(known.filter(|id| gossip.is_live(*id)));
    });
    live.insert(base.me);
    live
}
