//! Repairs partitions that differ. The Merkle trees narrow the difference to ranges; then both
//! sides compare lists of hashes, page by page, and send each other what is missing.
//!
//! This is the side of the replica that sends the requests; `answer.rs` is the other. A *token* is
//! the hash of a key. An *entry* is a key with its whole state. `apart` has the tokens of large
//! entries that arrive separately, as hints or in a later round. Two limits slow the work:
//! `exchanges.pace` is the configured rate, and `repair.pace` yields to the requests of clients.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use dynamokv_antientropy::{
    Difference, ExchangeRequest, ExchangeResponse, ITEMS_MAX, Item, Listing, Prefix, Ranges,
    TreeDiff, Verdict,
};
use dynamokv_ring::{PartitionId, Token, TokenRange};
use dynamokv_storage::{ObjectKey, StateHash, WriteSeq};
use tokio::time::Instant;

use super::comparison_stats::TransferCounts;
use super::item_sums::ItemDiff;
use super::peer::{ExchangePeer, unexpected_response};
use super::{Pair, SharedState, join};
use crate::Entry;
use crate::repair::{Error, Repair};

/// Size of a page of objects, in either direction.
const PAGE_BYTES: usize = 1 << 20;

/// Limits of one list of hashes: its length, and the bytes read for it.
const LISTED_ITEMS: usize = ITEMS_MAX / 4;
const LISTED_BYTES: usize = 1 << 20;

/// Compares partitions that differ to the last key, and repairs them.
pub(super) async fn repair_partitions(
    peer: &ExchangePeer<'_>,
    partitions: &[(PartitionId, Prefix)],
    exchanges: &SharedState,
) -> Result<(), Error> {
    let repair = peer.repair;
    // Another peer may have sent the missing data since the round began.
    let verdicts = peer.verdicts(partitions).await?;
    let differing = partitions.iter().zip(verdicts);
    let differing = differing.filter(|(_, verdict)| *verdict == Verdict::Differs);
    let partitions: Vec<(PartitionId, Prefix)> = differing.map(|(place, _)| *place).collect();
    // The hashes before the repair later show whether a partition keeps changing.
    let hashes_before = partitions
        .iter()
        .map(|(_, prefix)| repair.trees.hash_of(*prefix));
    let hashes_before = Vec::from_iter(hashes_before);

    // Descend the Merkle trees to the ranges that differ.
    let prefixes = partitions.iter().map(|(_, prefix)| *prefix);
    let mut descent = TreeDiff::new(&repair.trees, prefixes);
    while let Some(asked) = descent.ask(&repair.trees) {
        let (asked, sums) = peer.sums(asked).await?;
        descent.answered(&repair.trees, &asked, &sums)?;
    }
    let unknown = descent.has_unknown();
    let mut left = descent.into_ranges();
    let differing = left.clone();

    // Exchange the keys of these ranges, a page at a time.
    let mut mended = false;
    let mut newest = None;
    let mut apart = BTreeSet::new();
    let mut items_read: BTreeMap<PartitionId, usize> = BTreeMap::new();
    while !left.is_empty() {
        wait_for_rate_limit(exchanges).await;
        let (listing, end, mut items) = list(repair, &left, page_bytes(peer))?;
        repair.pace.step(listing.items().len(), 0).await;
        let hash_request = ExchangeRequest::List(listing.asked_by(Some(repair.me)));
        let ExchangeResponse::Difference(difference) = peer.ask(hash_request).await? else {
            return Err(unexpected_response());
        };
        let rest = left.behind(difference.until.map_or(end, |until| until.min(end)));
        // A peer that makes no progress must not keep this node from comparing with others.
        if rest == left {
            return Err(unexpected_response());
        }

        apart.extend(difference.apart.iter().copied());
        // The lists name only the first item of a partition key. Collect those of both sides within
        // this page, to compare the other items below.
        items.retain(|item| !rest.contains(item.token()));
        let found = difference.entries.iter().map(|entry| &entry.key);
        items.extend(found.filter(|key| key.sort().is_some()).cloned());

        // `note` records a page that was moved, and corrects the full page that the rate limit has
        // reserved for it. `newest` is the last local write.
        let mut note = |moved: TransferCounts, joined: Option<WriteSeq>| {
            newest = newest.max(joined);
            exchanges
                .pace
                .lock()
                .correct(PAGE_BYTES as u64, moved.bytes());
            mended |= !moved.is_nothing();
            repair.comparisons.moved(peer.id, moved);
        };
        let (moved, joined) = apply_difference(peer, difference, &mut apart).await?;
        note(moved, joined);
        pace(repair, moved).await;

        // Compare the items of each partition key, once even if both sides have named it.
        items.sort();
        items.dedup_by(|one, other| (one.keyspace(), one.key()) == (other.keyspace(), other.key()));
        for item in items {
            let mut diff = ItemDiff::new(peer, &item);
            let mut range = diff.next().await?;
            while let Some(page) = range {
                wait_for_rate_limit(exchanges).await;
                let (moved, joined, rest) = peer.repair_items(&item, page).await?;
                note(moved, joined);
                pace(repair, moved).await;
                range = match rest {
                    Some(rest) => Some(rest),
                    None => diff.next().await?,
                };
            }

            let partition = peer.view.current.partition_of(item.token());
            *items_read.entry(partition).or_default() += diff.items;
        }
        left = rest;
    }

    // One wait for all pages is enough: no node relies on them before they are compared again.
    if let Some(newest) = newest {
        repair.store.wait_durable(newest).await?;
    }

    if !mended && !unknown && apart.is_empty() {
        // The hash of a leaf differs although no key does: it does not match the disk, or the
        // difference has been repaired meanwhile. So these ranges of the trees are rebuilt.
        differing
            .iter()
            .for_each(|range| repair.trees.mark_suspect(range));
    }
    // A part of a tree is not built yet, so no partition counts as compared.
    if unknown {
        return Ok(());
    }

    // Record the partitions as compared, except those with a large object, which is sent separately
    // and has not arrived yet.
    let mut whole = Vec::new();
    for ((partition, prefix), hash) in partitions.into_iter().zip(hashes_before) {
        let TokenRange { first, last } = prefix.range();
        if apart.range(first..=last).next().is_some() {
            continue;
        }

        let pair = Pair {
            partition,
            peer: peer.id,
        };
        let items = items_read.get(&partition).copied().unwrap_or(0);
        repair.comparisons.compared(pair, Instant::now());
        // While the partition keeps changing, it is now left out of comparisons for a time.
        exchanges.busy.lock().repaired(pair, prefix, hash, items);
        whole.push(partition);
    }

    // If this node may have lost writes, this tells it which partitions it has copied back.
    exchanges.with_refill(|refill| refill.compared(peer.id, &whole, peer.view));
    Ok(())
}

