//! `Batch`: the messages that `Outbox::poll` hands out for one receiver. The caller sends them, and
//! then *settles* the batch: it reports which were accepted.
//!
//! A batch holds a *lease*, the exclusive claim on its receiver. A *pass* is one sweep over the
//! waiting messages of a receiver, batch by batch.

use std::sync::{Arc, Mutex};

use crate::Message;
use crate::lock::lock;
use crate::queues::Pass;

/// Receivers whose batches were dropped. The list has a lock of its own, so that a drop never waits
/// for the disk.
pub(crate) type Dropped = Arc<Mutex<Vec<String>>>;

/// Messages for one receiver, which gets no other batch while this one exists.
///
/// Send them, then call [`Outbox::settle`](crate::Outbox::settle). Dropping the batch counts as a
/// failure of the receiver: the messages are offered again after a back-off.
#[derive(Debug)]
#[must_use = "a batch that is not settled is offered again"]
pub struct Batch<M> {
    pub(crate) lease: Lease,
    pub(crate) messages: Vec<Message<M>>,
    /// The ids of the pass after those of this batch.
    pub(crate) rest: Pass,
}

impl<M> Batch<M> {
    /// The receiver of all these messages.
    pub fn receiver(&self) -> &str {
        &self.lease.receiver
    }

    /// The messages, oldest first. There is at least one.
    pub fn messages(&self) -> &[Message<M>] {
        &self.messages
    }
}

/// The claim on a receiver. It reports its own drop, unless it was ended.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) receiver: String,
    dropped: Option<Dropped>,
}

impl Lease {
    pub(crate) fn new(receiver: String, dropped: &Dropped) -> Self {
        Self {
            receiver,
            dropped: Some(Arc::clone(dropped)),
        }
    }

    /// Returns whether the lease is from the outbox that has this list.
    pub(crate) fn reports_to(&self, dropped: &Dropped) -> bool {
        self.dropped
            .as_ref()
            .is_some_and(|own| Arc::ptr_eq(own, dropped))
    }

    /// Ends the claim, and returns the receiver.
    pub(crate) fn end(mut self) -> String {
        self.dropped = None;
        std::mem::take(&mut self.receiver)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some(dropped) = &self.dropped {
            lock(dropped).push(std::mem::take(&mut self.receiver));
        }
    }
}
