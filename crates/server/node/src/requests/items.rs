//! Reads a page of the items of one key, both as the coordinator (`page`) and as a replica
//! (`scan`).
//!
//! R owners (replicas) of the key send their live items, and their copies are merged item by item.
//! An item that only some of them list may be deleted on the others, so it is read on its own.
//!
//! If too few owners answer, the read is *degraded*: fallbacks, the nodes that stand in for them,
//! add all that they hold, with the deleted items.
//!
//! An item is *dead* if it is deleted or expired, and *lost* if no replica has a readable copy. A
//! *view* is a node's snapshot of the rings and live nodes, and a *fence* tells a replica which
//! ring the coordinator knows.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{Failure, KeyspaceSettings, Reason};
use dynamokv_coordinator::{
    Answer, AnswerKind, Degrade, Error, ErrorKind, Fence, GetRequest, Membership, Refusal,
    ReplicaError, Scan, ScanAsk, View,
};
use dynamokv_handoff::repair::node::{ItemLister, SCAN_ITEMS_MAX, scan_for_repair};
use dynamokv_handoff::repair::{self, Transport};
use dynamokv_rpc::{ItemScan, ItemState, ItemStates};
use dynamokv_storage::crdt::{Lifetime, SORT_END, SORT_PREFIX};
use dynamokv_storage::{ItemRange, ObjectKey, ScannedRecord, State, Value, lives_until, planted};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use tokio::time::Instant;

use crate::base::merged_page::MergedPage;
use crate::base::relayed::reported;
use crate::base::{keyspaces, lost};
use crate::local::problems::redaction::KeyName;
use crate::local::words::counted;
use crate::objects::{ItemPage, ItemsRequest};
use crate::repair::expiry;
use crate::requests::data_path::DataPath;

/// A page that was read.
pub(super) struct PageRead {
    pub(super) page: ItemPage,
    /// Whether fewer than R owners have answered for a part of it.
    pub(super) is_degraded: bool,
}

/// What a page does with a [lost](crate::base::lost) item.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnLoss {
    Fail,
    /// The page lists the item, with an empty state.
    List,
}

/// Which items a page has.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    /// Those of clients. It skips the elements of counters, sets and maps.
    Items(OnLoss),
    /// All in the range, also those elements.
    Elements(OnLoss),
}

/// How a page is filled.
#[derive(Clone, Copy, Default)]
pub(super) struct Filling {
    /// The record of when the whole counter, set or map expires. An element whose values it all
    /// hides is left out of the page. The others keep all their siblings.
    pub(super) lifetime: Lifetime,
    /// Whether only the limits of count and bytes end the page. If so, a read that reaches its
    /// timeout fails, instead of returning a short page.
    pub(super) is_complete: bool,
}

/// Returns a page of the items that have a value. It is empty only at the end, or after half of the
/// timeout.
///
/// # Errors
/// As for a read.
pub(super) async fn page(
    core: &DataPath,
    request: ItemsRequest,
    settings: &KeyspaceSettings,
    degrade: Degrade,
    scope: Scope,
) -> Result<PageRead, Error> {
    fill_page(core, request, settings, degrade, scope, Filling::default()).await
}

