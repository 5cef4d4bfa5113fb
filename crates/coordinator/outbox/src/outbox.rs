//! `Outbox`: keeps messages until their receivers accept them. The `Store` has the messages, and
//! `Queues` has their ids and decides which receiver is due. One lock covers both.
//!
//! `poll` hands out a batch with a *lease*, the exclusive claim on its receiver. To *settle* the
//! batch is to report which messages were accepted. A *pass* is one sweep over a receiver's
//! messages, kept as the range of ids that it has yet to offer.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use crate::batch::{Dropped, Lease};
use crate::lock::lock;
use crate::queues::{ALL, Pass, Queues};
use crate::{Batch, Config, Error, MemoryStore, Message, Order, Store};

/// Messages of type `M` that wait in the store `S` until their receivers accept them.
///
/// A blocking program calls [`push`](Self::push) and [`deliver_due`](Self::deliver_due). Any other
/// calls [`poll`](Self::poll) until it returns `None`, sends each batch, [`settle`](Self::settle)s
/// it, and sleeps until [`next_wakeup`](Self::next_wakeup) or its next push or `settle`.
///
/// Threads can share an outbox. Calls take turns, so each may wait for the store; no call holds up
/// the others while a message is being sent.
pub struct Outbox<M, S = MemoryStore<M>> {
    state: Mutex<State<S>>,
    dropped: Dropped,
    pub(crate) config: Config,
    message: PhantomData<fn(M) -> M>,
}

struct State<S> {
    store: S,
    queues: Queues,
    last_id: u64,
}

impl<M: Clone + Send> Outbox<M> {
    /// Creates an empty outbox in memory, with the default [`Config`].
    pub fn in_memory() -> Self {
        let config = Config::default();
        let state = State {
            store: MemoryStore::new(),
            queues: Queues::new(config.clone()),
            last_id: 0,
        };
        Self::new(state, config)
    }
}

impl<M, S: Store<M>> Outbox<M, S> {
    /// Opens an outbox with the messages of `store`, which are all due. They are kept even if they
    /// exceed the limits. O(messages).
    pub fn open(mut store: S, config: Config) -> Result<Self, Error> {
        let mut queues = Queues::new(config.clone());
        let last_id = store.load(&mut |receiver, id| queues.insert(receiver, id))?;
        Ok(Self::new(
            State {
                store,
                queues,
                last_id,
            },
            config,
        ))
    }

    fn new(state: State<S>, config: Config) -> Self {
        Self {
            state: Mutex::new(state),
            dropped: Dropped::default(),
            config,
            message: PhantomData,
        }
    }

    /// Adds a message for `receiver` and returns its id. The message is durable on return, at the
    /// cost of one sync.
    ///
    /// Fails with [`Error::Full`] at a limit. After a failure of the disk the message may yet be
    /// found at the next start.
    pub fn push(&self, receiver: &str, message: M) -> Result<u64, Error> {
        Ok(self.push_all([(receiver, message)])?.start)
    }

    /// Adds pairs of receiver and message as [`push`](Self::push) does, but all or none, and with
    /// one sync. Returns their ids.
    pub fn push_all(
        &self,
        messages: impl IntoIterator<Item = (impl AsRef<str>, M)>,
    ) -> Result<Range<u64>, Error> {
        // The messages are collected before locking: an iterator that uses this outbox would
        // deadlock.
        let (receivers, bodies): (Vec<String>, Vec<M>) = messages
            .into_iter()
            .map(|(receiver, body)| (receiver.as_ref().to_owned(), body))
            .unzip();

        let mut state = lock(&self.state);
        state
            .queues
            .check_room(receivers.iter().map(String::as_str))?;

        let first = state.last_id + 1;
        // A failed append may have stored the messages, so their ids are spent in any case.
        state.last_id += bodies.len() as u64;
        let ids = first..state.last_id + 1;
        if !ids.is_empty() {
            let messages = ids
                .clone()
                .zip(bodies)
                .map(|(id, body)| Message::new(id, body));
            state
                .store
                .append(receivers.iter().cloned().zip(messages).collect())?;
        }

        for (receiver, id) in receivers.iter().zip(ids.clone()) {
            state.queues.insert(receiver, id);
        }
        Ok(ids)
    }

