//! Deletes all data of a key: its value, then its items, then its counter, set or map. Also finds
//! what the delete of a value alone leaves.
//!
//! The cursor is the sort key at which the delete goes on. The sort key of an element means that
//! the items are done.
//!
//! An *element* is an item that holds a counter, a member of a set or a field of a map. A
//! *degraded* read has reached too few replicas, and so may miss values.

use bytes::Bytes;
use dynamokv_api::{Deleted, KeyspaceSettings};
use dynamokv_coordinator::{
    Degrade, Error, ErrorKind, GetRequest, Options, PutRequest, QuorumMode,
};
use dynamokv_storage::crdt::SORT_PREFIX;
use dynamokv_storage::{ItemRange, lives_until};
use dynamokv_vclock::CausalContext;
use futures_util::future::join;

use super::data_path::DataPath;
use super::items::{self, OnLoss, Scope};
use super::time_left::{TimeLeft, check_after_read};
use super::{crdt, data_types, delete_range, ordinary, other_data, write};
use crate::base::{keyspaces, lost};
use crate::objects::crdt::all_elements;
use crate::objects::{DeleteKeyCall, ItemsRequest, Reply, WriteCall, WriteKind};
use crate::registers;
use crate::repair::expiry;

/// The search for what remains may take one of so many shares of the timeout.
const REMAINS_SHARES: u32 = 4;
/// The items that are read at once.
const PAGE_ITEMS: usize = 1_000;

/// Deletes until nothing is left, or about half of the time has passed. `r` is the quorum that the
/// request names.
///
/// # Errors
/// As for a read or a delete. Once something is deleted, the outcome of a failure is unknown.
pub(super) async fn run(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    call: DeleteKeyCall,
    r: Option<usize>,
) -> Result<Deleted, Error> {
    let mut deletion = Deletion {
        core,
        keyspace,
        time: TimeLeft::of(core, &call.options),
        call,
        r: r.or(keyspace.read_copies().map(|r| r.get() as usize)),
        done: Deleted::new(0, None),
    };

    match deletion.all().await {
        Ok(()) => Ok(deletion.done),
        Err(error) if deletion.done.count > 0 => Err(crdt::partly_applied(core, error)),
        Err(error) => Err(error),
    }
}

/// Deletes only the value of a key, and names the other data that can be found meanwhile.
///
/// # Errors
/// Those of the delete.
pub(super) async fn value_only(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    mut call: WriteCall,
    r: Option<usize>,
) -> Result<Reply, Error> {
    core.prefetch_for(&mut call.request).await?;
    let key = call.request.key.clone();
    let is_blind = write::is_blind(keyspace, &call.kind);
    // Such a delete reads nothing, so it would succeed on a key that has only items. This refuses
    // it.
    if keyspace.last_writer && call.request.context.is_empty() {
        let write_options = ordinary::write_options(keyspace, call.repeated, call.deadline_ms);
        other_data::check_write(core, keyspace, &call.request, write_options).await?;
    }

    let options = Options {
        timeout: Some(core.timeout(&call.request.options) / REMAINS_SHARES),
        ..Options::default()
    };

    let remains = async {
        // Most keys have only a value, which a replica sees in its own copy, without a message. Any
        // other node gets `None`, and asks the replicas only if the delete reads anyway.
        let all = ItemRange::default();
        let may_have = match core.find_own_item(&key, &all, core.timeout(&options)).await {
            Some(own) => own.is_some(),
            None => !is_blind,
        };
        if !may_have {
            return Vec::new();
        }

        let found = data_types::beside_value(core, keyspace, &key, options);
        found.await.unwrap_or_default()
    };

    let (reply, remains) = join(write::write(core, keyspace, call, r), remains).await;
    Ok(Reply::Leaving(Box::new(reply?), remains))
}

struct Deletion<'a> {
    core: &'a DataPath,
    keyspace: &'a KeyspaceSettings,
    call: DeleteKeyCall,
    r: Option<usize>,
    time: TimeLeft<'a>,
    done: Deleted,
}