fn page_bytes(peer: &ExchangePeer<'_>) -> usize {
    peer.repair.page_bytes(peer.id, PAGE_BYTES)
}

async fn pace(repair: &Repair, moved: TransferCounts) {
    let keys = moved.objects_pulled + moved.objects_pushed;
    let bytes = moved.bytes();
    repair.pace.step(keys as usize, bytes as usize).await;
}

/// Waits until the rate limit allows another page, and reserves a full one. The caller corrects
/// that by the real size.
async fn wait_for_rate_limit(exchanges: &SharedState) {
    loop {
        let now = Instant::now().into_std();
        let free_at = {
            let mut pace = exchanges.pace.lock();
            let free_at = pace.free_at(now);
            if free_at <= now {
                pace.reserve(PAGE_BYTES as u64, now);
            }
            free_at
        };
        if free_at <= now {
            return;
        }
        tokio::time::sleep_until(free_at.into()).await;
    }
}

/// Lists the hashes of all keys in the first ranges, up to the limits of a list. Returns the list
/// and the token at which it ends. The first item of a partition key stands for all of them; these
/// are returned too.
fn list(
    repair: &Repair,
    left: &Ranges,
    page_bytes: usize,
) -> Result<(Listing, Token, Vec<ObjectKey>), Error> {
    let moment = repair.store.snapshot();
    let items_max = repair.pace.step_keys(LISTED_ITEMS);
    let (mut items, mut first_items): (Vec<Item>, Vec<ObjectKey>) = Default::default();
    let mut bytes = 0;
    let mut full = false;
    let mut end = Token::MIN;

    for range in left.iter().take(LISTED_ITEMS) {
        moment.walk_first_items(range, None, |walked| {
            let token = walked.key.token();
            // A list ends only between tokens, since its ranges must be covered completely.
            let passed = items.last().is_some_and(|last| last.token < token);
            if passed && (items.len() >= items_max || bytes >= LISTED_BYTES) {
                full = true;
                return ControlFlow::Break(());
            }
            bytes += walked.bytes;
            items.push(Item {
                token,
                hash: walked.hash.0,
            });
            first_items.extend(Some(walked.key).filter(|key| key.sort().is_some()));
            ControlFlow::Continue(())
        })?;
        if full {
            end = items.last().map_or(range.last, |last| last.token);
            break;
        }
        end = range.last;
    }

    // Keys with the same token are stored in the order of their names.
    items.sort();
    let listing = Listing::new(left.up_to(end), items, page_bytes)?;
    Ok((listing, end, first_items))
}

