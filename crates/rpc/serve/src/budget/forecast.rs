//! Predicts the size of a reply, so that a request can reserve memory for it in the budget before
//! the store is asked.
//!
//! If each read reserved the largest value, few could run at once. So a table has the last size of
//! the keys in use, and only the others reserve that much. The table is indexed by a *subject*: the
//! hash of a key, and of whatever else decides the size of the reply. A *program* is an encoded
//! list of Redis commands that a node runs on one key.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use bytes::Bytes;
use dynamokv_api::crdt::{self, Crdt, Kind};
use dynamokv_api::{Action, Mutation, Operation, Put, Request};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Purpose;
use super::ledger::SMALL_BYTES;

/// The unit of sizes. A smaller reply reserves nothing: its request's memory covers it.
pub(super) const KIB: usize = 1 << 10;
/// The table takes 1/128 of the memory limit, and at most 32 MiB.
const LIMIT_BYTES_PER_SLOT: usize = 512;
const SLOTS_MAX: usize = 8 << 20;
/// A page of items ends with the first one beyond this size.
const PAGE_BYTES: usize = 1 << 20;
/// No reply is expected to be larger. A slot has 16 bits for the size.
const BYTES_MAX: usize = u16::MAX as usize * KIB;

/// What limits the size of replies.
#[derive(Debug, Clone, Copy)]
pub struct ReplyBounds {
    value_bytes_max: usize,
    copies: fn(&Bytes) -> Option<usize>,
}

impl ReplyBounds {
    /// Creates the bounds. `copies` returns how often the reply to an encoded program can contain
    /// the value of its key, or `None` if that value does not limit the reply.
    pub fn new(value_bytes_max: usize, copies: fn(&Bytes) -> Option<usize>) -> Self {
        Self {
            value_bytes_max,
            copies,
        }
    }
}

/// The memory that a request reserves before it starts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Estimate {
    pub(super) purpose: Purpose,
    pub(super) bytes: usize,
    /// The hash under which the real size is to be recorded.
    pub(super) subject: Option<u64>,
}

pub(super) struct Forecast {
    bounds: ReplyBounds,
    seed: u64,
    /// A direct-mapped cache. A slot has 16 bits of a hash, and a size in KiB.
    slots: Box<[AtomicU32]>,
}

impl Forecast {
    pub(super) fn new(memory_limit: usize, bounds: ReplyBounds) -> Self {
        let slots = (memory_limit / LIMIT_BYTES_PER_SLOT).clamp(1, SLOTS_MAX);
        Self {
            bounds,
            seed: RandomState::new().hash_one(0),
            slots: (0..slots).map(|_| AtomicU32::new(0)).collect(),
        }
    }

    pub(super) fn value_bytes_max(&self) -> usize {
        self.bounds.value_bytes_max
    }

    pub(super) fn note_size(&self, keyspace: &str, key: &[u8], sort: Option<&[u8]>, bytes: usize) {
        self.record(self.hash(keyspace, key, sort), bytes);
    }

    /// Returns what a request must reserve, and notes a large value that it writes.
    pub(super) fn estimate(&self, request: &Request) -> Estimate {
        let key = self.hash(request.keyspace(), &request.key, request.sort.as_deref());
        let nothing = || self.of_value(Some(0), None);

        match &request.operation {
            // No value has an empty key. Such a request is about the node or the keyspace.
            Operation::Get(_) | Operation::Mutation(_) | Operation::Write(_)
                if request.key.is_empty() =>
            {
                nothing()
            }
            Operation::Get(get) if !get.program.is_empty() => self.of_program(key, &get.program),
            // With `after`, it reads a further page of a large key, which the last arm handles.
            Operation::Get(get) if get.after.is_empty() => self.of_value(self.size(key), Some(key)),
            Operation::Mutation(mutation) => self.of_mutation(key, mutation),
            Operation::Write(write) => match write.clone().try_into() {
                Ok(mutation) => self.of_mutation(key, &mutation),
                Err(_) => nothing(),
            },
            Operation::Crdt(crdt) => self.of_crdt(key, crdt),
            // A reservation would last for the whole wait.
            Operation::Watch(_) => nothing(),
            _ => self.of_page(key),
        }
    }

