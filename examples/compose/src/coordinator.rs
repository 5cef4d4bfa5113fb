//! `dynamokv-coordinator`: any node takes any request, and answers when a quorum has.
//!
//! The crate forwards a write to an owner, gives a hint to a stand-in for each owner that is down,
//! and repairs the stale copies that a read meets.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use dynamokv_coordinator::{
    Bytes, Config, Degrade, Error, GetRequest, Options, PutRequest, Replica,
};
use dynamokv_handoff::repair::Hints;
use dynamokv_rpc::Peers;
use dynamokv_storage::{DEFAULT_KEYSPACE, ObjectKey, ObjectStore};
use dynamokv_vclock::CausalContext;

use crate::ring::Routing;
use crate::{Node, QUORUM, Versions};

pub(crate) type Coordinator = dynamokv_coordinator::Coordinator<Routing, Peers, Hints>;

pub(crate) fn new(
    store: &Arc<ObjectStore>,
    hints: &Arc<Hints>,
    routing: &Arc<Routing>,
    peers: &Arc<Peers>,
) -> Coordinator {
    let config = Config {
        read_quorum: QUORUM,
        write_quorum: QUORUM,
        ..Config::default()
    };
    let replica = Arc::new(Replica::new(store.clone(), routing.clone(), hints.clone()));
    let clock = Arc::new(|| UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
    Coordinator::new(config, routing.clone(), peers.clone(), replica, clock)
}

impl Node {
    /// Reads a key from R nodes. Stand-ins make up for owners that are down, if one of the nodes
    /// owns the key or has a copy.
    pub async fn get(&self, key: &str) -> Result<Versions, Error> {
        self.read(key, Degrade::IfInformed).await
    }

    pub(crate) async fn read(&self, key: &str, degrade: Degrade) -> Result<Versions, Error> {
        self.check_member()?;
        let request = GetRequest {
            key: ObjectKey::new(DEFAULT_KEYSPACE, key.to_owned())?,
            options: Options::default(),
        };
        let reply = self.parts.coordinator.read(request, degrade).await?;
        Ok(Versions {
            is_degraded: reply.is_degraded(),
            ..Versions::of(&reply.state)
        })
    }

    /// Replaces the values that the caller has `seen`; `None` deletes them. Completes when W nodes
    /// have the write on disk.
    pub async fn put(
        &self,
        key: &str,
        value: Option<Bytes>,
        seen: CausalContext,
    ) -> Result<(), Error> {
        self.check_member()?;
        let key = ObjectKey::new(DEFAULT_KEYSPACE, key.to_owned())?;
        let request = PutRequest::new(key, value, seen);
        self.parts.coordinator.put(request).await?;
        Ok(())
    }

    /// A change waits only for the requests of members. And a node that is alone in its ring may
    /// have lost its disk, and created a second cluster in which all keys are absent.
    fn check_member(&self) -> Result<(), Error> {
        let view = self.view();
        let is_alone = view.current.members().len() < QUORUM.get();
        if is_alone || !view.current.contains(view.me) || *self.parts.is_removed.borrow() {
            return Err(Error::NotMember);
        }
        Ok(())
    }
}
