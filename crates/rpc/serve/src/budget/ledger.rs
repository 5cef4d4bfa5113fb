//! The bookkeeping of the memory budget: decides which charges fit, which waiting one is granted
//! next, and which stalled connections must close.
//!
//! A *charge* is the bytes that one buffer takes from the budget, and an *account* has the charges
//! of one connection. To *book* a charge is to count it as used.
//!
//! Each [`Purpose`] has its own share of the budget, since a request keeps its memory while it
//! waits for the memory of its reply. Small charges have a further share, which large ones never
//! take. However much the replies of one keyspace take, the other keyspaces together can still hold
//! half of the share of replies.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// Greatest size of a small charge.
pub(super) const SMALL_BYTES: usize = 64 << 10;
/// An account with no more than this holds next to nothing: one call with a short value.
const LITTLE_BYTES: usize = 24 << 10;
/// Time without progress after which a connection has stalled, if it holds memory that only its
/// client can release.
pub(super) const STALL: Duration = Duration::from_secs(2);
/// Longest wait for memory. It exceeds `STALL`, so that stalled connections are closed before it
/// ends.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(3);
/// Interval at which a waiting charge looks for stalled connections.
pub(super) const SWEEP_EVERY: Duration = Duration::from_millis(200);

pub(super) type AccountId = u64;
/// The hash of the name of a keyspace.
pub(super) type KeyspaceId = u64;

/// What memory is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// A request, from its first byte until it is answered.
    Request,
    /// A reply, until it is sent.
    Reply,
    /// A read of unknown size, until the store answers. No client can prolong that.
    Read,
    /// What a client may send ahead while its request waits for memory.
    Backlog,
}

impl Purpose {
    const ALL: [Self; 4] = [Self::Request, Self::Reply, Self::Read, Self::Backlog];

    /// Returns its share of the budget. The last two sixteenths are for small charges.
    fn sixteenths(self) -> usize {
        match self {
            Self::Request | Self::Read => 4,
            Self::Reply => 5,
            Self::Backlog => 1,
        }
    }
}

/// One charge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) purpose: Purpose,
    pub(super) bytes: usize,
    /// Whether only the client can release it, by reading a reply or by finishing a request.
    pub(super) awaits_client: bool,
    keyspace: KeyspaceId,
    /// Whether it lies in the share of small charges, and not in that of its purpose.
    is_small: bool,
}

impl Entry {
    pub(super) fn empty(purpose: Purpose, keyspace: KeyspaceId) -> Self {
        Self {
            purpose,
            keyspace,
            bytes: 0,
            awaits_client: false,
            is_small: false,
        }
    }

    pub(super) fn resized(self, bytes: usize) -> Self {
        Self {
            bytes,
            is_small: self.is_small && bytes <= self.bytes,
            ..self
        }
    }

    fn bytes_in_share(self) -> usize {
        if self.is_small { 0 } else { self.bytes }
    }

    /// The bytes that count for its keyspace. That of a request is not known before it is read.
    fn bytes_of_keyspace(self) -> usize {
        match self.purpose {
            Purpose::Reply | Purpose::Read => self.bytes_in_share(),
            Purpose::Request | Purpose::Backlog => 0,
        }
    }

    fn awaited_bytes(self) -> usize {
        if self.awaits_client { self.bytes } else { 0 }
    }
}

/// The replacement of an entry by another of the same purpose.
#[derive(Clone, Copy)]
pub(super) struct Change {
    pub(super) account: AccountId,
    pub(super) from: Entry,
    pub(super) to: Entry,
}

/// A place in the queue of a purpose.
#[derive(Clone, Copy)]
pub(super) struct Ticket {
    purpose: Purpose,
    place: Place,
}

/// The order in a queue, lowest first: the `Ledger::rank` of a change, then its arrival.
type Place = (u32, u64);

/// Bytes by share.
#[derive(Default)]
struct Tally {
    small: usize,
    by_purpose: [usize; Purpose::ALL.len()],
}

