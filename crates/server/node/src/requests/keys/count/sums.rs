//! Computes the *sum* of each of this node's partitions: how many keys of a keyspace it has, and
//! one hash of them. A coordinator that gets equal sums from R replicas need not list those keys.
//!
//! A *register* is a linearizable key, and the *acceptor* is its Paxos store. An *object* is any
//! other record.
//!
//! The acceptor updates the sums of registers with each write. Whether a counter, set or map exists
//! depends on several records, so the sum of objects is made by listing them here. It is kept until
//! the next write to that keyspace and partition, or until one of its keys may expire.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use dynamokv_api::KeyspaceSettings;
use dynamokv_coordinator::{ReplicaError, View};
use dynamokv_handoff::repair::node::source;
use dynamokv_ring::PartitionId;
use dynamokv_rpc::KeyScan;
use dynamokv_storage::Keyspace;
use parking_lot::Mutex;
use prost::Message;

use crate::base::peer_request::peer_request;
use crate::objects::crdt::lifetime_and_elements;
use crate::repair::expiry;
use crate::requests::data_path::DataPath;
use crate::requests::keys::owner::{self, Page, failed};

/// An answer begins no further partition after so many records, which take about 20 ms.
const ANSWER_RECORDS: usize = 16 << 10;
/// A partition with more objects gets no sum, which would take too long for one request.
const PARTITION_RECORDS_MAX: usize = 512 << 10;