impl Deletion<'_> {
    async fn all(&mut self) -> Result<(), Error> {
        let from = self.call.delete.from.clone();

        // The value goes first. Elements hide it from clients of Redis, which would see it once
        // those are deleted.
        if from.is_empty() {
            Box::pin(self.value()).await?;
        }
        if self.keyspace.linearizable {
            return Ok(());
        }

        let mut elements = all_elements();
        if from.starts_with(SORT_PREFIX) {
            elements.from = elements.from.max(from);
        } else if !self.call.delete.spares_items {
            Box::pin(self.items(from)).await?;
        }

        if self.done.next.is_none() {
            self.call.options = self.time.limit(self.call.options)?;
            let deleted = crdt::delete_all(self.core, self.keyspace, &self.call, elements, self.r);
            let deleted = Box::pin(deleted).await?;
            self.note(deleted);
        }
        self.check_found().await
    }

    /// Fails a delete that has found nothing, where the key may still have data. A retry never
    /// fails here, since its earlier attempt may have deleted all.
    async fn check_found(&self) -> Result<(), Error> {
        let DeleteKeyCall { key, delete, .. } = &self.call;
        let is_whole = delete.from.is_empty() && self.done.next.is_none();
        if self.done.count > 0 || !is_whole || delete.attempt.repeated {
            return Ok(());
        }

        if self.done.degraded && self.keyspace.keeps_siblings() {
            return Err(crdt::incomplete_read(self.core, "found nothing to delete"));
        }
        if delete.spares_items {
            let options = &self.call.options;
            other_data::check_sparing_delete(self.core, self.keyspace, key, options).await?;
        }
        Ok(())
    }

    async fn value(&mut self) -> Result<(), Error> {
        let core = self.core;
        let (context, exists) = match self.read_value().await {
            // No replica has a readable copy, so the delete gets a made-up context.
            Err(error) if error.kind() == ErrorKind::Damaged => (lost::context(core.me), true),
            read => read?,
        };

        // With siblings, a delete removes only what its context covers. The other kinds of keyspace
        // delete unseen values too.
        let attempt = &self.call.delete.attempt;
        let keeps_siblings = self.keyspace.keeps_siblings();
        if keeps_siblings && context.is_empty() {
            return Ok(());
        }
        // A read after the deadline may have seen a later write, which must not be deleted.
        check_after_read(core, attempt.deadline_ms)?;

        let write = WriteCall {
            request: PutRequest {
                key: self.call.key.clone(),
                value: None,
                content_type: None,
                context,
                return_values: false,
                idempotency_key: attempt.key(),
                options: self.time.limit(self.call.options)?,
            },
            kind: if keeps_siblings {
                WriteKind::Plain
            } else {
                WriteKind::Replace
            },
            if_version: None,
            repeated: attempt.repeated,
            age: attempt.age,
            deadline_ms: attempt.deadline_ms,
        };
        write::write(core, self.keyspace, write, self.r).await?;

        self.done.count += u64::from(exists);
        Ok(())
    }

    /// Returns the context of the value, and whether a reader gets one.
    async fn read_value(&mut self) -> Result<(CausalContext, bool), Error> {
        let core = self.core;
        let request = GetRequest {
            key: self.call.key.clone(),
            options: self.read_options()?,
        };

        if self.keyspace.linearizable {
            let found = registers::requests::get(&core.registers, request).await?;
            let exists = expiry::is_visible(&core.clock, &found.content.value)?;
            return Ok((CausalContext::new(), exists));
        }

        let found = ordinary::read(core, self.keyspace, request, Degrade::IfInformed).await?;
        self.done.degraded |= found.is_degraded();

        let state = keyspaces::resolve(self.keyspace, found.state);
        let state = expiry::visible_after_write(&core.clock, state);
        Ok((state.context().clone(), lives_until(&state) > 0))
    }

    async fn items(&mut self, from: Bytes) -> Result<(), Error> {
        let core = self.core;
        let mut read = ItemsRequest {
            key: self.call.key.clone(),
            range: ItemRange {
                from,
                ..ItemRange::default()
            },
            limit: 1,
            options: self.read_options()?,
        };

        // A delete of items needs a strict quorum, in which fallbacks do not count. A key without
        // items must not depend on that, so a sloppy read first looks for one item.
        let scope = Scope::Items(OnLoss::List);
        let first = items::page(
            core,
            read.clone(),
            self.keyspace,
            Degrade::IfInformed,
            scope,
        )
        .await?;
        self.done.degraded |= first.is_degraded;
        if first.page.items.is_empty() && first.page.rest.is_none() {
            return Ok(());
        }

        let mut options = self.time.limit(self.call.options)?;
        options.mode = QuorumMode::Strict;
        read.options.mode = QuorumMode::Strict;
        read.limit = PAGE_ITEMS;

        let deadline_ms = self.call.delete.attempt.deadline_ms;
        self.note(delete_range::run(core, self.keyspace, read, options, deadline_ms).await?);
        Ok(())
    }

    fn note(&mut self, deleted: Deleted) {
        self.done.count += deleted.count;
        self.done.degraded |= deleted.degraded;
        self.done.next = deleted.next;
    }

    fn read_options(&self) -> Result<Options, Error> {
        self.time.limit(Options {
            quorum: self.r,
            ..self.call.options
        })
    }
}