impl Tally {
    fn of(&self, purpose: Purpose) -> usize {
        self.by_purpose[purpose as usize]
    }

    fn total(&self) -> usize {
        self.small + self.by_purpose.iter().sum::<usize>()
    }

    fn apply(&mut self, change: Change) {
        *self.share_of(change.from) -= change.from.bytes;
        *self.share_of(change.to) += change.to.bytes;
    }

    fn share_of(&mut self, entry: Entry) -> &mut usize {
        if entry.is_small {
            return &mut self.small;
        }
        &mut self.by_purpose[entry.purpose as usize]
    }
}

/// The state of an account.
struct Balance {
    held: Tally,
    /// Bytes that only the client can release.
    awaited: usize,
    progress_at: Instant,
    /// Until this time, large charges fail without waiting, since one has just timed out. Otherwise
    /// a pipeline would take minutes to fail.
    fail_fast_until: Instant,
    /// Closes the connection; `None` once that is under way.
    evict: Option<Arc<Notify>>,
}

impl Balance {
    fn has_stalled(&self, now: Instant) -> bool {
        self.awaited > 0 && now >= self.progress_at + STALL
    }
}

struct Waiter {
    change: Change,
    /// Dropped to wake the waiting task.
    _grant: oneshot::Sender<()>,
}

/// All charges of a budget, and the changes that wait for room, in one queue for each purpose.
#[derive(Default)]
pub(super) struct Ledger {
    size: usize,
    used: Tally,
    by_keyspace: BTreeMap<KeyspaceId, usize>,
    balances: BTreeMap<AccountId, Balance>,
    queues: [BTreeMap<Place, Waiter>; Purpose::ALL.len()],
    arrivals: u64,
    swept_at: Option<Instant>,
    evictions: u64,
}

impl Ledger {
    pub(super) fn size(&self) -> usize {
        self.size
    }

    pub(super) fn used(&self) -> usize {
        self.used.total()
    }

    pub(super) fn evictions(&self) -> u64 {
        self.evictions
    }

    pub(super) fn is_overdrawn(&self) -> bool {
        self.used.of(Purpose::Reply) > self.share(Purpose::Reply)
    }

    pub(super) fn resize(&mut self, size: usize) {
        self.size = size;
    }

    pub(super) fn open(&mut self, account: AccountId, evict: Arc<Notify>, now: Instant) {
        let balance = Balance {
            held: Tally::default(),
            awaited: 0,
            progress_at: now,
            fail_fast_until: now,
            evict: Some(evict),
        };
        self.balances.insert(account, balance);
    }

    pub(super) fn close(&mut self, account: AccountId) {
        self.balances.remove(&account);
    }

    pub(super) fn record_progress(&mut self, account: AccountId, now: Instant) {
        if let Some(balance) = self.balances.get_mut(&account) {
            balance.progress_at = now;
        }
    }

    /// Enters a change whether it fits or not. Returns the new entry.
    pub(super) fn book(&mut self, mut change: Change, now: Instant) -> Entry {
        change.to.is_small |= change.to.bytes > change.from.bytes && self.fits_as_small(change);
        self.apply(change, now);

        if change.to.bytes_in_share() < change.from.bytes_in_share() {
            self.grant(now);
        }
        change.to
    }

    /// Enters a change if it fits, and no other comes first.
    pub(super) fn try_book(&mut self, change: Change, now: Instant) -> Option<Entry> {
        let first = self.queues[change.to.purpose as usize].keys().next();
        let is_first = || first.is_none_or(|(rank, _)| self.rank(change) < *rank);
        // A change that does not grow is always admitted, since it needs no further memory.
        let is_admitted = change.to.bytes <= change.from.bytes
            || self.fits_as_small(change)
            || self.fits(change) && is_first()
            || self.fits_beside_largest(change);
        is_admitted.then(|| self.book(change, now))
    }

