//! Lists the keys of a keyspace. Each partition is listed by as many owners as a read asks.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use dynamokv_antientropy::Ranges;
use dynamokv_coordinator::{
    Answer, AnswerKind, Error, GetRequest, Membership, Options, Refusal, ReplicaError, View,
};
use dynamokv_ring::{NodeId, PartitionId, Token};
use dynamokv_rpc::{KeyPage, KeyScan, KeyState, KeyStates, KeysRequest};
use dynamokv_storage::{Keyspace, ObjectKey, StateHash, visible_values};
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt, TryStreamExt};

use super::ranges;
use crate::data_path::DataPath;
use crate::transport::Transport;
use crate::{expiry, keyspaces, registers};

/// Returns a page of the existing keys, in the order of their tokens. A key whose state is the same
/// on `quorum` owners is taken from them; any other key is read.
///
/// # Errors
/// [`Error::Unreadable`] if too few owners of a partition answer.
pub(super) async fn list<T: Transport>(
    core: &DataPath<T>,
    request: KeysRequest,
) -> Result<KeyPage, Error> {
    let view = core.cluster.view();
    if !view.has_member(core.me) {
        return Err(Error::NotMember);
    }
    let KeysRequest {
        keyspace,
        after,
        limit,
    } = request;
    let limit = limit.max(1);
    let (mut partition, partitions) = (0, view.read_ring().partitions());
    if let Some(key) = &after {
        partition = view.read_ring().partition_of(key.token()).0;
    }
    let listing = Listing {
        core,
        view: &view,
        quorum: core.read_quorum(&view),
        keyspace,
    };
    let mut page = KeyPage::default();
    let mut after = after;
    // Doubled from step to step while the partitions hold few keys.
    let mut width = 1;
    while partition < partitions {
        let end = partitions.min(partition.saturating_add(width));
        let part = listing.part(partition..end, after.as_ref(), limit).await;
        let part = match part {
            // Too few owners can list all of these partitions, but enough may list each single one.
            Err(Error::Unreadable { .. }) if end - partition > 1 => {
                width = 1;
                continue;
            }
            part => part?,
        };
        page.keys.extend(part.keys);
        let fitting = fitting(&page.keys);
        if fitting < page.keys.len() {
            page.keys.truncate(fitting);
            page.next = page.keys.last().cloned();
            return Ok(page);
        }
        if let Some(next) = part.until.after {
            // The rest of a partition comes before the next one.
            page.next = Some(next);
            return Ok(page);
        }
        width = match part.until.partition.0 {
            until if until == end => (width * 2).min(WIDTH_MAX),
            until => until - partition,
        };
        (partition, after) = (part.until.partition.0, None);
        if page.keys.len() >= limit && partition < partitions {
            page.next = page.keys.last().cloned();
            return Ok(page);
        }
    }
    Ok(page)
}

/// Returns how many of the keys fit into a page; at least one.
fn fitting(keys: &[ObjectKey]) -> usize {
    let sizes = keys.iter().map(|key| key.key().len() + BESIDE_BYTES);
    let sums = sizes.scan(0, |sum, size| {
        *sum += size;
        Some(*sum)
    });
    sums.take_while(|sum| *sum <= PAGE_BYTES_MAX).count().max(1)
}

