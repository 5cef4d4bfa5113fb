//! Reads and writes of clients.

use std::sync::Arc;

use dynamokv_coordinator::{Error, GetReply, GetRequest, Membership, PutReply, PutRequest};
use dynamokv_rpc::{Condition, ItemPage, ItemsRequest, KeyPage, KeysRequest, KvService, Topology};
use tokio::time::Instant;

use super::topology::describe;
use super::{Service, items, keys};
use crate::metrics::Operation;
use crate::transport::Transport;
use crate::{expiry, keyspaces, registers};

impl<T: Transport> KvService for Service<T> {
    async fn get(&self, mut request: GetRequest) -> Result<GetReply, Error> {
        self.await_start().await?;
        items::admit(&self.core, &request.key)?;
        let keyspace = self.core.features.keyspaces.get(request.key.keyspace());
        let began = Instant::now();
        let answer = match keyspaces::complete_read(&keyspace, &mut request) {
            // Boxed, so that the future of an ordinary request stays small.
            Ok(()) if keyspace.linearizable => {
                Box::pin(registers::requests::get(&self.core, request)).await
            }
            Ok(()) => self.core.coordinator.get(request).await,
            Err(error) => Err(error),
        };
        let answer = answer.and_then(|reply| {
            if keyspace.linearizable {
                return Ok(reply);
            }
            // The value that was written last may have expired: an older one does not come back.
            let state = keyspaces::resolve(&keyspace, reply.state);
            let state = expiry::visible(&self.core, state)?;
            Ok(GetReply { state, ..reply })
        });
        self.requests.read(&answer, began.elapsed());
        answer
    }

    async fn put(&self, request: PutRequest) -> Result<PutReply, Error> {
        self.put_if(request, Condition::default()).await
    }

    async fn put_if(
        &self,
        mut request: PutRequest,
        condition: Condition,
    ) -> Result<PutReply, Error> {
        self.await_start().await?;
        items::admit(&self.core, &request.key)?;
        let operation = match request.value {
            Some(_) => Operation::Put,
            None => Operation::Delete,
        };
        let keyspace = self.core.features.keyspaces.get(request.key.keyspace());
        let began = Instant::now();
        let prepared = keyspaces::complete_write(&keyspace, &mut request)
            .and_then(|()| expiry::admit(&self.core, &mut request));
        let answer = match prepared {
            Ok(()) if keyspace.linearizable => {
                Box::pin(registers::requests::put(&self.core, request, condition)).await
            }
            Ok(()) if condition.if_version.is_some() => Err(Error::NotLinearizable),
            Ok(()) => self.core.coordinator.put(request).await,
            Err(error) => Err(error),
        };
        self.requests.written(operation, &answer, began.elapsed());
        answer.map(|reply| {
            let state = reply.state.map(|state| {
                let state = keyspaces::resolve(&keyspace, state);
                expiry::visible_after_write(&self.core, state)
            });
            PutReply { state, ..reply }
        })
    }

    async fn list_keys(&self, request: KeysRequest) -> Result<KeyPage, Error> {
        self.await_start().await?;
        let settings = self.core.features.keyspaces.get(&request.keyspace);
        keyspaces::check(&settings, &request.keyspace)?;
        keys::list(&self.core, request).await
    }

    async fn range(&self, request: ItemsRequest) -> Result<ItemPage, Error> {
        self.await_start().await?;
        let began = Instant::now();
        let answer = items::range(&self.core, request).await;
        self.requests.ranged(&answer, began.elapsed());
        answer
    }

    /// Rebuilt only when the view has changed.
    fn topology(&self) -> Option<Arc<Topology>> {
        let view = self.core.cluster.view();
        let made = self.topology.load();
        if made.phase == view.phase {
            return made.topology.clone();
        }
        let fresh = Arc::new(describe(&view, self.core.cluster.gossip()));
        self.topology.store(Arc::clone(&fresh));
        fresh.topology.clone()
    }
}
