//! A client that keeps queues: it writes items, reads them by ranges, and deletes ranges. No other
//! client writes them, so it knows without the history which values a range must have, and which it
//! must not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::rpc::pb::{
    self, DeleteRangeRequest, ItemKey, ListKeysRequest, PutRequest, QuorumMode, RangeRequest,
};
use dynamokv::rpc::status_of;
use dynamokv::storage::ItemRange;
use tokio::time::sleep;

use crate::deadline::{Deadline, travel_max};
use crate::dice::Dice;
use crate::kv::{Kv, Unanswered};
use crate::limits::Limit;
use crate::phone::Phone;
use crate::plan::Fault;
use crate::run::{DELETED_ITEMS, FURTHER_KEYS};
use crate::world::World;

/// The client, and what it knows of its queues.
pub(crate) struct Ranges {
    world: Arc<World>,
    dice: Dice,
    kv: Phone,
    /// Only the last one is written.
    queues: Vec<Queue>,
    /// When the present operation began.
    began: Duration,
}

/// The values that were written, each with its sort key.
type Queue = BTreeMap<(Bytes, Bytes), Known>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Known {
    Present,
    Deleted,
    Unsure,
}

impl Ranges {
    pub(crate) fn new(world: &Arc<World>) -> Self {
        Self {
            world: Arc::clone(world),
            dice: Dice::new(world.plan().seed, "ranges"),
            kv: Phone::new(Arc::clone(world), CLIENT),
            queues: vec![Queue::new()],
            began: Duration::ZERO,
        }
    }

    /// Works for as long as the others do.
    pub(crate) async fn work(&mut self) {
        if !self.world.plan().has(Fault::Ranges) {
            return std::future::pending().await;
        }
        loop {
            sleep(self.dice.duration(Duration::ZERO, THINK_MAX)).await;
            self.began = self.world.now();
            let at = self.queues.len() - 1;
            let place = self.dice.index(self.world.places());
            let kind = self.dice.below(100);
            let range = self.range(at);
            let _ = match kind {
                0..55 => self.write(at, place).await,
                55..85 => self.read(at, place, range).await,
                85..90 => self.list(place).await,
                _ => self.delete_and_read(at, place, range).await,
            };
        }
    }

    /// After the end of all faults: every node returns each queue, and none once it is deleted.
    pub(crate) async fn end(&mut self) {
        if !self.world.plan().has(Fault::Ranges) {
            return;
        }
        self.began = self.world.now();
        let deadline = self.world.now() + ENDING_MAX;
        while let Err(reason) = self.read_and_delete_all().await {
            if self.world.now() >= deadline {
                return self.broken(format!("no answer after all faults: {reason:?}"));
            }
            sleep(BETWEEN_LOOKS).await;
        }
    }

    async fn read_and_delete_all(&mut self) -> Result<(), Unanswered> {
        let places = self.world.occupied();
        for at in 0..self.queues.len() {
            for place in &places {
                self.read(at, *place, ItemRange::default()).await?;
            }
            let place = places[at % places.len()];
            self.list(place).await?;
            let mut rest = Some(ItemRange::default());
            while let Some(range) = rest {
                rest = self.delete(at, place, range).await?;
            }
            self.read(at, place, ItemRange::default()).await?;
        }
        self.list(places[0]).await
    }

    /// Most ranges start at the head of the queue.
    fn range(&mut self, at: usize) -> ItemRange {
        let written = self.queues[at].len() as u64;
        let mut bound = |per_mille| match self.dice.chance(per_mille) {
            true => sort_key(self.dice.below(written + 1)),
            false => Bytes::new(),
        };
        ItemRange {
            from: bound(200),
            to: bound(500),
            reverse: self.dice.chance(400),
        }
    }

    /// Appends an item, or writes one that may have been deleted.
    async fn write(&mut self, at: usize, place: usize) -> Result<(), Unanswered> {
        let written = self.queues[at].len() as u64;
        let sort = match self.dice.chance(200) {
            true => sort_key(self.dice.below(written + 1)),
            false => sort_key(written),
        };
        let value = Bytes::from(format!("value {written}"));
        let request = PutRequest {
            item: Some(ItemKey {
                key: name(at),
                sort: sort.clone(),
            }),
            value: value.clone(),
            mode: QuorumMode::Strict.into(),
            ..PutRequest::default()
        };
        self.world.count(FURTHER_KEYS, 1);
        self.queues[at].insert((sort.clone(), value.clone()), Known::Unsure);
        self.kv.put(place, request).await?;
        self.queues[at].insert((sort, value), Known::Present);
        Ok(())
    }

