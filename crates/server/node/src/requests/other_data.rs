//! Refuses a plain get, put or delete of a key that has no plain value, but data of another type.
//!
//! One key can have a plain value, items, and a counter, set or map. Without this check, a get of a
//! set would answer "not found", and a delete would succeed and leave the set.
//!
//! An owner first looks at its own copy, which costs no message. Only what a quorum then confirms
//! is refused, so a key stays writable while too few replicas answer.
//!
//! An *owner* is a replica. An *element* is an item that holds a counter, a member of a set or a
//! field of a map.

use dynamokv_api::crdt::Kind;
use dynamokv_api::{DataType, ErrorKind, Failure, KeyspaceSettings, Reason};
use dynamokv_coordinator::{
    Degrade, Error, GetReply, GetRequest, Membership, Options, PutRequest, WriteOptions,
};
use dynamokv_storage::{ItemRange, ObjectKey, State, lives_until};

use super::data_path::DataPath;
use super::data_types::Search;
use super::{items, ordinary};
use crate::base::relayed::reported;
use crate::objects::crdt::{all_elements, lifetime_and_elements};
use crate::repair::expiry;

/// Each read of a check may take the timeout divided by this number.
const SHARES: u32 = 4;

/// The data that makes a call fail.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    /// A counter, set or map. Plain items are no obstacle: a value may lie beside them.
    Crdt,
    CrdtOrItems,
}

/// Returns whether a state has a value that is not known to have expired.
pub(super) fn has_value(core: &DataPath, state: &State) -> bool {
    match lives_until(state) {
        // Only tombstones. `u64::MAX` means that a value never expires.
        0 => false,
        u64::MAX => true,
        end_ms => end_ms > expiry::hidden_until_ms(&core.clock).unwrap_or(0),
    }
}

/// Returns whether a get has found no value, where the key could be a counter, set or map.
#[inline]
pub(super) fn may_hide(keyspace: &KeyspaceSettings, key: &ObjectKey, found: &GetReply) -> bool {
    lives_until(&found.state) == 0
        && key.sort().is_none()
        && keyspace.keeps_siblings()
        && !found.is_degraded()
}

/// Checks a get that has found no value.
///
/// # Errors
/// The key is a counter, set or map.
pub(super) async fn check_get(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    key: &ObjectKey,
) -> Result<(), Error> {
    check(core, keyspace, key, Obstacle::Crdt, &Options::default()).await
}

/// Checks a put or delete whose writer has seen no value.
///
/// # Errors
/// The key is a counter, set or map. For a delete, it may have items instead.
pub(crate) async fn check_write(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    write: &PutRequest,
    write_options: WriteOptions,
) -> Result<(), Error> {
    let obstacle = match write.value {
        _ if write.key.sort().is_some() => return Ok(()),
        // The first attempt may have deleted the value.
        None if write_options.repeated => return Ok(()),
        None => Obstacle::CrdtOrItems,
        Some(_) if !keyspace.keeps_siblings() => return Ok(()),
        // The owner that gets the put checks it without a further message.
        Some(_) if is_blind_put(write, write_options) && !is_owner(core, &write.key) => {
            return Ok(());
        }
        Some(_) => Obstacle::Crdt,
    };
    check(core, keyspace, &write.key, obstacle, &write.options).await
}

/// Checks the delete of all but the items of a key, which has found nothing.
///
/// # Errors
/// The key has items.
pub(super) async fn check_sparing_delete(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    key: &ObjectKey,
    options: &Options,
) -> Result<(), Error> {
    check(core, keyspace, key, Obstacle::CrdtOrItems, options).await
}

/// Returns whether a write adds a sibling to a key of which its writer has seen nothing.
#[inline]
pub(crate) fn is_blind_put(write: &PutRequest, write_options: WriteOptions) -> bool {
    write.context.is_empty()
        && write.value.is_some()
        && write.key.sort().is_none()
        && !write_options.last_writer
}

/// Returns whether this node's copy of a key has an element. It may wait for the disk.
pub(super) fn has_own_element(core: &DataPath, key: &ObjectKey) -> bool {
    is_owner(core, key) && items::first_live(core, key, &all_elements()).is_some()
}

/// Returns whether this node is a replica that answers reads of the key.
fn is_owner(core: &DataPath, key: &ObjectKey) -> bool {
    core.cluster.view().answers(key.token())
}

/// Fails if a quorum confirms that the key has the obstacle, and no plain value.
async fn check(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    key: &ObjectKey,
    obstacle: Obstacle,
    options: &Options,
) -> Result<(), Error> {
    let max_wait = core.timeout(options) / SHARES;
    let (own_range, range) = match obstacle {
        Obstacle::Crdt => (all_elements(), lifetime_and_elements()),
        Obstacle::CrdtOrItems => (ItemRange::default(), ItemRange::default()),
    };
    // `Some(None)` means that this node is an owner, and that its copy has nothing in the range.
    if let Some(None) = core.find_own_item(key, &own_range, max_wait).await {
        return Ok(());
    }

    let options = Options {
        timeout: Some(max_wait),
        ..Options::default()
    };
    match Box::pin(confirm(core, keyspace, key, range, options)).await {
        Some(found) => Err(reported(core.me, wrong_type(found))),
        None => Ok(()),
    }
}

/// Returns a type of the data in a range, if a quorum has it, and no value.
async fn confirm(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    key: &ObjectKey,
    range: ItemRange,
    options: Options,
) -> Option<DataType> {
    let search = Search::default().run(core, keyspace, key, range, options);
    let mut search = search.await.ok().filter(|search| !search.is_degraded)?;
    let found = search.types.pop_last()?;

    let key = key.clone();
    let read = ordinary::read_visible(core, keyspace, GetRequest { key, options }, Degrade::Never);
    (lives_until(&read.await.ok()?.state) == 0).then_some(found)
}

fn wrong_type(found: DataType) -> Failure {
    let (held, remedy) = match found {
        DataType::Crdt(Kind::Counter) => ("a counter or a Redis string", "use its own calls"),
        DataType::Crdt(Kind::Set) => ("a set", "use the calls of a set"),
        DataType::Crdt(_) => ("a map", "use the calls of a map"),
        _ => ("items", "delete their range"),
    };

    let message = format!(
        "not applied: the key has {held}, and no plain value; {remedy}, or delete all data of the key"
    );
    Failure::new(ErrorKind::Precondition, Reason::WrongType, message)
}
