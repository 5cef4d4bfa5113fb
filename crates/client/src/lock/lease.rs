//! The task that takes, renews and releases a lock. No write of it is ever cancelled, so it always
//! knows the version of the key or can find it out.
//!
//! Each write is conditional: it creates the key, or requires the version of this holder's last
//! write. A write whose outcome is unknown is *settled* before the next one: the cluster returns
//! its result, or promises never to apply it.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};

use super::{Lock, Released};
use crate::retry::Pauses;
use crate::unknown_outcome::Unresolved;
use crate::{Client, Idempotency, NewValue, Result, Transport};

/// The key of a lock, as its holder knows it.
pub(super) struct Lease<T> {
    client: Client<T>,
    key: Bytes,
    holder: NewValue,
    ttl: Duration,
    /// `None` while the key is not this holder's.
    grant: Option<Grant>,
    /// A write with an unknown outcome, and when it was first sent.
    unresolved: Option<(Unresolved, Instant)>,
}

/// The write that took or last renewed the lock.
#[derive(Clone, Copy)]
struct Grant {
    version: u64,
    /// The time of its first attempt.
    sent: Instant,
}

#[derive(Clone, Copy)]
enum Step {
    /// Takes the lock, or renews it if it is taken.
    Hold,
    Release,
}

impl<T: Transport> Lease<T> {
    pub(super) fn new(client: &Client<T>, key: Bytes, holder: NewValue, ttl: Duration) -> Self {
        // Each write needs an idempotency key of its own and must set the TTL anew, whatever the
        // caller's handle says.
        let mut client = client.sending_ttl(ttl);
        client.options.idempotency = Idempotency::Automatic;
        client.keeps_ttl = false;
        client.retries = None;
        Self {
            client,
            key,
            holder,
            ttl,
            grant: None,
            unresolved: None,
        }
    }

    /// Takes the lock, sends it to `acquired`, and renews it until it is released or dropped.
    pub(super) async fn run(mut self, acquired: oneshot::Sender<Result<Option<Lock>>>) {
        let config = &self.client.shared.config;
        let timeout = config.timeout_of(self.client.options.timeout);
        // The receivers may be gone. A lock that is not received is dropped, and so released.
        match self.take(timeout).await {
            Ok(Some(fencing_number)) => {
                let (validity, valid_until) = watch::channel(self.valid_until());
                let (release, asked) = oneshot::channel();
                let _ = acquired.send(Ok(Some(Lock {
                    fencing_number,
                    valid_until,
                    release,
                })));
                if let Some(released) = self.renew_until(asked, &validity).await {
                    let _ = released.send(self.persist(Step::Release, timeout).await);
                }
            }
            other => drop(acquired.send(other.map(|_| None))),
        }
        // Free the key if it may still be held. After one TTL it has expired by itself.
        let max_wait = self.ttl.min(CLEANUP_MAX);
        if let Err(error) = self.persist(Step::Release, max_wait).await {
            tracing::debug!(%error, "releasing a lock failed");
        }
    }

    /// Returns the fencing number; `None` if a rival has the lock.
    async fn take(&mut self, timeout: Duration) -> Result<Option<u64>> {
        self.persist(Step::Hold, timeout).await?;
        let taken = self.grant.map(|grant| grant.version);
        // The validity counts from the first attempt, so a slow write may have used it up. The key
        // then usually has most of its TTL left, but only a renewal proves that.
        if taken.is_none() || Instant::now() < self.valid_until() {
            return Ok(taken);
        }
        self.persist(Step::Hold, timeout).await?;
        if self.grant.is_some() {
            return Ok(taken);
        }

        // The key has expired, and a rival may have it. A ttl can be too short for any write, so
        // this attempt is the last.
        self.persist(Step::Hold, timeout).await?;
        Ok(self.grant.map(|grant| grant.version))
    }

