//! A client that writes each key once, with a ttl, and watches its end. A read that knows the write
//! and lacks the value has found it expired, whatever else has gone wrong.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use dynamokv::rpc::pb::{DeleteRequest, GetRequest, PutRequest, QuorumMode};
use dynamokv::storage::ObjectKey;
use dynamokv::vclock::ContextToken;
use tokio::time::sleep;

use super::{BETWEEN_LOOKS, broken, late_max};
use crate::dice::Dice;
use crate::kv::{Kv, Unanswered};
use crate::limits::Limit;
use crate::phone::Phone;
use crate::registers::Machines;
use crate::run::FURTHER_KEYS;
use crate::world::World;

pub(super) struct Lifetimes {
    world: Arc<World>,
    dice: Dice,
    kv: Phone,
    /// All keys so far, whatever has become of their writes.
    keys: Vec<Bytes>,
}

/// An acknowledged write. The ttl began between its two times.
struct Written {
    key: Bytes,
    context: Bytes,
    ttl: Duration,
    sent: Duration,
    acknowledged: Duration,
}

impl Lifetimes {
    pub(super) fn new(world: &Arc<World>) -> Self {
        Self {
            world: Arc::clone(world),
            dice: Dice::new(world.plan().seed, "lifetimes"),
            kv: Phone::new(Arc::clone(world), CLIENT),
            keys: Vec::new(),
        }
    }

    /// Watches one value after the other, unless the faults allow no promise.
    pub(super) async fn work(&mut self) {
        let Some(late_max) = late_max(self.world.plan()) else {
            return std::future::pending().await;
        };
        loop {
            let ttl = Duration::from_millis(self.dice.within(1, TTL_MAX_MS));
            let place = self.dice.index(self.world.places());
            if let Ok(written) = self.write(place, ttl).await {
                for early in [ttl / 2, ttl / 50, Duration::ZERO] {
                    sleep((written.sent + ttl - early).saturating_sub(self.world.now())).await;
                    let place = self.dice.index(self.world.places());
                    let _ = self.look(place, &written, late_max).await;
                }
            }
            sleep(BETWEEN_LOOKS).await;
        }
    }

    /// Checks on a cluster at rest what needs exact faults, or minutes.
    pub(super) async fn end(&mut self) {
        let plan = self.world.plan();
        let is_plain = plan.faults.len() == 1;
        // A short grace time would do the same.
        let is_telling = plan.grace.is_none();
        let waits = self
            .world
            .excuses(Limit::CollectionWaits, self.world.have_leaver());
        if is_telling && !waits && (is_plain || self.dice.chance(250)) {
            self.no_record_is_left().await;
        }
        self.a_wrong_clock_is_outvoted().await;
        self.a_short_leap_of_all_clocks_deletes_nothing().await;
    }

    async fn no_record_is_left(&mut self) {
        let place = self.dice.index(self.world.occupied().len());
        let place = self.world.occupied()[place];
        let Ok(deleted) = self.write(place, HOUR).await else {
            return;
        };
        self.keys.pop();
        let delete = DeleteRequest {
            key: deleted.key.clone(),
            context: deleted.context,
            ..DeleteRequest::default()
        };
        let _ = self.kv.delete(place, delete).await;
        let ttl = Duration::from_millis(TTL_MAX_MS);
        let _ = self.write(place, ttl).await;
        let deadline = self.world.now() + ttl + RECORD_MAX;
        while let Some(key) = self.keys.iter().find(|key| self.has_record(key)) {
            if self.world.now() >= deadline {
                return broken(&self.world, key, "a record is left after five minutes");
            }
            sleep(BETWEEN_LOOKS).await;
        }
        if !self.has_record(&deleted.key) {
            let story = "the tombstone went before the value that it covers has expired";
            broken(&self.world, &deleted.key, story);
        }
    }

