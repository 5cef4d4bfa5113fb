//! Read-modify-write for keys that are not linearizable: the key is read, and then written with
//! what the read has found. The two steps are not atomic.
//!
//! It serves a put or delete that replaces all present values, a put that keeps the present TTL,
//! and a *touch*, which gives the present value a new TTL.
//!
//! `Degrade` says whether a read may go on with too few replicas (*owners*), and so be *degraded*.
//! A key is *lost* if all its copies are damaged.

use std::time::Duration;

use dynamokv_api::{ErrorKind, Failure, KeyspaceSettings, Reason, Ticket};
use dynamokv_coordinator::{
    Degrade, Error, GetReply, GetRequest, Membership, Options, PutReply, PutRequest, QuorumMode,
    WriteOptions,
};
use dynamokv_storage::{State, lives_until, visible_values};
use dynamokv_vclock::{CausalContext, HybridTime};

use super::time_left::TimeLeft;
use super::{ordinary, other_data};
use crate::base::lost;
use crate::objects::WriteKind;
use crate::repair::tombstone_gc;
use crate::requests::data_path::DataPath;

/// A write that was applied.
pub(super) struct Amended {
    pub(super) reply: PutReply,
    /// Whether its read was degraded or has failed, so that other values may be left.
    pub(super) is_degraded: bool,
}

/// Writes a key of an ordinary keyspace, after a read from `r` replicas.
///
/// # Errors
/// Those of the read and of the write, or [`Error::NotFound`].
pub(super) async fn object(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    mut request: PutRequest,
    kind: WriteKind,
    mut write_options: WriteOptions,
    r: Option<usize>,
) -> Result<Amended, Error> {
    // Where the last writer wins, a write replaces all earlier ones without having read them.
    if kind == WriteKind::Replace && write_options.last_writer {
        core.prefetch_for(&mut request).await?;
        return core.write(request, write_options).await.map(in_full);
    }

    let time = TimeLeft::of(core, &request.options);
    let mut read = GetRequest {
        key: request.key.clone(),
        options: time.limit(Options {
            quorum: r.or(keyspace.read_copies().map(|r| r.get() as usize)),
            mode: request.options.mode,
            ..Options::default()
        })?,
    };
    if kind == WriteKind::Replace {
        return replace(core, keyspace, read, request, write_options, &time).await;
    }

    if kind == WriteKind::Touch && keyspace.ttl_max_s.is_some() {
        require_owners_in_minority(core, &mut read);
    }

    // After a degraded read, these writes could bring back an old value or an old ttl.
    let found = ordinary::read_visible(core, keyspace, read, Degrade::Never).await;
    let found = found.map_err(lost::refusal)?;
    if kind.replaces_all() || write_options.last_writer {
        request.context.merge(found.state.context());
    }

    let reply = match kind {
        WriteKind::KeepTtl { creates, .. } => {
            // A key without a value may be a counter, set or map, which a put must not write to.
            if lives_until(&found.state) == 0 {
                other_data::check_write(core, keyspace, &request, write_options).await?;
            }
            keep_ttl(&found, creates, &mut request, &mut write_options)?;
            request.options = time.limit(request.options)?;
            core.write(request, write_options).await
        }
        WriteKind::Touch => touch(core, found, request, write_options, &time).await,
        _ => Err(Error::NeedsLinearizable {
            field: kind.field(),
        }),
    };
    reply.map(in_full)
}

/// Makes a read need half of the key's owners if most members are out of reach. With most of the
/// owners, those members collect the tombstone of a delete after `ttl-max`. A value that touches
/// kept alive here would then come back.
fn require_owners_in_minority(core: &DataPath, read: &mut GetRequest) {
    let view = core.cluster.view();
    if !tombstone_gc::is_in_minority(&view) {
        return;
    }

    let half = view.read_ring().owners(read.key.token()).len().div_ceil(2);
    let usual = core.coordinator.answers_needed(&view, read);
    read.options.quorum = Some(usual.max(half));
    read.options.mode = QuorumMode::Strict;
}

/// Returns the result of a write that has needed no read, or whose read was not degraded.
fn in_full(reply: PutReply) -> Amended {
    Amended {
        reply,
        is_degraded: false,
    }
}

