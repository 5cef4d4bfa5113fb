//! Replaces a damaged RocksDB database by a new one with all readable data. The copy is made in a
//! subdirectory, and `draft` then moves it into place atomically.

use std::io;
use std::path::Path;

use super::mark::Mark;
use super::{RocksEngine, RocksOptions};
use crate::engine::{Batch, EVERYTHING, Engine, Family, draft};
use crate::{Error, Result};

/// The directory of the new database. A directory that an earlier process left is deleted.
const DRAFT: &str = "rebuilding";

/// Size of a batch in bytes.
const BATCH_BYTES: usize = 1 << 20;

pub(super) fn rebuild(path: &Path, families: &[Family], options: &RocksOptions) -> Result<()> {
    let new = path.join(DRAFT);
    let failed = |error: io::Error| Error::NotWritable {
        path: path.into(),
        reason: format!("the damaged database could not be replaced: {error}").into(),
    };
    draft::remove_if_there(&new).map_err(failed)?;
    let open =
        |path: &Path| RocksEngine::open_without_reclaimer(path, families.iter().cloned(), options);
    copy(&open(path)?, &open(&new)?)?;
    // The file `SYNCED` claims more writes than the database has, so the next opening reports that
    // data is missing.
    Mark::keep(&new)
        .and_then(|mark| mark.note(u64::MAX))
        .and_then(|()| draft::put_in_place(path, DRAFT))
        .map_err(failed)
}

fn copy(old: &RocksEngine, new: &RocksEngine) -> Result<()> {
    let view = old.snapshot();
    let mut batch = Batch::new();
    let mut bytes = 0;
    for family in old.families() {
        for entry in view.range(&family, EVERYTHING)? {
            match entry {
                Ok((key, value)) => {
                    bytes += key.len() + value.len();
                    batch.put(&family, key, value);
                }
                // Other nodes have copies of all other families.
                Err(error @ Error::Corrupted { .. }) if family != Family::META => {
                    tracing::error!(%family, %error, "data lost in rebuild");
                }
                Err(error) => return Err(error),
            }
            if bytes >= BATCH_BYTES {
                new.write(std::mem::take(&mut batch))?;
                bytes = 0;
            }
        }
    }
    new.write(batch)?;
    // This writes the copy into tables, and syncs them.
    new.rewrite()
}
