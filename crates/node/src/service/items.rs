//! Reads ranges of items. As many owners of the partition key as a read asks send what they have,
//! and their copies are merged item by item.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{
    Answer, AnswerKind, Error, GetRequest, Options, Refusal, ReplicaError, View,
};
use dynamokv_gossip::{Feature, KeyspaceSettings};
use dynamokv_ring::NodeId;
use dynamokv_rpc::{ItemPage, ItemScan, ItemState, ItemStates, ItemsRequest};
use dynamokv_storage::{ItemRange, ObjectKey, State, StateHash, visible_values};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::Instant;

use crate::data_path::DataPath;
use crate::transport::Transport;
use crate::{anti_entropy, expiry, keyspaces};

/// Checks whether the cluster can store the object.
///
/// # Errors
/// [`Error::ItemsOff`] for an item while a member may be unable to store it.
pub(super) fn admit<T>(core: &DataPath<T>, key: &ObjectKey) -> Result<(), Error> {
    if key.sort().is_some() && !core.features.is_on(Feature::Items) {
        return Err(Error::ItemsOff);
    }
    Ok(())
}

/// Returns a page of the items that have a value. It ends early if many items were deleted, so that
/// it is sent in time.
///
/// # Errors
/// [`Error::Unreadable`] if too few owners answer, or as for a read.
pub(super) async fn range<T: Transport>(
    core: &DataPath<T>,
    request: ItemsRequest,
) -> Result<ItemPage, Error> {
    if !core.features.is_on(Feature::Items) {
        return Err(Error::ItemsOff);
    }
    let settings = core.features.keyspaces.get(request.key.keyspace());
    keyspaces::check(&settings, request.key.keyspace())?;
    if settings.linearizable {
        return Err(Error::Linearizable { field: "range" });
    }
    core.features
        .quotas
        .admit(&settings, request.key.keyspace())?;
    let began = Instant::now();
    let timeout = Duration::from_millis(core.config.timeout_ms);
    let reading = Reading {
        core,
        key: &request.key,
        settings,
        options: &request.options,
        deadline: began + request.options.timeout.unwrap_or(timeout),
    };
    let mut page = ItemPage {
        items: Vec::new(),
        rest: Some(request.range),
    };
    let mut bytes = 0;
    while let Some(range) = page.rest.take() {
        let missing = request.limit.saturating_sub(page.items.len());
        let merged = reading.part(&range, missing.max(SCAN_ITEMS_MIN)).await?;
        page.rest = merged.rest;
        let mut items = merged.items.into_iter();
        while let Some((sort, state)) = items.next() {
            let key = request.key.with_sort(sort.clone())?;
            let state = reading.visible(&key, state).await?;
            if visible_values(&state).is_empty() {
                continue;
            }
            bytes += state_bytes(&state);
            page.items.push((key, state));
            if page.items.len() >= request.limit || bytes >= PAGE_BYTES_MAX {
                if items.len() > 0 {
                    page.rest = Some(range.behind(&sort));
                }
                return Ok(page);
            }
        }
        if began.elapsed() >= PAGE_TIME_MAX {
            break;
        }
    }
    Ok(page)
}

fn state_bytes(state: &State) -> usize {
    let bodies = state.values().filter_map(|(_, value)| value.body.as_ref());
    bodies.map(Bytes::len).sum()
}

/// Returns the items that this node has of a partition key, for itself or another node.
///
/// # Errors
/// A [`Refusal`] if this node owns no complete copy, or a failure of the store.
pub(super) fn scan<T: Transport>(
    core: &DataPath<T>,
    view: &View,
    scan: &ItemScan,
) -> Result<ItemStates, ReplicaError> {
    let (ring, token) = (view.current.as_ref(), scan.key.token());
    let partition = ring.partition_of(token);
    if scan.repair {
        anti_entropy::check_may_answer(core, view, ring.range_of(partition))?;
    } else if view.answers(token) {
        core.replica.check_complete(view, partition)?;
    } else {
        return Err(Refusal::NotOwner.into());
    }
    let known: BTreeSet<StateHash> = scan.known.iter().copied().collect();
    let limit = scan.limit.clamp(1, SCAN_ITEMS_MAX);
    let (mut found, mut bytes) = (ItemStates::default(), 0);
    let snapshot = core.store.snapshot();
    let damaged = snapshot.walk_items(&scan.key, &scan.range, |record| {
        if found.items.len() >= limit || bytes >= SCAN_BYTES_MAX {
            found.more = true;
            return ControlFlow::Break(());
        }
        bytes += record.bytes;
        let is_sent = record.bytes <= SCAN_BYTES_MAX && !known.contains(&record.hash);
        found.items.push(ItemState {
            sort: record.key.sort().cloned().unwrap_or_default(),
            hash: record.hash,
            state: is_sent.then_some(record.state),
        });
        ControlFlow::Continue(())
    })?;
    if damaged > 0 && !scan.repair {
        return Err(ReplicaError::Failed(format!(
            "{damaged} items of {} are damaged here",
            scan.key
        )));
    }
    Ok(found)
}

