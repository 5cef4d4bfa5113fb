//! A transport with one connection for each request, which is JSON. It trusts all who connect.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use dynamokv_replication::{Found, NodeId, Page, Read, ReplicaError, Transfer, Transport, Write};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::{Bid, Node};

const MESSAGE_BYTES_MAX: u64 = 1 << 20;

#[derive(Serialize, Deserialize)]
enum Request {
    Write(Write<u64, Bid>),
    Read(Read<u64>),
    Transfer(Transfer<u64>),
}

#[derive(Clone, Default)]
pub struct Tcp {
    pub addresses: BTreeMap<NodeId, SocketAddr>,
}

impl Tcp {
    async fn call<R: DeserializeOwned>(
        &self,
        to: NodeId,
        request: Request,
    ) -> Result<R, ReplicaError> {
        let unknown = || ReplicaError::Unreachable("no address".to_owned());
        let stream = TcpStream::connect(self.addresses.get(&to).ok_or_else(unknown)?).await;
        let mut stream = stream.map_err(|error| ReplicaError::Unreachable(error.to_string()))?;
        let lost = |error: io::Error| ReplicaError::Lost(error.to_string());
        send(&mut stream, request).await.map_err(lost)?;
        receive(&mut stream).await.map_err(lost)?
    }
}

/// The coordinator drops a call at its timeout.
impl Transport<u64, Bid> for Tcp {
    async fn write(
        &self,
        to: NodeId,
        write: Write<u64, Bid>,
        _: Duration,
    ) -> Result<(), ReplicaError> {
        self.call(to, Request::Write(write)).await
    }

    async fn read(
        &self,
        to: NodeId,
        read: Read<u64>,
        _: Duration,
    ) -> Result<Found<Bid>, ReplicaError> {
        self.call(to, Request::Read(read)).await
    }

    async fn transfer(
        &self,
        to: NodeId,
        transfer: Transfer<u64>,
        _: Duration,
    ) -> Result<Page<u64, Bid>, ReplicaError> {
        self.call(to, Request::Transfer(transfer)).await
    }
}

pub async fn serve(listener: TcpListener, node: Node) -> io::Result<()> {
    loop {
        let (mut stream, _) = listener.accept().await?;
        let replica = node.replica().clone();
        tokio::spawn(async move {
            match receive(&mut stream).await? {
                Request::Write(write) => send(&mut stream, replica.write(write).await).await,
                Request::Read(read) => send(&mut stream, replica.read(read.as_ref())).await,
                Request::Transfer(page) => send(&mut stream, replica.transfer(page).await).await,
            }
        });
    }
}

async fn send(stream: &mut TcpStream, message: impl Serialize) -> io::Result<()> {
    stream.write_all(&serde_json::to_vec(&message)?).await?;
    stream.shutdown().await
}

async fn receive<M: DeserializeOwned>(stream: &mut TcpStream) -> io::Result<M> {
    let mut bytes = Vec::new();
    stream
        .take(MESSAGE_BYTES_MAX)
        .read_to_end(&mut bytes)
        .await?;
    Ok(serde_json::from_slice(&bytes)?)
}
