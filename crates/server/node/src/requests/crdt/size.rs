//! Counts the elements of a set or map where they are stored.
//!
//! Each replica (*owner*) divides its elements into *spans*, which end at *cuts*. R owners send the
//! [sum](ElementSum) of each span: a count and a hash. Between two cuts that all of them have made,
//! equal hashes prove equal elements, so a merge would find the count of any one owner. The other
//! parts are read and merged page by page, and so is a degraded range.
//!
//! The *lifetime* is the item with the expiry of the whole key, and hides the elements from before
//! its start. `planted::is` enables a deliberate bug, in tests only.
//!
//! Invariant: the result is that of merging all pages of those owners.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::crdt::{ELEMENTS_MAX, Kind};
use dynamokv_coordinator::{AnswerKind, Degrade, Error, ReplicaError, Scan, ScanAsk, View};
use dynamokv_storage::crdt::Lifetime;
use dynamokv_storage::{ElementSum, ItemRange, ObjectKey, planted};
use futures_util::future::{BoxFuture, join};
use prost::Message;

use super::CrdtRequest;
use super::read::{Purpose, count_present};
use crate::base::peer_request::{PeerRequest, peer_request};
use crate::objects::crdt::range_of;
use crate::repair::expiry;
use crate::requests::data_path::DataPath;
use crate::requests::items;

peer_request! {
    /// Asks an owner for the sums of the beginning of a range of elements.
    15: SumElements(SumRange as message) -> Sums
}

#[derive(Clone, Message)]
pub(crate) struct SumRange {
    /// The encoded partition key.
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    from: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    to: Bytes,
    /// The time of the sender, so that the same values have expired on all owners.
    #[prost(uint64, tag = "4")]
    now_ms: u64,
    /// Whether the receiver is asked as a fallback. Its answer only shows that it can be reached.
    #[prost(bool, tag = "5")]
    as_fallback: bool,
}

/// Adjacent spans from the beginning of a range.
#[derive(Message)]
pub(crate) struct Sums {
    #[prost(message, repeated, tag = "1")]
    spans: Vec<Sum>,
}

/// An [`ElementSum`] between nodes.
#[derive(Message)]
pub(crate) struct Sum {
    #[prost(bytes = "bytes", tag = "1")]
    to: Bytes,
    #[prost(uint64, tag = "2")]
    count: u64,
    #[prost(fixed64, tag = "3")]
    hash_high: u64,
    #[prost(fixed64, tag = "4")]
    hash_low: u64,
    #[prost(uint64, tag = "5")]
    oldest_ms: u64,
}

impl From<ElementSum> for Sum {
    fn from(sum: ElementSum) -> Self {
        Self {
            to: sum.to,
            count: sum.count,
            hash_high: (sum.hash >> u64::BITS) as u64,
            hash_low: sum.hash as u64,
            oldest_ms: sum.oldest_ms,
        }
    }
}

impl SumRange {
    pub(crate) fn key(&self) -> Result<ObjectKey, ReplicaError> {
        Ok(ObjectKey::decode(&self.key)?)
    }

    /// Sums this node's copy.
    ///
    /// # Errors
    /// A refusal if this node owns no complete copy, or a failure of the store.
    pub(crate) fn answer(&self, core: &DataPath, view: &View) -> Result<Sums, ReplicaError> {
        if self.as_fallback {
            return Ok(Sums::default());
        }

        let key = self.key()?;
        items::check_owner(core, view, &key)?;
        let range = between(&self.from, &self.to);
        let sums = core.store.sum_elements(&key, &range, self.now_ms)?;
        Ok(Sums {
            spans: sums.into_iter().map(Sum::from).collect(),
        })
    }
}

impl CrdtRequest<'_> {
    /// Serves [`Action::Size`](dynamokv_api::crdt::Action::Size).
    pub(super) async fn size(&mut self, kind: Kind, from: Bytes) -> Result<(), Error> {
        let mut rest = range_of(kind, &from);
        let mut parts = Vec::new().into_iter();

        while rest.from != rest.to {
            let Some(part) = parts.next() else {
                parts = self.compare(kind, &rest).await?.into_iter();
                continue;
            };

            rest.from = match part.count {
                Some(count) => {
                    self.response.count += count;
                    part.to
                }
                None => self.count_by_merging(between(&rest.from, &part.to)).await?,
            };
            if rest.from != rest.to && self.time.is_half_over() {
                self.leave(Some(rest));
                break;
            }
        }

        if from.is_empty() {
            let is_found = self.response.count > 0;
            self.check_kind(kind, Purpose::Answer, is_found).await?;
        }
        Ok(())
    }

    /// Counts a range until half of the time has passed. Returns where the rest begins.
    async fn count_by_merging(&mut self, mut range: ItemRange) -> Result<Bytes, Error> {
        loop {
            let page = self.page(range.clone(), ELEMENTS_MAX, Purpose::Answer);
            let page = page.await?;
            self.response.count += count_present(&page.seen);

            match page.rest {
                Some(rest) if self.time.is_half_over() => return Ok(rest.from),
                Some(rest) => range = rest,
                None => return Ok(range.to),
            }
        }
    }

    /// Returns at least one part of the beginning of a range. Reads the lifetime beside the sums.
    async fn compare(&mut self, kind: Kind, range: &ItemRange) -> Result<Vec<Part>, Error> {
        // Release 0.1.1 does not know this peer request, and the stamps of a counter are in no sum.
        let has_sums = self.core.has_format_11() && kind != Kind::Counter;
        let now_ms = expiry::hidden_until_ms(&self.core.clock).ok();
        let Some(now_ms) = now_ms.filter(|_| has_sums) else {
            return Ok(vec![Part::unknown(&range.to)]);
        };

        let (lifetime, sums) = join(
            self.ask_lifetime(Purpose::Answer),
            Box::pin(self.read_sums(range, now_ms)),
        )
        .await;
        let sums = sums?;
        if let Some(reply) = lifetime {
            self.hear_lifetime(reply, Purpose::Answer).await?;
        }
        Ok(parts_of(&sums, &range.to, self.lifetime.current))
    }

    /// Returns the answers of R owners; none if the range is degraded.
    async fn read_sums(&self, range: &ItemRange, now_ms: u64) -> Result<Vec<Sums>, Error> {
        let summing = Summing {
            core: self.core,
            key: &self.key,
            range,
            now_ms,
        };
        let options = self.read_options(1)?;
        let coordinator = &self.core.coordinator;
        let read = coordinator.range(self.key.token(), &options, Degrade::IfInformed, &summing);
        let mut read = read.await?;
        if read.is_degraded() {
            return Ok(Vec::new());
        }

        let owners = read.answers.iter();
        let owners = owners.filter(|answer| answer.kind == AnswerKind::Replica);
        let sums = owners.filter_map(|answer| read.value.remove(&answer.node));
        Ok(sums.collect())
    }
}

