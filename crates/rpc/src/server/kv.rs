//! Serves `Kv` from a [`KvService`].

mod cursor;
mod page;
mod range;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{GetRequest, Options, PutRequest};
use dynamokv_proto::failure_of;
use dynamokv_security::Role;
use dynamokv_storage::{DEFAULT_KEYSPACE, ObjectKey, Part};
use dynamokv_vclock::{CausalContext, ContextToken};
use futures_util::stream::{BoxStream, StreamExt};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use super::admission::Permit;
use super::authorize::check_key;
use super::codec::stop_if_cancelled;
use super::pipeline::Pipeline;
use super::{ServerConfig, Stopping, batch, keys, never};
use crate::condition::{Condition, read_version, written_version};
use crate::convert::{mode_from, saturating_u32, some_bytes};
use crate::status::invalid;
use crate::visible::{seal, values};
use crate::{KvService, deadline, pb, status_of};

/// Implements the gRPC service `Kv` for a [`KvService`]: checks the messages, encodes and decodes
/// contexts, and converts errors to statuses. [`ServerBuilder::kv`](crate::ServerBuilder::kv)
/// serves it; it can also be called directly, without a network.
pub struct KvHandler<S> {
    service: Arc<S>,
    value_bytes_max: usize,
    timeout_max: Duration,
    stopping: Stopping,
}

impl<S> Clone for KvHandler<S> {
    fn clone(&self) -> Self {
        Self {
            service: Arc::clone(&self.service),
            stopping: self.stopping.clone(),
            ..*self
        }
    }
}

impl<S> KvHandler<S> {
    /// Calls `service` within the limits of `config`.
    pub fn new(service: Arc<S>, config: &ServerConfig) -> Self {
        Self {
            service,
            value_bytes_max: config.value_bytes_max,
            timeout_max: config.timeout_max,
            stopping: never(),
        }
    }

    /// Ends streams of clients when the server stops.
    pub(super) fn until(self, stopping: Stopping) -> Self {
        Self { stopping, ..self }
    }

    fn options(
        &self,
        quorum: Option<u32>,
        mode: i32,
        timeout_ms: Option<u32>,
        carried: Option<Duration>,
    ) -> Result<Options, pb::Failure> {
        let asked = timeout_ms.map(|millis| Duration::from_millis(millis.into()));
        let timeout = match (asked, carried) {
            (Some(asked), Some(carried)) => Some(asked.min(carried)),
            (Some(asked), None) => Some(asked),
            (None, carried) => carried.map(|carried| carried.min(self.timeout_max)),
        };
        Ok(Options {
            quorum: quorum.map(|quorum| quorum as usize),
            mode: mode_from(mode).map_err(invalid)?,
            timeout,
            ttl: None,
        })
    }

    fn check_value(&self, value: &Bytes) -> Result<(), pb::Failure> {
        let (bytes, limit) = (value.len(), self.value_bytes_max);
        if bytes > limit {
            return Err(refused(dynamokv_storage::Error::ValueLength {
                bytes,
                limit,
            }));
        }
        Ok(())
    }
}

/// The operations, for single calls, batches and pipelines. `carried` is the timeout of the call.
impl<S: KvService> KvHandler<S> {
    pub(crate) async fn read(
        &self,
        message: pb::GetRequest,
        carried: Option<Duration>,
    ) -> Result<pb::GetResponse, pb::Failure> {
        let key = object_key(&message.keyspace, message.key, message.item)?;
        check_role(Role::Read, &key)?;
        let after = open("after", &message.after, &key)?;
        let request = GetRequest {
            key: key.clone(),
            options: self.options(message.r, message.mode, message.timeout_ms, carried)?,
        };
        let reply = self.service.get(request).await;
        let reply = reply.map_err(|error| failure_of(&error))?;
        let version = read_version(&reply.state);
        let page = Part::after(reply.state, &after, Part::BYTES_MAX);
        Ok(pb::GetResponse {
            values: values(&page.state),
            context: seal(&page.seen, &key),
            answers: reply.answers.iter().map(Into::into).collect(),
            coordinator: reply.coordinator.to_string(),
            siblings: saturating_u32(page.state.len()),
            more: page.more,
            version,
        })
    }

