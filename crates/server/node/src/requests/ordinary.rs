//! Reads of *ordinary* keys, which are those that are not linearizable, and the options of their
//! writes. The settings of the keyspace give the default quorums, and decide which values a client
//! sees.

use std::num::NonZeroU32;

use dynamokv_api::KeyspaceSettings;
use dynamokv_coordinator::{
    Degrade, Error, GetReply, GetRequest, Membership, Options, PutReply, QuorumMode, WriteOptions,
};
use dynamokv_storage::planted;

use super::data_path::DataPath;
use crate::base::{keyspaces, lost};
use crate::repair::expiry;

/// Returns the options of a client's write in a keyspace that is not linearizable.
pub(super) fn write_options(
    keyspace: &KeyspaceSettings,
    repeated: bool,
    deadline_ms: Option<u64>,
) -> WriteOptions {
    let mut write_options = WriteOptions::default();
    write_options.last_writer = keyspace.last_writer;
    write_options.repeated = repeated;
    // A deadline is a time by the cluster's clock. A sender that does not know that clock sends 0,
    // which counts as no deadline. But where the last writer wins, 0 is kept, so that the write is
    // refused and the sender learns the clock: the context of a key has no record there that would
    // cancel a late attempt. `planted` switches on a deliberate bug in tests.
    let is_heeded = |ms: &u64| keyspace.last_writer || *ms > 0 && !planted::is("late-put-accepted");
    write_options.deadline_ms = deadline_ms.filter(is_heeded);
    write_options
}

/// Returns the state of an ordinary key as a client gets it.
pub(super) async fn read_visible(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    request: GetRequest,
    degrade: Degrade,
) -> Result<GetReply, Error> {
    let stored = read(core, keyspace, request, degrade).await?;
    visible_after_read(core, keyspace, stored)
}

/// Hides the values that have expired, or that have lost to a later write in a last-writer-wins
/// keyspace.
pub(super) fn visible_after_read(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    mut reply: GetReply,
) -> Result<GetReply, Error> {
    // The winner is chosen first, so that an older value does not come back when it expires.
    let state = keyspaces::resolve(keyspace, reply.state);
    reply.state = expiry::visible(&core.clock, state)?;
    Ok(reply)
}

/// As [`visible_after_read`], for the values that a write returns.
pub(super) fn visible_after_write(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    mut reply: PutReply,
) -> PutReply {
    let resolved = reply.state.map(|state| keyspaces::resolve(keyspace, state));
    reply.state = resolved.map(|state| expiry::visible_after_write(&core.clock, state));
    reply
}

/// Returns the state of an ordinary key as it is stored, with the values that a client does not
/// get.
pub(super) async fn read(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    mut request: GetRequest,
    degrade: Degrade,
) -> Result<GetReply, Error> {
    complete(
        &mut request.options,
        keyspace.read_copies(),
        keyspace.strict,
    );
    core.prefetch([&request.key]).await;

    let read = core.coordinator.read(request, degrade).await;
    // If all replicas are damaged, the error says that the key is lost.
    read.map_err(|error| lost::explain(&core.cluster.view(), error))
}

/// Fills in what a request leaves to its keyspace.
pub(super) fn complete(options: &mut Options, quorum: Option<NonZeroU32>, strict: bool) {
    options.quorum = options
        .quorum
        .or(quorum.map(|quorum| quorum.get() as usize));
    if strict {
        options.mode = QuorumMode::Strict;
    }
}
