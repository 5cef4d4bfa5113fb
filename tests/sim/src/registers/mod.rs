//! Clients of a linearizable keyspace, on both paths: of values, of counters, of leases, and of
//! Redis.

mod caller;
mod counters;
mod leases;
mod redis;
mod values;

use std::sync::Arc;

use dynamokv::storage::ObjectKey;

use self::caller::Cluster;
use self::counters::Counters;
use self::leases::Leases;
use self::redis::Redis;
use self::values::Values;
use crate::invariants::registers_are_linearizable;
use crate::kv::Kv;
use crate::plan::Fault;
use crate::record::Record;

/// What the clients need of the machines beside their answers.
pub(crate) trait Machines: Send + Sync {
    /// Moves all wall clocks.
    fn jump_clocks(&self, by_ms: i64);

    /// Sets all wall clocks right.
    fn correct_clocks(&self);

    /// Returns the keys of the records on all nodes, tombstones among them.
    fn stored_keys(&self) -> Vec<ObjectKey>;

    /// Returns whether a node takes another one for leaving.
    fn have_leaver(&self) -> bool;
}

/// What the clients were told.
pub(crate) struct Registers {
    record: Arc<Record>,
    machines: Arc<dyn Machines>,
    values: Values,
    counters: Counters,
    leases: Leases,
    redis: Redis,
}

impl Registers {
    /// Creates the keyspace by `create`, which returns whether it has opened, if the plan has one.
    pub(crate) async fn new(
        record: &Arc<Record>,
        machines: Arc<dyn Machines>,
        create: impl AsyncFnOnce(&str, &str) -> bool,
    ) -> Self {
        if record.plan().has(Fault::Registers) && !create(KEYSPACE, "linearizable").await {
            let story = "the keyspace is not created".to_owned();
            record.violate(registers_are_linearizable::NAME, story);
        }
        Self {
            record: Arc::clone(record),
            machines,
            values: Values::default(),
            counters: Counters::default(),
            leases: Leases::default(),
            redis: Redis::default(),
        }
    }

    /// Reads and writes for as long as the others work.
    pub(crate) async fn work(&self, kv: impl Kv) {
        if !self.record.plan().has(Fault::Registers) {
            return std::future::pending().await;
        }
        let cluster = &self.cluster(kv, (0..self.record.places()).collect());
        tokio::join!(
            biased;
            Box::pin(self.values.work(cluster)),
            Box::pin(self.counters.work(cluster)),
            Box::pin(self.leases.work(cluster)),
            Box::pin(self.redis.work(cluster)),
        );
    }

    /// Makes the checks that follow the end of all faults, through the nodes at these places.
    pub(crate) async fn end(&self, kv: impl Kv, places: Vec<usize>) {
        if self.record.plan().has(Fault::Registers) && !places.is_empty() {
            let cluster = &self.cluster(kv, places);
            self.values.end(cluster).await;
            self.counters.end(cluster).await;
            self.leases.end(cluster).await;
            Box::pin(self.redis.end(cluster)).await;
        }
    }

    fn cluster<K>(&self, kv: K, places: Vec<usize>) -> Cluster<'_, K> {
        Cluster {
            record: &self.record,
            machines: &*self.machines,
            kv: Arc::new(kv),
            places,
        }
    }
}

/// The number of all these clients in the trace.
pub(crate) const CLIENT: u32 = 990;
pub(crate) const KEYSPACE: &str = "registers";
