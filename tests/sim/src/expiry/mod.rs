//! A client whose values expire. No other client writes its keys, so it knows without the history
//! what must be there: each value without a ttl that it has not replaced, and none that has
//! expired.

mod lifetimes;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::rpc::pb::{GetRequest, GetResponse, PutRequest, QuorumMode};
use dynamokv::storage::{ObjectKey, next_expiry};
use tokio::time::sleep;

use self::lifetimes::Lifetimes;
use crate::dice::Dice;
use crate::host::true_ms;
use crate::kv::{Kv, Unanswered};
use crate::limits::Limit;
use crate::phone::Phone;
use crate::plan::{Fault, Plan};
use crate::run::FURTHER_KEYS;
use crate::world::World;

/// The two clients whose values expire.
pub(crate) struct Expiring {
    renewing: Renewing,
    lifetimes: Lifetimes,
}

impl Expiring {
    pub(crate) fn new(world: &Arc<World>) -> Self {
        Self {
            renewing: Renewing::new(world),
            lifetimes: Lifetimes::new(world),
        }
    }

    /// Reads and writes for as long as the others do.
    pub(crate) async fn work(&mut self) {
        if !self.renewing.world.plan().has(Fault::Expiry) {
            return std::future::pending().await;
        }
        tokio::join!(self.renewing.work(), self.lifetimes.work());
    }

    /// Makes the checks that follow the end of all faults.
    pub(crate) async fn end(&mut self) {
        if self.renewing.world.plan().has(Fault::Expiry) {
            self.lifetimes.correct_clocks().await;
            self.renewing.end().await;
            self.lifetimes.end().await;
        }
    }
}

/// The client that writes its keys again and again, and what it knows of them.
struct Renewing {
    world: Arc<World>,
    dice: Dice,
    kv: Phone,
    keys: Vec<Known>,
}

/// What the client knows of one key.
struct Known {
    name: Bytes,
    /// The context of the last read or write.
    token: Bytes,
    /// Acknowledged values that never expire, and that no write may have replaced.
    lasting: BTreeSet<Bytes>,
    /// Those that the context may cover.
    seen: BTreeSet<Bytes>,
}

impl Renewing {
    fn new(world: &Arc<World>) -> Self {
        let known = |number| Known {
            name: format!("expiring-{number}").into(),
            token: Bytes::new(),
            lasting: BTreeSet::new(),
            seen: BTreeSet::new(),
        };
        Self {
            world: Arc::clone(world),
            dice: Dice::new(world.plan().seed, "expiring values"),
            kv: Phone::new(Arc::clone(world), CLIENT),
            keys: (0..KEYS).map(known).collect(),
        }
    }

    async fn work(&mut self) {
        self.world.count(FURTHER_KEYS, KEYS as u64);
        loop {
            sleep(self.dice.duration(Duration::ZERO, THINK_MAX)).await;
            let at = self.dice.index(self.keys.len());
            let place = self.dice.index(self.world.places());
            if self.dice.chance(500) {
                let _ = self.read(at, place, None).await;
            } else {
                self.write(at, place).await;
            }
        }
    }

    async fn read(
        &mut self,
        at: usize,
        place: usize,
        r: Option<u32>,
    ) -> Result<GetResponse, Unanswered> {
        let request = GetRequest {
            key: self.keys[at].name.clone(),
            r,
            mode: QuorumMode::Strict.into(),
            ..GetRequest::default()
        };
        let asked_ms = self.now_ms();
        let reply = self.kv.get(place, request).await?;
        let late_ms = late_max(self.world.plan()).map(|late| late.as_millis() as u64);
        let is_late = |at_ms: &u64| late_ms.is_some_and(|late_ms| at_ms + late_ms <= asked_ms);
        let mut expiries = reply.values.iter().filter_map(|value| value.expires_ms);
        if let Some(expired_ms) = expiries.find(is_late) {
            let since_ms = asked_ms - expired_ms;
            self.broken(at, format!("n{place} shows what expired {since_ms} ms ago"));
        }
        self.world
            .judges(NAME, Limit::WrongClocks.when(late_ms.is_none()));
        let known = &mut self.keys[at];
        known.token = reply.context.clone();
        known.seen = known.lasting.clone();
        Ok(reply)
    }

