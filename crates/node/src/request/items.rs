//! Reads ranges of items. As many owners of the partition key as a read asks send what they have,
//! and their copies are merged item by item.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{Error, GetRequest, Refusal, ReplicaError, Scan, ScanAsk, View};
use dynamokv_gossip::KeyspaceSettings;
use dynamokv_ring::TokenRange;
use dynamokv_rpc::{ItemPage, ItemScan, ItemState, ItemStates, ItemsRequest};
use dynamokv_storage::{ItemRange, ObjectKey, State, StateHash, visible_values};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::data_path::DataPath;
use crate::transport::Transport;
use crate::{anti_entropy, expiry, keyspaces};

/// Returns a page of the items that have a value. It ends early if many items were deleted, so that
/// it is sent in time.
///
/// # Errors
/// As for a read.
pub(super) async fn range<T: Transport>(
    core: &DataPath<T>,
    request: ItemsRequest,
    settings: &KeyspaceSettings,
) -> Result<ItemPage, Error> {
    let options = request.options;
    let (began, token) = (Instant::now(), request.key.token());
    let tokens = TokenRange {
        first: token,
        last: token,
    };
    let mut page = ItemPage {
        items: Vec::new(),
        rest: Some(request.range),
    };
    let mut bytes = 0;
    while let Some(range) = page.rest.take() {
        let missing = request.limit.saturating_sub(page.items.len());
        let reading = Reading {
            core,
            key: &request.key,
            range: &range,
            limit: missing.max(SCAN_ITEMS_MIN),
        };
        let scanned = core.coordinator.scan(tokens, &options, &reading).await?;
        let answers = scanned.answers.into_iter().map(|(_, states)| states);
        let merged = Merged::of(&range, answers.collect());
        page.rest = merged.rest;
        let mut items = merged.items.into_iter();
        while let Some((sort, state)) = items.next() {
            let key = request.key.with_sort(sort.clone())?;
            let state = match state {
                Some(state) => state,
                None => {
                    let key = key.clone();
                    core.coordinator
                        .get(GetRequest { key, options })
                        .await?
                        .state
                }
            };
            let state = expiry::visible(&core.clock, keyspaces::resolve(settings, state))?;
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
pub(crate) fn scan<T: Transport>(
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

/// The beginning of a range, which is read for a client.
struct Reading<'a, T> {
    core: &'a DataPath<T>,
    key: &'a ObjectKey,
    range: &'a ItemRange,
    limit: usize,
}

impl<T: Transport> Scan for Reading<'_, T> {
    type Answer = ItemStates;

    const OWN_FIRST: bool = true;

    fn ask<'a>(
        &'a self,
        view: &'a Arc<View>,
        ScanAsk { node, .. }: ScanAsk,
        own: Option<&ItemStates>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<ItemStates, ReplicaError>> {
        let own = own.iter().flat_map(|own| &own.items);
        let held = own.filter(|item| item.state.is_some());
        let wanted = ItemScan {
            key: self.key.clone(),
            range: self.range.clone(),
            limit: self.limit,
            known: held.map(|item| item.hash).collect(),
            repair: false,
        };
        Box::pin(async move {
            if node == view.me {
                let own = async { scan(self.core, view, &wanted) };
                return self.core.blocking.run(own).await;
            }
            self.core
                .transport
                .fetch_items(node, view.fence, &wanted, timeout)
                .await
        })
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
        dynamokv_storage::join_states(&mut whole, equal.find_map(|copy| copy.state.as_ref())?);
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
