//! etcd over gRPC: linearizable reads, and writes that a majority has synced.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use dynamokv_loadgen::{Failure, Seen, Target};
use prost::Message;
use tonic::Request;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::counter::Counter;
use crate::failed;

/// One connection to each member, used in turn.
#[derive(Clone)]
pub(crate) struct Etcd {
    channels: Arc<[Channel]>,
    next: Arc<AtomicUsize>,
}

impl Etcd {
    pub(crate) async fn connect(addresses: &[&str]) -> Result<Self, Box<dyn Error>> {
        let mut channels = Vec::new();
        for address in addresses {
            let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
            channels.push(endpoint.connect().await?);
        }
        Ok(Self {
            channels: channels.into(),
            next: Arc::default(),
        })
    }

    async fn ask<Q, A>(&self, path: &'static str, question: Q) -> Result<A, Failure>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let turn = self.next.fetch_add(1, Ordering::Relaxed) % self.channels.len();
        let mut grpc = Grpc::new(self.channels[turn].clone());
        grpc.ready().await.map_err(failed)?;
        let path = PathAndQuery::from_static(path);
        let codec = ProstCodec::<Q, A>::default();
        let answer = grpc.unary(Request::new(question), path, codec).await;
        Ok(answer.map_err(failed)?.into_inner())
    }
}

// What is used of etcd's messages, by the numbers of its `rpc.proto`.

#[derive(Clone, PartialEq, Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct KeyRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct RangeResponse {
    #[prost(bytes = "bytes", repeated, tag = "2")]
    kvs: Vec<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
struct Done {}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(int64, tag = "3")]
    mod_revision: i64,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

/// Holds if the target equals the given value.
#[derive(Clone, PartialEq, Message)]
struct Compare {
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(bytes = "bytes", tag = "3")]
    key: Bytes,
    #[prost(int64, optional, tag = "6")]
    mod_revision: Option<i64>,
}

const TARGET_MOD_REVISION: i32 = 2;

#[derive(Clone, PartialEq, Message)]
struct RequestOp {
    #[prost(message, optional, tag = "2")]
    put: Option<PutRequest>,
}

#[derive(Clone, PartialEq, Message)]
struct TxnRequest {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
}

#[derive(Clone, PartialEq, Message)]
struct TxnResponse {
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

impl Counter for Etcd {
    /// Reads, and writes if the key is unchanged, until that succeeds.
    async fn add(&self, key: Bytes, by: i64) -> Result<i64, Failure> {
        loop {
            let read = KeyRequest { key: key.clone() };
            let found: RangeResponse = self.ask("/etcdserverpb.KV/Range", read).await?;
            let (revision, number) = match found.kvs.first() {
                None => (0, by),
                Some(bytes) => {
                    let present = KeyValue::decode(&bytes[..]).map_err(failed)?;
                    let number = String::from_utf8_lossy(&present.value).parse::<i64>();
                    (present.mod_revision, number.map_err(failed)? + by)
                }
            };
            let write = TxnRequest {
                compare: vec![Compare {
                    target: TARGET_MOD_REVISION,
                    key: key.clone(),
                    mod_revision: Some(revision),
                }],
                success: vec![RequestOp {
                    put: Some(PutRequest {
                        key: key.clone(),
                        value: number.to_string().into(),
                    }),
                }],
            };
            let done: TxnResponse = self.ask("/etcdserverpb.KV/Txn", write).await?;
            if done.succeeded {
                return Ok(number);
            }
        }
    }
}

impl Target for Etcd {
    type Context = ();

    async fn read(&self, key: Bytes) -> Result<Seen<()>, Failure> {
        let found: RangeResponse = self
            .ask("/etcdserverpb.KV/Range", KeyRequest { key })
            .await?;
        Ok(Seen {
            values: found.kvs.len(),
            context: (),
        })
    }

    async fn write(&self, key: Bytes, value: Bytes, (): ()) -> Result<(), Failure> {
        let done: Result<Done, _> = self
            .ask("/etcdserverpb.KV/Put", PutRequest { key, value })
            .await;
        done.map(drop)
    }

    async fn delete(&self, key: Bytes, (): ()) -> Result<(), Failure> {
        let done: Result<Done, _> = self
            .ask("/etcdserverpb.KV/DeleteRange", KeyRequest { key })
            .await;
        done.map(drop)
    }
}
