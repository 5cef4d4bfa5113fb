//! Three nodes that run only when they are called, on the thread of the caller.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_node::{Node, NodeConfig};
use dynamokv_ring::NodeId;
use dynamokv_storage::engine::log::Upkeep;
use dynamokv_storage::{Family, LogEngine, LogOptions, SyncMode};
use dynamokv_testkit::Pipes;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep};

use super::{ADDRESSES, idle, paused_runtime};
use crate::Result;

/// Paused time in which the nodes join and finish the work of their start.
const START: Duration = Duration::from_secs(20);
const START_STEP: Duration = Duration::from_millis(50);
/// The time of day at the start, in milliseconds since the Unix epoch.
const START_MS: u64 = 1_800_000_000_000;

pub(super) struct Cluster {
    members: Vec<Member>,
    runtime: Runtime,
}

struct Member {
    node: Node,
    engine: Arc<LogEngine>,
    _folder: TempDir,
}

impl Cluster {
    /// Starts the nodes, and runs them until all are members.
    pub(super) fn start(pipes: &Pipes) -> Result<Self> {
        let runtime = paused_runtime()?;
        let members = (1..).zip(ADDRESSES);
        let members = members.map(|(id, address)| runtime.block_on(start(id, address, pipes)));
        let members = members.collect::<Result<_>>()?;
        let cluster = Self { members, runtime };
        for _ in 0..START.as_millis() / START_STEP.as_millis() {
            cluster.run();
            cluster.runtime.block_on(async { sleep(START_STEP).await });
        }
        if !cluster.members.iter().all(Member::has_joined) {
            return Err(format!("the nodes have formed no cluster within {START:?}").into());
        }
        Ok(cluster)
    }

    /// Runs the nodes until they have nothing to do. They sync whenever all of them wait.
    pub(super) fn run(&self) {
        let mut has_synced = true;
        while std::mem::take(&mut has_synced) {
            self.runtime.block_on(idle());
            for member in &self.members {
                has_synced |= member.node.parts().store().run_pending_syncs();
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
        let parts = self.node.parts();
        let view = self.node.parts().view();
        parts.is_ready() && view.next.is_none() && view.current.members().len() == ADDRESSES.len()
    }
}

async fn start(id: u64, address: &str, pipes: &Pipes) -> Result<Member> {
    let mut config = NodeConfig::default();
    config.id = Some(NodeId(id).to_string());
    config.listen = address.to_owned();
    config.bootstrap = address == ADDRESSES[0];
    if !config.bootstrap {
        config.seeds = vec![ADDRESSES[0].to_owned()];
    }
    config.replicas = 3;
    config.read_quorum = 2;
    config.write_quorum = 2;
    // Anti-entropy and the scrub go by time: one turn more would look like dearer requests.
    config.exchange_interval_ms = 60_000;

    let folder = TempDir::new()?;
    let options = LogOptions {
        upkeep: Upkeep::Manual,
        ..LogOptions::default()
    };
    let engine = Arc::new(LogEngine::open(&folder, Family::CLUSTER, &options)?);
    let began = Instant::now();
    let wall_clock = move || START_MS + began.elapsed().as_millis() as u64;
    let node = Node::builder(config)
        .engine(Arc::clone(&engine) as _)
        .sync_mode(SyncMode::Manual)
        .random_seed(id)
        .wall_clock(Arc::new(wall_clock))
        .start_over(pipes.clone())
        .await?;
    Ok(Member {
        node,
        engine,
        _folder: folder,
    })
}
