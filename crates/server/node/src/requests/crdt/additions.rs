//! Adds to counters and to the fields of maps.
//!
//! The additions that wait for one element form a batch, which reads once and writes their sum. The
//! read checks each addition and gives its reply; the coordinator of the write counts the sum. All
//! callers drive the batch, so it goes on if some of them leave.
//!
//! A batch waits for its *turn*, the lock of its element at this node (see `locks`). A Redis
//! *string* is stored as the bytes of a counter. `planted::is` enables a deliberate bug, in tests
//! only.
//!
//! Invariant: a caller is told "not applied" only if its amount is in no write.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::crdt::{Element, Elements, Kind};
use dynamokv_api::{Attempt, ErrorKind, Failure, KeyspaceSettings, Reason};
use dynamokv_coordinator::{Error, Membership, Options, PutRequest};
use dynamokv_ring::NodeId;
use dynamokv_storage::ObjectKey;
use dynamokv_storage::crdt;
use dynamokv_storage::planted;
use dynamokv_vclock::CausalContext;
use futures_util::future::{BoxFuture, FutureExt, Shared, WeakShared};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout_at;

use super::CrdtRequest;
use super::locks::Claim;
use super::read::{Purpose, Seen};
use crate::base::keyspaces;
use crate::base::relayed::reported;
use crate::requests::data_path::DataPath;
use crate::requests::time_left::{TimeLeft, TimeLimit};

/// A caller waits so long beyond its timeout, so that it gets the batch's own account of a failure.
const REPLY_LATE_MAX: Duration = Duration::from_millis(20);

/// What the additions of a batch have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub(super) key: ObjectKey,
    pub(super) kind: Kind,
    pub(super) name: Bytes,
    pub(super) r: Option<usize>,
    pub(super) w: Option<usize>,
    pub(super) is_strict: bool,
}

/// One caller's part of a batch.
struct Addition {
    amount: i64,
    deadline_ms: Option<u64>,
    time: TimeLimit,
    /// Whether the amount may be in a write.
    is_sent: Arc<AtomicBool>,
    reply: oneshot::Sender<Result<Elements, Error>>,
}

/// A batch that waits for its turn.
struct OpenBatch {
    additions: Vec<Addition>,
    run: Option<WeakShared<BoxFuture<'static, ()>>>,
}

/// The batches that further additions can join.
#[derive(Default)]
pub(crate) struct OpenBatches(Mutex<BTreeMap<Target, OpenBatch>>);

/// Adds an amount, and returns the element as this addition has left it.
pub(super) async fn add(
    core: &Arc<DataPath>,
    keyspace: KeyspaceSettings,
    target: Target,
    amount: i64,
    deadline_ms: Option<u64>,
    options: Options,
) -> Result<Elements, Error> {
    let time = TimeLeft::of(core, &options).detached();
    let is_sent = Arc::new(AtomicBool::new(false));
    let (reply, replied) = oneshot::channel();
    let addition = Addition {
        amount,
        // A sender that does not know the clock sends 0, and could not send the addition again.
        deadline_ms: deadline_ms.filter(|deadline_ms| *deadline_ms > 0),
        time,
        is_sent: Arc::clone(&is_sent),
        reply,
    };

    let mut batch = join(core, keyspace, target, options, addition).fuse();

    // The receiver is dropped before the batch, which then sees that this caller has left.
    let mut replied = replied;
    let outcome = poll_fn(|context| {
        let _ = batch.poll_unpin(context);
        replied.poll_unpin(context)
    });
    if let Ok(Ok(outcome)) = timeout_at(time.end() + REPLY_LATE_MAX, outcome).await {
        return outcome;
    }

    Err(match is_sent.load(SeqCst) {
        true => without_advice(core.me, Error::Interrupted),
        false => Error::TooLate,
    })
}

/// Puts an addition into the open batch of its target, or into a new one, and returns that batch.
fn join(
    core: &Arc<DataPath>,
    keyspace: KeyspaceSettings,
    target: Target,
    options: Options,
    addition: Addition,
) -> Shared<BoxFuture<'static, ()>> {
    let mut batches = core.open_batches.0.lock();
    if let Some(open) = batches.get_mut(&target)
        && let Some(run) = open.run.as_ref().and_then(WeakShared::upgrade)
    {
        open.additions.push(addition);
        return run;
    }

    let batch = Batch {
        core: Arc::clone(core),
        keyspace,
        target: target.clone(),
        options,
    };
    let run = batch.run(addition.time).boxed().shared();
    let open = OpenBatch {
        additions: vec![addition],
        run: run.downgrade(),
    };
    batches.insert(target, open);
    run
}

