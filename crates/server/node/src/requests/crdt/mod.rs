//! Serves counters, sets and maps by reads and writes of items. [`dynamokv_storage::crdt`] has the
//! rules of one element.
//!
//! Each write [reads](read) its elements first, and [replaces](write) what it has seen. No record
//! names the type of a key: the key has the [`kinds`] of which it has elements. Its [`lifetime`]
//! hides the [`expired`] ones until the [`sweep`] removes them. At one node the
//! requests for a key take turns by [`locks`], and the [`additions`] that wait share a write.
//!
//! An *element* is a counter, a member of a set or a field of a map, and is stored as one item. The
//! *lifetime* of a key is one more item, which holds the expiry time of the whole key.
//!
//! A request waits for its *turn* among those for its key. The *end* of a key is its expiry time.

pub(super) mod additions;
pub(super) mod expired;
mod kinds;
mod lifetime;
pub(super) mod locks;
mod read;
pub(crate) mod size;
mod string;
pub(super) mod string_reads;
pub(crate) mod sweep;
pub(super) mod type_samples;
mod write;

use std::sync::Arc;

use bytes::Bytes;
use dynamokv_api::crdt::{Action, Crdt, Elements, Kind};
use dynamokv_api::{Attempt, Deleted, ErrorKind, Failure, KeyspaceSettings, Reason};
use dynamokv_coordinator::{Error, Options, QuorumMode};
use dynamokv_storage::{ItemRange, Keyspace, ObjectKey, State};

use self::locks::{Claim, KeyLock};
use super::data_path::DataPath;
use super::items::Filling;
use super::time_left::{TimeLeft, check_after_read};
use crate::base::relayed::reported;
use crate::cluster::settings::first_use;
use crate::objects::DeleteKeyCall;
use crate::objects::crdt::{CrdtCall, sort_key};

/// Elements that are read or written at the same time. They share messages and syncs.
const AT_ONCE: usize = 64;

/// Checks that a keyspace with these settings can keep counters, sets and maps.
pub(super) fn admit(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    name: &Keyspace,
) -> Result<(), Error> {
    let obstacle = if keyspace.linearizable {
        Some("is linearizable")
    } else if keyspace.last_writer {
        Some("lets the last writer win")
    } else {
        // The name is that of a Redis database, whose keyspace is not created yet.
        first_use::is_due(&core.keyspaces, name)
            .then_some("is for a linearizable database of Redis")
    };

    let Some(obstacle) = obstacle else {
        return Ok(());
    };
    let message = format!(
        "keyspace: {} {obstacle}; counters, sets and maps need one that keeps siblings, such as \
         `default`",
        name.as_str()
    );
    let failure = Failure::new(ErrorKind::Invalid, Reason::KeyspaceKind, message);
    Err(reported(core.me, failure))
}

/// The result of a call.
pub(super) struct CrdtReply {
    pub(super) response: Elements,
    /// For a get of one element: its visible state.
    pub(super) only_state: Option<State>,
}

/// Runs a call in a keyspace that was [admitted](admit). `r` is the quorum that the request names.
pub(super) async fn run(
    core: &Arc<DataPath>,
    keyspace: &KeyspaceSettings,
    call: CrdtCall,
    r: Option<usize>,
    filling: Filling,
) -> Result<CrdtReply, Error> {
    let of_keyspace = keyspace
        .value_bytes_max
        .map_or(usize::MAX, |limit| limit as usize);
    call.check_values(of_keyspace.min(core.config.value_bytes_max))?;

    let Crdt {
        kind,
        action,
        mut attempt,
        accepts_string,
        ..
    } = call.crdt;
    if let (Some(kind), Action::Add { name, amount }) = (kind, &action) {
        let target = additions::Target {
            key: call.key,
            kind,
            name: name.clone(),
            r,
            w: call.options.quorum,
            is_strict: call.options.mode == QuorumMode::Strict,
        };
        let deadline_ms = attempt.deadline_ms;
        let added = additions::add(core, *keyspace, target, *amount, deadline_ms, call.options);
        return Ok(CrdtReply {
            response: added.await?,
            only_state: None,
        });
    }

    attempt.deadline_ms = attempt.deadline_ms.filter(|_| action.has_deadline());
    // Applications compare responses for equality, so only a request that needs the clock gets it.
    let needs_clock = attempt.deadline_ms.is_some() || action == Action::Kinds;

    let mut run = CrdtRequest::new(core, keyspace, call.key, attempt, call.options, r);
    run.kind = kind;
    run.accepts_string = accepts_string;
    run.filling = filling;

    // An addition must not pay for moving the futures of the other actions.
    let ran = Box::pin(run.serve(action)).await;
    ran.map_err(|error| run.failure(error))?;

    let elements = std::mem::take(&mut run.response.elements);
    let mut response = run.respond(needs_clock);
    response.elements = elements;
    Ok(CrdtReply {
        response,
        only_state: run.only_state,
    })
}

/// Removes the elements in a range, of whatever type, for up to half of the timeout.
pub(super) async fn delete_all(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    call: &DeleteKeyCall,
    range: ItemRange,
    r: Option<usize>,
) -> Result<Deleted, Error> {
    let attempt = call.delete.attempt.clone();
    let mut run = CrdtRequest::new(core, keyspace, call.key.clone(), attempt, call.options, r);
    let _lock = run.lock(Claim::WHOLE_KEY).await;
    let rest = run
        .delete_within(range)
        .await
        .map_err(|error| run.failure(error))?;

    let mut deleted = Deleted::new(run.response.count, rest.map(|rest| rest.from));
    deleted.degraded = run.response.degraded;
    Ok(deleted)
}

