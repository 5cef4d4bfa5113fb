//! The file `SYNCED`, which has the position up to which the log was synced. The log has that too,
//! in records called *marks*. But a file that is cut short loses its marks with its other records,
//! so only this file shows the loss.
//!
//! It is written after each sync of the log, and synced itself with each index file.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use std::io;
use std::sync::Arc;

use super::files::{self, Files, LogFile};
use super::position::Position;
use crate::engine::mark::{self, FILE};
use crate::planted;

/// Returns the synced position. If the file is missing or damaged, that is the beginning of the
/// log, and only the marks count.
pub(super) fn read(files: &dyn Files) -> io::Result<Position> {
    let file = files::if_found(files.open(FILE))?;
    let Some(file) = file.filter(|_| !planted::is("log-end-trusted")) else {
        return Ok(Position::default());
    };
    let bytes = files::read(file.as_ref(), 0, mark::BYTES)?;
    Ok(mark::decode(&bytes).unwrap_or_default().into())
}

/// Opens the file for writing. Its content stays until [`note`] replaces it.
pub(super) fn keep(files: &dyn Files) -> io::Result<Arc<dyn LogFile>> {
    files::if_found(files.open(FILE))?.map_or_else(|| files.create(FILE), Ok)
}

/// Stores that everything before `synced` is on disk.
pub(super) fn note(file: &dyn LogFile, synced: Position) -> io::Result<()> {
    file.write_at(&mark::encode(synced.into()), 0)
}