struct Batch {
    core: Arc<DataPath>,
    keyspace: KeyspaceSettings,
    target: Target,
    options: Options,
}

impl Batch {
    /// Waits for its turn, for at most half of the time of the first addition, and answers all.
    async fn run(self, first: TimeLimit) {
        let core = self.core.as_ref();
        let Target {
            key, kind, name, ..
        } = &self.target;
        let claim = Claim::of_elements(*kind, slice::from_ref(name));
        let timeout = first.at(core).until_half();
        let _lock = core.key_locks.lock(key.token(), claim, timeout).await;

        let open = core.open_batches.0.lock().remove(&self.target);
        let mut waiting = open.map_or_else(Vec::new, |open| open.additions);

        // Further rounds are rare: amounts did not fit into one sum, or a deadline had passed.
        while let Some(longest) = waiting.iter().map(|it| it.time).max_by_key(TimeLimit::end) {
            let mut run = CrdtRequest::new(
                core,
                &self.keyspace,
                key.clone(),
                Attempt::default(),
                self.options,
                self.target.r,
            );
            run.kind = Some(*kind);
            run.time = longest.at(core);
            waiting = run.add_all(*kind, name, waiting).await;
        }
    }
}

impl Drop for Batch {
    /// Removes an open batch whose callers have all left. Another one may have taken its place.
    fn drop(&mut self) {
        let mut batches = self.core.open_batches.0.lock();
        let is_abandoned = |open: &OpenBatch| open.additions.iter().all(|it| it.reply.is_closed());
        if batches.get(&self.target).is_some_and(is_abandoned) {
            batches.remove(&self.target);
        }
    }
}

impl Addition {
    /// Marks the addition as sent, if its caller still waits for that.
    fn begin(&self, core: &DataPath, options: Options) -> Result<(), Error> {
        // The mark comes first, so that a caller whose time is over either sees it or is left out.
        self.is_sent.store(true, SeqCst);
        self.time.at(core).limit(options)?;
        core.coordinator.check_deadline(self.deadline_ms)
    }

    fn answer(self, outcome: Result<Elements, Error>) {
        // The caller may have left.
        let _ = self.reply.send(outcome);
    }
}

