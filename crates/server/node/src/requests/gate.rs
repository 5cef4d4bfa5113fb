//! Checks a parsed request against the rules of the node and its keyspace, and then runs it.
//!
//! [`Gate::admit`] applies the rules, which the [parent module](super) lists in their order. It
//! returns an [`Admitted`], whose [`run`](Admitted::run) reads or writes. So no request reaches the
//! data unchecked.
//!
//! A *program* is a list of Redis commands for one key. An *incarnation* is one numbered life of a
//! keyspace, which a drop or a clear ends. To *settle* a write is to learn its outcome, or else to
//! keep it from being applied.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::command;
use dynamokv_api::{Deleted, ErrorKind, Failure, KeyspaceSettings, Reason};
use dynamokv_coordinator::{Degrade, Error, PutRequest, View, WriteOptions};
use dynamokv_redis::keyspace_query::FIRST_WRITE;
use dynamokv_redis_core::Outline;
use dynamokv_storage::{Error as StorageError, Keyspace, ObjectKey, State};
use dynamokv_vclock::CausalContext;

use super::items::{self, Filling, OnLoss, Scope};
use super::ordinary::{self, complete, read_visible, write_options};
use super::write::{is_blind, write};
use super::{Gate, crdt, delete_key, delete_range, keys, other_data, programs, quota, typed_keys};
use crate::base::keyspaces;
use crate::base::relayed::reported;
use crate::cluster::quotas::Charge;
use crate::cluster::settings::first_use;
use crate::local::audience::Audience;
use crate::objects::{Call, ItemsRequest, Reply, WriteCall, WriteKind};
use crate::registers;
use crate::repair::expiry;
use crate::requests::data_path::DataPath;

/// A request that has passed the rules, completed by the settings of its keyspace.
pub(super) struct Admitted<'a> {
    core: &'a Arc<DataPath>,
    pub(super) keyspace: KeyspaceSettings,
    pub(super) call: Call,
    /// R or W of the request itself. It holds for the read before a write too.
    asked_quorum: Option<usize>,
}