    async fn write(&mut self, at: usize, place: usize) {
        let value = Bytes::from(format!("{:012x}", self.dice.number() >> 16));
        let is_blind = self.dice.chance(300);
        let ttl_ms = self
            .dice
            .chance(600)
            .then(|| self.dice.within(1, TTL_MAX_MS));

        let known = &mut self.keys[at];
        let request = PutRequest {
            key: known.name.clone(),
            value: value.clone(),
            context: if is_blind {
                Bytes::new()
            } else {
                known.token.clone()
            },
            w: Some(2),
            ttl_ms,
            ..PutRequest::default()
        };
        if !is_blind {
            // Whatever becomes of the write, it may replace them.
            known.lasting.retain(|value| !known.seen.contains(value));
        }

        let Ok(reply) = self.kv.put(place, request).await else {
            return;
        };
        if ttl_ms.is_none() {
            known.lasting.insert(value.clone());
        }
        if !is_blind {
            known.token = reply.context;
            known.seen.insert(value);
        }
        self.world
            .count("writes that expire", u64::from(ttl_ms.is_some()));
    }

    /// Waits after the end of all faults until every value has expired and is deleted.
    async fn end(&mut self) {
        // Wrong clocks may have given a value any end.
        let by_ms = late_max(self.world.plan()).map_or(self.now_ms() + TTL_MAX_MS, |_| u64::MAX);
        for at in 0..self.keys.len() {
            let deadline = self.world.now() + ENDING_MAX;
            while let Err(wrong) = self.is_right(at, by_ms).await {
                if self.world.now() >= deadline {
                    self.broken(at, wrong);
                    return;
                }
                sleep(BETWEEN_LOOKS).await;
            }
        }
    }

    /// Whether the key has all values that last, and no node has one that expires by that time.
    async fn is_right(&mut self, at: usize, by_ms: u64) -> Result<(), String> {
        let occupied = self.world.occupied();
        for place in &occupied {
            let parts = self.world.parts(*place);
            let parts = parts.ok_or_else(|| format!("n{place} is down"))?;
            let object = ObjectKey::new("default", self.keys[at].name.clone());
            let state = object.and_then(|object| parts.store().get(&object));
            match state {
                Ok(Some(state)) if next_expiry(&state).is_some_and(|ms| ms <= by_ms) => {
                    return Err(format!("n{place} still has a value that expires"));
                }
                Ok(_) => {}
                Err(error) => return Err(format!("n{place}: {error}")),
            }
        }
        let place = occupied.first().copied().unwrap_or_default();
        let all = self.world.plan().replicas as u32;
        let reply = self.read(at, place, Some(all)).await;
        let reply = reply.map_err(|reason| format!("not readable: {reason:?}"))?;
        let shown: BTreeSet<Bytes> = reply.values.into_iter().map(|value| value.value).collect();
        match self.keys[at].lasting.difference(&shown).next() {
            Some(lost) => Err(format!("{lost:?} is lost, though it never expires")),
            None => Ok(()),
        }
    }

    fn now_ms(&self) -> u64 {
        true_ms(self.world.now())
    }

    fn broken(&self, at: usize, story: String) {
        broken(&self.world, &self.keys[at].name, &story);
    }
}

/// For how long after its end a value may still be shown: clocks are compared by messages, and are
/// as uncertain as these are late. `None` if most clocks that a node knows may be wrong.
pub(crate) fn late_max(plan: &Plan) -> Option<Duration> {
    let is_workload = |fault: &Fault| matches!(fault, Fault::Expiry | Fault::KeyExpiry);
    let has_only = |faults: &[Fault]| {
        plan.faults
            .keys()
            .all(|fault| is_workload(fault) || faults.contains(fault))
    };
    if has_only(&[Fault::Crash, Fault::Restart]) || has_only(&[Fault::ClockLeap]) {
        return Some(Duration::from_millis(100));
    }
    plan.has_right_clocks().then_some(Duration::from_secs(20))
}

fn broken(world: &World, key: &[u8], story: &str) {
    let story = format!("{}: {story}", String::from_utf8_lossy(key));
    world.violate(NAME, story);
}

const NAME: &str = "values_expire";
const CLIENT: u32 = 997;
const KEYS: usize = 4;
const THINK_MAX: Duration = Duration::from_millis(800);
const TTL_MAX_MS: u64 = 15_000;
/// Longer than the wait after a leap, and then until another owner deletes what the first has left.
const ENDING_MAX: Duration = Duration::from_secs(270);
const BETWEEN_LOOKS: Duration = Duration::from_secs(1);
