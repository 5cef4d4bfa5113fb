//! A client with one `Kv/Pipeline` to each node. A put has an idempotency key, and overwrites with
//! the context of the put before it.

use bytes::Bytes;
use dynamokv_rpc::api::{Slots, Ticket};
use dynamokv_rpc::channel_over;
use dynamokv_rpc::pb::kv_client::KvClient;
use dynamokv_rpc::pb::operation::Operation;
use dynamokv_rpc::pb::operation_result::Result as Outcome;
use dynamokv_rpc::pb::{self, PipelineRequest, PipelineResponse};
use dynamokv_testkit::Pipes;
use futures_util::stream::poll_fn;
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use super::{Access, BATCH, HOSTS, KEYS, Load, VALUE, idle, key_name, paused_runtime};
use crate::Result;

pub(super) const PORT: u16 = 7070;
/// These two are what the client sends by default.
const KEYSPACE: &str = "default";
const TIMEOUT_MS: u32 = 1_000;

pub(super) struct Pipelines {
    runtime: Runtime,
    streams: Vec<UnboundedSender<PipelineRequest>>,
    responses: UnboundedReceiver<Result<PipelineResponse, Status>>,
    /// By key, what its last put has returned.
    contexts: Vec<Bytes>,
    slots: Slots,
    /// The idempotency keys of the puts in flight.
    tickets: Vec<Ticket>,
    sent: usize,
    answered: usize,
}

impl Pipelines {
    pub(super) fn open(pipes: &Pipes) -> Result<Self> {
        let runtime = paused_runtime()?;
        let (respond, responses) = unbounded_channel();
        let mut streams = Vec::new();
        for host in HOSTS {
            let _inside = runtime.enter();
            let endpoint = Endpoint::from_shared(format!("http://{host}:{PORT}"))?;
            let channel = channel_over(&endpoint, pipes.clone());
            let (stream, requests) = unbounded_channel();
            let respond = respond.clone();
            runtime.spawn(async move {
                let ended = pipeline(channel, requests, &respond).await;
                let _ = respond.send(ended.and(Err(Status::aborted("the stream has ended"))));
            });
            streams.push(stream);
        }
        Ok(Self {
            runtime,
            streams,
            responses,
            contexts: vec![Bytes::new(); KEYS],
            slots: Slots::new(1 << 63),
            tickets: Vec::new(),
            sent: 0,
            answered: 0,
        })
    }

    fn operation(&mut self, access: Access, key: usize) -> Operation {
        let context = &self.contexts[key];
        let keyspace = KEYSPACE.to_owned();
        let key = key_name(key).into();
        let mode = pb::QuorumMode::Sloppy.into();
        let timeout_ms = Some(TIMEOUT_MS);
        match access {
            Access::Read => Operation::Get(pb::GetRequest {
                keyspace,
                key,
                mode,
                timeout_ms,
                ..pb::GetRequest::default()
            }),
            Access::Write => {
                let ticket = self.slots.take();
                let idempotency_key = ticket.key();
                self.tickets.push(ticket);
                Operation::Put(pb::PutRequest {
                    keyspace,
                    key,
                    value: Bytes::from_static(&VALUE),
                    context: context.clone(),
                    mode,
                    timeout_ms,
                    idempotency_key,
                    ..pb::PutRequest::default()
                })
            }
        }
    }
}

impl Load for Pipelines {
    fn send(&mut self, access: Access) -> Result {
        for ticket in self.tickets.drain(..) {
            self.slots.give_back(ticket);
        }
        let mut messages = HOSTS.map(|_| PipelineRequest::default());
        for id in self.sent..self.sent + BATCH {
            let pass = id / KEYS;
            let key = id % KEYS;
            let operation = Some(self.operation(access, key));
            // Each pass takes a key to another coordinator, as the client's random choice does.
            let message = &mut messages[(key + pass) % HOSTS.len()];
            message.operations.push(pb::NumberedOperation {
                id: id as u64,
                operation: Some(pb::Operation { operation }),
            });
        }
        self.sent += BATCH;
        for (stream, message) in self.streams.iter().zip(messages) {
            stream.send(message)?;
        }
        self.runtime.block_on(idle());
        Ok(())
    }

    fn receive(&mut self) -> Result<bool> {
        self.runtime.block_on(idle());
        while let Ok(response) = self.responses.try_recv() {
            for pb::NumberedResult { id, result } in response?.results {
                match result.and_then(|result| result.result) {
                    Some(Outcome::Put(put)) => self.contexts[id as usize % KEYS] = put.context,
                    Some(Outcome::Get(get)) if has_the_value(&get) => {}
                    other => return Err(format!("request {id} has failed: {other:?}").into()),
                }
                self.answered += 1;
            }
        }
        Ok(self.answered == self.sent)
    }
}

fn has_the_value(get: &pb::GetResponse) -> bool {
    matches!(&get.values[..], [only] if only.value == VALUE[..])
}

async fn pipeline(
    channel: Channel,
    mut requests: UnboundedReceiver<PipelineRequest>,
    respond: &UnboundedSender<Result<PipelineResponse, Status>>,
) -> Result<(), Status> {
    let requests = poll_fn(move |context| requests.poll_recv(context));
    let mut responses = KvClient::new(channel).pipeline(requests).await?;
    while let Some(response) = responses.get_mut().message().await? {
        let _ = respond.send(Ok(response));
    }
    Ok(())
}
