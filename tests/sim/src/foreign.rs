//! A node of another cluster at the address of a member. It must store nothing of this cluster.
//!
//! Only the callers that name their cluster reach it: nodes, and the client that knows the ring. It
//! would serve the others, as the manual says.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::storage::{Family, MemoryEngine, SyncMode};
use dynamokv::{EngineKind, Environment, Error, NodeConfig, Parts};
use tokio::task::JoinSet;

use crate::down::Down;
use crate::rest::stored_keys;
use crate::standstill::Standstill;
use crate::transport::Wires;
use crate::world::World;

pub(crate) const NAME: &str = "clusters_stay_apart";

/// The only member of a cluster of its own.
pub(crate) struct ForeignNode {
    pub(crate) parts: Arc<Parts>,
    pub(crate) down: Down,
    pub(crate) address: String,
    /// Syncs its store.
    _tasks: JoinSet<()>,
}

impl ForeignNode {
    pub(crate) fn start(world: &Arc<World>, place: usize) -> Result<Self, Error> {
        let mut config = NodeConfig::default();
        config.engine = EngineKind::Memory;
        config.single = true;
        config.partitions = 4;
        config.cluster = "staging".to_owned();

        let clock = Arc::clone(world);
        let address = world.host(place, |host| host.address().to_owned());
        let around = Environment {
            resolver: None,
            engine: Arc::new(MemoryEngine::new(Family::CLUSTER)),
            directory_identity: None,
            sync_mode: SyncMode::Manual,
            random_seed: world.draw_seed(),
            wall_clock: crate::host::wall_clock(move || clock.now(), &Arc::default()),
            address: address.clone(),
        };

        let down = Down::default();
        let life = (down.clone(), Standstill::default());
        let connect = |book| Wires::new(Arc::clone(world), place, book, life);
        let parts = Arc::new(Parts::start(&config, around, connect)?);

        let mut tasks = JoinSet::new();
        let store = Arc::clone(parts.store());
        tasks.spawn(async move {
            loop {
                tokio::time::sleep(SYNC_EVERY).await;
                store.run_pending_syncs();
            }
        });
        Ok(Self {
            parts,
            down,
            address,
            _tasks: tasks,
        })
    }

    /// Ends the node, and checks that it has stayed empty and alone.
    pub(crate) fn stop(self, world: &World) {
        let records = stored_keys(&self.parts).len();
        let nodes = self.parts.gossip().with(|gossip| gossip.members().count());

        if records > 0 || nodes > 1 {
            let story = format!(
                "the foreign node at {} has {records} records, and knows {nodes} nodes",
                self.address
            );
            world.violate(NAME, story);
        }
    }
}

impl Drop for ForeignNode {
    fn drop(&mut self) {
        self.down.set();
        // Its remaining tasks would wait for ever on an open store.
        let _ = self.parts.store().close();
    }
}

const SYNC_EVERY: Duration = Duration::from_millis(20);
