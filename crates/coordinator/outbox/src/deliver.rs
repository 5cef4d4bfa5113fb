//! Delivery in one call, for programs that block while they send. It is a loop over `Outbox::poll`,
//! which hands out a batch of messages, and `Outbox::settle`, which deletes the accepted ones.

use std::time::Instant;

use crate::{Error, Message, Order, Outbox, Store};

/// Result of one call of [`Outbox::deliver`] or [`Outbox::deliver_due`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Report<E> {
    /// The number of messages that were accepted.
    pub delivered: usize,
    /// The messages that were refused, and still wait.
    pub failures: Vec<Failure<E>>,
    /// The number of messages that wait after the call, whatever the reason.
    pub waiting: usize,
}

/// A message that could not be sent.
#[derive(Debug)]
#[non_exhaustive]
pub struct Failure<E> {
    /// The receiver of the message.
    pub receiver: String,
    /// The id of the message.
    pub id: u64,
    /// The error that the caller's function returned.
    pub error: E,
}

impl<M, S: Store<M>> Outbox<M, S> {
    /// Calls `send` with the waiting messages of all reachable receivers, and deletes those for
    /// which it returns `Ok`. With [`Order::InOrder`], a receiver's first failure ends its turn.
    ///
    /// Each call tries again whatever failed before, so the caller sets the pace. Only
    /// [`Config::messages_per_second`](crate::Config::messages_per_second), if set, ends it early.
    /// `send` may use the outbox.
    ///
    /// Fails with the first error of the store, after it has served the other receivers.
    pub fn deliver<E>(
        &self,
        now: Instant,
        send: impl FnMut(&str, &Message<M>) -> Result<(), E>,
    ) -> Result<Report<E>, Error> {
        for receiver in self.receivers() {
            self.retry_now(&receiver);
        }
        self.deliver_due(now, send)
    }

    /// Delivers as [`deliver`](Self::deliver) does, but leaves out the receivers that back off. It
    /// suits a loop that runs after each push and at [`next_wakeup`](Self::next_wakeup).
    pub fn deliver_due<E>(
        &self,
        now: Instant,
        mut send: impl FnMut(&str, &Message<M>) -> Result<(), E>,
    ) -> Result<Report<E>, Error> {
        let mut report = Report {
            delivered: 0,
            failures: Vec::new(),
            waiting: 0,
        };

        let mut first_error = None;
        while let Some(polled) = self.poll(now).transpose() {
            let settled = polled.and_then(|batch| {
                let mut accepted = Vec::new();
                for message in batch.messages() {
                    let sent = send(batch.receiver(), message);
                    accepted.push(sent.is_ok());
                    let Err(error) = sent else {
                        report.delivered += 1;
                        continue;
                    };

                    let receiver = batch.receiver().to_owned();
                    let id = message.id;
                    report.failures.push(Failure {
                        receiver,
                        id,
                        error,
                    });
                    if self.config.order == Order::InOrder {
                        break;
                    }
                }
                self.settle(batch, &accepted, now)
            });
            first_error = first_error.or(settled.err());
        }

        report.waiting = self.len();
        first_error.map_or(Ok(report), Err)
    }
}