/// As [`page`], by further rules.
pub(super) async fn fill_page(
    core: &DataPath,
    request: ItemsRequest,
    settings: &KeyspaceSettings,
    degrade: Degrade,
    scope: Scope,
    filling: Filling,
) -> Result<PageRead, Error> {
    let (Scope::Items(on_loss) | Scope::Elements(on_loss)) = scope;
    let options = request.options;
    let began = Instant::now();
    let token = request.key.token();
    let mut is_degraded = false;
    let mut page = ItemPage {
        items: Vec::new(),
        rest: Some(request.range),
    };
    let mut bytes = 0;
    let timeout = core.timeout(&options);
    // Whether the page ends short because this time has passed. A complete page fails at the
    // timeout instead.
    let ends_after = |time_max: Duration| match began.elapsed() {
        elapsed if !filling.is_complete => Ok(elapsed >= time_max),
        elapsed if elapsed < timeout => Ok(false),
        _ => Err(incomplete(core, timeout)),
    };
    let is_shown = |value: &Value| !value.is_tombstone() && !filling.lifetime.hides(value);

    while let Some(range) = page.rest.take() {
        let missing = request.limit.saturating_sub(page.items.len());
        let reading = Reading {
            core,
            key: &request.key,
            range: &range,
            limit: missing.max(SCAN_ITEMS_MIN),
        };
        let scanned = core.coordinator.range(token, &options, degrade, &reading);
        let mut scanned = scanned.await?;
        is_degraded |= scanned.is_degraded();

        let owners = owners_among(&scanned.answers);
        let mut sent_by = |kind: AnswerKind| {
            let answers = scanned.answers.iter().filter(|answer| answer.kind == kind);
            answers
                .filter_map(|answer| scanned.value.remove(&answer.node))
                .collect()
        };
        // The coordinator reports the answer of a fallback as `AnswerKind::Empty`.
        let mut merged = Merged::of(
            &range,
            sent_by(AnswerKind::Replica),
            sent_by(AnswerKind::Empty),
        );
        if matches!(scope, Scope::Items(_)) {
            merged.skip_elements();
        }
        page.rest = merged.rest;

        let mut unread = merged.items.len();
        // Returns the key, its state unless it is lost, and the answers if it was read on its own.
        let complete = |(sort, state): (Bytes, Option<State>)| async {
            let key = request.key.with_sort(sort)?;
            if state.is_some() {
                return Ok((key, state, None));
            }

            let get = GetRequest {
                key: key.clone(),
                options,
            };
            let read = Box::pin(core.coordinator.read(get, degrade)).await;
            match read.map_err(|error| lost::explain(&core.cluster.view(), error)) {
                Ok(read) => Ok((key, Some(read.state), Some(read.answers))),
                Err(error) if error.kind() == ErrorKind::Damaged && on_loss == OnLoss::List => {
                    Ok((key, None, Some(Vec::new())))
                }
                Err(error) => Err(error),
            }
        };

        let mut items = stream::iter(merged.items).map(complete).buffered(AT_ONCE);
        while let Some((key, state, answers)) = items.try_next().await? {
            let was_read = answers.is_some();
            // The read of this item has reached fewer owners than the scan.
            let lacks_owners = answers.is_some_and(|answers| owners_among(&answers) < owners);
            is_degraded |= lacks_owners && degrade != Degrade::Never;

            unread -= 1;
            let sort = key.sort().cloned().unwrap_or_default();
            let is_lost = state.is_none();
            let state = state.unwrap_or_default();
            let state = expiry::visible(&core.clock, keyspaces::resolve(settings, state))?;
            if is_lost || state.values().any(|(_, value)| is_shown(value)) {
                bytes += state_bytes(&state);
                page.items.push((key, state));
            }
            let is_full = page.items.len() >= request.limit || bytes >= PAGE_BYTES_MAX;
            // Each read of a single item takes time, and an owner that was away lists many.
            if is_full || was_read && ends_after(timeout / 2)? {
                if unread > 0 {
                    page.rest = Some(range.behind(&sort));
                }
                return Ok(PageRead { page, is_degraded });
            }
        }

        let time_max = match page.items.is_empty() {
            true => timeout / 2,
            false => PAGE_TIME_MAX.min(timeout / 2),
        };
        if page.rest.is_some() && ends_after(time_max)? {
            break;
        }
    }
    Ok(PageRead { page, is_degraded })
}

fn incomplete(core: &DataPath, timeout: Duration) -> Error {
    let message = format!(
        "the page was not complete within {} ms; retry, raise the timeout, or lower the limit",
        timeout.as_millis()
    );
    reported(
        core.me,
        Failure::new(ErrorKind::NotApplied, Reason::Unavailable, message),
    )
}

fn owners_among(answers: &[Answer]) -> usize {
    let is_owner = |answer: &&Answer| answer.kind == AnswerKind::Replica;
    answers.iter().filter(is_owner).count()
}

fn state_bytes(state: &State) -> usize {
    let bodies = state.values().filter_map(|(_, value)| value.body.as_ref());
    bodies.map(Bytes::len).sum()
}

