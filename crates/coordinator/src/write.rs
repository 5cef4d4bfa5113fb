//! Writes of clients. One node *coordinates* each: it issues the write's *dot*, the unique name of
//! the new value, stores the value, and sends it to the other replicas.
//!
//! An *owner* (replica) of the key coordinates the write itself ([`own`], [`apply`]). Any other
//! node, or an owner that has no free space, [forwards](forward) it: each node that issues a dot
//! enlarges the key's vector clock.
//!
//! Invariant: a write gets no dot after its deadline, or after a pause of this process. Its sender
//! may have retried it elsewhere by then, and the late attempt could bring back a value that was
//! since replaced or deleted.
//!
//! `planted::is` switches on a deliberate bug, which tests must find.

mod apply;
pub(crate) mod forward;
mod own;

use std::sync::Arc;

use dynamokv_replication::batch::{self, Progress};
use dynamokv_ring::NodeId;
use dynamokv_storage::planted;
use futures_util::{Stream, StreamExt};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use self::own::OwnWrites;
use crate::{
    Answer, AnswerKind, Coordinator, Error, Forwarded, HintSink, Membership, PutReply, PutRequest,
    Refusal, ReplicaTransport, RunPeriod, WriteOptions,
};

/// A write that was admitted.
struct AdmittedWrite {
    permit: OwnedSemaphorePermit,
    time: TimeLimits,
    write_options: WriteOptions,
}

#[derive(Clone, Copy)]
struct TimeLimits {
    /// When the write must be answered.
    deadline: Instant,
    /// The write must begin before this time, after which the client may have given up. Earlier
    /// than `deadline` by the time for which the request may have waited unread while the process
    /// was paused.
    begin_before: Instant,
    /// The period in which the write arrived. It must not begin in a later one, after a pause.
    period: Option<RunPeriod>,
}

impl<M: Membership, T: ReplicaTransport, H: HintSink> Coordinator<M, T, H> {
    /// Writes or deletes a key. Answers when W replicas have a durable copy, and continues with the
    /// rest in the background.
    ///
    /// # Errors
    /// Each [`Error`] says whether the write was applied, was not applied, or may have been.
    pub async fn put(&self, request: PutRequest) -> Result<PutReply, Error> {
        self.write(request, WriteOptions::default()).await
    }

    /// As [`put`](Self::put), with further options.
    ///
    /// # Errors
    /// As those of [`put`](Self::put).
    pub async fn write(
        &self,
        request: PutRequest,
        write_options: WriteOptions,
    ) -> Result<PutReply, Error> {
        batch::only(self.write_all([(request, write_options)].into_iter())).await
    }

    /// Carries out several [`write`](Self::write)s as one batch. Those that this node coordinates
    /// are applied here at the call and in order, and share one sync and one list of requests for
    /// each other node. Returns the results as they come, each with the index of its request.
    pub fn write_all(
        &self,
        writes: impl ExactSizeIterator<Item = (PutRequest, WriteOptions)>,
    ) -> impl Stream<Item = (usize, Result<PutReply, Error>)> + Send + Unpin {
        let mut own = OwnWrites::begin(self, writes.len());
        let mut others = Vec::new();

        for (index, (request, write_options)) in writes.enumerate() {
            match own.apply_if_owner(index, &request, write_options) {
                Ok(None) => {}
                Ok(Some(admitted)) => {
                    let forwarded = self.forward(Arc::clone(own.view()), request, admitted);
                    others.push(Progress::alone(index, forwarded));
                }
                Err(error) => others.push(Progress::Done((index, Err(error)))),
            }
        }

        batch::complete(others, own.run().map(Progress::Done))
    }

    /// The error of a write that `node` may have begun.
    fn unknown(&self, request: &PutRequest, node: NodeId, reason: &impl ToString) -> Error {
        let kind = AnswerKind::Failed(reason.to_string());
        let view = self.shared.membership.view();
        Error::Unknown {
            needed: self.copies_needed(&view, request),
            answers: vec![Answer { node, kind }],
        }
    }

    /// Coordinates a write that another node forwarded, because this node is a replica of the key.
    ///
    /// # Errors
    /// As those of [`put`](Self::put). [`Error::Refused`] if this node is no replica; nothing was
    /// done then.
    pub async fn put_forwarded(&self, request: Forwarded) -> Result<PutReply, Error> {
        self.write_forwarded(request, WriteOptions::default()).await
    }

    /// As [`put_forwarded`](Self::put_forwarded), with the options of the write.
    ///
    /// # Errors
    /// As those of [`put_forwarded`](Self::put_forwarded).
    pub async fn write_forwarded(
        &self,
        request: Forwarded,
        write_options: WriteOptions,
    ) -> Result<PutReply, Error> {
        // The fence, which tells what the sender knows of the ring, is checked before the request:
        // if the views differ, this node could reject for good what is valid, such as W after N has
        // changed.
        let own = OwnWrites::begin(self, 1);
        let view = own.view();
        view.fence.admit(&request.fence, view.required)?;
        if !view.takes_writes(view.me, request.put.key.token()) {
            return Err(Refusal::NotOwner.into());
        }

        let admitted = own.admit(&request.put, write_options)?;
        own.run_one(&request.put, admitted).await
    }

    /// Checks that the sender still waits for this attempt, as far as this node can know.
    fn check_in_time(&self, time: &TimeLimits, write_options: WriteOptions) -> Result<(), Error> {
        let pauses = self.shared.pauses.as_ref().zip(time.period);
        let was_paused = pauses.is_some_and(|(pauses, period)| !pauses.is_current(period));
        if was_paused || Instant::now() >= time.begin_before {
            return Err(Error::TooLate);
        }
        self.check_deadline(write_options.deadline_ms)
    }

    /// Checks the [deadline](WriteOptions::deadline_ms) of a write, as the write does before it
    /// begins.
    ///
    /// # Errors
    /// [`Error::DeadlinePassed`].
    pub fn check_deadline(&self, deadline_ms: Option<u64>) -> Result<(), Error> {
        let Some(deadline_ms) = deadline_ms else {
            return Ok(());
        };

        let clock_ms = (self.shared.wall_clock)();
        if clock_ms >= deadline_ms && !planted::is("deadline-ignored") {
            return Err(Error::DeadlinePassed { clock_ms });
        }
        Ok(())
    }
}
