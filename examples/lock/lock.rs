//! A lock on one key of a linearizable keyspace.

use std::time::Duration;

use dynamokv_client::{Client, Error, Result};

/// The lock of a holder that has died is free after this time.
const LEASE: Duration = Duration::from_secs(30);

/// A lock that is held, until it is released or its lease ends.
pub(crate) struct Lock {
    client: Client,
    key: String,
    /// Greater than that of every earlier holder. A holder can be paused beyond its lease, so the
    /// resource must refuse numbers below the greatest that it has seen.
    pub(crate) fencing_number: u64,
}

impl Lock {
    /// Takes the lock if it is free. No two processes may use the same `holder`. Can be repeated
    /// after any error: the key tells whether an earlier attempt has won.
    pub(crate) async fn try_acquire(
        client: &Client,
        key: &str,
        holder: &str,
    ) -> Result<Option<Self>> {
        let read = client.get(key.to_owned()).await?;
        if read.one().is_some_and(|value| value.bytes != holder) {
            return Ok(None);
        }
        let (client, version) = (client.expiring_after(LEASE), read.version.unwrap_or(0));
        match client
            .replace(key.to_owned(), version, holder.to_owned())
            .await
        {
            Ok(written) => Ok(written.version.map(|fencing_number| Self {
                client,
                key: key.to_owned(),
                fencing_number,
            })),
            Err(Error::VersionDiffers { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Frees the lock, unless another holder has it by now. Can be repeated after any error.
    pub(crate) async fn release(&self) -> Result<()> {
        match self
            .client
            .compare_and_set(self.key.clone(), self.fencing_number, None)
            .await
        {
            Ok(_) | Err(Error::VersionDiffers { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