    /// Reads all pages of a range, and checks them.
    async fn read(&mut self, at: usize, place: usize, range: ItemRange) -> Result<(), Unanswered> {
        let mut request = RangeRequest {
            key: name(at),
            from: range.from.clone(),
            to: range.to.clone(),
            reverse: range.reverse,
            limit: Some(self.dice.within(1, 30) as u32),
            ..RangeRequest::default()
        };

        let mut items = Vec::new();
        let mut is_degraded = false;
        loop {
            let (page, degraded) = self.kv.range(place, request.clone()).await?;
            is_degraded |= degraded;
            items.extend(page.items);
            match page.next {
                next if next.is_empty() => break,
                next if range.reverse => request.to = next,
                next => request.from = next,
            }
        }

        self.world.count("ranges read", 1);
        self.world.count("ranges degraded", u64::from(is_degraded));
        if range.reverse {
            items.reverse();
        }

        let what = format!("{range:?} of {:?} through n{place}", name(at));
        if !items.is_sorted_by(|one, next| one.sort < next.sort) {
            self.broken(format!("{what} is out of order"));
        }

        let shown = items.into_iter().flat_map(|item| {
            let values = item.values.into_iter();
            values.map(move |value| (item.sort.clone(), value.value))
        });
        let mut shown: BTreeSet<(Bytes, Bytes)> = shown.collect();
        let excuse = Limit::ChangedMembers
            .when(!self.is_exact())
            .or(Limit::DegradedRead.when(is_degraded));
        let is_judged = self.world.judges(NAME, excuse);
        let within = self.queues[at].iter();
        for (item, known) in within.filter(|((sort, _), _)| range.contains(sort)) {
            let wrong = if shown.remove(item) {
                Known::Deleted
            } else {
                Known::Present
            };
            if *known == wrong && is_judged {
                self.broken(format!(
                    "{what} is wrong about {item:?}, which is {known:?}"
                ));
            }
        }
        if let Some(item) = shown.first() {
            self.broken(format!("{what} has {item:?} from nowhere"));
        }
        Ok(())
    }

    /// Lists the partition keys, and checks those of the queues.
    async fn list(&mut self, place: usize) -> Result<(), Unanswered> {
        let mut request = ListKeysRequest {
            limit: Some(self.dice.within(1, 5) as u32),
            ..ListKeysRequest::default()
        };

        let mut listed = Vec::new();
        loop {
            let page = self
                .kv
                .list_partition_keys(place, request.clone())
                .await?
                .into_inner();
            listed.extend(page.keys);
            request.cursor = page.cursor;
            if request.cursor.is_empty() {
                break;
            }
        }

        self.world.count("listings of partition keys", 1);
        for (at, queue) in self.queues.iter().enumerate().filter(|_| self.is_exact()) {
            let least = usize::from(queue.values().any(|known| *known == Known::Present));
            let most = usize::from(queue.values().any(|known| *known != Known::Deleted));
            let times = listed.iter().filter(|key| **key == name(at)).count();
            if !(least..=most).contains(&times) {
                self.broken(format!("n{place} lists {:?} {times} times", name(at)));
            }
        }
        Ok(())
    }

    /// Reads through every node right after the delete, when an owner may still lack it.
    async fn delete_and_read(
        &mut self,
        at: usize,
        place: usize,
        range: ItemRange,
    ) -> Result<(), Unanswered> {
        self.delete(at, place, range.clone()).await?;
        for place in 0..self.world.places() {
            let _ = self.read(at, place, range.clone()).await;
        }
        Ok(())
    }

