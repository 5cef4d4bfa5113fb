//! Runs one watch, from its admission to its response.
//!
//! The watch reads, and compares the result with the caller's [token](super::seen). A newer result
//! is returned, and an equal one makes it wait for a wake-up. An older one is *behind* the token:
//! the watch then reads again, and [audits](super::read) the key to learn whether the newer state
//! still exists.
//!
//! A watch *in turn* first waits in the [line](super::line) of its key, as the waiter of a lock
//! does.
//!
//! A *wake-up* is a notice that the key may have changed. The *feed* shares wake-ups and reads
//! among the watches of one request. A *place* is a permit of the limit on waiting watches.
//! A key is *free* while it has no value, and the first watch in line gets the *offer* of it.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::crdt::Action;
use dynamokv_api::{
    Caller, ErrorKind, Failure, Operation, Reason, Request, Response, Watch, Watched,
};
use dynamokv_coordinator::Membership;
use dynamokv_proto::pb;
use dynamokv_storage::ObjectKey;
use prost::Message;
use tokio::time::{Instant, sleep_until, timeout_at};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::feed::{Feed, Summary};
use super::places::{Place, Places};
use super::read::{Audit, Elsewhere, Reading, audit, read};
use super::seen::{Freshness, WatchToken};
use crate::objects::crdt::sort_key;
use crate::objects::{Call, parse};
use crate::requests::Gate;

/// Long waits end at multiples of this time, so that their reads and replies share messages.
const GRID_MS: u64 = 500;
const LONG_WAIT: Duration = Duration::from_secs(5);
/// Number of reads that a watch makes without a pause, since each replica wakes it for one write.
const PROMPT_READS: u32 = 4;
/// Longest pause between its later reads. Writes of other items of its key wake it in vain.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Interval between reads that are behind the token. The end of a partition sends no wake-up.
const BEHIND_INTERVAL: Duration = Duration::from_secs(2);
/// Pause after the first read that is behind. A write is usually still on its way to a replica.
const BEHIND_FIRST: Duration = Duration::from_millis(50);
/// A watch whose reads are behind for so long ends early, to say so. Callers watch again at once,
/// so this is also the pace of their requests.
const BEHIND_MAX: Duration = Duration::from_secs(4);

/// A watch that is admitted and subscribed.
pub(super) struct Waiter<'a> {
    gate: &'a Gate,
    caller: &'a dyn Caller,
    read: Request,
    /// The key to which tokens are bound.
    key: ObjectKey,
    /// What the caller has seen; `None` if it has sent no token, until the first read.
    seen: Option<WatchToken>,
    /// Since when all reads have been behind that token: older than what the caller has seen.
    behind_since: Option<Instant>,
    feed: Arc<Feed>,
    in_turn: bool,
    /// The end of the wait.
    ends: Instant,
    /// The end of the read after it.
    deadline: Instant,
    _place: Place<'a>,
}

/// What follows a read.
enum Step {
    Show(Box<Response>),
    Wait(Summary),
}

impl<'a> Waiter<'a> {
    pub(super) async fn admit(
        gate: &'a Gate,
        caller: &'a dyn Caller,
        mut read: Request,
    ) -> Result<Self, Failure> {
        let core = &gate.core;
        let arrived = Instant::now();
        let Operation::Watch(watch) = read.operation else {
            return Err(Failure::mismatch());
        };
        watch.check()?;
        read.operation = watch.read;

        // The rules of the gate hold as for the read alone.
        caller.authorize(&read)?;
        let (call, _) = parse(read.clone(), core.config.value_bytes_max)?;
        let key = key_of(&call)?;
        gate.await_start().await?;
        gate.admit(&core.cluster.view(), call)?;

        let encoded = encode(&read)?;
        let bytes = encoded.len() + watch.token.len();
        let places = &gate.watches.places;
        let place = places.take(read.keyspace(), bytes, Places::max())?;
        let seen = WatchToken::parse(watch.token, &key)?;

        // Others share the reads, so a short timeout limits only the wait of this caller.
        let usual = Duration::from_millis(core.config.timeout_ms);
        let timeout = read.method().timeout(read.timeout)?.unwrap_or(usual);
        read.timeout = Some(timeout.max(usual));
        let ends = end_of_wait(gate.started, arrived, watch.wait);

        let hash = xxh3_128_with_seed(&encoded, read.mode as u64);
        Ok(Self {
            gate,
            caller,
            feed: gate.watches.subscriptions.subscribe(&key, hash).await,
            // A caller without a token gets the present state at once, and so joins no line.
            in_turn: watch.in_turn && seen.is_some(),
            read,
            key,
            seen,
            behind_since: None,
            ends,
            deadline: ends.max(Instant::now()) + timeout,
            _place: place,
        })
    }