impl Gate {
    /// Applies the rules from membership to the rate of requests.
    ///
    /// # Errors
    /// That of the first rule that the request breaks; nothing was done.
    pub(super) fn admit(&self, view: &View, call: Call) -> Result<Admitted<'_>, Error> {
        self.admit_with(view, call, |_| ())
    }

    /// As [`admit`](Self::admit), under the settings that `adjust` makes of those of the keyspace.
    #[inline]
    pub(super) fn admit_with(
        &self,
        view: &View,
        mut call: Call,
        adjust: impl FnOnce(&mut KeyspaceSettings),
    ) -> Result<Admitted<'_>, Error> {
        let core = self.core.as_ref();
        let asked_quorum = call.options().quorum;
        if !view.has_member(core.me) {
            return Err(Error::NotMember);
        }

        let doubted = |refusal| self.unless_outdated(refusal);
        let is_plain_write = matches!(call, Call::Write(_));
        let admitted = core.keyspaces.admit(call.keyspace(), is_plain_write);
        let (mut keyspace, later) = admitted.map_err(|it| self.refusal_of(call.keyspace(), it))?;
        adjust(&mut keyspace);
        // Clients name only the keyspace, so direct the call to its present incarnation.
        if let Some(incarnation) = later {
            call.move_to(incarnation);
        }
        self.keyspace(&keyspace, &mut call).map_err(doubted)?;
        // With siblings, a program that writes gets here only in the keyspace of a Redis database
        // that it has yet to create. That will fail if too many members are down, so the refusal is
        // noted for the health check.
        if matches!(&call, Call::Program(run) if run.write.is_some())
            && keyspace.keeps_siblings()
            && !first_use::blocked_by(core).is_empty()
        {
            self.refusals.note(call.keyspace(), FIRST_WRITE);
        }

        self.quorum(view, &keyspace, &mut call)?;
        call.options().timeout = call.method().timeout(call.options().timeout)?;
        // In these cases, an attempt that the network has delayed could undo a newer write.
        if keyspace.last_writer || call.removes_what_it_reads() {
            core.coordinator.check_deadline(call.deadline_ms())?;
        }

        if let Call::Write(WriteCall { request, kind, .. }) = &mut call
            && !matches!(kind, WriteKind::Settle)
        {
            keyspaces::complete_ttl(&keyspace, request)?;
            if matches!(kind, WriteKind::Touch) && request.options.ttl.is_none() {
                let rule = "a touch needs one, since the keyspace has no default";
                return Err(Error::Malformed { field: "ttl", rule });
            }
            expiry::check_clock(&core.clock, request)?;
        }

        // The later pages of a listing do not count against the quota. They follow each other
        // without a pause, so a long listing would otherwise never end.
        if !matches!(&call, Call::List(listing) if listing.after.is_some() && !listing.is_from_token)
        {
            core.metadata
                .quotas
                .admit(&keyspace, call.keyspace(), || charge(&call))?;
        }

        Ok(Admitted {
            core: &self.core,
            keyspace,
            call,
            asked_quorum,
        })
    }

    /// Words the refusal of a keyspace for its client.
    #[cold]
    pub(super) fn refusal_of(&self, keyspace: &Keyspace, refusal: Error) -> Error {
        if !matches!(refusal, Error::KeyspaceUnknown) {
            return refusal;
        }

        let name = keyspace.as_str();
        let mut failure = Failure::from(refusal);
        let creation = match self.core.config.audience() {
            Audience::Operator => {
                format!("run `{}`", command!("dynamokv keyspace create {}", name))
            }
            Audience::Host => "create it by `NodeBuilder::keyspace`".to_owned(),
        };
        failure.message = format!(
            "keyspace {name:?} was not created, or was dropped; correct the name, or {creation}"
        );
        self.unless_outdated(reported(self.core.me, failure))
    }

    /// Returns the refusal, unless it rests on a keyspace that may have been created without this
    /// node. The request may then be valid, and its client must turn to another node.
    #[cold]
    pub(super) fn unless_outdated(&self, refusal: Error) -> Error {
        let core = self.core.as_ref();
        let reason = Failure::from(refusal.clone()).reason;
        if !matches!(reason, Reason::KeyspaceKind | Reason::KeyspaceUnknown)
            || !core.metadata.may_be_outdated(core)
        {
            return refusal;
        }

        let message = format!(
            "this node reaches too few members to know the keyspace; retry later or on another \
             node. By its own copy of the catalog: {refusal}"
        );
        reported(
            core.me,
            Failure::new(ErrorKind::NotApplied, Reason::Unavailable, message),
        )
    }

    /// Waits for the end of the quarantine, for up to a second after the start. In *quarantine*, a
    /// node serves no requests until other members have checked that its disk is not outdated.
    ///
    /// # Errors
    /// [`Error::NotMember`] if it goes on.
    pub(crate) async fn await_start(&self) -> Result<(), Error> {
        let cluster = &self.core.cluster;
        if !cluster.is_quarantined() {
            return Ok(());
        }
        let ended = tokio::time::timeout_at(self.started + START_MAX, cluster.quarantine_ended());
        Box::pin(ended).await.map_err(|_| Error::NotMember)
    }

    /// Checks that a keyspace with these settings can serve the call.
    fn keyspace(&self, keyspace: &KeyspaceSettings, call: &mut Call) -> Result<(), Error> {
        let of_items = match call {
            Call::Range(_) | Call::DeleteRange { .. } => Some("range"),
            Call::List(listing) if listing.partition_keys => Some("items"),
            _ => call.key().and_then(|key| key.sort()).map(|_| "item"),
        };

        let quorum = if call.method().is_write() { "w" } else { "r" };
        let unsupported = of_items.or(call.options().quorum.map(|_| quorum));
        if let Some(field) = unsupported.filter(|_| keyspace.linearizable) {
            return Err(Error::Linearizable { field });
        }

        match call {
            Call::Program(run) if programs::is_string_read(&self.core, keyspace, run) => Ok(()),
            Call::Program(run) => programs::admit(&self.core, keyspace, run.key.keyspace()),
            Call::Crdt(call) => crdt::admit(&self.core, keyspace, call.key.keyspace()),
            Call::Write(write) => self.check_write(keyspace, write),
            _ => Ok(()),
        }
    }

    /// Checks that a keyspace supports the kind of a write, its condition and its size.
    fn check_write(&self, keyspace: &KeyspaceSettings, write: &WriteCall) -> Result<(), Error> {
        let needs_register = matches!(write.kind, WriteKind::Function(_) | WriteKind::Settle);
        if write.request.key.sort().is_some() && (needs_register || write.if_version.is_some()) {
            // A linearizable keyspace would not help, since it has no items.
            let message = "sort: an item takes no condition, increment or settlement; store it \
                           under a key of its own in a linearizable keyspace";
            let failure = Failure::new(ErrorKind::Invalid, Reason::KeyspaceKind, message);
            return Err(reported(self.core.me, failure));
        }

        if needs_register && !keyspace.linearizable {
            let field = write.kind.field();
            return Err(Error::NeedsLinearizable { field });
        }

        if write.if_version.is_some() && !keyspace.linearizable {
            return Err(Error::NeedsLinearizable {
                field: "if_version",
            });
        }

        if write.kind == WriteKind::Touch && keyspace.keeps_siblings() {
            let name = write.request.key.keyspace().as_str();
            let message = format!(
                "touch: the keyspace {name} keeps siblings, where a renewal could undo a delete or \
                 a write; use one of `--kind last-writer` or `--kind linearizable`, or write the \
                 value again with a ttl"
            );
            let failure = Failure::new(ErrorKind::Invalid, Reason::KeyspaceKind, message);
            return Err(reported(self.core.me, failure));
        }

        let bytes = write.request.value.as_ref().map_or(0, Bytes::len);
        match keyspace.value_bytes_max.map(|limit| limit as usize) {
            Some(limit) if bytes > limit => Err(StorageError::ValueLength { bytes, limit }.into()),
            _ => Ok(()),
        }
    }

    /// Fills in the R or W of the keyspace where the call names none, and checks it.
    fn quorum(
        &self,
        view: &View,
        keyspace: &KeyspaceSettings,
        call: &mut Call,
    ) -> Result<(), Error> {
        if let Call::DeleteRange { read, .. } = call {
            complete(&mut read.options, keyspace.read_copies(), keyspace.strict);
        }
        let is_write = call.method().is_write();
        let options = call.options();
        let of_keyspace = if is_write {
            keyspace.write_copies()
        } else {
            keyspace.read_copies()
        };
        complete(options, of_keyspace, keyspace.strict);
        // Without a quorum the node's default holds, which follows N and so needs no check.
        match (options.quorum, is_write) {
            (None, _) => Ok(()),
            (_, true) => self.core.coordinator.check_write_quorum(view, options),
            (_, false) => self.core.coordinator.check_read_quorum(view, options),
        }
    }
}