fn between(from: &Bytes, to: &Bytes) -> ItemRange {
    ItemRange {
        from: from.clone(),
        to: to.clone(),
        reverse: false,
    }
}

/// The beginning of a range, which is summed for a client.
struct Summing<'a> {
    core: &'a DataPath,
    key: &'a ObjectKey,
    range: &'a ItemRange,
    now_ms: u64,
}

impl Scan for Summing<'_> {
    type Answer = Sums;

    fn keyspace(&self) -> Option<&str> {
        Some(self.key.keyspace().as_str())
    }

    /// The pages decide whether fallbacks know enough.
    fn is_empty(_: &Sums) -> bool {
        false
    }

    fn ask<'a>(
        &'a self,
        view: &'a Arc<View>,
        ScanAsk {
            node, as_fallback, ..
        }: ScanAsk,
        _: Option<&Sums>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Sums, ReplicaError>> {
        let core = self.core;
        let wanted = SumRange {
            key: self.key.encode(),
            from: self.range.from.clone(),
            to: self.range.to.clone(),
            now_ms: self.now_ms,
            as_fallback,
        };

        Box::pin(async move {
            if node == view.me {
                let own = |current: &View| wanted.answer(core, current);
                return core.scan_own(view, own).await;
            }
            SumElements(wanted)
                .ask_with(core, node, view.fence, timeout)
                .await
        })
    }
}

/// A part of a range. It begins where the one before it ends.
struct Part {
    to: Bytes,
    /// `None` if its elements must be merged.
    count: Option<u64>,
}

impl Part {
    fn unknown(to: &Bytes) -> Self {
        Self {
            to: to.clone(),
            count: None,
        }
    }
}

/// What an owner has up to a cut.
#[derive(Default, PartialEq, Eq)]
struct Total {
    count: u64,
    hash: [u64; 2],
    has_hidden: bool,
}

/// Divides the beginning of a range, which ends at `end`, at the cuts that all owners share.
/// Returns at least one part, and joins neighbours that are both counted or both unknown.
fn parts_of(owners: &[Sums], end: &Bytes, lifetime: Lifetime) -> Vec<Part> {
    let is_cut_by = |owner: &Sums, to| owner.spans.binary_search_by_key(&to, |it| &it.to).is_ok();
    let cuts = owners.iter().take(1).flat_map(|first| &first.spans);
    let cuts = cuts.map(|span| &span.to);
    let mut unread = Vec::from_iter(owners.iter().map(|owner| owner.spans.iter().peekable()));
    let mut parts: Vec<Part> = Vec::new();

    for to in cuts.filter(|to| owners.iter().all(|owner| is_cut_by(owner, *to))) {
        let totals = Vec::from_iter(unread.iter_mut().map(|spans| {
            let mut total = Total::default();
            while let Some(span) = spans.next_if(|span| span.to <= *to) {
                total.count += span.count;
                total.hash[0] ^= span.hash_high;
                total.hash[1] ^= span.hash_low;
                total.has_hidden |= span.oldest_ms < lifetime.start_ms;
            }
            total
        }));

        let is_shared = |own: &Total| totals.iter().all(|other| other == own);
        let agreed = totals.first().filter(|own| !own.has_hidden);
        let agreed = agreed.filter(|own| is_shared(own) || planted::is("first-sum-trusted"));
        let count = agreed.map(|total| total.count);

        let before = parts.pop_if(|last| last.count.is_some() == count.is_some());
        let before = before.and_then(|last| last.count).unwrap_or(0);
        parts.push(Part {
            to: to.clone(),
            count: count.map(|count| before + count),
        });
    }

    // Without a common cut, merge as far as all owners have summed. Cuts may agree again there.
    if parts.is_empty() {
        let reached = owners.iter().map(|owner| Some(&owner.spans.last()?.to));
        parts.push(Part::unknown(reached.min().flatten().unwrap_or(end)));
    }
    parts
}
