//! The ways in which reading a value from the log can fail. An `Extent` is the place of the value
//! in its file.

use std::io;

use super::step::Extent;

/// Why a value cannot be read.
pub(super) enum Fault {
    /// It was found to be damaged before, and its file may be gone.
    Lost,
    /// Its file does not exist.
    Missing,
    /// Its file ends before it.
    CutShort,
    /// Its bytes do not match its checksum.
    Changed,
    /// The disk has returned an error. A later read may work.
    Unreadable(io::Error),
}

impl Fault {
    /// Describes what is wrong with the file of the value.
    pub(super) fn reason(&self, value: Extent) -> String {
        let at = value.at.offset;
        match self {
            Self::Lost => "has lost a value".to_owned(),
            Self::Missing => "is missing".to_owned(),
            Self::CutShort => format!("ends before the value at byte {at}"),
            Self::Changed => format!("has a damaged value at byte {at}"),
            Self::Unreadable(error) => format!("cannot be read at byte {at}: {error}"),
        }
    }
}
