//! Tells a value that a restore has copied from one that a client has written.
//!
//! Versions and times cannot tell that, since those of a backup may come from another cluster. So a
//! copy leaves two entries with reserved ids in [`Register::recent`]. Earlier releases ignore or
//! drop them, and the value then counts as a client's.

use crate::{RecentWrite, Register};

const SOURCE_ID: u64 = u64::from_be_bytes(*b"\0source\0");
const COPY_ID: u64 = u64::from_be_bytes(*b"\0copied\0");

/// The last copy into a register. Later writes leave it in place.
#[derive(Clone, Copy)]
pub(crate) struct Origin {
    /// The version of the value in its backup.
    pub(crate) source_version: u64,
    /// The version that the copy has made.
    pub(crate) copy_version: u64,
}

impl Origin {
    /// Returns `None` if the register remembers no copy.
    pub(crate) fn of(register: &Register) -> Option<Self> {
        let entry = |id| register.recent.iter().find(|write| write.id == id);
        Some(Self {
            source_version: entry(SOURCE_ID)?.version,
            copy_version: entry(COPY_ID)?.version,
        })
    }

    pub(crate) fn save(self, register: &mut Register) {
        register.recent.retain(|write| !Self::is_entry(write));
        for (id, version) in [
            (SOURCE_ID, self.source_version),
            (COPY_ID, self.copy_version),
        ] {
            register.recent.push(RecentWrite { id, version });
        }
    }

    /// Returns whether this is one of the two reserved entries, and not a real write.
    pub(crate) fn is_entry(write: &RecentWrite) -> bool {
        matches!(write.id, SOURCE_ID | COPY_ID)
    }
}