impl CrdtRequest<'_> {
    /// Answers additions to one element by one read and one write. Returns those that are left.
    async fn add_all(&mut self, kind: Kind, name: &Bytes, all: Vec<Addition>) -> Vec<Addition> {
        let mut left = Vec::new();
        let mut seen = match self.read_number(kind, name, &all).await {
            Ok(seen) => seen,
            Err(error) => {
                all.into_iter().for_each(|it| it.answer(Err(error.clone())));
                return left;
            }
        };

        let mut sum = 0_i64;
        let mut accepted: Vec<(Addition, Option<Element>)> = Vec::new();
        for addition in all.into_iter().filter(|it| !it.reply.is_closed()) {
            let Some(new_sum) = sum.checked_add(addition.amount) else {
                left.push(addition);
                continue;
            };

            let begun = addition.begin(self.core, self.options);
            let foreseen = begun.and_then(|()| foresee(&mut seen, addition.amount));
            match foreseen.and_then(|()| self.element(&seen)) {
                Ok(element) => {
                    sum = new_sum;
                    accepted.push((addition, element));
                }
                Err(error) => addition.answer(Err(error)),
            }
        }
        if accepted.is_empty() {
            return left;
        }

        let earliest_ms = accepted.iter().filter_map(|(it, _)| it.deadline_ms).min();
        let written = self.write_sum(kind, seen, sum, earliest_ms).await;
        for (addition, element) in accepted {
            match &written {
                Ok(()) => {
                    let mut response = self.respond(false);
                    response.elements.extend(element);
                    addition.answer(Ok(response));
                }
                // The write had the earliest deadline of the batch, so the others get another
                // round.
                Err(error) if is_late(error) && addition.deadline_ms != earliest_ms => {
                    addition.is_sent.store(false, SeqCst);
                    left.push(addition);
                }
                Err(error) => addition.answer(Err(error.clone())),
            }
        }
        left
    }

    /// Reads an element, checks that it can take additions, and turns its bytes into its number.
    async fn read_number(
        &mut self,
        kind: Kind,
        name: &Bytes,
        additions: &[Addition],
    ) -> Result<Seen, Error> {
        let ttl = keyspaces::ttl_or_default(self.keyspace, None);
        if ttl.unwrap_or_default() > Duration::ZERO {
            let message = "keyspace: its ttl is for single members and fields, but numbers expire \
                           only with their key; use a keyspace with `--crdt-ttl` instead";
            return Err(self.refusal(ErrorKind::Invalid, Reason::KeyspaceKind, message));
        }

        let names = slice::from_ref(name);
        let amount = additions.first().map_or(0, |first| first.amount);
        self.check_quota(kind, names, &[amount.to_string().into()])
            .await?;

        let read = self.read(kind, names, Purpose::Write).await?.pop();
        let mut seen = read.ok_or(Error::NotFound)?;
        if seen.is_lost {
            let message = "not applied: all copies of the counter are damaged; remove it first";
            return Err(self.refusal(ErrorKind::Precondition, Reason::Other, message));
        }

        let content = &mut seen.content;
        if content.number.is_none()
            && let Some(bytes) = content.bytes.take()
        {
            content.number = Some(crdt::parse_number(&bytes).ok_or(Error::NotANumber)?.into());
            if content.expires_ms.is_some() {
                let message = "not applied: the field has a ttl, but numbers expire only with \
                               their key; set it without one first";
                return Err(self.refusal(ErrorKind::Precondition, Reason::Ttl, message));
            }
        }

        if kind == Kind::Counter {
            // A string hides the number of concurrent additions from its readers.
            if seen.content.bytes.is_some() {
                return Err(Error::NotANumber);
            }
            // If a `SET` has stored its expiry and not yet its string, that expiry must stay.
            self.await_string(&seen);
        }
        Ok(seen)
    }

    /// Writes the sum of a batch as one addition, after renewing the expiry of the key.
    async fn write_sum(
        &mut self,
        kind: Kind,
        seen: Seen,
        sum: i64,
        deadline_ms: Option<u64>,
    ) -> Result<(), Error> {
        // While members may run release 0.1.1, the expired siblings are removed first: such a
        // coordinator would add to their totals, as if the key had not expired.
        let removes = !self.dates_lives() || planted::is("expired-totals-removed");
        if let Some(stored) = seen.expired.filter(|_| removes) {
            let expired = vec![(seen.key.clone(), *stored)];
            let removed = Box::pin(self.removal(2)?.remove(expired)).await;
            removed.map_err(|error| self.before_the_write(error))?;
        }
        self.renew().await?;

        // The addition carries in its content type what it knows of the key's expiry.
        let content_type = self.stamp_of_addition(kind, &seen.state)?;
        let write = PutRequest {
            key: seen.key,
            value: Some(sum.to_string().into()),
            content_type,
            context: CausalContext::new(),
            return_values: false,
            idempotency_key: None,
            options: self.time.limit(self.options)?,
        };

        // A silent owner would leave the outcome unknown, so only one that has answered is asked.
        let mut write_options = self.write_options(&write);
        write_options.deadline_ms = deadline_ms;
        let view = self.core.cluster.view();
        if !view.takes_writes(view.me, self.key.token()) {
            write_options.coordinator = Some(seen.owner.unwrap_or(view.me));
        }

        let written = self.core.write(write, write_options).await.map(drop);
        written.map_err(|error| without_advice(self.core.me, error))
    }
}

/// Checks that an element can take an amount, and adds that to what was seen.
fn foresee(seen: &mut Seen, amount: i64) -> Result<(), Error> {
    let content = &mut seen.content;
    let sum = content.number.unwrap_or(0).saturating_add(amount.into());
    if i64::try_from(sum).is_err() {
        return Err(Error::OutOfBounds {
            present: content.clamped_number().unwrap_or(0),
            by: amount,
            bound: if sum < 0 { i64::MIN } else { i64::MAX },
        });
    }

    content.number = Some(sum);
    Ok(())
}

/// Returns whether a write was refused for its deadline.
fn is_late(error: &Error) -> bool {
    matches!(error, Error::DeadlinePassed { .. })
}

/// Replaces the advice to retry an unknown write, by which an addition could count twice.
fn without_advice(me: NodeId, error: Error) -> Error {
    if error.kind() != ErrorKind::Unknown {
        return error;
    }

    let mut failure = Failure::from(error);
    if let Some(advice) = failure.message.rfind("; repeat it") {
        failure.message.truncate(advice);
    }
    failure.message += "; sending the addition again could count it twice";
    reported(me, failure)
}