/// Merges what the peer has sent, and sends what it lacks. Returns the last local write. Adds the
/// tokens of what it leaves for a later round to `apart`.
async fn apply_difference(
    peer: &ExchangePeer<'_>,
    difference: Difference<Entry>,
    apart: &mut BTreeSet<Token>,
) -> Result<(TransferCounts, Option<WriteSeq>), Error> {
    let Difference {
        entries, wanted, ..
    } = difference;
    let repair = peer.repair;
    let mut moved = TransferCounts::default();
    for entry in &entries {
        moved.pulled(entry.bytes());
    }
    let newest = join(repair, &entries).await?;
    let known = entries
        .iter()
        .map(|entry| StateHash::of(&entry.key, &entry.state))
        .collect();
    drop(entries);

    let mut wanted = wanted.into_iter();
    loop {
        let (mut page, more) = missing_at_peer(repair, peer, &mut wanted, &known)?;
        // Large entries wait while hints or a cleanup bring such entries to the peer, since those
        // probably include them.
        let waiting = page.extract_if(.., |entry| repair.links.should_wait(peer.id, entry));
        apart.extend(waiting.map(|entry| entry.key.token()));

        for entry in &page {
            moved.pushed(entry.bytes());
        }
        for message in messages(page) {
            match peer.ask(ExchangeRequest::Push(message)).await? {
                ExchangeResponse::Taken => {}
                _ => return Err(unexpected_response()),
            }
        }
        if !more {
            return Ok((moved, newest));
        }
    }
}

/// Splits entries into messages: one for each part of a large entry, and one for all others.
pub(super) fn messages(page: Vec<Entry>) -> Vec<Vec<Entry>> {
    let (large, small): (Vec<Entry>, Vec<Entry>) = page.into_iter().partition(Entry::is_large);
    let parts = large.iter().flat_map(Entry::parts).map(|part| vec![part]);
    let small = (!small.is_empty()).then_some(small);
    small.into_iter().chain(parts).collect()
}

/// Returns a page of what the peer lacks, without what it has itself sent, and whether there may be
/// more.
fn missing_at_peer(
    repair: &Repair,
    peer: &ExchangePeer<'_>,
    wanted: &mut impl Iterator<Item = Token>,
    known: &BTreeSet<StateHash>,
) -> Result<(Vec<Entry>, bool), Error> {
    let view = repair.cluster.view();
    let moment = repair.store.snapshot();
    let mut page = Vec::new();
    let mut bytes = 0;

    for token in wanted {
        // A peer that is giving up the partition is sent nothing.
        if !view.takes_writes(peer.id, token) {
            continue;
        }
        let only = TokenRange {
            first: token,
            last: token,
        };
        moment.walk_first_items(only, None, |walked| {
            if !known.contains(&walked.hash) {
                bytes += walked.bytes;
                page.push(Entry {
                    key: walked.key,
                    state: walked.state,
                });
            }
            ControlFlow::Continue(())
        })?;
        if bytes >= page_bytes(peer) {
            return Ok((page, true));
        }
    }
    Ok((page, false))
}
