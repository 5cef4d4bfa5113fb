//! Random histories against an oracle: a list of ids for each receiver.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use dynamokv_outbox::{Batch, Config, Error, FileStore, MemoryStore, Order, Outbox, Store};
use fastrand::Rng;

use crate::support::{config, ids, new_directory};
use crate::tier::by_tier;

const RECEIVERS: [&str; 3] = ["a", "b", "c"];

struct World<S> {
    outbox: Outbox<String, S>,
    config: Config,
    rng: Rng,
    now: Instant,
    under_way: Vec<Batch<String>>,
    waiting: BTreeMap<&'static str, Vec<u64>>,
    unreachable: BTreeSet<&'static str>,
    last_id: u64,
}

/// Large enough that a history on disk has compactions.
fn body(receiver: &str, id: u64) -> String {
    format!(
        "{receiver}{id}{}",
        "x".repeat(if id.is_multiple_of(8) { 200_000 } else { 0 })
    )
}

impl<S: Store<String>> World<S> {
    fn step(&mut self) {
        let receiver = RECEIVERS[self.rng.usize(..RECEIVERS.len())];
        match self.rng.u8(..20) {
            0..6 => self.push(receiver),
            6..11 => drop(self.poll()),
            11..15 => self.settle(3),
            15 => drop(self.under_way.pop()),
            16 => self.now += Duration::from_millis(self.rng.u64(..500)),
            17 => self.outbox.retry_now(receiver),
            18 => {
                let is_reachable =
                    self.unreachable.remove(receiver) || !self.unreachable.insert(receiver);
                self.outbox.set_reachable(receiver, is_reachable);
            }
            _ => self.discard(receiver),
        }
        for (receiver, waiting) in &self.waiting {
            assert_eq!(self.outbox.len_for(receiver), waiting.len());
        }
        assert_eq!(self.outbox.len(), self.total());
        let can_go = |(receiver, ids): (_, &Vec<u64>)| {
            !ids.is_empty() && !self.unreachable.contains(receiver)
        };
        let has_wakeup = self.outbox.next_wakeup(self.now).is_some();
        assert!(has_wakeup || !self.waiting.iter().any(can_go));
        assert!(!has_wakeup || self.total() > 0);
    }

    fn total(&self) -> usize {
        self.waiting.values().map(Vec::len).sum()
    }

    fn waiting(&mut self, receiver: &str) -> &mut Vec<u64> {
        self.waiting.get_mut(receiver).unwrap()
    }

    fn push(&mut self, receiver: &str) {
        let fits = self.total() < self.config.messages_max
            && self.waiting(receiver).len() < self.config.receiver_messages_max;
        match self.outbox.push(receiver, body(receiver, self.last_id + 1)) {
            Ok(id) => {
                assert!(fits && id == self.last_id + 1);
                self.last_id = id;
                self.waiting(receiver).push(id);
            }
            Err(error) => assert!(!fits && matches!(error, Error::Full { .. })),
        }
    }

    fn poll(&mut self) -> bool {
        let is_due = self
            .outbox
            .next_wakeup(self.now)
            .is_some_and(|at| at <= self.now);
        let Some(batch) = self.outbox.poll(self.now).unwrap() else {
            assert!(
                self.outbox
                    .next_wakeup(self.now)
                    .is_none_or(|at| at > self.now)
            );
            return false;
        };
        let receiver = batch.receiver();
        let offered = ids(&batch);
        assert!(is_due && !self.unreachable.contains(receiver));
        assert!(
            self.under_way
                .iter()
                .all(|other| other.receiver() != receiver)
        );
        assert!((1..=self.config.batch_messages.get()).contains(&offered.len()));
        assert!(
            batch
                .messages()
                .iter()
                .all(|message| message.body == body(receiver, message.id))
        );
        let waiting = &self.waiting[receiver];
        match self.config.order {
            Order::InOrder => assert!(waiting.starts_with(&offered)),
            _ => assert!(waiting.windows(offered.len()).any(|ids| ids == offered)),
        }
        self.under_way.push(batch);
        true
    }

    /// Settles a batch, and refuses `refusals` messages in ten.
    fn settle(&mut self, refusals: u8) {
        if self.under_way.is_empty() {
            return;
        }
        let batch = self
            .under_way
            .swap_remove(self.rng.usize(..self.under_way.len()));
        let accepted = Vec::from_iter(
            batch
                .messages()
                .iter()
                .map(|_| self.rng.u8(..10) >= refusals),
        );
        for (id, accepted) in ids(&batch).into_iter().zip(&accepted) {
            if *accepted {
                self.waiting(batch.receiver()).retain(|each| *each != id);
            } else if self.config.order == Order::InOrder {
                break;
            }
        }
        self.outbox.settle(batch, &accepted, self.now).unwrap();
    }

    fn discard(&mut self, receiver: &str) {
        if self.rng.bool() {
            let discarded = std::mem::take(self.waiting(receiver));
            assert_eq!(self.outbox.discard_all(receiver).unwrap(), discarded.len());
        } else {
            let id = self.last_id.saturating_sub(self.rng.u64(..4));
            let waited = self.waiting(receiver).contains(&id);
            assert_eq!(self.outbox.discard(receiver, id).unwrap(), waited);
            self.waiting(receiver).retain(|each| *each != id);
        }
    }

    fn check_contents(&self) {
        let mut found = BTreeMap::from(RECEIVERS.map(|receiver| (receiver, Vec::new())));
        let visited = self
            .outbox
            .for_each(|receiver, message| found.get_mut(receiver).unwrap().push(message.id));
        visited.unwrap();
        assert_eq!(found, self.waiting);
    }

    /// Follows the wake-ups with receivers that accept all, until nothing waits.
    fn drain(&mut self) {
        self.under_way.clear();
        for receiver in std::mem::take(&mut self.unreachable) {
            self.outbox.set_reachable(receiver, true);
        }
        for _ in 0..100 {
            let Some(at) = self.outbox.next_wakeup(self.now) else {
                break;
            };
            self.now = at;
            while self.poll() {
                self.settle(0);
            }
        }
        assert_eq!(self.total(), 0);
    }
}

fn run<S: Store<String>>(seed: u64, store: S, reopen: impl Fn(S) -> S) {
    println!("seed {seed}");
    let mut rng = Rng::with_seed(seed);
    let order = [Order::InOrder, Order::Unordered][rng.usize(..2)];
    let mut config = config(order, rng.usize(1..5));
    config.messages_max = 14;
    config.receiver_messages_max = 8;
    let mut world = World {
        outbox: Outbox::open(store, config.clone()).unwrap(),
        config,
        rng,
        now: Instant::now(),
        under_way: Vec::new(),
        waiting: RECEIVERS.map(|receiver| (receiver, Vec::new())).into(),
        unreachable: BTreeSet::new(),
        last_id: 0,
    };
    for _ in 0..4 {
        let store = reopen(world.outbox.into_store());
        world.outbox = Outbox::open(store, world.config.clone()).unwrap();
        world.under_way.clear();
        world.unreachable.clear();
        world.check_contents();
        (0..100).for_each(|_| world.step());
        world.check_contents();
    }
    world.drain();
}

#[test]
fn histories_in_memory_match_the_oracle() {
    for seed in 0..by_tier(100, 1_000) {
        run(seed, MemoryStore::new(), |store| store);
    }
}

#[test]
fn histories_on_disk_match_the_oracle() {
    for seed in 0..20 {
        let directory = new_directory();
        let open = || FileStore::open(directory.path()).unwrap();
        run(seed, open(), |store| {
            drop(store);
            open()
        });
    }
}