/// Returns the items that this node has of a partition key, for a coordinator with this fence.
///
/// # Errors
/// A [`Refusal`] if this node owns no complete copy, or a failure of the store.
pub(crate) fn scan(
    core: &DataPath,
    view: &View,
    fence: Fence,
    scan: &ItemScan,
) -> Result<ItemStates, ReplicaError> {
    // Repair asks in this way, and so does a coordinator that asks this node as a fallback.
    if scan.repair {
        let is_recovering = |node| core.cluster.is_recovering(node);
        return scan_for_repair(&core.store, view, fence, scan, is_recovering);
    }

    check_owner(core, view, &scan.key)?;

    let now_ms = expiry::hidden_until_ms(&core.clock).unwrap_or(0);
    let mut lister = ItemLister::new(scan);
    let mut dead = 0;
    let mut dead_bytes = 0;
    let look = |record: ScannedRecord| {
        if lives_until(&record.state) <= now_ms {
            dead += 1;
            dead_bytes += record.bytes;
            if dead < DEAD_ITEMS_MAX && dead_bytes < DEAD_BYTES_MAX {
                return ControlFlow::Continue(());
            }
            // This item tells the coordinator how far the walk has come.
            lister.found.more = true;
        }
        lister.add(record)
    };
    let key = &scan.key;
    let damaged = core.store.walk_live_items(key, &scan.range, now_ms, look)?;
    let mut found = lister.found;
    if damaged == 0 {
        return Ok(found);
    }
    // With damaged items this node answers only if it has the only copies, and can name each item.
    let lost = lost_items(core, scan);
    if !lost::has_only_copies(view) || (lost.len() as u64) < damaged {
        let items = counted(damaged, "item", "items");
        let verb = if damaged == 1 { "is" } else { "are" };
        let message = format!("{items} of {} {verb} damaged here", KeyName(key));
        return Err(ReplicaError::Failed(message));
    }
    // Listed without a state, so that the coordinator reads each, and learns that it is lost.
    let order = |a: &Bytes, b: &Bytes| {
        if scan.range.reverse {
            b.cmp(a)
        } else {
            a.cmp(b)
        }
    };
    let last = found.items.last().filter(|_| found.more);
    let last = last.map(|item| item.sort.clone());
    let is_reached = |sort: &Bytes| last.as_ref().is_none_or(|last| order(sort, last).is_lt());
    let hash = lost::hash(core.me);
    let lost = lost.into_iter().filter(is_reached);
    found.items.extend(lost.map(|sort| ItemState {
        sort,
        hash,
        state: None,
    }));
    found.items.sort_by(|a, b| order(&a.sort, &b.sort));
    found.items.dedup_by(|a, b| a.sort == b.sort);
    found.more |= found.items.len() > SCAN_ITEMS_MAX;
    found.items.truncate(SCAN_ITEMS_MAX);
    Ok(found)
}

/// Checks that this node owns a complete copy of the items of a key.
pub(super) fn check_owner(
    core: &DataPath,
    view: &View,
    key: &ObjectKey,
) -> Result<(), ReplicaError> {
    if !view.answers(key.token()) {
        return Err(Refusal::NotOwner.into());
    }
    let partition = view.current.partition_of(key.token());
    core.replica.check_complete(view, partition)
}

/// Returns the first live item of this node's own copy, if it is near the beginning of a range.
pub(super) fn first_live(
    core: &DataPath,
    key: &ObjectKey,
    range: &ItemRange,
) -> Option<ScannedRecord> {
    let now_ms = expiry::hidden_until_ms(&core.clock).unwrap_or(0);
    let mut passed = 0;
    let mut live = None;

    let walked = core.store.walk_live_items(key, range, now_ms, |record| {
        passed += 1;
        live = (lives_until(&record.state) > now_ms).then_some(record);
        match live.is_some() || passed >= DEAD_ITEMS_MAX {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    });
    walked.ok().and(live)
}

/// Returns the sort keys of the items of a scan that the engine has lost.
fn lost_items(core: &DataPath, scan: &ItemScan) -> Vec<Bytes> {
    let keys = core.store.lost_records().into_iter().map(|lost| lost.key);
    keys.filter(|key| key.keyspace() == scan.key.keyspace() && key.key() == scan.key.key())
        .filter_map(|key| key.sort().cloned())
        .filter(|sort| scan.range.contains(sort))
        .collect()
}

/// The beginning of a range, which is read for a client.
struct Reading<'a> {
    core: &'a DataPath,
    key: &'a ObjectKey,
    range: &'a ItemRange,
    limit: usize,
}