/// Returns what a call counts against the request quota: each command of a program counts.
fn charge(call: &Call) -> Charge {
    let run = match call {
        Call::Program(run) => run,
        Call::Write(write) if write.kind == WriteKind::Settle => return Charge::Retry(1),
        _ => return Charge::Whole(1),
    };

    let outline = Outline::of(&run.program);
    let commands = outline.commands().max(1);
    match outline.is_pipeline() {
        _ if run.write.as_ref().is_some_and(|it| it.repeated) => Charge::Retry(commands),
        // A validation only asks whether a key has changed since a read that was charged already.
        true if run.write.is_none() && outline.is_validation() => Charge::Validation,
        true => Charge::Divisible(commands),
        false => Charge::Whole(commands),
    }
}

impl Admitted<'_> {
    /// Returns whether the last writer wins in the keyspace.
    pub(super) fn is_last_writer(&self) -> bool {
        self.keyspace.last_writer
    }

    /// The key, in the present incarnation of its keyspace.
    pub(super) fn key(&self) -> Option<&ObjectKey> {
        self.call.key()
    }

    /// Runs a read for a watch. At its timeout it fails instead of returning a short page, which
    /// would look like a change. If the read is of one ordinary key, item or element, also returns
    /// its visible state.
    pub(super) async fn observe(self) -> Result<(Reply, Option<State>), Error> {
        let core = self.core;
        let filling = Filling {
            is_complete: true,
            ..Filling::default()
        };

        let reply = match self.call {
            Call::Crdt(call) => {
                let ran = crdt::run(core, &self.keyspace, *call, self.asked_quorum, filling);
                let ran = Box::pin(ran).await?;
                return Ok((Reply::Crdt(ran.response), ran.only_state));
            }
            Call::Range(request) => Box::pin(range(core, &self.keyspace, request, filling)).await?,
            _ => self.run().await?,
        };
        let state = match &reply {
            Reply::Get(read) => Some(read.state.clone()),
            _ => None,
        };
        Ok((reply, state))
    }

    /// Returns whether the request needs the coordinator and nothing else, and so can join a batch.
    pub(super) fn is_plain(&self) -> bool {
        let keyspace = &self.keyspace;
        match &self.call {
            _ if keyspace.linearizable => false,
            Call::Get(_) => true,
            Call::Write(write) => {
                is_blind(keyspace, &write.kind)
                    && !quota::is_limited(keyspace)
                    && !may_leave_data(keyspace, write)
            }
            _ => false,
        }
    }

    /// Returns a put that replaces all values of its key, which `context` covers, for a batch of the
    /// caller.
    ///
    /// # Errors
    /// Those of [`quota::check`].
    pub(super) async fn into_write(
        self,
        context: CausalContext,
    ) -> Result<(PutRequest, WriteOptions), Error> {
        let core = self.core;
        let keyspace = &self.keyspace;
        let Call::Write(WriteCall {
            request: mut write, ..
        }) = self.call
        else {
            unreachable!("only a put is a write");
        };

        write.context = context;
        if quota::is_limited(keyspace) {
            let read = |read| ordinary::read(core, keyspace, read, Degrade::Never);
            Box::pin(quota::check(core, keyspace, &mut write, true, read)).await?;
        }
        Ok((write, write_options(keyspace, false, None)))
    }

    /// Reads or writes in the way of the keyspace. Each way begins with a permit of the
    /// coordinator.
    pub(super) async fn run(self) -> Result<Reply, Error> {
        let core = self.core;
        let keyspace = &self.keyspace;

        // Rare work is boxed, so that the future of an ordinary request stays small.
        Ok(match self.call {
            Call::Get(request) if keyspace.linearizable => {
                let read = registers::requests::get(&core.registers, request);
                Reply::RegisterGet(Box::pin(read).await?)
            }
            Call::Get(request) => {
                let read = read_visible(core, keyspace, request.clone(), Degrade::IfInformed);
                let found = read.await?;
                if other_data::may_hide(keyspace, &request.key, &found) {
                    Box::pin(other_data::check_get(core, keyspace, &request.key)).await?;
                }
                Reply::Get(found)
            }
            Call::Write(call) if may_leave_data(keyspace, &call) => {
                Box::pin(delete_key::value_only(
                    core,
                    keyspace,
                    call,
                    self.asked_quorum,
                ))
                .await?
            }
            Call::Write(call) => write(core, keyspace, call, self.asked_quorum).await?,
            Call::Program(run) => {
                Reply::Program(Box::pin(programs::run(core, *keyspace, run)).await?)
            }
            Call::Crdt(call) => {
                let ran = Box::pin(crdt::run(
                    core,
                    keyspace,
                    *call,
                    self.asked_quorum,
                    Filling::default(),
                ))
                .await?;
                Reply::Crdt(ran.response)
            }
            Call::Range(request) => {
                Box::pin(range(core, keyspace, request, Filling::default())).await?
            }
            Call::DeleteRange {
                read,
                options,
                deadline_ms,
            } => {
                let deleted = delete_range::run(core, keyspace, read, options, deadline_ms);
                with_clock(core, deadline_ms, Box::pin(deleted).await?)
            }
            Call::DeleteKey(call) => {
                let deadline_ms = call.delete.attempt.deadline_ms;
                let deleted = delete_key::run(core, keyspace, *call, self.asked_quorum);
                with_clock(core, deadline_ms, Box::pin(deleted).await?)
            }
            Call::List(mut listing) => {
                listing.options.timeout = Some(core.timeout(&listing.options));
                if listing.with_types {
                    return Box::pin(typed_keys::list(core, keyspace, listing)).await;
                }

                let mut page = Box::pin(keys::entries(core, keyspace, &listing)).await?;
                page.keys.dedup_by(|one, other| one.key() == other.key());
                Reply::List(page)
            }
        })
    }
}

async fn range(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    request: ItemsRequest,
    filling: Filling,
) -> Result<Reply, Error> {
    let scope = Scope::Items(OnLoss::Fail);
    let read =
        items::fill_page(core, request, keyspace, Degrade::IfInformed, scope, filling).await?;
    Ok(Reply::Range(read.page).degraded_if(read.is_degraded))
}

/// Tells the clock to a sender that uses deadlines.
fn with_clock(core: &DataPath, deadline_ms: Option<u64>, mut deleted: Deleted) -> Reply {
    deleted.clock_ms = deadline_ms.map(|_| core.clock.now_ms());
    Reply::DeleteRange(deleted)
}

/// Returns whether a write deletes the value of a key that may hold other data too.
fn may_leave_data(keyspace: &KeyspaceSettings, write: &WriteCall) -> bool {
    write.request.value.is_none() && write.request.key.sort().is_none() && !keyspace.linearizable
}

/// Longest time after a start for which requests wait for the end of the quarantine.
const START_MAX: Duration = Duration::from_secs(1);
