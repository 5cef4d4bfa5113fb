//! The node: a single member with one replica, and a disk that syncs at fixed intervals.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::storage::{Family, FaultEngine, SyncMode};
use dynamokv::{EngineKind, Node};
use dynamokv_testkit::loopback;
use tokio::time::MissedTickBehavior;

use crate::Fallible;

pub(crate) async fn run(limit: usize, sync_every: Duration) -> Fallible<()> {
    let mut config = loopback("overloaded", None);
    config.engine = EngineKind::Memory;
    config.replicas = 1;
    config.read_quorum = 1;
    config.write_quorum = 1;
    config.in_flight_max = limit;
    let node = Node::builder(config)
        .engine(Arc::new(FaultEngine::new(Family::CLUSTER)))
        .sync_mode(SyncMode::Manual)
        .start()
        .await?;
    println!("node listens on {}", node.address());

    let mut beat = tokio::time::interval(sync_every);
    beat.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        beat.tick().await;
        node.parts().store().run_pending_syncs();
    }
}