    pub(crate) async fn write(
        &self,
        message: pb::PutRequest,
        carried: Option<Duration>,
    ) -> Result<pb::PutResponse, pb::Failure> {
        let key = object_key(&message.keyspace, message.key, message.item)?;
        check_role(Role::Write, &key)?;
        self.check_value(&message.value)?;
        let options = Options {
            ttl: message.ttl_ms.map(ttl).transpose()?,
            ..self.options(message.w, message.mode, message.timeout_ms, carried)?
        };
        let request = PutRequest {
            context: context_of_write(&message.context, message.if_version, &key)?,
            value: Some(message.value),
            content_type: message.content_type.map(Into::into),
            return_values: message.return_values,
            idempotency_key: idempotency_key(message.idempotency_key)?,
            options,
            key: key.clone(),
        };
        let condition = Condition {
            if_version: message.if_version,
            repeated: message.repeated,
        };
        let reply = self.service.put_if(request, condition).await;
        let reply = reply.map_err(|error| failure_of(&error))?;
        let state = reply.state.as_ref();
        Ok(pb::PutResponse {
            context: seal(&reply.context, &key),
            version: written_version(&reply.context),
            values: state.map(values).unwrap_or_default(),
            siblings: state
                .map(|state| saturating_u32(state.len()))
                .unwrap_or_default(),
            answers: reply.answers.iter().map(Into::into).collect(),
            coordinator: reply.coordinator.to_string(),
        })
    }

    pub(crate) async fn remove(
        &self,
        message: pb::DeleteRequest,
        carried: Option<Duration>,
    ) -> Result<pb::DeleteResponse, pb::Failure> {
        let key = object_key(&message.keyspace, message.key, message.item)?;
        check_role(Role::Write, &key)?;
        let request = PutRequest {
            context: context_of_write(&message.context, message.if_version, &key)?,
            value: None,
            content_type: None,
            return_values: false,
            idempotency_key: idempotency_key(message.idempotency_key)?,
            options: self.options(message.w, message.mode, message.timeout_ms, carried)?,
            key: key.clone(),
        };
        let condition = Condition {
            if_version: message.if_version,
            repeated: message.repeated,
        };
        let reply = self.service.put_if(request, condition).await;
        let reply = reply.map_err(|error| failure_of(&error))?;
        Ok(pb::DeleteResponse {
            context: seal(&reply.context, &key),
            version: written_version(&reply.context),
            answers: reply.answers.iter().map(Into::into).collect(),
            coordinator: reply.coordinator.to_string(),
        })
    }

    /// Returns the response or the status, with the version of the topology in its metadata.
    fn answer<T>(&self, result: Result<T, pb::Failure>) -> Result<Response<T>, Status> {
        let topology = self.service.topology();
        let mark = |metadata: &mut MetadataMap| {
            if let Some(topology) = topology {
                topology.attach_version(metadata);
            }
        };
        match result {
            Ok(message) => {
                let mut response = Response::new(message);
                mark(response.metadata_mut());
                Ok(response)
            }
            Err(failure) => {
                let mut status = status_of(failure);
                mark(status.metadata_mut());
                Err(status)
            }
        }
    }
}

#[tonic::async_trait]
impl<S: KvService> pb::kv_server::Kv for KvHandler<S> {
    async fn topology(
        &self,
        request: Request<pb::TopologyRequest>,
    ) -> Result<Response<pb::TopologyResponse>, Status> {
        let known = request.into_inner().known;
        let not_member = || failure_of(&dynamokv_coordinator::Error::NotMember);
        let topology = self.service.topology().ok_or_else(not_member);
        self.answer(topology.map(|topology| topology.answer(known)))
    }

    async fn get(
        &self,
        request: Request<pb::GetRequest>,
    ) -> Result<Response<pb::GetResponse>, Status> {
        let carried = deadline::of_request(&request);
        self.answer(self.read(request.into_inner(), carried).await)
    }

    async fn put(
        &self,
        request: Request<pb::PutRequest>,
    ) -> Result<Response<pb::PutResponse>, Status> {
        stop_if_cancelled().await;
        let carried = deadline::of_request(&request);
        self.answer(self.write(request.into_inner(), carried).await)
    }

    async fn delete(
        &self,
        request: Request<pb::DeleteRequest>,
    ) -> Result<Response<pb::DeleteResponse>, Status> {
        stop_if_cancelled().await;
        let carried = deadline::of_request(&request);
        self.answer(self.remove(request.into_inner(), carried).await)
    }