impl Scan for Reading<'_> {
    type Answer = ItemStates;

    const OWN_FIRST: bool = true;

    fn keyspace(&self) -> Option<&str> {
        Some(self.key.keyspace().as_str())
    }

    fn is_empty(answer: &ItemStates) -> bool {
        answer.items.is_empty()
    }

    fn ask<'a>(
        &'a self,
        view: &'a Arc<View>,
        ScanAsk {
            node, as_fallback, ..
        }: ScanAsk,
        own: Option<&ItemStates>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<ItemStates, ReplicaError>> {
        // The hashes of this node's own states go along, so that the other node need not send
        // those. A fallback is asked as for a repair, since it would refuse a plain scan.
        let own = own.iter().flat_map(|own| &own.items);
        let held = own.filter(|item| item.state.is_some());
        let wanted = ItemScan {
            key: self.key.clone(),
            range: self.range.clone(),
            limit: self.limit,
            known: held.map(|item| item.hash).collect(),
            repair: as_fallback,
        };
        Box::pin(async move {
            if node == view.me {
                let own = |current: &View| scan(self.core, current, view.fence, &wanted);
                return self.core.scan_own(view, own).await;
            }

            let request = repair::Request::FetchItems(wanted);
            let response = self.core.transport.call(node, view.fence, request, timeout);
            match response.await.and_then(ItemStates::try_from) {
                // A fallback of an earlier release refuses, whatever the view of this node is.
                Err(ReplicaError::Refused(Refusal::NotOwner)) if as_fallback => Err(
                    ReplicaError::Failed("cannot stand in for a range".to_owned()),
                ),
                answer => answer,
            }
        })
    }
}

/// What several nodes have of a range, as far as all of them have answered.
#[derive(Debug, PartialEq, Eq)]
struct Merged {
    /// In the order of the range. Without a state if the item must be read on its own.
    items: Vec<(Bytes, Option<State>)>,
    rest: Option<ItemRange>,
}

impl Merged {
    fn of(range: &ItemRange, owners: Vec<ItemStates>, fallbacks: Vec<ItemStates>) -> Self {
        if fallbacks.is_empty()
            && owners
                .windows(2)
                .all(|pair| list_the_same(&pair[0], &pair[1]))
        {
            return Self::of_equal(range, owners);
        }

        let mut page: MergedPage<Bytes, Copies> = match range.reverse {
            true => MergedPage::descending(),
            false => MergedPage::default(),
        };

        // An answer with more items is complete up to its last one.
        let unfinished = owners.iter().chain(&fallbacks).filter(|states| states.more);
        for last in unfinished.filter_map(|states| states.items.last()) {
            page.stop_at(last.sort.clone());
        }

        let owner_count = owners.len();
        for (at, states) in owners.into_iter().chain(fallbacks).enumerate() {
            for item in states.items {
                if let Some(entry) = page.entry(item.sort.clone()) {
                    let copies = entry.or_default();
                    copies.of_owners += usize::from(at < owner_count);
                    copies.all.push(item);
                }
            }
        }

        let rest = page.end().map(|end| range.behind(end));
        let items = page.into_entries().into_iter();
        let mut items: Vec<_> = items
            .map(|(sort, copies)| (sort, joined(&copies, owner_count)))
            .collect();
        if range.reverse {
            items.reverse();
        }
        Self { items, rest }
    }

    /// Takes each state from the first owner that has sent it. Nothing is sorted, joined or cloned.
    fn of_equal(range: &ItemRange, owners: Vec<ItemStates>) -> Self {
        let mut owners = owners.into_iter();
        let first = owners.next().unwrap_or_default();
        let last = first.items.last().filter(|_| first.more);
        let rest = last.map(|last| range.behind(&last.sort));

        let mut items = Vec::from_iter(first.items.into_iter().map(|it| (it.sort, it.state)));
        for other in owners {
            for ((_, state), copy) in items.iter_mut().zip(other.items) {
                if state.is_none() {
                    *state = copy.state;
                }
            }
        }
        Self { items, rest }
    }

