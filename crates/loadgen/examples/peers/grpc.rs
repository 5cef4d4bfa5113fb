//! DynamoKV by gRPC with one request at a time on each connection, as Redis clients send them. One
//! client would put all of them into shared messages.

use std::sync::Arc;

use bytes::Bytes;
use dynamokv_client::{Client, Context};
use dynamokv_loadgen::{Failure, Seen, Target};
use parking_lot::Mutex;

use crate::counter::Counter;
use crate::failed;

/// The clients that have no request in progress.
#[derive(Clone)]
pub(crate) struct Clients(Arc<Mutex<Vec<Client>>>);

impl Clients {
    pub(crate) async fn connect(addresses: &[&str], count: usize) -> crate::Result<Self> {
        let mut clients = Vec::new();
        for _ in 0..count {
            clients.push(crate::client(addresses).await?);
        }
        Ok(Self(Arc::new(Mutex::new(clients))))
    }

    async fn with_one<T, E: ToString, F: Future<Output = Result<T, E>>>(
        &self,
        call: impl FnOnce(Client) -> F,
    ) -> Result<T, Failure> {
        let client = self.0.lock().pop().ok_or_else(|| failed("all are busy"))?;
        let result = call(client.clone()).await.map_err(failed);
        self.0.lock().push(client);
        result
    }
}

impl Target for Clients {
    type Context = ();

    async fn read(&self, key: Bytes) -> Result<Seen<()>, Failure> {
        let found = self.with_one(|client| async move { client.get(key).await });
        Ok(Seen {
            values: found.await?.values.len(),
            context: (),
        })
    }

    async fn write(&self, key: Bytes, value: Bytes, (): ()) -> Result<(), Failure> {
        let put =
            |client: Client| async move { client.put_with(key, value, &Context::default()).await };
        self.with_one(put).await.map(drop)
    }

    async fn delete(&self, key: Bytes, (): ()) -> Result<(), Failure> {
        let deleted = self.with_one(|client| async move { client.delete(key).await });
        deleted.await.map(drop)
    }
}

impl Counter for Clients {
    async fn add(&self, key: Bytes, by: i64) -> Result<i64, Failure> {
        let add =
            |client: Client| async move { client.add(key, by).await.map_err(|it| it.message) };
        self.with_one(add).await
    }
}
