//! The untyped reads, writes and deletes of a `Store`. A read returns all siblings as bytes, with
//! the context that a write needs to replace them.

use bytes::Bytes;
use dynamokv_coordinator::{Degrade, GetRequest, Options, PutRequest};
use dynamokv_ring::WriteRings;
use dynamokv_storage::vclock::CausalContext;
use dynamokv_storage::{DEFAULT_KEYSPACE, ObjectKey, State, visible_values};

use super::routing::majority;
use super::{Error, Store, Transport};

/// What a read has found.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Versions {
    /// No value if the key is absent, and several after concurrent writes, in no particular order.
    pub siblings: Vec<Bytes>,
    /// The writes that the read has seen. A write with this context replaces them.
    pub context: CausalContext,
    /// Whether too few owners have answered, so that acknowledged writes may be missing.
    pub is_degraded: bool,
}

impl Versions {
    /// Returns the values of a stored state, without the tombstones of deletes.
    pub fn of(state: &State) -> Self {
        let values = visible_values(state).into_iter();
        Self {
            siblings: values.filter_map(|value| value.body.clone()).collect(),
            context: state.context().clone(),
            is_degraded: false,
        }
    }
}

/// Bytes. Each method fails with [`Error::Request`].
impl<T: Transport> Store<T> {
    /// Reads the siblings of a key from a quorum. Fallbacks make up for owners that are down, if
    /// one of the nodes owns the key or has a copy.
    pub async fn read(&self, key: impl AsRef<[u8]>) -> Result<Versions, Error> {
        self.read_from(self.key(key.as_ref())?, Degrade::IfInformed)
            .await
    }

    /// Replaces the values that the caller has `seen`; `None` deletes them. Completes when a quorum
    /// has the write on disk.
    pub async fn write(
        &self,
        key: impl AsRef<[u8]>,
        value: Option<Bytes>,
        seen: CausalContext,
    ) -> Result<(), Error> {
        let request = PutRequest::new(self.key(key.as_ref())?, value, seen);
        self.coordinator.put(request).await?;
        Ok(())
    }

    /// Deletes the values that a read finds. A concurrent write stays.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<(), Error> {
        let read = self.read(key.as_ref()).await?;
        if read.siblings.is_empty() {
            return Ok(());
        }
        self.write(key, None, read.context).await
    }

    pub(super) async fn read_from(
        &self,
        key: ObjectKey,
        degrade: Degrade,
    ) -> Result<Versions, Error> {
        let options = Options::default();
        let reply = self
            .coordinator
            .read(GetRequest { key, options }, degrade)
            .await?;
        Ok(Versions {
            is_degraded: reply.is_degraded(),
            ..Versions::of(&reply.state)
        })
    }

    /// Returns the key of a request, if this node may begin one.
    pub(super) fn key(&self, key: &[u8]) -> Result<ObjectKey, dynamokv_coordinator::Error> {
        // A membership change waits only for the requests of members, so no other node may begin
        // one. A node that leaves stops once writes go to the next ring alone.
        let view = self.view();
        let stays = view.next.as_ref().is_none_or(|next| next.contains(view.me));
        let is_member =
            view.current.contains(view.me) && (stays || view.writes != WriteRings::Next);

        if !is_member {
            return Err(dynamokv_coordinator::Error::NotMember);
        }

        // A ring with fewer members than a majority of N can serve no request.
        let needed = majority(view.current.replication_factor()).get();
        let reachable = view.current.members().len();
        if reachable < needed {
            let answers = Vec::new();
            return Err(dynamokv_coordinator::Error::Unavailable {
                needed,
                reachable,
                answers,
            });
        }
        Ok(ObjectKey::new(DEFAULT_KEYSPACE, key.to_vec())?)
    }
}