    /// Queues a change. `grant` is dropped once it is entered.
    pub(super) fn enqueue(
        &mut self,
        change: Change,
        grant: oneshot::Sender<()>,
        now: Instant,
    ) -> Ticket {
        self.arrivals += 1;
        let purpose = change.to.purpose;
        let place = (self.rank(change), self.arrivals);
        let waiter = Waiter {
            change,
            _grant: grant,
        };

        self.queues[purpose as usize].insert(place, waiter);
        self.grant(now);
        Ticket { purpose, place }
    }

    /// Returns whether the change was still queued.
    pub(super) fn dequeue(&mut self, ticket: Ticket, now: Instant) -> bool {
        let waiter = self.queues[ticket.purpose as usize].remove(&ticket.place);
        self.grant(now);
        waiter.is_some()
    }

    /// Returns whether a change is still queued, and should stay there. Once a large one times out,
    /// or its connection stalls, the large ones of that account give up at once for `WAIT_MAX`.
    pub(super) fn keeps_waiting(
        &mut self,
        ticket: Ticket,
        deadline: Instant,
        now: Instant,
    ) -> bool {
        let Some(Waiter { change, .. }) = self.queues[ticket.purpose as usize].get(&ticket.place)
        else {
            return false;
        };
        let is_large = ticket.purpose != Purpose::Read && change.to.bytes > SMALL_BYTES;
        let Some(balance) = self.balances.get_mut(&change.account).filter(|_| is_large) else {
            return now < deadline;
        };

        if now >= deadline || balance.has_stalled(now) {
            balance.fail_fast_until = now + WAIT_MAX;
        }
        now >= balance.fail_fast_until
    }

    /// Closes stalled connections, the largest first, until their memory covers what the others
    /// wait for. O(accounts + waiters).
    pub(super) fn evict_stalled(&mut self, now: Instant) {
        // Every waiting charge calls this, and one sweep serves all of them.
        if self.swept_at.is_some_and(|at| now < at + SWEEP_EVERY / 2) {
            return;
        }
        self.swept_at = Some(now);

        for purpose in Purpose::ALL {
            let mut wanted = self.wanted(purpose, now);
            // Reads borrow from the share of replies, so closing a reader frees that share too.
            let held = |balance: &Balance| match purpose {
                Purpose::Reply => balance.held.of(purpose) + balance.held.of(Purpose::Read),
                _ => balance.held.of(purpose),
            };
            let balances = self.balances.values_mut();
            let mut stalled: Vec<_> = balances
                .filter(|balance| balance.has_stalled(now) && held(balance) > 0)
                .collect();
            stalled.sort_by_key(|balance| Reverse(held(balance)));

            for balance in stalled {
                if wanted == 0 {
                    break;
                }
                wanted = wanted.saturating_sub(held(balance));
                if let Some(evict) = balance.evict.take() {
                    evict.notify_one();
                    self.evictions += 1;
                }
            }
        }
    }

    /// Returns the bytes for which accounts wait that have not stalled themselves.
    fn wanted(&self, purpose: Purpose, now: Instant) -> usize {
        let is_live = |waiter: &&Waiter| {
            let balance = self.balances.get(&waiter.change.account);
            balance.is_some_and(|balance| !balance.has_stalled(now))
        };
        let live = self.queues[purpose as usize].values().filter(is_live);
        live.map(|waiter| waiter.change.to.bytes).sum()
    }

    fn apply(&mut self, change: Change, now: Instant) {
        self.used.apply(change);
        self.apply_to_keyspace(change);
        let Some(balance) = self.balances.get_mut(&change.account) else {
            return;
        };
        balance.held.apply(change);

        let before = change.from.awaited_bytes();
        let after = change.to.awaited_bytes();
        let is_finished = before > 0 && after == 0;
        // The time until a stall counts from when the server begins to wait for the client, and
        // anew from each transfer that the client finishes.
        if balance.awaited == 0 || is_finished {
            balance.progress_at = now;
        }
        balance.awaited = balance.awaited - before + after;
    }

