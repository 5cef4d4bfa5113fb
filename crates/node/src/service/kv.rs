//! Reads and writes of clients.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{
    Error, GetReply, GetRequest, Membership, Options, PutReply, PutRequest,
};
use dynamokv_gossip::{Feature, KeyspaceSettings};
use dynamokv_rpc::{Condition, ItemPage, ItemsRequest, KeyPage, KeysRequest, KvService, Topology};
use dynamokv_storage::{Keyspace, State, Usage, Value};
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
        let prepared = keyspaces::complete_read(&keyspace, &mut request)
            .and_then(|()| self.count_request(&keyspace, request.key.keyspace()));
        let answer = match prepared {
            Ok(()) => self.read(&keyspace, request).await,
            Err(error) => Err(error),
        };
        let answer = answer.and_then(|reply| {
            if keyspace.linearizable {
                return Ok(reply);
            }
            // The value that was written last may have expired: an older one does not come back.
            let state = keyspaces::resolve(&keyspace, reply.state);
            let state = expiry::visible(&self.core.clock, state)?;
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
        let mut prepared = keyspaces::complete_write(&keyspace, &mut request)
            .and_then(|()| expiry::admit(&self.core.clock, &self.core.features, &mut request))
            .and_then(|()| self.count_request(&keyspace, request.key.keyspace()));
        if prepared.is_ok() && keyspace.keys_max.or(keyspace.bytes_max).is_some() {
            prepared = Box::pin(self.check_room(&keyspace, &mut request)).await;
        }
        let answer = match prepared {
            Ok(()) if keyspace.linearizable => {
                Box::pin(registers::requests::put(
                    &self.core.registers,
                    request,
                    condition,
                ))
                .await
            }
            Ok(()) if condition.if_version.is_some() => Err(Error::NotLinearizable),
            Ok(()) => self.core.coordinator.put(request).await,
            Err(error) => Err(error),
        };
        self.requests.written(operation, &answer, began.elapsed());
        answer.map(|reply| {
            let state = reply.state.map(|state| {
                let state = keyspaces::resolve(&keyspace, state);
                expiry::visible_after_write(&self.core.clock, state)
            });
            PutReply { state, ..reply }
        })
    }

    async fn list_keys(&self, request: KeysRequest) -> Result<KeyPage, Error> {
        self.await_start().await?;
        let settings = self.core.features.keyspaces.get(&request.keyspace);
        keyspaces::check(&settings, &request.keyspace)?;
        // Pages follow each other without a pause, so a long listing would never end.
        if request.after.is_none() {
            self.count_request(&settings, &request.keyspace)?;
        }
        let options = keyspaces::read_options(&settings, Options::default());
        keys::list(&self.core, request, &settings, options).await
    }

    async fn range(&self, request: ItemsRequest) -> Result<ItemPage, Error> {
        self.await_start().await?;
        let began = Instant::now();
        let answer = self.read_range(request).await;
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

impl<T: Transport> Service<T> {
    /// Returns the stored state, with values that have expired or that a resolver hides.
    async fn read(
        &self,
        keyspace: &KeyspaceSettings,
        request: GetRequest,
    ) -> Result<GetReply, Error> {
        if keyspace.linearizable {
            // Boxed, so that the future of an ordinary request stays small.
            Box::pin(registers::requests::get(&self.core.registers, request)).await
        } else {
            self.core.coordinator.get(request).await
        }
    }

    async fn read_range(&self, request: ItemsRequest) -> Result<ItemPage, Error> {
        if !self.core.features.is_on(Feature::Items) {
            return Err(Error::ItemsOff);
        }
        let settings = self.core.features.keyspaces.get(request.key.keyspace());
        keyspaces::check(&settings, request.key.keyspace())?;
        if settings.linearizable {
            return Err(Error::Linearizable { field: "range" });
        }
        self.count_request(&settings, request.key.keyspace())?;
        let mut options = keyspaces::read_options(&settings, request.options);
        let limit = dynamokv_coordinator::Config::default().timeout_max;
        options.timeout = options.timeout.map(|timeout| timeout.min(limit));
        items::range(&self.core, request, &settings, options).await
    }

    fn count_request(&self, settings: &KeyspaceSettings, name: &Keyspace) -> Result<(), Error> {
        self.core.features.quotas.admit(settings, name)
    }

    /// Checks a write against the quotas of keys and bytes. Only if it would not fit as a new key,
    /// the key is read to see what the write replaces.
    async fn check_room(
        &self,
        keyspace: &KeyspaceSettings,
        write: &mut PutRequest,
    ) -> Result<(), Error> {
        let (key, quotas) = (write.key.clone(), &self.core.features.quotas);
        let check = |growth| quotas.check_room(keyspace, key.keyspace(), growth);
        if check(Usage::of_values(&key, &write.value)).is_ok() {
            return Ok(());
        }
        let state = self.read_before(keyspace, write).await?;
        // The first attempt of a repeated write takes no further room.
        let is_replaced = |dot, value: &Value| {
            keyspace.linearizable
                || write.context.covers(dot)
                || (write.idempotency_key.is_some() && value.body == write.value)
        };
        let kept = state
            .values()
            .filter(|(dot, value)| !is_replaced(*dot, value));
        let bodies = kept.filter_map(|(_, value)| value.body.as_ref());
        check(Usage::of_values(&key, bodies.chain(&write.value)) - Usage::of(&key, &state))
    }

    /// Reads the key of a write, within the write's time: none may begin after its client has given
    /// up.
    async fn read_before(
        &self,
        keyspace: &KeyspaceSettings,
        write: &mut PutRequest,
    ) -> Result<State, Error> {
        let pauses = &self.core.pauses;
        let (began, period, waited) = (Instant::now(), pauses.period(), pauses.lag());
        let usual = Duration::from_millis(self.core.config.timeout_ms);
        let timeout = write.options.timeout.unwrap_or(usual);
        let mut read = GetRequest {
            key: write.key.clone(),
            options: Options {
                timeout: Some(timeout),
                ..Options::default()
            },
        };
        keyspaces::complete_read(keyspace, &mut read)?;
        let state = self.read(keyspace, read).await?.state;
        let left = timeout.saturating_sub(waited + began.elapsed());
        if left.is_zero() || !pauses.is_current(period) {
            return Err(Error::TooLate);
        }
        write.options.timeout = Some(left);
        Ok(state)
    }
}