    async fn batch(
        &self,
        request: Request<pb::BatchRequest>,
    ) -> Result<Response<pb::BatchResponse>, Status> {
        stop_if_cancelled().await;
        // A batch has no timeout of its own, so the deadline of its call is capped instead of
        // refused.
        let carried = deadline::of_request(&request).map(|carried| carried.min(self.timeout_max));
        let results = batch::run_all(self, request.into_inner().operations, carried).await;
        self.answer(results.map(|results| pb::BatchResponse { results }))
    }

    type PipelineStream = BoxStream<'static, Result<pb::PipelineResponse, Status>>;

    async fn pipeline(
        &self,
        request: Request<Streaming<pb::PipelineRequest>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        let permit = request.extensions().get::<Permit>().cloned();
        let service = Arc::clone(&self.service);
        let topology = move || service.topology().map_or(0, |topology| topology.version());
        let (store, input) = (Arc::new(self.clone()), request.into_inner());
        let pipeline = Pipeline::new(store, topology, input, self.stopping.clone(), permit);
        self.answer(Ok(pipeline.boxed()))
    }

    async fn range(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<pb::RangeResponse>, Status> {
        let carried = deadline::of_request(&request);
        self.answer(self.items(request.into_inner(), carried).await)
    }

    type ListKeysStream = BoxStream<'static, Result<pb::ListKeysResponse, Status>>;

    async fn list_keys(
        &self,
        request: Request<pb::ListKeysRequest>,
    ) -> Result<Response<Self::ListKeysStream>, Status> {
        let permit = request.extensions().get::<Permit>().cloned();
        let store = Arc::new(self.clone());
        self.answer(keys::list(store, request.into_inner(), permit).await)
    }
}

fn object_key(
    keyspace: &str,
    key: Bytes,
    item: Option<pb::ItemKey>,
) -> Result<ObjectKey, pb::Failure> {
    let keyspace = or_default(keyspace);
    match item {
        None => ObjectKey::new(keyspace, key),
        Some(item) if key.is_empty() => ObjectKey::item(keyspace, item.key, item.sort),
        Some(_) => {
            return Err(invalid(
                "item: the request has a `key` too; send one of them",
            ));
        }
    }
    .map_err(refused)
}

fn check_role(role: Role, key: &ObjectKey) -> Result<(), pb::Failure> {
    check_key(role, key.keyspace().as_str(), key.key())
}

/// The name of a request's keyspace: an empty one is the default.
pub(super) fn or_default(keyspace: &str) -> &str {
    if keyspace.is_empty() {
        DEFAULT_KEYSPACE
    } else {
        keyspace
    }
}

/// A conditional write has no context. Clients send an invalid one, which earlier releases refuse.
fn context_of_write(
    token: &Bytes,
    if_version: Option<u64>,
    key: &ObjectKey,
) -> Result<CausalContext, pb::Failure> {
    match if_version {
        Some(_) => Ok(CausalContext::new()),
        None => open("context", token, key),
    }
}

fn open(field: &'static str, token: &Bytes, key: &ObjectKey) -> Result<CausalContext, pb::Failure> {
    let (keyspace, key) = key.name();
    ContextToken::open(token, keyspace.as_bytes(), &key).map_err(|error| {
        let error = error.to_string();
        let error = error.strip_prefix("context: ").unwrap_or(&error);
        invalid(format!("{field}: {error}"))
    })
}

fn idempotency_key(bytes: Bytes) -> Result<Option<Bytes>, pb::Failure> {
    if bytes.len() > IDEMPOTENCY_KEY_BYTES_MAX {
        return Err(invalid(format!(
            "idempotency_key: {} bytes; the limit is {IDEMPOTENCY_KEY_BYTES_MAX}",
            bytes.len()
        )));
    }
    Ok(some_bytes(bytes))
}

fn ttl(ms: u64) -> Result<Duration, pb::Failure> {
    let ttl = Duration::from_millis(ms);
    if ttl.is_zero() || (TTL_MIN..=TTL_MAX).contains(&ttl) {
        return Ok(ttl);
    }
    let (min, max) = (TTL_MIN.as_millis(), TTL_MAX.as_millis());
    let error = format!("ttl_ms: {ms}, but must be 0 (never), or {min} to {max} (10 years)");
    Err(invalid(error))
}

fn refused(error: dynamokv_storage::Error) -> pb::Failure {
    failure_of(&error.into())
}

const IDEMPOTENCY_KEY_BYTES_MAX: usize = 64;
/// Values are hidden a second early, and two clocks may differ by two more.
const TTL_MIN: Duration = Duration::from_secs(5);
const TTL_MAX: Duration = Duration::from_secs(3_650 * 24 * 3_600);
