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

    async fn ask<Q, A>(&self, path: &'static str, request: Q) -> Result<A, Failure>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let turn = self.next.fetch_add(1, Ordering::Relaxed) % self.channels.len();
        let mut grpc = Grpc::new(self.channels[turn].clone());
        grpc.ready().await.map_err(failed)?;
        let path = PathAndQuery::from_static(path);
        let codec = ProstCodec::<Q, A>::default();
        let answer = grpc.unary(Request::new(request), path, codec).await;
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
