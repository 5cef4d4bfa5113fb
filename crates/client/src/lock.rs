//! `Lock`: a distributed lock on one key of a linearizable keyspace. The lock is taken by creating
//! the key with a TTL, and the version of that write is the fencing token.
//!
//! This file has the caller's side. A background task, in `lease`, makes all writes; `wait` waits
//! for the key to become free.

mod lease;
mod wait;

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{ErrorKind, Failure, Reason};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use self::lease::Lease;
use self::wait::{is_free, until_free};
use crate::{Client, Details, Error, NewValue, Result, Transport};

/// A lock on one key of a linearizable keyspace. It renews itself in the background after a third
/// of its TTL, so the TTL only limits how long a holder that has died blocks the others.
///
/// Dropping it stops the renewals, and releases it in the background while the runtime runs.
///
/// ```no_run
/// use std::time::Duration;
/// use dynamokv_client::{Client, Lock};
///
/// # async fn print(_: u64) {}
/// # async fn run() -> dynamokv_client::Result<()> {
/// let locks = Client::connect(["n1:7070"]).await?.in_keyspace("locks");
/// let lock = Lock::acquire(&locks, "printer", "ann", Duration::from_secs(5)).await?;
/// tokio::select! {
///     biased;
///     () = lock.lost() => eprintln!("another process may have the printer"),
///     () = print(lock.fencing_number()) => {}
/// }
/// lock.release().await
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping a lock releases it"]
pub struct Lock {
    fencing_number: u64,
    /// Until when no rival can have the lock. Once that has passed, it does not change.
    valid_until: watch::Receiver<Instant>,
    /// Ends the renewals, also by being dropped.
    release: oneshot::Sender<Released>,
}

/// Sends the result of a release.
type Released = oneshot::Sender<Result<()>>;

impl Lock {
    /// Waits until the lock is free, and takes it. It watches the key, and waits through any outage.
    /// Waiters have no order.
    ///
    /// # Errors
    /// Those of [`try_acquire`](Self::try_acquire) that no retry can correct.
    pub async fn acquire<T: Transport>(
        client: &Client<T>,
        key: impl Into<Bytes>,
        holder: impl Into<NewValue>,
        ttl: Duration,
    ) -> Result<Self> {
        let key = key.into();
        let holder = holder.into();
        loop {
            match Self::try_acquire(client, key.clone(), holder.clone(), ttl).await {
                Ok(Some(lock)) => return Ok(lock),
                Err(error) if !error.is_transient() => return Err(error),
                Ok(None) | Err(_) => until_free(client, &key).await?,
            }
        }
    }

    /// As [`acquire`](Self::acquire), but returns `None` if a rival still has the lock after `wait`.
    /// The requests that find this out have their own timeout.
    ///
    /// # Errors
    /// Also [`Error::NotApplied`], [`Error::Overloaded`] or [`Error::Unknown`] if the cluster is
    /// unavailable at the end of the wait.
    pub async fn acquire_within<T: Transport>(
        client: &Client<T>,
        key: impl Into<Bytes>,
        holder: impl Into<NewValue>,
        ttl: Duration,
        wait: Duration,
    ) -> Result<Option<Self>> {
        let key = key.into();
        let holder = holder.into();
        let began = Instant::now();

        loop {
            let tried = Self::try_acquire(client, key.clone(), holder.clone(), ttl).await;
            // Waiting helps only against a rival or a transient error.
            let may_pass = tried
                .as_ref()
                .map_or_else(Error::is_transient, Option::is_none);
            let left = wait.saturating_sub(began.elapsed());
            if !may_pass || left.is_zero() {
                return tried;
            }

            match timeout(left, until_free(client, &key)).await {
                Ok(freed) => freed?,
                // The silence of a watch does not tell a rival from an outage.
                Err(_) if is_free(client, &key).await? => {}
                Err(_) => return Ok(None),
            }
        }
    }

    /// Takes the lock if it is free. `holder` becomes the value of the key, for its readers; it
    /// need not be unique. `ttl` is at least 1 ms. A lock whose TTL is shorter than a write takes
    /// is [lost](Self::lost) at once.
    ///
    /// If the future is dropped or fails, a lock that it has taken is released in the background.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the keyspace is not linearizable or the TTL is out of range, and those
    /// of [`Client::put_with`].
    pub async fn try_acquire<T: Transport>(
        client: &Client<T>,
        key: impl Into<Bytes>,
        holder: impl Into<NewValue>,
        ttl: Duration,
    ) -> Result<Option<Self>> {
        if ttl < TTL_MIN {
            let message = format!("ttl: {ttl:?}, but the TTL of a lock must be at least 1 ms");
            return Err(Error::Invalid(Details::of(Failure::malformed(message), 0)));
        }
        let (acquired, result) = oneshot::channel();
        tokio::spawn(Lease::new(client, key.into(), holder.into(), ttl).run(acquired));
        result.await.unwrap_or_else(|_| Err(interrupted()))
    }

    /// Returns the fencing token, which is greater than that of every earlier holder. Renewals do
    /// not change it. A holder can be paused beyond its TTL, so the protected resource must refuse
    /// tokens below the highest that it has seen.
    pub fn fencing_number(&self) -> u64 {
        self.fencing_number
    }

    /// Returns whether no rival can have the lock now. That holds for 99 % of the TTL, counted on
    /// the monotonic clock from the first attempt of the write that took or last renewed it. Once
    /// it is `false`, it stays so.
    pub fn is_held(&self) -> bool {
        // The time is read under the borrow, so that no renewal comes in between.
        let valid_until = self.valid_until.borrow();
        Instant::now() < *valid_until
    }

    /// Waits until the lock [is held](Self::is_held) no longer: no renewal has succeeded in time,
    /// or a renewal has found that another client has written the key.
    pub async fn lost(&self) {
        let mut valid_until = self.valid_until.clone();
        while self.is_held() {
            let end = *valid_until.borrow_and_update();
            // If the renewing task has ended, the lock still holds until its last validity.
            if let Ok(Err(_)) = timeout_at(end, valid_until.changed()).await {
                sleep_until(end).await;
            }
        }
    }

    /// Frees the lock, unless a rival has it by now.
    ///
    /// # Errors
    /// Those of [`Client::put_with`]. The release then goes on in the background, and the lock is
    /// free after its TTL in any case.
    pub async fn release(self) -> Result<()> {
        let (released, result) = oneshot::channel();
        self.release.send(released).map_err(|_| interrupted())?;
        result.await.unwrap_or_else(|_| Err(interrupted()))
    }
}

fn interrupted() -> Error {
    let message = "the runtime of the lock has stopped; the lock is free after its TTL";
    let failure = Failure::new(ErrorKind::Unknown, Reason::Other, message);
    Error::Unknown(Details::of(failure, 0))
}

const TTL_MIN: Duration = Duration::from_millis(1);
