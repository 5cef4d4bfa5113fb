//! Nodes on engines in memory and the pipes of the test kit, which run in virtual time.

use std::collections::BTreeMap;
use std::sync::Arc;

use dynamokv_compose::{Node, Result};
use dynamokv_handoff::store::{Config, Store};
use dynamokv_rpc::{AddressBook, Peers, PeersConfig};
use dynamokv_security::Guard;
use dynamokv_storage::{Family, MemoryEngine};
use dynamokv_testkit::network::Ports;

use crate::NAMES;
use crate::cluster::{Machines, Name};

#[derive(Clone)]
pub(crate) struct Pipes {
    network: dynamokv_testkit::Pipes,
    /// Clones of this engine share their data, so a node finds it again after a crash.
    pub(crate) disks: BTreeMap<Name, MemoryEngine>,
}

impl Default for Pipes {
    fn default() -> Self {
        Self {
            network: dynamokv_testkit::Pipes::default(),
            disks: NAMES
                .map(|name| (name, MemoryEngine::new(Family::CLUSTER)))
                .into(),
        }
    }
}

impl Pipes {
    pub(crate) fn peers(&self, book: Arc<dyn AddressBook>) -> Peers {
        Peers::over(book, PeersConfig::default(), self.network.clone())
    }
}

impl Machines for Pipes {
    async fn start(&self, name: Name, mut config: Config) -> Result<Node> {
        let port = self.network.open(&config.address).await?;
        config.address = port.address;

        let engine = Arc::new(self.disks[name].clone());
        let store = Store::start(config, engine, |gossip| self.peers(Arc::new(gossip)))?;
        Ok(Node::serve(store, port.listener, Guard::default()))
    }
}
