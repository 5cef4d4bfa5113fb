//! Three nodes in this process, whose stores can be changed directly.

use std::time::{Duration, Instant};

use dynamokv::ring::TokenRange;
use dynamokv::rpc::pb::{ExchangesRequest, ExchangesResponse};
use dynamokv::rpc::{AdminService, Peers};
use dynamokv::storage::{ObjectKey, State, StateHash, Value};
use dynamokv::vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime};
use dynamokv::{NodeConfig, Parts};
use dynamokv_testkit::{TestNode, eventually, loopback, settle};
use tempfile::TempDir;

use crate::counted::Counted;
use crate::{Fallible, fail};

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<TestNode>,
    pub(crate) wire: Counted,
    pub(crate) keys: u64,
    pub(crate) bytes: usize,
    _folder: TempDir,
}

impl Cluster {
    /// Creates the cluster and stores the same keys on every node.
    pub(crate) async fn start(keys: u64, bytes: usize) -> Fallible<Self> {
        let folder = tempfile::tempdir()?;
        let wire = Counted::default();
        let mut nodes = Vec::new();
        for n in 0..3 {
            let mut config = loopback(&format!("n{n}"), nodes.first().map(TestNode::address));
            config.data_dir = folder.path().join(&config.name);
            config.partitions = 256;
            config.gossip_interval_ms = 200;

            let wire = wire.clone();
            let mut node =
                TestNode::new(config, None).started_by(move |node| node.start_over(wire.clone()));
            node.threads = std::thread::available_parallelism()?.get();
            node.restart().await?;
            nodes.push(node);
        }
        settle(&nodes, 3).await;

        let cluster = Self {
            nodes,
            wire,
            keys,
            bytes,
            _folder: folder,
        };
        cluster.fill().await?;
        Ok(cluster)
    }

    pub(crate) async fn restart(&mut self, change: impl Fn(&mut NodeConfig)) -> Fallible<()> {
        for node in &mut self.nodes {
            node.stop().await;
        }
        for node in &mut self.nodes {
            change(&mut node.config);
            node.restart().await?;
        }
        self.met().await;
        Ok(())
    }

    /// Waits until every node considers the others live.
    pub(crate) async fn met(&self) {
        eventually("all nodes are live", async || {
            (0..3).all(|n| self.sees_all(n))
        })
        .await;
    }

    pub(crate) fn sees_all(&self, n: usize) -> bool {
        self.parts(n).view().live.len() == 3
    }

    fn parts(&self, n: usize) -> &Parts<Peers> {
        self.nodes[n].running().parts()
    }

    pub(crate) async fn exchanges(&self, n: usize) -> Fallible<ExchangesResponse> {
        Ok(self
            .parts(n)
            .service()
            .exchanges(ExchangesRequest {})
            .await?)
    }

    /// Writes a version of a key directly into a node's store, over the previous one.
    pub(crate) fn plant(&self, n: usize, key: u64, version: u64) -> Fallible<()> {
        let delta = self.state(key, version);
        self.parts(n)
            .store()
            .join(&object_key(key)?, &delta, |_| {})?;
        Ok(())
    }

    /// Returns whether a node has this version of the key.
    pub(crate) fn has(&self, n: usize, key: u64, version: u64) -> Fallible<bool> {
        let object = object_key(key)?;
        let found = self.parts(n).store().get(&object)?;
        let expected = StateHash::of(&object, &self.state(key, version));
        Ok(found.is_some_and(|state| StateHash::of(&object, &state) == expected))
    }

    /// Deletes all keys of a node.
    pub(crate) fn wipe(&self, n: usize) -> Fallible<()> {
        self.parts(n).store().purge(TokenRange::ALL, |_| {})?;
        Ok(())
    }

    fn state(&self, key: u64, version: u64) -> State {
        let dot = |version| Dot::new(ActorId::new(99, Epoch(key)), version);
        let seen: CausalContext = (1..version).map(dot).collect();
        let mut body = vec![0; self.bytes];
        fastrand::Rng::with_seed(key ^ version.rotate_left(32)).fill(&mut body);
        State::delta(dot(version), Value::new(HybridTime(1), body), &seen)
    }

    async fn fill(&self) -> Fallible<()> {
        let began = Instant::now();
        std::thread::scope(|scope| {
            let fill = |n| move || (0..self.keys).try_for_each(|key| self.plant(n, key, 1));
            let threads: Vec<_> = (0..3).map(|n| scope.spawn(fill(n))).collect();
            threads
                .into_iter()
                .try_for_each(|thread| match thread.join() {
                    Ok(filled) => filled,
                    Err(_) => fail("filling a store failed"),
                })
        })?;
        eprintln!("filled in {:.0} s", began.elapsed().as_secs_f64());
        // The number of leaves follows the number of keys.
        self.calm().await
    }

    /// Waits until the hash trees of all nodes have their final size and nothing differs.
    pub(crate) async fn calm(&self) -> Fallible<()> {
        let mut before = Vec::new();
        for _ in 0..600 {
            let mut now = Vec::new();
            for n in 0..3 {
                let seen = self.exchanges(n).await?;
                now.push((
                    seen.tree_bytes,
                    seen.keys,
                    seen.oldest_difference_ms.is_none(),
                ));
            }
            if now == before
                && now
                    .iter()
                    .all(|(_, keys, same)| *same && *keys == self.keys)
            {
                return Ok(());
            }
            before = now;
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        fail("the cluster does not converge")
    }
}

pub(crate) fn object_key(key: u64) -> Fallible<ObjectKey> {
    Ok(ObjectKey::new("default", format!("key-{key:09}"))?)
}