    /// Waits for a change, or for the end of the wait.
    pub(super) async fn run(&mut self) -> Result<Watched, Failure> {
        let changed = match self.turn().await? {
            Some(Step::Show(response)) => Some(*response),
            _ => self.change().await?,
        };

        // The caller may have lost its access during the wait.
        self.caller.authorize(&self.read)?;
        let token = self.seen.as_ref().map(|seen| seen.encode(&self.key));
        let mut watched = Watched::new(token.unwrap_or_default(), changed);
        watched.behind = self.behind_since.is_some();
        Ok(watched)
    }

    /// Lets a watch in turn wait for the offer of its key. Returns `None` if it has got none.
    async fn turn(&mut self) -> Result<Option<Step>, Failure> {
        if !self.in_turn {
            return Ok(None);
        }

        // Boxed, so that the futures of other watches stay small.
        let offered = Box::pin(self.offer()).await?;
        Ok(offered.and_then(|reading| self.advance(&reading, Elsewhere::Perhaps)))
    }

    /// Returns the read that has found the key free for this watch, or `None` at the end of the
    /// wait. The token has no part in this, so no token can block the line.
    async fn offer(&self) -> Result<Option<Arc<Reading>>, Failure> {
        let Ok(mut front) = timeout_at(self.ends, self.feed.line.reach_front()).await else {
            return Ok(None);
        };
        let mut last_state = None;
        let mut reads = 0;

        while !self.is_over() {
            let reading = self.shared_read().await?;
            let mut summary = reading.summary;
            if reading.is_free() {
                match front.take_offer(reading.version) {
                    Ok(()) => return Ok(Some(reading)),
                    Err(left) => summary = summary.due_within(left),
                }
            }

            // Only reads that find no change lengthen the pause.
            let state = Some((reading.version, summary.digest));
            reads = if state == last_state { reads + 1 } else { 0 };
            last_state = state;
            drop(reading);
            self.wait(summary, reads).await;
        }
        Ok(None)
    }

    /// Returns the first response that differs from the token, or `None` at the end of the wait.
    async fn change(&mut self) -> Result<Option<Response>, Failure> {
        // If the feed's last read has found what the caller has seen, the wait begins without a
        // read.
        let last = *self.feed.last.lock();
        let mut known = last.filter(|last| self.has_seen(last.digest));
        let mut reads = 0;

        loop {
            if let Some(known) = known {
                self.wait(known, reads).await;
            }

            // Boxed, so that the future of a waiting watch stays small.
            let step = Box::pin(self.step()).await?;
            reads += 1;
            match step {
                Step::Show(response) => return Ok(Some(*response)),
                Step::Wait(_) if self.is_over() => return Ok(None),
                Step::Wait(summary) => known = Some(summary),
            }
        }
    }

    fn is_over(&self) -> bool {
        let behind_for = self.behind_since.map(|since| since.elapsed());
        Instant::now() >= self.ends || behind_for >= Some(BEHIND_MAX)
    }

    /// Waits until the result of a read may be out of date: for a wake-up, or until it is due.
    /// `reads` counts the reads that have found no change; many of them add a pause.
    async fn wait(&self, known: Summary, reads: u32) {
        let until = known.due.map_or(self.ends, |due| due.min(self.ends));
        if let Some(further) = reads.checked_sub(PROMPT_READS) {
            let pause = Duration::from_millis(2_u64.saturating_pow(further)).min(PAUSE_MAX);
            sleep_until(until.min(Instant::now() + pause)).await;
        }

        let _ = timeout_at(until, self.feed.woken_after(known.wakes)).await;
    }