    fn of_crdt(&self, key: u64, crdt: &Crdt) -> Estimate {
        let of_write = |written: usize| {
            // A large write is copied on its way, as in `of_mutation`.
            let bytes = if written > SMALL_BYTES {
                2 * written
            } else {
                0
            };
            self.of_value(Some(bytes), None)
        };
        let mut estimate = match &crdt.action {
            crdt::Action::Get(names) if crdt.kind == Some(Kind::Map) || crdt.accepts_string => {
                let subject = names
                    .iter()
                    .fold(key, |seed, name| xxh3_64_with_seed(name, seed));
                self.of_value(self.size(subject), Some(subject))
            }
            crdt::Action::Put { entries, .. } => {
                of_write(entries.iter().map(|entry| entry.bytes.len()).sum())
            }
            crdt::Action::Set { bytes, .. } => of_write(bytes.len()),
            crdt::Action::Get(_) | crdt::Action::Add { .. } | crdt::Action::Remove(_) => {
                self.of_value(Some(0), None)
            }
            _ => self.of_page(key),
        };

        if crdt.action.method().is_write() {
            estimate.purpose = Purpose::Reply;
        }
        estimate
    }

    fn of_mutation(&self, key: u64, mutation: &Mutation) -> Estimate {
        let mut estimate = match &mutation.action {
            Action::Program(program) => self.of_program(key, program),
            _ if mutation.return_values => self.of_value(self.size(key), None),
            // The old value is loaded, although it is not returned.
            _ => self.of_value(self.size(key).or(Some(0)), None),
        };
        // A write never counts as a `Read` of unknown size, since its reply cannot be dropped and
        // fetched again.
        estimate.purpose = Purpose::Reply;

        let written = match &mutation.action {
            Action::Put(Put { value, .. }) | Action::Program(value) => value.len(),
            _ => 0,
        };
        if written > SMALL_BYTES {
            // The new record has the old values too, and is copied to the log and to each replica.
            estimate.bytes = 2 * (estimate.bytes + written);
            self.record(key, written.max(self.size(key).unwrap_or(0)));
        }
        estimate
    }

    pub(super) fn record(&self, hash: u64, bytes: usize) {
        let kib = match bytes {
            ..KIB => 0,
            _ => bytes.min(BYTES_MAX).div_ceil(KIB),
        };
        self.slot(hash).store(tag(hash) << 16 | kib as u32, Relaxed);
    }

    /// Reserves the `known` size as a reply, or else the largest value as a read of unknown size.
    fn of_value(&self, known: Option<usize>, subject: Option<u64>) -> Estimate {
        Estimate {
            purpose: known.map_or(Purpose::Read, |_| Purpose::Reply),
            bytes: known.unwrap_or(self.value_bytes_max()),
            subject,
        }
    }

    /// Reserves two full pages, since a page is merged from those of two replicas. The size of the
    /// last page predicts nothing, and only chooses the queue: after a large page, the request
    /// waits among the large replies, where it does not delay the reads of small callers.
    fn of_page(&self, key: u64) -> Estimate {
        let subject = xxh3_64_with_seed(b"page", key);
        let last = self.size(subject).filter(|bytes| *bytes > PAGE_BYTES / 2);
        Estimate {
            bytes: 2 * (PAGE_BYTES + self.value_bytes_max()),
            ..self.of_value(last, Some(subject))
        }
    }

    /// Estimates a program. It loads the whole value, however little of it it returns.
    fn of_program(&self, key: u64, program: &Bytes) -> Estimate {
        let value = self.size(key);
        let subject = xxh3_64_with_seed(program, key);
        if let Some(reply) = self.size(subject) {
            return self.of_value(value.max(Some(reply)), Some(subject));
        }

        // Without an earlier reply, the size follows from how often the reply can contain the
        // value.
        let known = match (self.bounds.copies)(program) {
            None => None,
            Some(0) => return self.of_value(value.or(Some(0)), None),
            Some(1) => value,
            Some(copies) => {
                let each = value.unwrap_or(self.value_bytes_max()).max(KIB);
                Some(each.saturating_mul(copies).min(BYTES_MAX))
            }
        };
        self.of_value(known, Some(subject))
    }

    fn size(&self, hash: u64) -> Option<usize> {
        let slot = self.slot(hash).load(Relaxed);
        (slot >> 16 == tag(hash)).then(|| usize::from(slot as u16) * KIB)
    }

    fn slot(&self, hash: u64) -> &AtomicU32 {
        &self.slots[hash as u32 as usize % self.slots.len()]
    }

    fn hash(&self, keyspace: &str, key: &[u8], sort: Option<&[u8]>) -> u64 {
        let parts = [keyspace.as_bytes(), key].into_iter().chain(sort);
        parts.fold(self.seed, |seed, part| xxh3_64_with_seed(part, seed))
    }
}

/// Returns the 16 bits of a hash that its slot stores. Never 0, which marks an empty slot.
fn tag(hash: u64) -> u32 {
    ((hash >> 48) as u32).max(1)
}