    /// Returns the next batch that is due, or `None`. Receivers take turns. O(receivers) at worst.
    ///
    /// If the store cannot read a batch, that counts as a refusal by its receiver, and the next
    /// call serves the others.
    pub fn poll(&self, now: Instant) -> Result<Option<Batch<M>>, Error> {
        let mut state = self.state_at(now);
        let Some((receiver, pass)) = state.queues.poll(now) else {
            return Ok(None);
        };
        // The lease is made before the read, so that its drop frees the receiver if the store
        // panics.
        let lease = Lease::new(receiver, &self.dropped);
        match self.read(&mut state, &lease.receiver, pass.clone()) {
            Ok((messages, rest)) => Ok(Some(Batch {
                lease,
                messages,
                rest,
            })),
            Err(error) => {
                let receiver = lease.end();
                match error {
                    // This counts as a refusal of that one message, so that the later ones can pass
                    // it if the order allows.
                    Error::Undecodable { id, .. } if pass.contains(&id) => {
                        state
                            .queues
                            .on_answered(&receiver, 0, 1, id + 1..pass.end, now);
                    }
                    _ => state.queues.on_failed(&receiver, now),
                }
                Err(error)
            }
        }
    }

    /// Deletes the messages of `batch` that were `accepted`, with one sync. The others are offered
    /// again after a back-off.
    ///
    /// `accepted` has an answer for each message, and a missing one is a refusal. With
    /// [`Order::InOrder`], all answers after the first refusal are refusals too.
    ///
    /// If the store fails, the accepted messages wait no longer, but may come again after a
    /// restart.
    pub fn settle(&self, batch: Batch<M>, accepted: &[bool], now: Instant) -> Result<(), Error> {
        if !batch.lease.reports_to(&self.dropped) {
            return Err(Error::ForeignBatch);
        }
        let answers = batch.messages.iter().zip(accepted);
        let released: Vec<u64> = answers
            .take_while(|(_, accepted)| **accepted || self.config.order == Order::Unordered)
            .filter_map(|(message, accepted)| accepted.then_some(message.id))
            .collect();
        let left = batch.messages.len() - released.len();

        let mut state = lock(&self.state);
        let receiver = batch.lease.end();
        state.queues.remove(&receiver, &released);
        state
            .queues
            .on_answered(&receiver, released.len(), left, batch.rest, now);
        if released.is_empty() {
            return Ok(());
        }
        state.store.remove(&receiver, &released)
    }