/// Lists the keys that this node has of a partition, and of further ones as far as there is room.
///
/// # Errors
/// A [`Refusal`] if this node owns no complete copy, or a failure of the store.
pub(super) fn scan<T: Transport>(
    core: &DataPath<T>,
    view: &View,
    scan: &KeyScan,
) -> Result<KeyStates, ReplicaError> {
    let ring = view.current.as_ref();
    let tells = |partition: &PartitionId| -> Result<(), ReplicaError> {
        let known = partition.0 < ring.partitions();
        if !known || !view.answers(ring.range_of(*partition).first) {
            return Err(Refusal::NotOwner.into());
        }
        core.replica.check_complete(view, *partition)
    };
    let partitions = ranges::accepted(scan.partition, &scan.further, tells)?;
    let settings = core.features.keyspaces.get(&scan.keyspace);
    if settings.linearizable {
        let states = registers::local::keys(&core.registers, ring, &partitions, scan)?;
        let end = states.next.as_ref().map_or(Token::MAX, ObjectKey::token);
        let further = ranges::further(ring, &partitions, end);
        return Ok(KeyStates { further, ..states });
    }
    let items_max = scan.limit.clamp(1, SCAN_ITEMS_MAX);
    let snapshot = core.store.snapshot();
    let mut states = KeyStates::default();
    let (mut items, mut bytes, mut last, mut end) = (0, 0, None, Token::MIN);
    let mut failure = None;
    // Values may be large: each is dropped as soon as its hash is known.
    for range in Ranges::union(partitions.iter().map(|id| ring.range_of(*id)).collect()).iter() {
        snapshot.walk_first_items(range, scan.after.as_ref(), |record| {
            if items >= items_max || bytes >= SCAN_BYTES_MAX {
                states.next = last.take();
                return ControlFlow::Break(());
            }
            items += 1;
            bytes += record.bytes;
            last = Some(record.key.clone());
            // A damaged record is left out; other owners list the key. Items are not listed.
            if *record.key.keyspace() == scan.keyspace && record.key.sort().is_none() {
                let state = keyspaces::resolve(&settings, record.state);
                match expiry::visible(&core.clock, state) {
                    Ok(state) => states.keys.push(KeyState {
                        live: !visible_values(&state).is_empty(),
                        hash: record.hash,
                        key: record.key,
                    }),
                    Err(error) => {
                        failure = Some(error);
                        return ControlFlow::Break(());
                    }
                }
            }
            ControlFlow::Continue(())
        })?;
        if let Some(error) = failure {
            return Err(ReplicaError::Failed(error.to_string()));
        }
        end = states.next.as_ref().map_or(range.last, ObjectKey::token);
        if states.next.is_some() {
            break;
        }
    }
    states.further = ranges::further(ring, &partitions, end);
    Ok(states)
}

struct Listing<'a, T> {
    core: &'a DataPath<T>,
    view: &'a Arc<View>,
    quorum: NonZeroUsize,
    keyspace: Keyspace,
}

/// Keys of consecutive partitions.
struct Part {
    keys: Vec<ObjectKey>,
    until: Reached,
}

/// How far a listing has come: everything before the partition, and the keys in it up to `after`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Reached {
    partition: PartitionId,
    after: Option<ObjectKey>,
}