    /// Sends one request, and returns the rest of the range.
    async fn delete(
        &mut self,
        at: usize,
        place: usize,
        range: ItemRange,
    ) -> Result<Option<ItemRange>, Unanswered> {
        let operation = self.draw_delete(at, &range);

        let mut doomed = Vec::new();
        for (item, known) in &mut self.queues[at] {
            if *known == Known::Present && range.contains(&item.0) {
                *known = Known::Unsure;
                doomed.push(item.clone());
            }
        }

        let may_exist = self.queues[at]
            .iter()
            .filter(|((sort, _), known)| **known != Known::Deleted && range.contains(sort));
        let items = may_exist.count() as u64;
        self.world.count_max(DELETED_ITEMS, items);
        self.world
            .count("long ranges deleted", u64::from(items >= LONG_RANGE_ITEMS));

        let from = self.send_delete(place, operation).await?;
        let rest = (!from.is_empty()).then_some(ItemRange { from, ..range });

        self.world
            .count("ranges deleted", u64::from(rest.is_none()));
        self.world
            .count("ranges deleted in part", u64::from(rest.is_some()));
        let is_exact = self.is_exact();
        for item in doomed.into_iter().filter(|_| is_exact) {
            if rest.as_ref().is_none_or(|rest| !rest.contains(&item.0)) {
                self.queues[at].insert(item, Known::Deleted);
            }
        }
        Ok(rest)
    }

    /// A whole queue is at times deleted by its key.
    fn draw_delete(&mut self, at: usize, range: &ItemRange) -> pb::call::Operation {
        let dice = &mut self.dice;
        let travel_ms = travel_max(&self.world).as_millis() as u64;
        let timeout_ms = dice
            .chance(500)
            .then(|| (travel_ms + dice.within(5, 100)) as u32);
        // While an owner is away, the read of a range then succeeds and the deletes fail.
        let w = dice
            .chance(400)
            .then_some(self.world.plan().replicas as u32);

        let is_whole = range.from.is_empty() && range.to.is_empty();
        if is_whole && dice.chance(400) {
            let mut request = pb::DeleteKeyRequest::default();
            request.key = name(at);
            request.timeout_ms = timeout_ms;
            request.quorum = w;
            request.mode = QuorumMode::Strict.into();
            return pb::call::Operation::DeleteKey(request);
        }

        pb::call::Operation::DeleteRange(DeleteRangeRequest {
            key: name(at),
            from: range.from.clone(),
            to: range.to.clone(),
            timeout_ms,
            w,
            ..DeleteRangeRequest::default()
        })
    }

    /// Returns where the delete goes on. What is written after this has returned must stay.
    async fn send_delete(
        &mut self,
        place: usize,
        operation: pb::call::Operation,
    ) -> Result<Bytes, Unanswered> {
        let world = &self.world;
        let deadline = Deadline::draw(world, &mut self.dice).across_sites(world);
        let what = "delete of items".to_owned();
        let reply = deadline
            .send(world, &self.kv, place, what, operation.into())
            .await;

        if matches!(reply, Err(Unanswered::Silence)) {
            deadline.pass(world).await;
            if world.excuses(Limit::LateRemoval, !world.plan().has_steady_clocks()) {
                self.queues.push(Queue::new());
            }
        }

        match reply?.outcome {
            Some(pb::reply::Outcome::DeleteRange(deleted)) => Ok(deleted.next),
            Some(pb::reply::Outcome::Failure(failure)) => {
                Err(Unanswered::Status(status_of(failure)))
            }
            other => unreachable!("a delete is answered by {other:?}"),
        }
    }

    /// Returns whether a majority has had every acknowledged write during the present operation.
    fn is_exact(&self) -> bool {
        self.world.has_all_disks_since(self.began)
    }

    fn broken(&self, story: String) {
        self.world.violate(NAME, story);
    }
}

fn name(queue: usize) -> Bytes {
    format!("queue-{queue}").into()
}

fn sort_key(number: u64) -> Bytes {
    format!("{number:05}").into()
}

const NAME: &str = "ranges_have_the_live_items";
const CLIENT: u32 = 970;
/// More than a node deletes at once.
const LONG_RANGE_ITEMS: u64 = 100;
const THINK_MAX: Duration = Duration::from_millis(100);
const ENDING_MAX: Duration = Duration::from_secs(60);
const BETWEEN_LOOKS: Duration = Duration::from_secs(1);