/// A range that is read for a client.
struct Reading<'a, T> {
    core: &'a DataPath<T>,
    key: &'a ObjectKey,
    settings: KeyspaceSettings,
    options: &'a Options,
    deadline: Instant,
}

impl<T: Transport> Reading<'_, T> {
    /// Reads the beginning of a range. Repeats that if too few owners answer: they may have just
    /// started, or the ring may have changed.
    async fn part(&self, range: &ItemRange, limit: usize) -> Result<Merged, Error> {
        loop {
            let answers = self.ask(range, limit).await;
            let retry_at = Instant::now() + RETRY;
            match answers {
                Err(Error::Unreadable { .. }) if retry_at < self.deadline => {
                    tokio::time::sleep_until(retry_at).await;
                }
                answers => return Ok(Merged::of(range, answers?)),
            }
        }
    }

    /// Asks owners until R have answered; a failed or slow one is replaced by the next.
    async fn ask(&self, range: &ItemRange, limit: usize) -> Result<Vec<ItemStates>, Error> {
        let core = self.core;
        let (_guard, view) = core.coordinator.begin();
        if !view.has_member(core.me) {
            return Err(Error::NotMember);
        }
        let needed = self.quorum(&view)?;
        let mut scan = ItemScan {
            key: self.key.clone(),
            range: range.clone(),
            limit,
            known: Vec::new(),
            repair: false,
        };
        let (mut answers, mut failures) = (Vec::new(), Vec::new());
        let mut owners = self.owners(&view);
        if let Some(at) = owners.iter().position(|owner| *owner == core.me) {
            owners.remove(at);
            match self::scan(core, &view, &scan) {
                Ok(own) => {
                    // The others need not send what this node has.
                    let held = own.items.iter().filter(|item| item.state.is_some());
                    scan.known = held.map(|item| item.hash).collect();
                    answers.push(own);
                }
                Err(error) => failures.push(failed(core.me, &error)),
            }
        }
        let (scan, view) = (&scan, &view);
        let ask = |owner: NodeId| async move {
            let timeout = self.deadline.saturating_duration_since(Instant::now());
            let transport = &core.transport;
            let answer = transport.fetch_items(owner, view.fence, scan, timeout);
            let answer = answer.await;
            core.coordinator.report(owner, &answer);
            (owner, answer)
        };
        let slow_after = Duration::from_millis(core.config.slow_ms);
        let mut owners = owners.into_iter();
        let mut asked = FuturesUnordered::new();
        while answers.len() < needed {
            let open = (needed - answers.len()).saturating_sub(asked.len());
            asked.extend(owners.by_ref().take(open).map(ask));
            tokio::select! {
                biased;
                answer = asked.next() => match answer {
                    Some((_, Ok(states))) => answers.push(states),
                    Some((owner, Err(error))) => failures.push(failed(owner, &error)),
                    None => return Err(Error::Unreadable { needed, answers: failures }),
                },
                () = tokio::time::sleep(slow_after) => asked.extend(owners.next().map(ask)),
            }
        }
        Ok(answers)
    }

    /// Returns R under this view.
    fn quorum(&self, view: &View) -> Result<usize, Error> {
        let of_keyspace = self
            .settings
            .read_quorum
            .map(|quorum| quorum.get() as usize);
        let value = self.options.quorum.or(of_keyspace);
        let value = value.unwrap_or_else(|| self.core.read_quorum(view).get());
        let limit = view.read_ring().replicas_wanted();
        if (1..=limit).contains(&value) {
            return Ok(value);
        }
        let field = "r";
        Err(Error::Quorum {
            field,
            value,
            limit,
        })
    }

    /// Returns the owners of the partition key: live ones that are not being refilled come first.
    fn owners(&self, view: &View) -> Vec<NodeId> {
        let mut owners = view.read_ring().owners(self.key.token()).to_vec();
        let is_able = |id: &NodeId| view.live.contains(id) && !self.core.cluster.is_recovering(*id);
        owners.sort_by_key(|owner| !is_able(owner));
        owners
    }

    /// Returns the state of an item as a client gets it. One that no owner has sent is read.
    async fn visible(&self, key: &ObjectKey, state: Option<State>) -> Result<State, Error> {
        let state = match state {
            Some(state) => state,
            None => {
                let request = GetRequest {
                    key: key.clone(),
                    options: *self.options,
                };
                self.core.coordinator.get(request).await?.state
            }
        };
        expiry::visible(&self.core.clock, keyspaces::resolve(&self.settings, state))
    }
}

