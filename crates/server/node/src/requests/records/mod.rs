//! Reads and writes of records in bulk, for export, import, backup and restore.
//!
//! - [`read`] returns pages. Each is [`gather`]ed from a [`scan`] on each live [`member`], of which
//!   [`quorums`] must answer. [`registers`] on which they do not agree are read one by one.
//! - [`write`] [`join`]s stored states, or [`overwrite`]s keys by ordinary writes.
//! - [`lifetimes`] and [`span`]s are what a record says of its whole counter, set or map.
//!
//! A *record* is a key or an item with its values, or with its stored state. A *register* is a
//! linearizable key. A *lifetime* says when a whole counter, set or map expires, and a *span* lists
//! all elements that it has in a range.

mod elements;
mod gather;
#[cfg(test)]
mod golden;
mod join;
mod lifetimes;
pub(crate) mod member;
mod overwrite;
mod quorums;
mod read;
mod registers;
pub(crate) mod scan;
mod span;
mod steps;
mod write;

use std::time::Duration;

use dynamokv_api::{Caller, Failure, ListKeys, Request};

pub(crate) use self::write::Mode;

/// Longest wait of each step: a round of scans, or the reads or writes of a message.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Linearizable keys that one call reads or writes at the same time.
const REGISTERS_AT_ONCE: usize = 64;
/// Ranges of elements that one call reads at the same time.
const RANGES_AT_ONCE: usize = 16;

/// Checks that the caller may read all keyspaces.
///
/// # Errors
/// A failure of the kind `Denied`.
pub(crate) fn authorize_all(caller: &dyn Caller) -> Result<(), Failure> {
    // No role can be limited to this name.
    let all = Request::new("*", "", ListKeys::default());
    caller.authorize(&all).map_err(|mut failure| {
        failure.message = "reading all keyspaces needs the role `read` without a limit; name the \
            keyspaces that the caller may read"
            .to_owned();
        failure
    })
}