    /// Leaves out the elements of counters, sets and maps, and lets the rest begin beyond them.
    fn skip_elements(&mut self) {
        self.items
            .retain(|(sort, _)| !sort.starts_with(SORT_PREFIX));

        match &mut self.rest {
            Some(rest) if rest.reverse && rest.to.starts_with(SORT_PREFIX) => {
                rest.to = Bytes::from_static(SORT_PREFIX);
            }
            Some(rest) if !rest.reverse && rest.from.starts_with(SORT_PREFIX) => {
                rest.from = Bytes::from_static(SORT_END);
            }
            _ => {}
        }
    }
}

fn list_the_same(one: &ItemStates, other: &ItemStates) -> bool {
    let [ours, theirs] = [one, other].map(|it| it.items.iter().map(|item| (item.hash, &item.sort)));
    one.more == other.more && ours.eq(theirs)
}

/// The copies of one item.
#[derive(Default)]
struct Copies {
    all: Vec<ItemState>,
    of_owners: usize,
}

/// Joins the copies of one item. Equal states are sent once. Returns `None` if a state is too large
/// for a page, or if one of the `owners` may have deleted a value.
fn joined(copies: &Copies, owners: usize) -> Option<State> {
    let mut whole = State::new();
    for copy in &copies.all {
        let mut equal = copies.all.iter().filter(|other| other.hash == copy.hash);
        dynamokv_storage::join_states(&mut whole, equal.find_map(|copy| copy.state.as_ref())?);
    }
    // `planted` switches on a deliberate bug, and only in tests.
    // An owner lists no dead items, so one that has left this item out may have deleted it.
    let is_sure = copies.of_owners == owners || lives_until(&whole) == 0;
    (is_sure || planted::is("lone-item-trusted")).then_some(whole)
}

/// Limits of the dead items that an owner reads past for one answer.
const DEAD_ITEMS_MAX: usize = 4_096;
const DEAD_BYTES_MAX: usize = 32 << 20;
/// Reads of single items in progress at the same time.
const AT_ONCE: usize = 16;
/// Least number of items that the owners are asked for, since some may turn out to be deleted.
const SCAN_ITEMS_MIN: usize = 16;
/// A page ends with the item that brings it to this size. Most gRPC clients accept messages of 4
/// MiB.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// After this time a page is sent as soon as it has an item.
const PAGE_TIME_MAX: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use dynamokv_storage::StateHash;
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
        /// Owners with different copies and limits. All pages together have the join of all copies
        /// of the items that every owner lists, and no state of the others.
        #[test]
        fn pages_have_each_item_once_with_all_values(
            mut copies in vec(btree_map(0_u8..16, 1_u8.., 0..12), 1..4),
            limits in vec(1_usize..5, 1..40),
            reverse in any::<bool>(),
            are_equal in any::<bool>(),
        ) {
            if are_equal {
                copies = vec![copies[0].clone(); copies.len()];
            }
            let mut expected: BTreeMap<Bytes, u8> = BTreeMap::new();
            for (sort, writers) in copies.iter().flatten() {
                *expected.entry(vec![*sort].into()).or_default() |= writers;
            }
            let mut expected: Vec<_> = expected
                .into_iter()
                .map(|(sort, writers)| {
                    let is_shared = copies.iter().all(|copy| copy.contains_key(&sort[0]));
                    (sort, is_shared.then(|| state(writers)))
                })
                .collect();
            if reverse {
                expected.reverse();
            }
            let mut limits = limits.into_iter().cycle();
            let mut found = Vec::new();
            let mut rest = Some(ItemRange { reverse, ..ItemRange::default() });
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
                let merged = Merged::of(&range, answers.collect(), Vec::new());
                found.extend(merged.items);
                rest = merged.rest;
            }
            prop_assert_eq!(found, expected);
        }
    }
}
