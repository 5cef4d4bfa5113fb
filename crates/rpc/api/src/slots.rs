//! Generates the idempotency keys of a client, each of which names a slot and a rising number.
//!
//! A caller uses one *slot* for each write that it has in progress, and reuses it with the next
//! number once the outcome is known. That bounds what a linearizable key must remember of the
//! caller.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

const PREFIX: &str = "@slot/";

/// Hands out the idempotency keys of one caller.
///
/// A linearizable key remembers the last answer of each slot. So a caller that uses a slot again
/// takes as much of that memory as it has writes in progress, however many it sends.
///
/// ```
/// use dynamokv_api::{Slots, Ticket};
///
/// let slots = Slots::new(0xa0);
/// let ticket = slots.take();
/// assert_eq!(ticket.key(), "@slot/a1/1");
/// slots.give_back(ticket);
/// let (second, third) = (slots.take(), slots.take());
/// assert_eq!([second.key(), third.key()], ["@slot/a1/2", "@slot/a2/1"]);
/// assert_eq!(Ticket::parse(b"@slot/a1/2"), Some((&b"a1"[..], 2)));
/// ```
#[derive(Debug)]
pub struct Slots(Mutex<Pool>);

#[derive(Debug)]
struct Pool {
    last_name: u64,
    free: Vec<Ticket>,
}

/// A slot with the number of one write. If it is dropped, the slot is not used again, so the caller
/// can still retry the write, or ask for its outcome.
#[derive(Debug)]
pub struct Ticket {
    name: u64,
    number: u64,
}

impl Slots {
    /// Creates slots whose names follow `random`, which must differ for each caller and start.
    pub fn new(random: u64) -> Self {
        Self(Mutex::new(Pool {
            last_name: random,
            free: Vec::new(),
        }))
    }

    /// Takes the slot that was given back last, or else a new one.
    pub fn take(&self) -> Ticket {
        let mut pool = self.pool();
        pool.free.pop().unwrap_or_else(|| {
            pool.last_name = pool.last_name.wrapping_add(1);
            let name = pool.last_name;
            Ticket { name, number: 1 }
        })
    }

    /// Frees the slot of a write whose outcome is known.
    pub fn give_back(&self, mut ticket: Ticket) {
        ticket.number += 1;
        self.pool().free.push(ticket);
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        // No change of the pool is left half done.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ticket {
    /// The idempotency key: `@slot/NAME/NUMBER`.
    pub fn key(&self) -> Bytes {
        format!("{PREFIX}{:x}/{}", self.name, self.number).into()
    }

    /// Returns whether a caller has chosen an idempotency key itself. It may then send the write
    /// again at any time, as a first attempt.
    pub fn is_named(key: &[u8]) -> bool {
        !key.is_empty() && Self::parse(key).is_none()
    }

    /// Returns name and number; `None` for a plain idempotency key.
    pub fn parse(key: &[u8]) -> Option<(&[u8], u64)> {
        let rest = key.strip_prefix(PREFIX.as_bytes())?;
        let (name, number) = rest.split_at(rest.iter().rposition(|byte| *byte == b'/')?);
        Some((name, str::from_utf8(&number[1..]).ok()?.parse().ok()?))
    }
}
