//! Three nodes that run only when they are called, on the thread of the caller.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_ring::NodeId;
use dynamokv_storage::engine::log::Upkeep;
use dynamokv_storage::{Family, LogEngine, LogOptions};
use dynamokv_testkit::{Pipes, TestNode, loopback, setting_changes};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::time::sleep;

use super::{HOSTS, grpc, idle, paused_runtime, redis};
use crate::Result;

/// Paused time in which the nodes join and finish the work of their start.
const START: Duration = Duration::from_secs(20);
/// Paused time in which a setting reaches all nodes.
const SETTING_SPREADS: Duration = Duration::from_secs(5);
const STEP: Duration = Duration::from_millis(50);

pub(super) struct Cluster {
    members: Vec<Member>,
    runtime: Runtime,
}

struct Member {
    node: TestNode,
    engine: Arc<LogEngine>,
    _directory: TempDir,
}

impl Cluster {
    /// Starts the nodes, and runs them until all are members.
    pub(super) fn start(pipes: &Pipes) -> Result<Self> {
        let runtime = paused_runtime()?;
        let members = (1..).zip(HOSTS);
        let members = members.map(|(id, host)| runtime.block_on(start(id, host, pipes)));
        let members = members.collect::<Result<_>>()?;
        let cluster = Self { members, runtime };
        cluster.run_for(START);
        if !cluster.members.iter().all(Member::has_joined) {
            return Err(format!("the nodes have formed no cluster within {START:?}").into());
        }

        cluster.open_default_to_redis()?;
        Ok(cluster)
    }

    /// Lets Redis clients write to `default`, a keyspace with siblings.
    fn open_default_to_redis(&self) -> Result {
        let change = setting_changes(&[("keyspace/default", Some("update redis-siblings"))]);
        let service = self.members[0].node.running().parts().service();
        let changed = (self.runtime).spawn(async move { service.change_settings(change).await });

        self.run_for(SETTING_SPREADS);
        self.runtime.block_on(changed)??;
        Ok(())
    }

    fn run_for(&self, time: Duration) {
        for _ in 0..time.as_millis() / STEP.as_millis() {
            self.run();
            self.runtime.block_on(async { sleep(STEP).await });
        }
    }

    /// Runs the nodes until they have nothing to do. They sync whenever all of them wait.
    pub(super) fn run(&self) {
        let mut has_synced = true;
        while std::mem::take(&mut has_synced) {
            self.runtime.block_on(idle());
            for member in &self.members {
                has_synced |= member.node.running().parts().store().run_pending_syncs();
            }
        }
    }

    /// Does the background work of the engines: marks, index files and compaction.
    pub(super) fn run_upkeep(&self) -> Result {
        for member in &self.members {
            while member.engine.run_upkeep()? {}
        }
        Ok(())
    }
}

impl Member {
    fn has_joined(&self) -> bool {
        self.node.running().parts().is_ready() && self.node.sees_members(HOSTS.len())
    }
}

async fn start(id: u64, host: &str, pipes: &Pipes) -> Result<Member> {
    let seed = format!("{}:{}", HOSTS[0], grpc::PORT);
    let mut config = loopback("", (id > 1).then_some(seed.as_str()));
    config.id = Some(NodeId(id).to_string());
    config.listen = format!("{host}:{}", grpc::PORT);
    config.redis_listen = Some(format!("{host}:{}", redis::PORT));
    config.redis_databases = vec![redis::DATABASE_WITH_SIBLINGS.to_owned()];
    config.replicas = 3;
    config.read_quorum = 2;
    config.write_quorum = 2;
    // Anti-entropy and the scrub go by time: one turn more would look like dearer requests.
    config.exchange_interval_ms = 60_000;

    let directory = TempDir::new()?;
    let options = LogOptions {
        upkeep: Upkeep::Manual,
        buffers_writes: true,
        ..LogOptions::default()
    };
    let engine = Arc::new(LogEngine::open(&directory, Family::CLUSTER, &options)?);

    let pipes = pipes.clone();
    let mut node = TestNode::new(config, Some(Arc::clone(&engine) as _))
        .started_by(move |node| node.random_seed(id).start_on(pipes.clone()));
    // Only `Cluster::run` syncs.
    node.sync_every(Duration::MAX);
    node.restart().await?;
    Ok(Member {
        node,
        engine,
        _directory: directory,
    })
}