    /// Renews the lock while it is valid. Returns when it is released, or `None` when it is dropped.
    async fn renew_until(
        &mut self,
        mut asked: oneshot::Receiver<Released>,
        validity: &watch::Sender<Instant>,
    ) -> Option<Released> {
        let mut retry_at = None;
        while let Some(grant) = self.grant {
            let due = retry_at.unwrap_or(grant.sent + self.ttl / 3);
            if let Ok(released) = timeout_at(due, &mut asked).await {
                return released.ok();
            }
            if *validity.borrow() <= Instant::now() {
                break;
            }
            let renewed = self.hold().await;
            retry_at = renewed.err().map(|error| {
                tracing::debug!(%error, "renewing a lock failed");
                Instant::now() + (self.ttl / 20).min(RETRY_PAUSE_MAX)
            });
            // A lock that has once been invalid stays so, even if a late renewal succeeds.
            validity.send_modify(|until| {
                if Instant::now() < *until {
                    *until = self.valid_until();
                }
            });
        }
        asked.await.ok()
    }

    /// Returns until when no rival can have the lock. A hundredth of the TTL is left for clocks
    /// that run at different rates.
    fn valid_until(&self) -> Instant {
        let end = |grant: Grant| grant.sent + (self.ttl - self.ttl / 100);
        self.grant.map_or_else(Instant::now, end)
    }

    /// Takes a step again after transient errors, until `max_wait` has passed.
    async fn persist(&mut self, step: Step, max_wait: Duration) -> Result<()> {
        let seed = self.client.shared.state.lock().random.u64(..);
        let mut pauses = Pauses::new(&self.client.shared.config, seed);
        let began = Instant::now();
        loop {
            let result = match step {
                Step::Hold => self.hold().await,
                Step::Release => self.release().await,
            };
            match result {
                Err(error) if error.is_transient() && began.elapsed() < max_wait => {
                    sleep(pauses.next()).await;
                }
                result => return result,
            }
        }
    }

    /// Makes one attempt to take or renew the lock. Afterwards `grant` is `None` if that was
    /// refused. An error is *final* if the key has refused all attempts of the write.
    async fn hold(&mut self) -> Result<()> {
        if self.settle().await? {
            return Ok(());
        }
        let key = self.key.clone();
        let sent = Instant::now();
        let written = match self.grant {
            Some(grant) => self.client.touch_if(key, grant.version).await,
            None => self.client.create(key, self.holder.clone()).await,
        };
        self.grant = match written {
            Ok(written) => written.version.map(|version| Grant { version, sent }),
            Err(error) if error.is_final() => None,
            Err(error) => {
                let write = error
                    .details()
                    .and_then(|details| details.unresolved.clone());
                self.unresolved = write.map(|write| (*write, sent));
                return Err(error);
            }
        };
        Ok(())
    }

    /// Deletes the key if this holder has it. A delete with an unknown outcome needs no settling:
    /// no later holder has its version.
    async fn release(&mut self) -> Result<()> {
        self.settle().await?;
        if let Some(Grant { version, .. }) = self.grant {
            let deleted = self.client.compare_and_set(self.key.clone(), version, None);
            match deleted.await {
                Err(error) if !error.is_final() => return Err(error),
                Ok(_) | Err(_) => self.grant = None,
            }
        }
        Ok(())
    }

    /// Ends the write with an unknown outcome, if there is one. Returns whether it was applied.
    async fn settle(&mut self) -> Result<bool> {
        let Some((write, sent)) = self.unresolved.clone() else {
            return Ok(false);
        };
        let key = self.key.clone();
        let age = write.age.now();
        let written = self.client.settle(key, write.idempotency_key, age).await?;
        let applied = written.and_then(|written| written.version);
        let grant = applied.map(|version| Grant { version, sent });
        self.grant = grant.or(self.grant);
        self.unresolved = None;
        Ok(applied.is_some())
    }
}

/// Longest pause after a failed renewal.
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(500);
/// Longest time for which a lock is released in the background.
const CLEANUP_MAX: Duration = Duration::from_secs(60);