fn failed(node: NodeId, error: &ReplicaError) -> Answer {
    Answer {
        node,
        kind: AnswerKind::Failed(error.to_string()),
    }
}

/// What several owners have of a range, as far as all of them have answered.
#[derive(Debug, PartialEq, Eq)]
struct Merged {
    /// In the order of the range. Without a state if the item is too large for a page.
    items: Vec<(Bytes, Option<State>)>,
    rest: Option<ItemRange>,
}

impl Merged {
    fn of(range: &ItemRange, answers: Vec<ItemStates>) -> Self {
        // An answer with more items is complete up to its last one.
        let unfinished = answers.iter().filter(|states| states.more);
        let ends = unfinished.filter_map(|states| states.items.last());
        let ends = ends.map(|item| item.sort.clone());
        let end = if range.reverse {
            ends.max()
        } else {
            ends.min()
        };
        let rest = end.map(|end| range.behind(&end));
        let mut copies: BTreeMap<Bytes, Vec<ItemState>> = BTreeMap::new();
        for item in answers.into_iter().flat_map(|states| states.items) {
            let is_covered = rest.as_ref().is_none_or(|rest| !rest.contains(&item.sort));
            if is_covered {
                copies.entry(item.sort.clone()).or_default().push(item);
            }
        }
        let items = copies.into_iter();
        let mut items: Vec<_> = items
            .map(|(sort, copies)| (sort, joined(&copies)))
            .collect();
        if range.reverse {
            items.reverse();
        }
        Self { items, rest }
    }
}

/// Joins the copies of one item; `None` if a state is missing. Equal states are sent once.
fn joined(copies: &[ItemState]) -> Option<State> {
    let mut whole = State::new();
    for copy in copies {
        let mut equal = copies.iter().filter(|other| other.hash == copy.hash);
        whole.join_ref(equal.find_map(|copy| copy.state.as_ref())?);
    }
    Some(whole)
}

/// Limits of what one owner reads at once.
const SCAN_ITEMS_MAX: usize = 1_000;
const SCAN_BYTES_MAX: usize = 1 << 20;
/// Some of the items may be deleted.
const SCAN_ITEMS_MIN: usize = 16;
/// A page ends behind the item that reaches it. Most gRPC clients accept messages of 4 MiB.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// A page is sent after this time even if it has few items, before its client gives up.
const PAGE_TIME_MAX: Duration = Duration::from_millis(250);
const RETRY: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use dynamokv_storage::Value;
    use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime};
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    /// A state with one value for each node whose bit is set.
    fn state(writers: u8) -> State {
        let mut state = State::new();
        for node in (0..8).filter(|node| writers & 1 << node != 0) {
            let dot = Dot::new(ActorId::new(node, Epoch(1)), 1);
            let value = Value::new(HybridTime(node), vec![node as u8]);
            state.join(State::delta(dot, value, &CausalContext::new()));
        }
        state
    }

    proptest! {
        /// Owners with different copies and limits. All pages together have the join of all copies.
        #[test]
        fn pages_have_each_item_once_with_all_values(
            copies in vec(btree_map(any::<u8>(), 1_u8.., 0..12), 1..4),
            limits in vec(1_usize..5, 1..40),
            reverse in any::<bool>(),
        ) {
            let mut expected: BTreeMap<Bytes, u8> = BTreeMap::new();
            for (sort, writers) in copies.iter().flatten() {
                *expected.entry(vec![*sort].into()).or_default() |= writers;
            }
            let mut expected: Vec<_> = expected
                .into_iter()
                .map(|(sort, writers)| (sort, Some(state(writers))))
                .collect();
            if reverse {
                expected.reverse();
            }
            let mut limits = limits.into_iter().cycle();
            let (mut found, mut rest) = (Vec::new(), Some(ItemRange { reverse, ..ItemRange::default() }));
            while let Some(range) = rest {
                let mut known = BTreeSet::new();
                let answers = copies.iter().map(|copy| {
                    let mut items: Vec<ItemState> = copy
                        .iter()
                        .map(|(sort, writers)| (Bytes::from(vec![*sort]), u128::from(*writers)))
                        .filter(|(sort, _)| range.contains(sort))
                        .map(|(sort, writers)| ItemState {
                            state: known.insert((sort.clone(), writers)).then(|| state(writers as u8)),
                            hash: StateHash(writers),
                            sort,
                        })
                        .collect();
                    if reverse {
                        items.reverse();
                    }
                    let limit = limits.next().unwrap_or(1);
                    let more = items.len() > limit;
                    items.truncate(limit);
                    ItemStates { items, more }
                });
                let merged = Merged::of(&range, answers.collect());
                found.extend(merged.items);
                rest = merged.rest;
            }
            prop_assert_eq!(found, expected);
        }
    }
}