impl<T: Transport> Listing<'_, T> {
    async fn part(
        &self,
        partitions: Range<u32>,
        after: Option<&ObjectKey>,
        limit: usize,
    ) -> Result<Part, Error> {
        let ring = self.view.read_ring();
        let told = self.ask(partitions.clone(), after, limit).await?;
        let quorum = self.needed(PartitionId(partitions.start));
        let merged = Merged::of(told, PartitionId(partitions.end), |key| {
            ring.partition_of(key.token())
        });
        let conflicting: BTreeSet<ObjectKey> = merged.conflicting(quorum).cloned().collect();
        let read = conflicting.into_iter().map(|key| self.read(key));
        let read: BTreeMap<ObjectKey, bool> = stream::iter(read)
            .buffered(AT_ONCE_MAX)
            .try_collect()
            .await?;
        let live = |(key, seen): (ObjectKey, KeySummary)| {
            let live = read.get(&key).copied().unwrap_or(seen.live);
            live.then_some(key)
        };
        Ok(Part {
            keys: merged.keys.into_iter().filter_map(live).collect(),
            until: merged.until,
        })
    }

    /// Returns how many owners must list a partition.
    fn needed(&self, partition: PartitionId) -> usize {
        let owners = self.view.read_ring().owners_of(partition).len();
        self.quorum.get().min(owners)
    }

    /// Lists the partitions on a quorum of their owners each. Each node is asked once, for all of
    /// its partitions.
    async fn ask(
        &self,
        partitions: Range<u32>,
        after: Option<&ObjectKey>,
        limit: usize,
    ) -> Result<Vec<Told>, Error> {
        let mut failures: Vec<Answer> = Vec::new();
        loop {
            let asked = self.choose(partitions.clone(), &failures)?;
            let scans = asked.into_iter().map(|(owner, asked)| async move {
                let (partition, further) = asked;
                let scan = KeyScan {
                    keyspace: self.keyspace.clone(),
                    partition,
                    after: after.cloned(),
                    limit,
                    further,
                };
                let answer = self.ask_one(owner, &scan).await;
                (owner, scan.further, answer)
            });
            let mut told = Vec::new();
            let failed_before = failures.len();
            for (node, further, answer) in join_all(scans).await {
                match answer {
                    Ok(states) => told.push(Told { further, states }),
                    Err(error) => failures.push(Answer {
                        node,
                        kind: AnswerKind::Failed(error.to_string()),
                    }),
                }
            }
            if failures.len() == failed_before {
                return Ok(told);
            }
        }
    }

    /// Chooses the nodes that list each partition: the first one and further ones for each node.
    /// Live nodes that are not being refilled come first, among them this node. Nodes that have
    /// failed are left out.
    fn choose(
        &self,
        partitions: Range<u32>,
        failures: &[Answer],
    ) -> Result<BTreeMap<NodeId, (PartitionId, Vec<PartitionId>)>, Error> {
        let (core, live) = (self.core, Arc::clone(&self.core.cluster.view().live));
        let mut ranks: BTreeMap<NodeId, (bool, u64)> = BTreeMap::new();
        let mut rank = |owner: NodeId| {
            *ranks.entry(owner).or_insert_with(|| {
                let is_able = live.contains(&owner) && !core.cluster.is_recovering(owner);
                // A node prefers the same owner for many partitions, and different nodes prefer
                // different owners.
                (!is_able, owner.0.wrapping_sub(core.me.0))
            })
        };
        let mut asked: BTreeMap<NodeId, (PartitionId, Vec<PartitionId>)> = BTreeMap::new();
        for partition in partitions.map(PartitionId) {
            let mut owners = self.view.read_ring().owners_of(partition).to_vec();
            owners.retain(|owner| failures.iter().all(|failed| failed.node != *owner));
            owners.sort_by_key(|owner| rank(*owner));
            let needed = self.needed(partition);
            if owners.len() < needed {
                return Err(Error::Unreadable {
                    needed,
                    answers: failures.to_vec(),
                });
            }
            for owner in owners.into_iter().take(needed) {
                let known = asked.entry(owner);
                known
                    .and_modify(|(_, further)| further.push(partition))
                    .or_insert((partition, Vec::new()));
            }
        }
        Ok(asked)
    }

    async fn ask_one(&self, owner: NodeId, scan: &KeyScan) -> Result<KeyStates, ReplicaError> {
        if owner == self.core.me {
            return self::scan(self.core, self.view, scan);
        }
        let fence = self.view.fence;
        let transport = &self.core.transport;
        let answer = transport.fetch_keys(owner, fence, scan, ASK_TIMEOUT).await;
        self.core.coordinator.report(owner, &answer);
        answer
    }

    async fn read(&self, key: ObjectKey) -> Result<(ObjectKey, bool), Error> {
        let request = GetRequest {
            key: key.clone(),
            options: Options::default(),
        };
        let settings = self.core.features.keyspaces.get(&self.keyspace);
        let reply = if settings.linearizable {
            registers::requests::get(&self.core.registers, request).await?
        } else {
            self.core.coordinator.get(request).await?
        };
        let state = keyspaces::resolve(&settings, reply.state);
        let state = expiry::visible(&self.core.clock, state)?;
        Ok((key, !visible_values(&state).is_empty()))
    }
}

/// The response of one owner.
struct Told {
    /// The partitions that it was asked for beside the first one.
    further: Vec<PartitionId>,
    states: KeyStates,
}

/// The responses of all owners, as far as all of them have listed.
struct Merged {
    keys: BTreeMap<ObjectKey, KeySummary>,
    until: Reached,
}

/// What the owners have of one key.
struct KeySummary {
    owners: usize,
    hash: StateHash,
    equal: bool,
    live: bool,
}

impl Merged {
    /// Merges the responses for partitions before `end`.
    fn of(
        told: Vec<Told>,
        end: PartitionId,
        partition_of: impl Fn(&ObjectKey) -> PartitionId,
    ) -> Self {
        let reached = |Told { further, states }: &Told| {
            let untold = further.get(states.further).copied().unwrap_or(end);
            Reached {
                partition: states.next.as_ref().map_or(untold, &partition_of),
                after: states.next.clone(),
            }
        };
        let until = told.iter().map(reached).min().unwrap_or(Reached {
            partition: end,
            after: None,
        });
        let is_within = |key: &ObjectKey| {
            let partition = partition_of(key);
            partition < until.partition
                || partition == until.partition && Some(key) <= until.after.as_ref()
        };
        let mut keys: BTreeMap<ObjectKey, KeySummary> = BTreeMap::new();
        for KeyState { key, hash, live } in told.into_iter().flat_map(|told| told.states.keys) {
            if !is_within(&key) {
                continue;
            }
            let seen = keys.entry(key).or_insert(KeySummary {
                owners: 0,
                hash,
                equal: true,
                live,
            });
            seen.owners += 1;
            seen.equal &= seen.hash == hash;
        }
        Self { keys, until }
    }

