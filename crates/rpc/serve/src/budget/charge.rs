//! A charge: the bytes that one buffer takes from the memory budget.
//!
//! The budget limits the memory of the requests and replies of all connections, each of which has
//! an *account*. The *ledger* does the counting, and queues the charges that do not fit; see
//! `ledger.rs`. To *book* a charge is to count it as used.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::MutexGuard;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::ledger::{Change, Entry, Ledger, SWEEP_EVERY, Ticket, WAIT_MAX};
use super::{Account, Purpose};
use crate::Error;

/// Memory that counts against an [`Account`] until this is dropped.
pub struct Charge {
    account: Account,
    entry: Entry,
}

impl Charge {
    /// What an operation of a batch takes beside its key and value, from decoding to its result.
    pub const OPERATION_BYTES: usize = 2 << 10;

    pub(super) fn new(account: Account, purpose: Purpose) -> Self {
        let entry = Entry::empty(purpose, account.keyspace());
        Self { account, entry }
    }

    /// The bytes that are charged; 0 if the process has no memory limit.
    pub fn bytes(&self) -> usize {
        self.entry.bytes
    }

    /// Sets the bytes even if the budget has no room: for memory that is in use already.
    pub fn set(&mut self, bytes: usize) {
        if let Some(change) = self.change(bytes) {
            let entry = self.ledger().book(change, Instant::now());
            self.entry = entry;
        }
    }

    /// Sets the bytes if the budget has room now.
    ///
    /// # Errors
    /// [`Error::OutOfMemory`] or [`Error::TooLarge`]. The charge then stays as it was.
    pub fn reserve_now(&mut self, bytes: usize) -> Result<(), Error> {
        self.check_size(bytes)?;
        if self.try_set(bytes) {
            return Ok(());
        }
        Err(self.refuse(bytes))
    }

    /// Sets the bytes, after a wait of up to 3 s for room. Cancel-safe.
    ///
    /// # Errors
    /// Those of [`reserve_now`](Self::reserve_now).
    pub async fn reserve(&mut self, bytes: usize) -> Result<(), Error> {
        self.check_size(bytes)?;
        if self.try_set(bytes) {
            return Ok(());
        }
        Box::pin(self.wait(bytes, Instant::now() + WAIT_MAX)).await
    }

    /// Sets the bytes if the budget has room now, and returns whether it has. A failure is not
    /// counted or logged as a refusal.
    pub fn try_set(&mut self, bytes: usize) -> bool {
        let Some(change) = self.change(bytes) else {
            return true;
        };
        let booked = self.ledger().try_book(change, Instant::now());
        self.entry = booked.unwrap_or(self.entry);
        booked.is_some()
    }

    /// Sets whether only the client can release this memory, by reading a reply or by finishing a
    /// request. If it does not for 2 s while others wait for memory, its connection is closed.
    pub fn set_awaits_client(&mut self, awaits_client: bool) {
        let from = self.entry;
        self.entry.awaits_client = awaits_client;

        if from != self.entry && from.bytes > 0 {
            let change = Change {
                account: self.account.id(),
                from,
                to: self.entry,
            };
            self.ledger().book(change, Instant::now());
        }
    }

    /// Returns the same bytes, which keep this charge until their last slice is dropped.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        if self.bytes() == 0 {
            return bytes;
        }
        Bytes::from_owner(Charged {
            bytes,
            _charge: self,
        })
    }

    /// Checks that a request or reply of this size can ever have room.
    ///
    /// # Errors
    /// [`Error::TooLarge`].
    pub fn check_size(&self, bytes: usize) -> Result<(), Error> {
        let budget = self.account.budget();
        let max = budget.message_bytes_max();
        if bytes <= max {
            return Ok(());
        }
        budget.0.refused.fetch_add(1, Relaxed);
        Err(Error::TooLarge { bytes, max })
    }

    pub(super) fn purpose(&self) -> Purpose {
        self.entry.purpose
    }

    /// Waits in the queue, and meanwhile looks for stalled connections.
    pub(super) async fn wait(&mut self, bytes: usize, deadline: Instant) -> Result<(), Error> {
        let Some(change) = self.change(bytes) else {
            return Ok(());
        };
        let (grant, mut granted) = oneshot::channel();
        let ticket = self.ledger().enqueue(change, grant, Instant::now());
        let queued = Queued {
            charge: self,
            ticket,
            wanted: change.to,
        };

        let mut now = Instant::now();
        while queued.charge.ledger().keeps_waiting(ticket, deadline, now) {
            let check = deadline.min(now + SWEEP_EVERY);
            if timeout_at(check, &mut granted).await.is_ok() {
                break;
            }
            now = Instant::now();
            // After a pause of this process, every connection would seem to have stalled.
            if now < check + LATE_MAX {
                queued.charge.ledger().evict_stalled(now);
            }
        }
        // This leaves the queue, and takes over the bytes if they were granted.
        drop(queued);

        if self.bytes() == bytes {
            return Ok(());
        }
        Err(self.refuse(bytes))
    }

    pub(super) fn refuse(&self, bytes: usize) -> Error {
        let refused = self.account.budget().0.refused.fetch_add(1, Relaxed) + 1;
        let budget = self.ledger().size();
        // Ever more rarely, so that a flood does not fill the log.
        if refused.is_power_of_two() {
            tracing::warn!(refused, budget, "memory budget is full");
        }
        Error::OutOfMemory { bytes, budget }
    }

    /// Returns `None` if the ledger would stay as it is.
    fn change(&self, bytes: usize) -> Option<Change> {
        let bytes = if self.account.is_limited() { bytes } else { 0 };
        (bytes != self.entry.bytes).then(|| Change {
            account: self.account.id(),
            from: self.entry,
            to: self.entry.resized(bytes),
        })
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.account.budget().0.ledger.lock()
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// A timer that ends later than this shows that the process did not run.
const LATE_MAX: Duration = Duration::from_millis(500);

/// A place in the queue. Dropping it leaves the queue, or takes over what was granted.
struct Queued<'a> {
    charge: &'a mut Charge,
    ticket: Ticket,
    wanted: Entry,
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let was_waiting = self.charge.ledger().dequeue(self.ticket, Instant::now());
        if !was_waiting {
            self.charge.entry = self.wanted;
        }
    }
}

struct Charged {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