    /// All clocks differ a little. Then the slowest leaps ahead, which moves their median.
    async fn a_wrong_clock_is_outvoted(&mut self) {
        let places = self.world.occupied();
        for (nth, place) in (0..).zip(&places) {
            self.world
                .host(*place, |host| host.jump_clock(nth * STEP_MS));
        }
        sleep(COMPARED).await;
        let place = places[self.dice.index(places.len())];
        if let Ok(written) = self.write(place, COMPARED).await {
            self.jump(&places[..1], HOUR);
            let late_max = Duration::from_millis(STEP_MS as u64) * places.len() as u32;
            for place in places.iter().cycle() {
                match self.look(*place, &written, late_max).await {
                    Err(Unanswered::Status(status)) if status.message().contains("clock") => {
                        let story = format!("n{place} refuses it: {}", status.message());
                        broken(&self.world, &written.key, &story);
                    }
                    _ => sleep(BETWEEN_READS).await,
                }
                if self.world.now() > written.acknowledged + written.ttl + 2 * late_max {
                    break;
                }
            }
        }
        self.correct_clocks().await;
    }

    async fn a_short_leap_of_all_clocks_deletes_nothing(&mut self) {
        let places = self.world.occupied();
        let Ok(written) = self.write(places[0], HOUR / 2).await else {
            return;
        };
        self.jump(&places, HOUR);
        sleep(COMPARED).await;
        if let Ok(Some(true)) = self.is_shown(places[0], &written.key).await {
            broken(&self.world, &written.key, "a read ignores the new time");
        }
        self.correct_clocks().await;
        let _ = self.look(places[0], &written, Duration::ZERO).await;
    }

    fn jump(&self, places: &[usize], by: Duration) {
        for place in places {
            let by_ms = by.as_millis() as i64;
            self.world.host(*place, |host| host.jump_clock(by_ms));
        }
    }

    /// Sets all clocks right, and waits until the nodes have noticed it.
    pub(super) async fn correct_clocks(&self) {
        self.world.correct_clocks();
        sleep(COMPARED).await;
    }

    async fn write(&mut self, place: usize, ttl: Duration) -> Result<Written, Unanswered> {
        let key = Bytes::from(format!("lifetime-{:016x}", self.dice.number()));
        self.keys.push(key.clone());
        self.world.count(FURTHER_KEYS, 1);
        let request = PutRequest {
            key: key.clone(),
            value: "v".into(),
            ttl_ms: Some(ttl.as_millis() as u64),
            ..PutRequest::default()
        };
        let sent = self.world.now();
        let context = self.kv.put(place, request).await?.context;
        Ok(Written {
            key,
            context,
            ttl,
            sent,
            acknowledged: self.world.now(),
        })
    }

    /// Reads the value, which must end neither early nor later than by `late_max`.
    async fn look(
        &self,
        place: usize,
        written: &Written,
        late_max: Duration,
    ) -> Result<(), Unanswered> {
        let asked = self.world.now();
        let is_shown = self.is_shown(place, &written.key).await?;
        let early = (written.sent + written.ttl).saturating_sub(self.world.now());
        let late = asked.saturating_sub(written.acknowledged + written.ttl);
        let story = match is_shown {
            Some(false) if !early.is_zero() => format!("n{place} ends it {early:?} early"),
            Some(true) if late > late_max => format!("n{place} shows it {late:?} after its end"),
            _ => return Ok(()),
        };
        broken(&self.world, &written.key, &story);
        Ok(())
    }

    /// Returns `None` if the replicas that answer do not know the write.
    async fn is_shown(&self, place: usize, key: &Bytes) -> Result<Option<bool>, Unanswered> {
        let request = GetRequest {
            key: key.clone(),
            mode: QuorumMode::Strict.into(),
            ..GetRequest::default()
        };
        let reply = self.kv.get(place, request).await?;
        self.world.count("reads near the end of a value", 1);
        let seen = ContextToken::open(&reply.context, b"default", key);
        let is_known = seen.is_ok_and(|seen| !seen.is_empty());
        Ok(is_known.then_some(!reply.values.is_empty()))
    }

    fn has_record(&self, key: &Bytes) -> bool {
        let has_it = |place: &usize| {
            let parts = self.world.parts(*place)?;
            let key = ObjectKey::new("default", key.clone()).ok()?;
            parts.store().get(&key).ok()?
        };
        self.world.occupied().iter().find_map(has_it).is_some()
    }
}

const CLIENT: u32 = 979;
const TTL_MAX_MS: u64 = 3_000;
const HOUR: Duration = Duration::from_secs(3_600);
const RECORD_MAX: Duration = Duration::from_secs(300);
/// Difference between two neighbouring clocks.
const STEP_MS: i64 = 300;
/// Time in which each node measures all clocks.
const COMPARED: Duration = Duration::from_secs(3);
const BETWEEN_READS: Duration = Duration::from_millis(50);