/// Replaces or deletes the values that a read finds, even expired ones, so this needs no clock.
async fn replace(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    mut read: GetRequest,
    mut request: PutRequest,
    write_options: WriteOptions,
    time: &TimeLeft<'_>,
) -> Result<Amended, Error> {
    // The worst result of a put that has not seen a value is a sibling.
    let goes_on_unread = request.value.is_some() && request.options.mode == QuorumMode::Sloppy;
    let degrade = if goes_on_unread {
        // The read gets half of the time, so that the put can still follow if the read times out.
        read.options.timeout = read.options.timeout.map(|left| left - left / 2);
        Degrade::Always
    } else {
        Degrade::IfInformed
    };

    let options = read.options;
    let is_degraded = match ordinary::read(core, keyspace, read, degrade).await {
        Ok(found)
            if found.is_degraded() && deletes_nothing(&request, write_options, &found.state) =>
        {
            let key = request.key;
            let read = GetRequest { key, options };
            return Err(Error::Unreadable {
                needed: core.coordinator.answers_needed(&core.cluster.view(), &read),
                answers: found.answers,
            });
        }
        Ok(found) => {
            request.context.merge(found.state.context());
            // A key without a value may have other data, such as a set, which refuses this write.
            if !found.is_degraded() && !other_data::has_value(core, &found.state) {
                other_data::check_write(core, keyspace, &request, write_options).await?;
            }

            // The delete has found nothing. It is written only if it may have another attempt: it
            // is a retry, or its caller has chosen the idempotency key, and so may send it again.
            if request.value.is_none() && request.context.is_empty() {
                let is_named = request
                    .idempotency_key
                    .as_deref()
                    .is_some_and(Ticket::is_named);
                if !write_options.repeated && !is_named {
                    return Ok(in_full(unwritten(&found)));
                }
                // Without a record of this request, its other attempt would delete the next value.
                // A delete needs a context, and this one covers no value.
                request.context = lost::context(core.me);
            }
            found.is_degraded()
        }
        // No value is left that the write would have to cover.
        Err(error) if error.kind() == ErrorKind::Damaged => {
            request.context.merge(&lost::context(core.me));
            false
        }
        Err(Error::Unreadable { .. }) if goes_on_unread => true,
        Err(error) => return Err(error),
    };

    request.options = time.limit(request.options)?;
    let reply = core.write(request, write_options).await?;
    Ok(Amended { reply, is_degraded })
}

/// Returns whether a write is a delete that knows of no value. A retry may find the tombstone of
/// its first attempt instead.
fn deletes_nothing(request: &PutRequest, write_options: WriteOptions, found: &State) -> bool {
    let mut values = found.values();
    let has_found = values.any(|(_, value)| write_options.repeated || !value.is_tombstone());
    request.value.is_none() && request.context.is_empty() && !has_found
}

/// Lets the new value expire with the last of the present ones. Where the last writer wins, it
/// comes right after that value and its touches, so it never undoes a later write or delete.
fn keep_ttl(
    found: &GetReply,
    creates: bool,
    request: &mut PutRequest,
    write_options: &mut WriteOptions,
) -> Result<(), Error> {
    let live = || {
        let values = found.state.values().map(|(_, value)| value);
        values.filter(|value| !value.is_tombstone())
    };
    if write_options.last_writer {
        let last = live().map(|value| value.time).max();
        write_options.time = last.map(|time| HybridTime(time.0.saturating_add(2)));
    }
    match live()
        .map(|value| value.expires_ms.unwrap_or(u64::MAX))
        .max()
    {
        None if creates => {}
        None => return Err(Error::NotFound),
        Some(u64::MAX) => request.options.ttl = Some(Duration::ZERO),
        expires_ms => write_options.expires_ms = expires_ms,
    }
    Ok(())
}

/// Writes the value again, with the ttl of the request and in its old place in the order of writes:
/// where the last writer wins, a touch then never beats a later write or delete.
async fn touch(
    core: &DataPath,
    found: GetReply,
    mut request: PutRequest,
    mut write_options: WriteOptions,
    time: &TimeLeft<'_>,
) -> Result<PutReply, Error> {
    let value = visible_values(&found.state).pop().ok_or(Error::NotFound)?;
    write_options.time = Some(value.time);
    request.value = value.body.clone();
    request.content_type = value.content_type.clone();
    request.options = time.limit(request.options)?;

    // A retry does not renew a value that was written after the first attempt.
    match core.write(request, write_options).await {
        Err(error) if Failure::from(&error).reason == Reason::IdempotencyKeyReused => {
            Ok(unwritten(&found))
        }
        reply => reply,
    }
}

/// The reply to a write for which the read has found nothing to do.
fn unwritten(found: &GetReply) -> PutReply {
    PutReply {
        context: CausalContext::new(),
        state: None,
        answers: found.answers.clone(),
        coordinator: found.coordinator,
    }
}
