//! Increments of one key.

use bytes::Bytes;
use dynamokv_client::{Client, Increment};
use dynamokv_loadgen::{Failure, Seen, Target};

use crate::failed;

/// A store with numbers in decimal text. A key that does not exist counts as 0.
pub(crate) trait Counter: Clone + Send + Sync + 'static {
    /// Adds to a number, and returns the new one.
    fn add(&self, key: Bytes, by: i64) -> impl Future<Output = Result<i64, Failure>> + Send;
}

impl Counter for Client {
    async fn add(&self, key: Bytes, by: i64) -> Result<i64, Failure> {
        let done = self.increment(key, Increment::by(by)).await;
        Ok(done.map_err(failed)?.value)
    }
}

/// A target whose writes all add 1 to the same key.
#[derive(Clone)]
pub(crate) struct Increments<C>(pub(crate) C);

impl<C: Counter> Increments<C> {
    pub(crate) async fn sum(&self) -> Result<i64, String> {
        self.0.add(KEY, 0).await.map_err(|failure| failure.message)
    }
}

impl<C: Counter> Target for Increments<C> {
    type Context = ();

    async fn read(&self, _: Bytes) -> Result<Seen<()>, Failure> {
        Err(failed("this target only increments"))
    }

    async fn write(&self, _: Bytes, _: Bytes, (): ()) -> Result<(), Failure> {
        self.0.add(KEY, 1).await.map(drop)
    }

    async fn delete(&self, _: Bytes, (): ()) -> Result<(), Failure> {
        Err(failed("this target only increments"))
    }
}

const KEY: Bytes = Bytes::from_static(b"counter");
