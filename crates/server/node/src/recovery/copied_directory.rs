//! Detects a start on a copy of the data directory. A copy may lack later *votes*: the promises and
//! acceptances of Paxos, for linearizable keys and the catalog.
//!
//! The store records the *identity* of its directory: the inode and birth time of a file that
//! snapshots omit. A copy of the files has another identity, or none.
//!
//! - A copy of a running node counts as a [lost disk](crate::registers::lost_votes).
//! - A copy from after a clean stop is what a move leaves. The node keeps its votes if its
//!   [restart ticket](super::restart_ticket) is redeemed, and otherwise catches up first.
//!
//! A block device that is rolled back keeps the identity. Only `require-catch-up` guards against
//! that.
//!
//! A restart ticket is a number for one use that a clean stop leaves with another member.
//! `planted::is` enables a deliberate bug, in tests only.
//!
//! Invariant: the new identity is saved only with or after the loss of the votes.

use std::fs::OpenOptions;
use std::io;
use std::path::Path;
use std::time::UNIX_EPOCH;

use dynamokv_storage::planted;
use dynamokv_storage::{Batch, Error as StorageError, ObjectStore, Opened};

use crate::Error;
use crate::base::saved_state;
use crate::cluster::settings::Metadata;
use crate::registers::Registers;

/// The file whose inode tells the directory from its copies. It is empty.
const FILE: &str = "ORIGINAL";
/// Key in the store's metadata for the identity, as a big-endian number. Missing in the data of
/// earlier releases, and after a restore.
const IDENTITY: &str = "cluster/folder";

/// Returns the identity of a data directory. Creates the file if it is missing.
pub(crate) fn identity_of(directory: &Path) -> Result<u128, Error> {
    let identity = identity_of_file(&directory.join(FILE));
    identity.map_err(|error| {
        Error::Storage(StorageError::NotWritable {
            path: directory.into(),
            reason: error.to_string().into(),
        })
    })
}

fn identity_of_file(path: &Path) -> io::Result<u128> {
    if !path.exists() {
        // A file that a power loss has taken would make the directory pass for a copy.
        let file = OpenOptions::new().create(true).append(true).open(path)?;
        file.sync_all()?;
        dynamokv_security::durable::sync_name(path)?;
    }

    let metadata = path.metadata()?;
    #[cfg(unix)]
    let inode = std::os::unix::fs::MetadataExt::ino(&metadata);
    #[cfg(not(unix))]
    let inode = 0_u64;

    // File systems reuse inodes at once, but some keep no birth time.
    let born = metadata.created().unwrap_or(UNIX_EPOCH);
    let born_ns = born.duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(born_ns.as_nanos() << 64 | u128::from(inode))
}

/// A copy from after a clean stop, whose votes count only if its restart ticket is redeemed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moved {
    identity: u128,
}

/// Compares the identity of the directory with the saved one. Must run before the votes are loaded.
pub(crate) fn check(store: &ObjectStore, identity: u128) -> Result<Option<Moved>, Error> {
    let saved = store.meta_get(IDENTITY)?;
    if saved.as_deref() == Some(&identity.to_be_bytes()) {
        return Ok(None);
    }

    let ring_state = saved_state::ring_state_in(store.engine().as_ref())?;
    let has_others = ring_state.is_some_and(|ring_state| ring_state.current.members.len() > 1);
    if saved.is_some() && has_others && !planted::is("copy-trusted") {
        if store.opened() == Opened::Clean {
            return Ok(Some(Moved { identity }));
        }

        tracing::warn!(
            "data directory is a copy of one that was in use: this node catches up before it votes"
        );
        saved_state::save_lost_votes(store)?;
        saved_state::save_disk_loss(store, true)?;
    }

    save(store, identity)?;
    Ok(None)
}

impl Moved {
    /// Makes the directory the original, and gives up the votes unless the ticket was redeemed.
    /// Must run in the quarantine, the time after a start in which the node serves no requests.
    pub(crate) fn settle(
        self,
        registers: &Registers,
        metadata: &Metadata,
        is_redeemed: bool,
    ) -> Result<(), Error> {
        if !is_redeemed {
            tracing::warn!(
                "data directory was moved: this node votes on linearizable keys and admin commands \
                 once it has caught up, which needs all other replicas"
            );
            registers.acceptor.demote_all();
            metadata.catalog.demote();
            saved_state::save_lost_votes(&registers.store)?;
        }
        save(&registers.store, self.identity)
    }
}

/// Lets the next start take its directory for the original. Not synced.
pub(super) fn forget(store: &ObjectStore) -> Result<(), Error> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta_removal(&mut batch, IDENTITY);
    store.write(batch)?;
    Ok(())
}

/// Not synced: any later vote or liveness record is, and so makes this durable too.
fn save(store: &ObjectStore, identity: u128) -> Result<(), Error> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, IDENTITY, identity.to_be_bytes());
    store.write(batch)?;
    Ok(())
}