    /// Returns a read that has begun after this call.
    async fn shared_read(&self) -> Result<Arc<Reading>, Failure> {
        let feed = &self.feed;
        let shared = feed.reads.join(|| read(self.gate, feed, self.read.clone()));
        timeout_at(self.deadline, shared).await.map_err(|_| {
            let message = "the read of the watch did not finish within its timeout; watch again";
            Failure::new(ErrorKind::NotApplied, Reason::Unreadable, message)
        })?
    }

    /// Reads. If the result is behind the token once more, or at the end of the wait, it audits: it
    /// reads all live replicas, and asks whether any other node has a copy.
    async fn step(&mut self) -> Result<Step, Failure> {
        let gate = self.gate;
        let feed = &Arc::clone(&self.feed);
        let reading = self.shared_read().await?;
        if let Some(step) = self.advance(&reading, Elsewhere::Perhaps) {
            return Ok(step);
        }
        if self.behind_since.is_none() {
            self.behind_since = Some(Instant::now());
            if !self.is_over() {
                return Ok(Step::Wait(reading.summary.due_within(BEHIND_FIRST)));
            }
        }

        let shared = feed
            .audits
            .join(|| audit(gate, feed, self.read.clone(), &self.key));
        let audited = timeout_at(self.deadline, shared).await;
        if let Ok(Some(Audit { reading, elsewhere })) = audited
            && let Some(step) = self.advance(&reading, elsewhere)
        {
            return Ok(step);
        }

        Ok(Step::Wait(reading.summary.due_within(BEHIND_INTERVAL)))
    }

    /// Moves the token on to a read. Returns `None` if the read is behind the token, and a copy
    /// `elsewhere` may still have the newer state.
    fn advance(&mut self, reading: &Reading, elsewhere: Elsewhere) -> Option<Step> {
        let check = |seen: &WatchToken| seen.check_read(&reading.seen, reading.visibility);

        let next = match self.seen.as_ref().map(check) {
            Some(Freshness::Current(merged)) => *merged,
            Some(Freshness::MissesWrite) if elsewhere == Elsewhere::Perhaps => return None,
            Some(Freshness::HasReplacedValue) if elsewhere != Elsewhere::No => return None,
            // No write is missing, and the next read is due when the value expires here.
            Some(Freshness::HasExpiredValue) => {
                self.behind_since = None;
                return Some(Step::Wait(reading.summary.due_within(BEHIND_INTERVAL)));
            }
            // The caller has seen nothing, or what the cluster has forgotten.
            _ => reading.seen.clone(),
        };

        let step = if self.has_seen(next.digest) {
            Step::Wait(reading.summary)
        } else {
            Step::Show(Box::new(reading.response.clone()))
        };
        self.seen = Some(next);
        self.behind_since = None;
        Some(step)
    }

    fn has_seen(&self, digest: u64) -> bool {
        self.seen.as_ref().is_some_and(|seen| seen.digest == digest)
    }
}

/// Returns the key of the one record that a call reads, or else its partition key.
fn key_of(call: &Call) -> Result<ObjectKey, Failure> {
    if let Call::Crdt(call) = call
        && let (Some(kind), Action::Get(names)) = (call.crdt.kind, &call.crdt.action)
        && let [name, others @ ..] = names.as_slice()
        && others.iter().all(|other| other == name)
    {
        return Ok(call.key.with_sort(sort_key(kind, name))?);
    }
    call.key().cloned().ok_or_else(Failure::mismatch)
}

/// Returns bytes that are equal for equal reads, whatever their timeouts.
fn encode(read: &Request) -> Result<Vec<u8>, Failure> {
    let mut request = read.clone();
    request.timeout = None;
    request.operation = Watch::new(request.operation, "").into();
    Ok(pb::WatchRequest::try_from(request)?.encode_to_vec())
}

/// Returns when a wait ends. A long one is rounded down to a multiple of `GRID_MS` after `origin`.
fn end_of_wait(origin: Instant, arrived: Instant, wait: Duration) -> Instant {
    let end = arrived + wait.min(Watch::WAIT_MAX);
    if wait < LONG_WAIT {
        return end;
    }

    let end_ms = (end - origin).as_millis() as u64;
    origin + Duration::from_millis(end_ms - end_ms % GRID_MS)
}