    /// Returns the keys that not all `owners` have in the same state.
    fn conflicting(&self, owners: usize) -> impl Iterator<Item = &ObjectKey> {
        let conflicting =
            move |(_, seen): &(&ObjectKey, &KeySummary)| seen.owners < owners || !seen.equal;
        self.keys.iter().filter(conflicting).map(|(key, _)| key)
    }
}

const AT_ONCE_MAX: usize = 16;
const WIDTH_MAX: u32 = 4_096;
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Limits of what one request reads, including keys of other keyspaces. So many bytes take about 50
/// ms. With fewer, owners of large values would often stop at different keys, and read some twice.
const SCAN_ITEMS_MAX: usize = 4_096;
const SCAN_BYTES_MAX: usize = 32 << 20;
/// Most gRPC clients accept messages of up to 4 MiB by default.
const PAGE_BYTES_MAX: usize = 3 << 20;
/// Overhead of a key in the response.
const BESIDE_BYTES: usize = 4;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(name: u8) -> ObjectKey {
        ObjectKey::new("default", vec![name]).unwrap()
    }

    const PARTITIONS: u32 = 4;

    fn partition_of(key: &ObjectKey) -> PartitionId {
        PartitionId((key.token().0 >> 62) as u32)
    }

    /// Returns the two of three owners that list a partition.
    fn owners_asked(partition: PartitionId) -> [usize; 2] {
        [partition.0 as usize % 3, (partition.0 as usize + 1) % 3]
    }

    type Held = BTreeMap<ObjectKey, (u128, bool)>;

    /// Returns one owner's page of some partitions, after a key.
    fn told(
        copy: &Held,
        partitions: &[PartitionId],
        after: Option<&ObjectKey>,
        size: usize,
    ) -> Told {
        let asked = |key: &ObjectKey| Some(key) > after && partitions.contains(&partition_of(key));
        let beyond: Vec<KeyState> = copy
            .iter()
            .filter(|(key, _)| asked(key))
            .map(|(key, (hash, live))| KeyState {
                key: key.clone(),
                hash: StateHash(*hash),
                live: *live,
            })
            .collect();
        let next = beyond
            .get(size.wrapping_sub(1))
            .filter(|_| beyond.len() > size)
            .map(|state| state.key.clone());
        let further = partitions[1..].to_vec();
        let had = |id: &&PartitionId| next.as_ref().is_none_or(|next| **id <= partition_of(next));
        Told {
            states: KeyStates {
                further: further.iter().filter(had).count(),
                keys: beyond.into_iter().take(size).collect(),
                next,
            },
            further,
        }
    }

    proptest! {
        /// For any page sizes and any copies, each key is listed once, and conflicts exactly if the
        /// copies differ.
        #[test]
        fn each_key_is_listed_once_and_conflicts_if_copies_differ(
            copies in prop::collection::vec(prop::collection::btree_map(0..40_u8, 0..2_u128, 0..30), 3),
            sizes in prop::collection::vec(1..9_usize, 1..4),
        ) {
            let copies: Vec<Held> = copies
                .into_iter()
                .map(|copy| copy.into_iter().map(|(name, hash)| (key(name), (hash, hash == 1))).collect())
                .collect();
            let mut oracle: BTreeMap<ObjectKey, bool> = BTreeMap::new();
            for key in copies.iter().flat_map(BTreeMap::keys) {
                let [one, other] = owners_asked(partition_of(key)).map(|owner| copies[owner].get(key));
                if one.is_some() || other.is_some() {
                    oracle.insert(key.clone(), one != other);
                }
            }
            let mut seen: BTreeMap<ObjectKey, bool> = BTreeMap::new();
            let mut at = Reached { partition: PartitionId(0), after: None };
            let (end, mut sizes) = (PartitionId(PARTITIONS), sizes.into_iter().cycle());
            while at.partition < end {
                let answers = copies.iter().enumerate().filter_map(|(owner, copy)| {
                    let partitions = (at.partition.0..PARTITIONS).map(PartitionId);
                    let asked: Vec<PartitionId> = partitions.filter(|id| owners_asked(*id).contains(&owner)).collect();
                    (!asked.is_empty()).then(|| told(copy, &asked, at.after.as_ref(), sizes.next().unwrap()))
                });
                let merged = Merged::of(answers.collect(), end, partition_of);
                let conflicting: BTreeSet<ObjectKey> = merged.conflicting(2).cloned().collect();
                for key in merged.keys.into_keys() {
                    let differ = conflicting.contains(&key);
                    prop_assert!(seen.insert(key, differ).is_none(), "twice");
                }
                prop_assert!(merged.until > at, "no progress");
                at = merged.until;
            }
            prop_assert_eq!(seen, oracle);
        }
    }
}