    /// When to [`poll`](Self::poll) next, unless a push or an answer comes before. O(receivers).
    ///
    /// Returns `None` if no message waits for a reachable receiver. While a batch is under way it
    /// is at most 1 s away, so that the drop of that batch is noticed.
    pub fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        self.state_at(now).queues.next_wakeup(now)
    }

    /// Ends the back-off of `receiver`.
    pub fn retry_now(&self, receiver: &str) {
        let mut state = lock(&self.state);
        let mut dropped = lock(&self.dropped);
        // The back-off of a dropped batch has not begun yet, and must not begin later.
        if let Some(receiver) = dropped.extract_if(.., |each| each == receiver).next() {
            state.queues.on_cancelled(&receiver);
        }
        state.queues.retry_now(receiver);
    }

    /// Sets whether `receiver` gets batches. All receivers are reachable after a start. The
    /// messages of one that becomes reachable again are due at once.
    pub fn set_reachable(&self, receiver: &str, is_reachable: bool) {
        let came_back = lock(&self.state)
            .queues
            .set_reachable(receiver, is_reachable);
        if came_back {
            self.retry_now(receiver);
        }
    }

    /// The number of waiting messages, with those that are under way.
    pub fn len(&self) -> usize {
        lock(&self.state).queues.total()
    }

    /// Returns whether no message waits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of messages that wait for `receiver`.
    pub fn len_for(&self, receiver: &str) -> usize {
        lock(&self.state).queues.len(receiver)
    }

    /// The receivers for which messages wait, sorted.
    pub fn receivers(&self) -> Vec<String> {
        lock(&self.state).queues.receivers()
    }

    /// Calls `visit` with each waiting message and its receiver, by receiver and then by id. Stops
    /// at the first message that cannot be read.
    ///
    /// `visit` may use the outbox. Messages that are pushed meanwhile are left out.
    pub fn for_each(&self, mut visit: impl FnMut(&str, &Message<M>)) -> Result<(), Error> {
        let end = lock(&self.state).last_id + 1;
        for receiver in self.receivers() {
            let mut pass = 0..end;
            while !pass.is_empty() {
                let (messages, rest) = self.read(&mut lock(&self.state), &receiver, pass)?;
                messages
                    .iter()
                    .for_each(|message| visit(&receiver, message));
                pass = rest;
            }
        }
        Ok(())
    }

    /// Deletes a message without delivering it, and ends the back-off of its receiver. Returns
    /// whether the message was waiting. A batch that is under way keeps its copy.
    pub fn discard(&self, receiver: &str, id: u64) -> Result<bool, Error> {
        Ok(self.discard_within(receiver, id..id.saturating_add(1))? > 0)
    }

    /// Deletes all messages of `receiver` without delivering them. Returns their number.
    pub fn discard_all(&self, receiver: &str) -> Result<usize, Error> {
        self.discard_within(receiver, ALL)
    }

    /// Deletes messages that later ones have made needless, with one sync. The back-off of
    /// `receiver` goes on. A batch that is under way keeps its copies.
    pub fn withdraw(&self, receiver: &str, mut ids: Vec<u64>) -> Result<(), Error> {
        if ids.is_empty() {
            return Ok(());
        }
        ids.sort_unstable();

        let mut state = lock(&self.state);
        state.store.remove(receiver, &ids)?;
        state.queues.remove(receiver, &ids);
        Ok(())
    }

    /// Closes the outbox and returns its store.
    pub fn into_store(self) -> S {
        let state = self.state.into_inner();
        state.unwrap_or_else(PoisonError::into_inner).store
    }

    fn discard_within(&self, receiver: &str, range: Pass) -> Result<usize, Error> {
        let mut state = lock(&self.state);
        let ids: Vec<u64> = state.queues.ids(receiver, range).collect();
        if !ids.is_empty() {
            state.store.remove(receiver, &ids)?;
            state.queues.remove(receiver, &ids);
            drop(state);
            self.retry_now(receiver);
        }
        Ok(ids.len())
    }

    /// Locks the state, and counts the batches that were dropped as failures at `now`.
    fn state_at(&self, now: Instant) -> MutexGuard<'_, State<S>> {
        let mut state = lock(&self.state);
        for receiver in lock(&self.dropped).drain(..) {
            state.queues.on_failed(&receiver, now);
        }
        state
    }

    /// Reads the first messages of `pass`, and returns them with the rest of it.
    fn read(
        &self,
        state: &mut State<S>,
        receiver: &str,
        pass: Pass,
    ) -> Result<(Vec<Message<M>>, Pass), Error> {
        let ids = state.queues.page(receiver, pass.clone());
        let Some(&first) = ids.first() else {
            return Ok((Vec::new(), pass.end..pass.end));
        };
        let messages = state
            .store
            .read(receiver, &ids, self.config.batch_bytes.get())?;
        // A faulty store must not get a message to the wrong receiver, or out of its turn.
        let read: Vec<u64> = messages.iter().map(|message| message.id).collect();
        match read.last() {
            Some(last) if ids.starts_with(&read) => Ok((messages, last + 1..pass.end)),
            _ => Err(Error::store(format!(
                "a read of the messages from {first} on returned the ids {read:?}; \
                 test the store with `check_store`"
            ))),
        }
    }
}

impl<M, S> fmt::Debug for Outbox<M, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outbox")
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}
