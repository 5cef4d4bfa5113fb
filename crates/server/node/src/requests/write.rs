//! Writes one key that does not go in a batch: checks the quota, and then chooses between a
//! linearizable write, a plain one with the client's context, and one that reads first (`amend`).

use dynamokv_api::KeyspaceSettings;
use dynamokv_coordinator::{Degrade, Error, PutRequest, WriteOptions};

use super::data_path::DataPath;
use super::ordinary::{self, visible_after_write, write_options};
use super::time_left::TimeLeft;
use super::{amend, other_data, quota};
use crate::objects::{Reply, WriteCall, WriteKind};
use crate::registers;

/// Returns whether a write needs no read before it.
pub(super) fn is_blind(keyspace: &KeyspaceSettings, kind: &WriteKind) -> bool {
    match kind {
        WriteKind::Plain => true,
        WriteKind::Replace => keyspace.last_writer,
        _ => false,
    }
}

/// Writes a key in the way of its keyspace. `r` is the quorum of a read before the write.
pub(super) async fn write(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    mut call: WriteCall,
    r: Option<usize>,
) -> Result<Reply, Error> {
    let request = &mut call.request;
    if quota::is_limited(keyspace) && !call.kind.keeps_value() {
        let read = |read| ordinary::read(core, keyspace, read, Degrade::Never);
        let replaces_all = call.kind.replaces_all();
        Box::pin(quota::check(core, keyspace, request, replaces_all, read)).await?;
    }

    if keyspace.linearizable {
        request.options = TimeLeft::of(core, &request.options).limit(request.options)?;
        return Box::pin(registers::requests::put(&core.registers, call)).await;
    }

    let write_options = write_options(keyspace, call.repeated, call.deadline_ms);
    if call.kind == WriteKind::Plain {
        return write_plain(core, keyspace, call.request, write_options).await;
    }

    let amended = amend::object(core, keyspace, call.request, call.kind, write_options, r);
    let amended = Box::pin(amended).await?;
    let reply = visible_after_write(core, keyspace, amended.reply);
    Ok(Reply::Put(reply).degraded_if(amended.is_degraded))
}

/// Writes an ordinary key with the context of its client.
pub(super) async fn write_plain(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    mut request: PutRequest,
    write_options: WriteOptions,
) -> Result<Reply, Error> {
    // A writer that has seen nothing may not know that the key is a counter, set or map.
    if other_data::is_blind_put(&request, write_options) {
        let time = TimeLeft::of(core, &request.options);
        Box::pin(other_data::check_write(
            core,
            keyspace,
            &request,
            write_options,
        ))
        .await?;
        request.options = time.limit(request.options)?;
    }

    let reply = core.write(request, write_options).await?;
    Ok(Reply::Put(visible_after_write(core, keyspace, reply)))
}
