//! Counts the keys of a keyspace without listing them, for the Redis command `DBSIZE`.
//!
//! Each of R owners tells the [sum](sums) of a partition: the number of its keys, and one hash of
//! their states. If the sums are equal, a listing would find no key that needs a read, and would
//! have that many. Any other partition is listed.
//!
//! A key that has only plain items does not count, since it does not exist for Redis clients.
//!
//! A *token* is the hash of a key. Listings are in the order of tokens, and each partition is a
//! range of them.

pub(crate) mod sums;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{DataType, KeyspaceSettings, ListKeys};
use dynamokv_coordinator::{Error, Membership, ReplicaError, Scan, ScanAsk, View};
use dynamokv_redis::keyspace_query::Count;
use dynamokv_ring::{PartitionId, Placement, Token};
use dynamokv_storage::{Keyspace, ObjectKey};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt, TryStreamExt};

pub(crate) use self::sums::SumCache;
use self::sums::{Sum, SumKeys, Sums, Wanted};
use super::{AT_ONCE_MAX, Listing, WIDTH_MAX, tokens_of};
use crate::base::peer_request::PeerRequest;
use crate::objects::{KeysRequest, cursor};
use crate::requests::data_path::DataPath;
use crate::requests::time_left::TimeLeft;

/// The keys that are listed at once. Each may take a read.
const PAGE_KEYS: usize = 250;

/// Counts the keys after the cursor of a listing, for about half of its timeout at most.
///
/// # Errors
/// As for a listing.
pub(crate) async fn run(
    core: &DataPath,
    settings: &KeyspaceSettings,
    asked: &crate::objects::Listing,
) -> Result<Count, Error> {
    let view = core.cluster.view();
    let ring = view.read_ring();
    let request = KeysRequest {
        keyspace: asked.keyspace.clone(),
        prefix: Bytes::new(),
        after: asked.after.clone(),
        limit: PAGE_KEYS,
    };
    let mut counter = Counter {
        listing: Listing::new(core, &view, settings, asked, request),
        time: TimeLeft::of(core, &asked.options),
        keys: 0,
        last_listed: asked.after.clone(),
    };

    let start = asked.after.as_ref().map_or(Token::MIN, ObjectKey::token);
    let first_token = match asked.after {
        Some(_) => Token(start.0.saturating_add(1)),
        None => Token::MIN,
    };
    let first = ring.partition_of(first_token);

    let mut reached = Token::MIN;
    for (id, agreed) in counter.agreed_counts(ring, first).await? {
        // The sum of the first partition may include keys before the cursor.
        let range = ring.range_of(id);
        match agreed.filter(|_| range.first >= first_token) {
            Some(keys) => counter.keys += keys,
            // The first partition is always begun, so that each call makes progress.
            None if id > first && counter.time.is_half_over() => break,
            None => {
                if let Some(next) = counter.list(ring, id, start).await? {
                    return Ok(counter.until(Some(next.encode())));
                }
            }
        }
        reached = range.last;
    }

    let next = (reached < Token::MAX).then(|| ListKeys::from_token(reached.0).cursor);
    Ok(counter.until(next))
}

/// A count in progress.
struct Counter<'a> {
    listing: Listing<'a>,
    time: TimeLeft<'a>,
    keys: u64,
    last_listed: Option<ObjectKey>,
}