/// Once a part of a key is written, no failure may say that nothing was done.
pub(super) fn partly_applied(core: &DataPath, error: Error) -> Error {
    let failure = Failure::from(error).unknown_since("only some members or fields are changed");
    reported(core.me, failure)
}

/// Returns the error of a write that depends on a degraded read.
pub(super) fn incomplete_read(core: &DataPath, finding: &str) -> Error {
    let message = format!(
        "not applied: too few replicas have answered, and these have {finding}; retry later or on \
         another node"
    );
    let failure = Failure::new(ErrorKind::NotApplied, Reason::Unreadable, message);
    reported(core.me, failure)
}

/// One request in progress.
struct CrdtRequest<'a> {
    core: &'a DataPath,
    keyspace: &'a KeyspaceSettings,
    key: ObjectKey,
    /// The type that the request names.
    kind: Option<Kind>,
    /// Whether a get of a counter may return a Redis string that is no number.
    accepts_string: bool,
    attempt: Attempt,
    time: TimeLeft<'a>,
    /// Those of the request. For a write they have W and the ttl.
    options: Options,
    r: Option<usize>,
    filling: Filling,
    lifetime: lifetime::Known,
    has_checked_kind: bool,
    evidence: kinds::Evidence,
    has_written: bool,
    response: Elements,
    only_state: Option<State>,
}

impl<'a> CrdtRequest<'a> {
    fn new(
        core: &'a DataPath,
        keyspace: &'a KeyspaceSettings,
        key: ObjectKey,
        attempt: Attempt,
        options: Options,
        r: Option<usize>,
    ) -> Self {
        Self {
            core,
            keyspace,
            key,
            kind: None,
            accepts_string: false,
            attempt,
            time: TimeLeft::of(core, &options),
            options,
            r: r.or(keyspace.read_copies().map(|r| r.get() as usize)),
            filling: Filling::default(),
            lifetime: lifetime::Known::default(),
            has_checked_kind: false,
            evidence: kinds::Evidence::default(),
            has_written: false,
            response: Elements::default(),
            only_state: None,
        }
    }

    /// Waits for the turn of this request, for at most half of its time. It then goes on without
    /// one, since a key must stay writable.
    async fn lock(&self, claim: Claim) -> KeyLock<'a> {
        let locks = &self.core.key_locks;
        let timeout = self.time.until_half();
        locks.lock(self.key.token(), claim, timeout).await
    }

    /// Runs any action but an addition, in its turn.
    async fn serve(&mut self, action: Action) -> Result<(), Error> {
        let lock = match Claim::of(self.kind, &action) {
            Some(claim) => Some(self.lock(claim).await),
            None => None,
        };

        match (self.kind, action) {
            (_, Action::Kinds) => self.kinds().await,
            (_, Action::Expire(expiry)) => self.expire(expiry).await,
            (
                _,
                Action::Set {
                    bytes,
                    expiry,
                    must_exist,
                },
            ) => self.set(bytes, expiry, must_exist, lock).await,
            (Some(kind), Action::Get(names)) => self.get(kind, names).await,
            (Some(kind), Action::List { from, limit }) => self.list(kind, from, limit).await,
            (Some(kind), Action::Size { from }) => self.size(kind, from).await,
            (Some(kind), Action::Put { entries, .. }) => self.put(kind, entries).await,
            (Some(Kind::Counter), Action::Remove(_)) => {
                self.delete(Kind::Counter, Bytes::new()).await
            }
            (Some(kind), Action::Remove(names)) => self.remove(kind, names).await,
            (Some(kind), Action::Delete { from }) => self.delete(kind, from).await,
            _ => Err(Error::Malformed {
                field: "action",
                rule: "unknown to this node",
            }),
        }
    }

    /// Lets a request that has not written yet begin again.
    fn forget_reads(&mut self) {
        self.lifetime = lifetime::Known::default();
        self.has_checked_kind = false;
        self.evidence = kinds::Evidence::default();
        self.response = Elements::default();
    }

    /// Returns the response so far, with the end of the key.
    fn respond(&self, needs_clock: bool) -> Elements {
        let end_ms = self.lifetime.current.expires_ms();

        let mut response = self.response.clone();
        response.expires_ms = end_ms.filter(|_| !self.lifetime.is_vacant);
        if needs_clock || response.expires_ms.is_some() {
            response.clock_ms = Some(self.core.clock.now_ms());
        }
        response
    }

    fn failure(&self, error: Error) -> Error {
        match self.has_written {
            true => partly_applied(self.core, error),
            false => error,
        }
    }

    /// Checks that the reads have ended before the deadline of this attempt. They have then seen
    /// nothing that was written after another attempt was acknowledged.
    fn check_deadline(&self) -> Result<(), Error> {
        check_after_read(self.core, self.attempt.deadline_ms)
    }

    fn key_of(&self, kind: Kind, name: &Bytes) -> Result<ObjectKey, Error> {
        Ok(self.key.with_sort(sort_key(kind, name))?)
    }

    /// Returns the options of a read that may take one of `shares` of the time that is left.
    fn read_options(&self, shares: u32) -> Result<Options, Error> {
        let options = self.time.limit(self.options)?;
        Ok(Options {
            quorum: self.r,
            timeout: options.timeout.map(|left| left / shares),
            ttl: None,
            ..options
        })
    }

    fn refusal(&self, kind: ErrorKind, reason: Reason, message: impl Into<String>) -> Error {
        reported(self.core.me, Failure::new(kind, reason, message))
    }
}
