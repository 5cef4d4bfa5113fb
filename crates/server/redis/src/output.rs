//! Queues the encoded replies of a Redis connection until its socket takes them. A *charge* is a
//! reservation in the memory budget of the process, made through the connection's *account*.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use dynamokv_serve::Account;

/// Smaller replies share a chunk.
const CHUNK_BYTES: usize = 32 << 10;

/// A queue of bytes. Each chunk counts against the memory budget, and is freed when it is sent.
pub(crate) struct Output {
    account: Account,
    chunks: VecDeque<Bytes>,
    /// The chunk that is being filled, behind the others.
    open: Vec<u8>,
    len: usize,
}

impl Output {
    pub(crate) fn new(account: Account) -> Self {
        Self {
            account,
            chunks: VecDeque::new(),
            open: Vec::new(),
            len: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns whether it holds memory of the budget.
    pub(crate) fn is_charged(&self) -> bool {
        !self.chunks.is_empty() && self.account.is_limited()
    }

    /// Returns whether it must shrink before a further reply is made.
    pub(crate) fn exceeds_budget(&self) -> bool {
        self.is_charged() && self.account.budget().is_overdrawn()
    }

    pub(crate) fn push(&mut self, reply: &Bytes) {
        self.len += reply.len();
        if self.open.len() + reply.len() > CHUNK_BYTES && !self.open.is_empty() {
            self.push_chunk(Bytes::copy_from_slice(&self.open));
            self.open.clear();
        }

        // Small replies are copied together, so that one write sends many.
        if reply.len() <= CHUNK_BYTES {
            self.open.extend_from_slice(reply);
        } else if reply.is_unique() {
            self.push_chunk(reply.clone());
        } else {
            // A slice would keep the whole answer of the store, and its charge.
            self.push_chunk(Bytes::copy_from_slice(reply));
        }
    }

    /// The bytes to send next.
    pub(crate) fn front(&self) -> &[u8] {
        self.chunks.front().map_or(&self.open, |chunk| chunk)
    }

    /// Removes so many bytes of the [`front`](Self::front).
    pub(crate) fn advance(&mut self, sent: usize) {
        self.len -= sent;
        match self.chunks.front_mut() {
            Some(chunk) if sent < chunk.len() => chunk.advance(sent),
            Some(_) => drop(self.chunks.pop_front()),
            None => drop(self.open.drain(..sent)),
        }
    }

    fn push_chunk(&mut self, chunk: Bytes) {
        // `unsent` charges the chunk to the account until it is dropped.
        self.chunks.push_back(self.account.unsent(chunk));
    }
}
