//! Service discovery, the simplest use of this crate: a named node that finds its peers by gossip
//! over UDP, and shares key-values with them.

mod builder;

use std::sync::Arc;

use tokio::task::JoinHandle;

use crate::updates::Diagnosis;
use crate::{Error, GossipHandle, NodeState, Result, Updates};

pub use builder::DiscoveryBuilder;

/// A running node that finds its peers over UDP and shares key-values with them. Dropping it ends
/// it as a crash would; [`stop`](Self::stop) tells the peers.
#[derive(Debug)]
pub struct Discovery {
    handle: GossipHandle,
    /// The seeds, without this node.
    seeds: Vec<String>,
    gossiping: JoinHandle<()>,
    /// The task that raises this node's *generation*, the number by which peers order its starts,
    /// if they know a greater one from an earlier start.
    renewing: JoinHandle<()>,
}

impl Discovery {
    /// Begins the settings of a node. Its name must be unique in the cluster.
    pub fn builder(cluster: impl Into<String>, name: impl Into<String>) -> DiscoveryBuilder {
        DiscoveryBuilder::new(cluster.into(), name.into())
    }

    /// Returns the address at which the peers reach this node.
    pub fn address(&self) -> String {
        self.handle
            .with(|gossip| gossip.local().profile.address.clone())
    }

    /// Sets a key of this node, and tells the peers at once. An empty value deletes it.
    ///
    /// # Errors
    /// [`Error::TooLong`] for more than 254 keys; otherwise as for
    /// [`Gossip::set_kv`](crate::Gossip::set_kv).
    pub fn set(&self, key: impl Into<String>, value: impl Into<String>) -> Result<()> {
        let key = key.into();
        let value = value.into();
        let changed = self.handle.with(|gossip| {
            let own = gossip.local();
            // Only a new key can exceed the limit. Changing or deleting one is always allowed.
            let given = own.entries().count() + 1;
            if given > KEYS_MAX && !value.is_empty() && own.value(&key).is_none() {
                return Err(Error::TooLong {
                    field: "keys",
                    given,
                    limit: KEYS_MAX,
                });
            }
            gossip.set_kv(key, value)
        })?;
        if changed {
            self.handle.gossip_now();
        }
        Ok(())
    }

    /// Returns the live peers. O(nodes).
    pub fn peers(&self) -> Vec<Arc<NodeState>> {
        self.handle.live_peers().into_values().collect()
    }

    /// Subscribes to the changes of the live peers: see [`GossipHandle::updates`].
    pub fn updates(&self) -> Updates {
        self.handle
            .updates_with(Diagnosis::of_discovery(self.seeds.clone()))
    }

    /// Returns the handle, for events, metrics and membership changes.
    pub fn handle(&self) -> &GossipHandle {
        &self.handle
    }

    /// Tells the peers that this node stops, and releases its port. Takes at most two seconds.
    pub async fn stop(mut self) {
        self.handle.stop().await;
        // A panic of the task was reported when it happened.
        let _ = (&mut self.gossiping).await;
    }
}

impl Drop for Discovery {
    fn drop(&mut self) {
        self.gossiping.abort();
        self.renewing.abort();
        self.handle.request_stop();
    }
}

/// Peers of earlier releases hold 256 keys of a node, and count the two of gossip itself.
const KEYS_MAX: usize = 254;