    fn apply_to_keyspace(&mut self, change: Change) {
        let before = change.from.bytes_of_keyspace();
        let after = change.to.bytes_of_keyspace();
        if before == after {
            return;
        }

        let held = self.by_keyspace.entry(change.to.keyspace).or_default();
        *held = *held - before + after;
        if *held == 0 {
            self.by_keyspace.remove(&change.to.keyspace);
        }
    }

    /// Returns the bytes of the keyspace that holds the most, if the change is one of another.
    fn larger_keyspace(&self, change: Change) -> Option<usize> {
        let (largest, bytes) = self.by_keyspace.iter().max_by_key(|(_, bytes)| **bytes)?;
        (*largest != change.to.keyspace && change.to.bytes_of_keyspace() > 0).then_some(*bytes)
    }

    /// Returns whether a change fits into the reserve of the keyspaces other than the one that
    /// holds the most. Together they can always hold half of the share of replies.
    fn fits_beside_largest(&self, change: Change) -> bool {
        self.larger_keyspace(change).is_some_and(|largest| {
            let all = self.used.of(Purpose::Reply) + self.used.of(Purpose::Read);
            let others = all - largest - change.from.bytes_of_keyspace();
            others + change.to.bytes <= self.share(Purpose::Reply) / 2
        })
    }

    /// Enters the changes at the front of each queue, as far as they fit.
    fn grant(&mut self, now: Instant) {
        for queue in 0..self.queues.len() {
            while let Some(first) = self.queues[queue].values().next()
                && (self.fits(first.change) || self.fits_beside_largest(first.change))
            {
                self.apply(first.change, now);
                self.queues[queue].pop_first();
            }
        }
    }

    /// Returns the priority of a change in its queue; the lowest is granted first.
    ///
    /// A charge that grows comes first, since it releases nothing until it is complete. Then come
    /// the accounts that hold the least, and of these the small charges; those of the keyspace that
    /// holds the most come last.
    fn rank(&self, change: Change) -> u32 {
        if change.from.bytes_in_share() > 0 {
            return 0;
        }
        let bytes = self.held_by(change.account) + change.to.bytes.min(SMALL_BYTES);
        // `usize::BITS` exceeds any logarithm below, so the keyspace decides before the size.
        let of_keyspace = self.larger_keyspace(change).map_or(usize::BITS, |_| 0);
        1 + of_keyspace + (1 + bytes / SMALL_BYTES).ilog2()
    }

    fn held_by(&self, account: AccountId) -> usize {
        let balance = self.balances.get(&account);
        balance.map_or(0, |balance| balance.held.total())
    }

    fn share(&self, purpose: Purpose) -> usize {
        self.size / 16 * purpose.sixteenths()
    }

    /// Returns whether a change fits into the share of its purpose. A charge that is alone there
    /// always fits, so that the largest value can be served.
    fn fits(&self, change: Change) -> bool {
        use Purpose::{Read, Reply};

        let purpose = change.to.purpose;
        let mut others = self.used.of(purpose) - change.from.bytes_in_share();
        let mut share = self.share(purpose);
        // Reads borrow what replies do not need.
        match purpose {
            Read if self.queues[Reply as usize].is_empty() => {
                share += self.share(Reply).saturating_sub(self.used.of(Reply));
            }
            Reply if others > 0 => others += self.used.of(Read).saturating_sub(self.share(Read)),
            _ => {}
        }
        others == 0 || others + change.to.bytes <= share
    }

    /// Returns whether a change fits into the share of small charges. The second half of that share
    /// is only for accounts that hold next to nothing.
    fn fits_as_small(&self, change: Change) -> bool {
        let share = self.size / 8;
        let bytes = change.to.bytes;
        let used = self.used.small + bytes;
        let holds_little = || self.held_by(change.account) + bytes <= LITTLE_BYTES;
        bytes <= SMALL_BYTES && (used <= share / 2 || used <= share && holds_little())
    }
}