peer_request! {
    /// Asks an owner for the sums of partitions.
    16: SumKeys(Wanted as message) -> Sums
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Wanted {
    /// The name of the keyspace on disk, which tells its incarnation too.
    #[prost(string, tag = "1")]
    pub(super) keyspace: String,
    /// Ascending.
    #[prost(uint32, repeated, tag = "2")]
    pub(super) partitions: Vec<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Sums {
    /// The sums of the first partitions that were asked for; at least one.
    #[prost(message, repeated, tag = "1")]
    pub(super) sums: Vec<Sum>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Sum {
    /// `None` if the owner cannot tell.
    #[prost(uint64, optional, tag = "1")]
    pub(super) keys: Option<u64>,
    /// The XOR of the hashes of the keys with their states.
    #[prost(fixed64, tag = "2")]
    hash: u64,
}

/// The sums of objects that this node has computed, by keyspace and partition.
#[derive(Default)]
pub(crate) struct SumCache(Mutex<BTreeMap<Keyspace, BTreeMap<PartitionId, CachedSum>>>);

#[derive(Clone)]
struct CachedSum {
    sum: Sum,
    /// The [version](dynamokv_storage::ObjectStore::objects_version) from before the listing.
    version: u64,
    valid_ms: Range<u64>,
}

/// Returns the sums of the first of some partitions.
///
/// # Errors
/// As for a [listing](owner::scan) of the first one.
pub(crate) fn own(core: &DataPath, view: &View, wanted: &Wanted) -> Result<Sums, ReplicaError> {
    let keyspace = Keyspace::from_stored_name(&wanted.keyspace)?;
    let settings = owner::settings_of(core, &keyspace)?;
    let partitions: Vec<_> = wanted.partitions.iter().copied().map(PartitionId).collect();
    let Some((first, further)) = partitions.split_first() else {
        return Err(failed("partitions: none is named"));
    };

    let is_complete = |id: &PartitionId| owner::check_partition(core, view, *id);
    let mut summer = Summer {
        core,
        view,
        keyspace,
        settings,
        now_ms: expiry::hidden_until_ms(&core.clock).ok(),
        records: 0,
    };

    let mut sums = Vec::new();
    // The answer ends before the first partition of which this node has no complete copy.
    for id in source::accepted(*first, further, is_complete)? {
        sums.push(match summer.settings.linearizable {
            true => summer.of_registers(id)?,
            false => summer.of_objects(id)?,
        });
        if summer.records >= ANSWER_RECORDS {
            break;
        }
    }
    Ok(Sums { sums })
}

/// Makes the sums of one answer.
struct Summer<'a> {
    core: &'a DataPath,
    view: &'a View,
    keyspace: Keyspace,
    settings: KeyspaceSettings,
    /// Values that expire up to this time are hidden; `None` if this node cannot tell the time.
    now_ms: Option<u64>,
    /// The records that were read so far.
    records: usize,
}

impl Summer<'_> {
    fn of_registers(&mut self, id: PartitionId) -> Result<Sum, ReplicaError> {
        let acceptor = &self.core.registers.acceptor;
        let ring = self.view.current.as_ref();
        let present = acceptor.present(ring, id, &self.keyspace, self.now_ms)?;
        // An acceptor that is still catching up may lack registers, and must give no sum.
        owner::check_voter(self.core, id)?;

        Ok(present.map_or_else(Sum::default, |present| {
            self.records += present.records_read;
            Sum {
                keys: Some(present.keys),
                hash: present.hash,
            }
        }))
    }

    fn of_objects(&mut self, id: PartitionId) -> Result<Sum, ReplicaError> {
        let store = &self.core.store;
        let has_versions = store.has_key_index(self.view.current.partitions());
        // The default sum says that this node cannot tell, so the coordinator lists the partition.
        let Some(now_ms) = self.now_ms.filter(|_| has_versions) else {
            return Ok(Sum::default());
        };

        // The version is read before the listing, so that a write during it outdates the sum.
        let version = store.objects_version(id, &self.keyspace);
        let cache = &self.core.key_sums.0;
        if let Some(cached) = cache.lock().get(&self.keyspace).and_then(|it| it.get(&id))
            && cached.version == version
            && cached.valid_ms.contains(&now_ms)
        {
            return Ok(cached.sum);
        }

        let (sum, holds_until_ms) = self.list(id)?;
        let cached = CachedSum {
            sum,
            version,
            valid_ms: now_ms..holds_until_ms,
        };

        let mut cache = cache.lock();
        if !cache.contains_key(&self.keyspace) {
            cache.retain(|keyspace, _| !self.core.keyspaces.has_ended(keyspace));
        }
        let of_keyspace = cache.entry(self.keyspace.clone()).or_default();
        of_keyspace.insert(id, cached);
        Ok(sum)
    }

    /// Lists the objects of a partition. Returns their sum, and the time up to which it holds.
    fn list(&mut self, id: PartitionId) -> Result<(Sum, u64), ReplicaError> {
        let mut scan = KeyScan {
            keyspace: self.keyspace.clone(),
            partition: id,
            after: None,
            limit: usize::MAX,
            further: Vec::new(),
            prefix: Bytes::new(),
            partition_keys: false,
        };
        let records_max = self.records + PARTITION_RECORDS_MAX;
        let mut keys = 0;
        let mut hash = 0;
        let mut last_counted = None;
        let mut holds_until_ms = u64::MAX;

        while self.records < records_max {
            let mut page = Page::new(self.core, self.view, &self.settings, &scan);
            // Only the items of counters, sets and maps make a key count, not plain items.
            page.items = lifetime_and_elements();
            page.fill(&[id])?;
            self.records += page.cost();
            holds_until_ms = holds_until_ms.min(page.holds_until_ms);

            for state in page.states.keys {
                if state.key.sort().is_some() && !state.live {
                    // This node could not tell whether the key has a live item; only a read can.
                    // The result holds for no time, since the next listing skips the dead items.
                    return Ok((Sum::default(), 0));
                }

                hash ^= state.hash.0 as u64;
                if state.live && last_counted.as_ref() != Some(state.key.key()) {
                    keys += 1;
                    last_counted = Some(state.key.key().clone());
                }
            }

            scan.after = page.states.next;
            if scan.after.is_none() {
                let keys = Some(keys);
                return Ok((Sum { keys, hash }, holds_until_ms));
            }
        }
        // The partition is too large. That is cached too, so that it is not listed again in vain.
        Ok((Sum::default(), u64::MAX))
    }
}