impl Counter<'_> {
    /// Returns `first` and the following partitions for which R owners have answered, each with its
    /// number of keys if they agree on it.
    async fn agreed_counts(
        &self,
        ring: &dyn Placement,
        first: PartitionId,
    ) -> Result<Vec<(PartitionId, Option<u64>)>, Error> {
        let Listing {
            core,
            request,
            options,
            ..
        } = &self.listing;
        let partitions = first.0..ring.partitions().min(first.0.saturating_add(WIDTH_MAX));
        let scan = SumScan {
            core,
            keyspace: &request.keyspace,
        };
        let tokens = tokens_of(ring, &partitions);
        let scanned = core.coordinator.scan(tokens, options, &scan).await?;

        let mut told: BTreeMap<PartitionId, Vec<Sum>> = BTreeMap::new();
        for (ask, Sums { sums }) in scanned.answers {
            for (id, sum) in ask.partitions.into_iter().zip(sums) {
                told.entry(id).or_default().push(sum);
            }
        }

        let counts = partitions.map(PartitionId).map_while(|id| {
            let sums = told.get(&id).filter(|sums| sums.len() >= scanned.quorum)?;
            let agree = sums.iter().all(|sum| *sum == sums[0]);
            Some((id, sums[0].keys.filter(|_| agree)))
        });
        Ok(counts.collect())
    }

    /// Counts the rest of a partition by a listing. If the time does not suffice, returns the key
    /// after which a count that has begun at `start` must go on.
    async fn list(
        &mut self,
        ring: &dyn Placement,
        id: PartitionId,
        start: Token,
    ) -> Result<Option<ObjectKey>, Error> {
        loop {
            let part = self.listing.part(ring, id.0..id.0 + 1).await?;
            self.keys += self.count_listed(&part.keys).await?;
            self.last_listed = part.keys.last().cloned().or(self.last_listed.take());

            let Some(end) = part.until.after else {
                return Ok(None);
            };
            let keyspace = &self.listing.request.keyspace;
            // The cursor is the last listed key, or a made-up key shortly before `end`. If neither
            // would advance the count, the listing goes on in spite of the time.
            let last = self.last_listed.as_ref().filter(|it| it.token() > start);
            if self.time.is_half_over()
                && let Some(next) = cursor::resume_after(keyspace, start, last, &end)
            {
                return Ok(Some(next));
            }
            self.listing.request.after = Some(end);
        }
    }

    /// Counts the keys among the entries of a listing. A key with a value and items has two.
    async fn count_listed(&self, entries: &[ObjectKey]) -> Result<u64, Error> {
        // The two entries of a key may lie on two pages, and must count once.
        let counted_before = self.last_listed.as_ref().map(ObjectKey::key);
        let of_keys = entries.chunk_by(|one, other| one.key() == other.key());
        let keys = of_keys.map(|of_key| &of_key[0]);
        let (with_items, with_value): (Vec<_>, Vec<_>) = keys
            .filter(|key| Some(key.key()) != counted_before)
            .partition(|key| key.sort().is_some());

        let reads = with_items
            .into_iter()
            .map(|key| self.listing.item_types(key));
        let reads = stream::iter(reads.collect::<Vec<_>>()).buffer_unordered(AT_ONCE_MAX);
        let types: Vec<Vec<DataType>> = reads.try_collect().await?;
        let is_crdt = |types: &&Vec<DataType>| types.iter().any(|it| *it != DataType::Items);

        Ok((with_value.len() + types.iter().filter(is_crdt).count()) as u64)
    }

    fn until(&self, next: Option<Bytes>) -> Count {
        let keys = self.keys;
        Count { keys, next }
    }
}

/// Asks each owner for the sums of its partitions.
struct SumScan<'a> {
    core: &'a DataPath,
    keyspace: &'a Keyspace,
}

impl Scan for SumScan<'_> {
    type Answer = Sums;

    fn keyspace(&self) -> Option<&str> {
        Some(self.keyspace.as_str())
    }

    fn ask<'a>(
        &'a self,
        view: &'a Arc<View>,
        ask: ScanAsk,
        _own: Option<&Sums>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Sums, ReplicaError>> {
        let wanted = Wanted {
            keyspace: self.keyspace.stored_name().to_owned(),
            partitions: ask.partitions.iter().map(|id| id.0).collect(),
        };

        Box::pin(async move {
            if ask.node != view.me {
                return SumKeys(wanted)
                    .ask_with(self.core, ask.node, view.fence, timeout)
                    .await;
            }

            // The sums may block this task, so the requests to the other owners are sent first.
            tokio::task::yield_now().await;
            let own = |current: &View| sums::own(self.core, current, &wanted);
            self.core.scan_own(view, own).await
        })
    }
}
