//! Former names and traits, for programs that still use them.
#![allow(deprecated, missing_docs)]

use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{Keys, NodeId, Values};
use dynamokv_coordinator::{
    Degrade, Error as RequestError, GetReply, GetRequest, PutReply, PutRequest,
};
use dynamokv_objects::{Call, Listing, Reply, WriteCall, WriteKind};
use dynamokv_rpc::{Condition, ItemPage, ItemsRequest, KeyPage, KeysRequest, Topology};
use tokio::time::Instant;

use crate::services::grpc::Services;
use crate::{Error, Node, Parts, Service, StopSignal, Transport};

impl Node {
    #[deprecated(since = "0.1.0", note = "renamed to `wait_until_stable`")]
    pub async fn settled(&self, within: Duration) -> bool {
        self.wait_until_stable(within).await
    }
}

impl<T: Transport> Parts<T> {
    #[deprecated(since = "0.1.0", note = "renamed to `wait_until_stable`")]
    pub async fn settled(&self, within: Duration) -> bool {
        self.wait_until_stable(within).await
    }

    #[deprecated(since = "0.1.0", note = "renamed to `announce_stop`")]
    pub async fn say_goodbye(&self) {
        self.announce_stop().await;
    }
}

/// Completes when the process is asked to stop. Signals that came before the first poll are missed.
///
/// # Errors
/// [`Error::Signals`] if signals cannot be received.
#[deprecated(since = "0.1.0", note = "use `StopSignal`, which misses no signal")]
pub async fn asked_to_stop() -> Result<(), Error> {
    StopSignal::new()?.received().await
}

/// Passes the gate as a trusted caller, and returns the content of the reply with this name.
macro_rules! call {
    ($service:ident, $call:expr => $reply:ident) => {
        match $service.services.counted($call).await? {
            Reply::$reply(reply) => Ok(reply),
            _ => unreachable!("a reply matches its call"),
        }
    };
}

impl<T: Transport> dynamokv_rpc::KvService for Service<T> {
    async fn get(&self, request: GetRequest) -> Result<GetReply, RequestError> {
        call!(self, Call::Get(request) => Get)
    }

    async fn put(&self, request: PutRequest) -> Result<PutReply, RequestError> {
        self.put_if(request, Condition::default()).await
    }

    async fn put_if(
        &self,
        request: PutRequest,
        condition: Condition,
    ) -> Result<PutReply, RequestError> {
        let write = WriteCall {
            request,
            kind: WriteKind::Plain,
            if_version: condition.if_version,
            repeated: condition.repeated,
            age: None,
            deadline_ms: None,
        };
        call!(self, Call::Write(write) => Put)
    }

    async fn list_keys(&self, request: KeysRequest) -> Result<KeyPage, RequestError> {
        let listing = Listing {
            is_from_token: false,
            keyspace: request.keyspace,
            prefix: Default::default(),
            partition_keys: false,
            with_types: false,
            after: request.after,
            limit: Some(request.limit.max(1)),
            options: Default::default(),
        };
        call!(self, Call::List(listing) => List)
    }

    async fn range(&self, request: ItemsRequest) -> Result<ItemPage, RequestError> {
        call!(self, Call::Range(request) => Range)
    }

    fn topology(&self) -> Option<Arc<Topology>> {
        self.services.current_topology()
    }
}

impl Services {
    async fn counted(&self, call: Call) -> Result<Reply, RequestError> {
        let method = call.method();
        let began = Instant::now();
        let label = self
            .gate
            .requests
            .traffic
            .label(call.keyspace().as_str(), true);

        // The callers of this trait expect no degraded reads, and a version as a dot.
        let reply = self.gate.run(call, Degrade::Never).await;
        let reply = reply.map(|reply| match reply {
            Reply::RegisterGet(reply) => Reply::Get(reply.into_get()),
            Reply::RegisterPut { reply, shows_value } => Reply::Put(reply.into_put(shows_value)),
            Reply::Leaving(reply, _) => *reply,
            other => other,
        });

        // Of a response, the metrics count only the siblings of a read.
        let outcome = match &reply {
            Ok(Reply::Get(read)) => {
                let mut values = Values::new(Default::default(), Vec::new(), NodeId(0));
                values.siblings = read.state.len().try_into().unwrap_or(u32::MAX);
                Ok(values.into())
            }
            Ok(_) => Ok(Keys::new(Vec::new(), None).into()),
            Err(error) => Err(error.into()),
        };
        self.gate
            .requests
            .note(label, method, &outcome, began.elapsed());
        reply
    }
}
